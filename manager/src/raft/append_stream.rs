//! Sends heartbeats and small entries to another manager over one long-lived gRPC stream. The overhead of a separate
//! RPC per message would be several times the cost of the payload.

use api::swarm::RaftMessage;
use api::swarm::raft_client::RaftClient;
use futures::channel::mpsc;
use futures::{StreamExt, stream};
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

/// Maximum size of a message on the stream, in bytes. Larger messages use a unary call, because the stream would keep
/// their buffer allocated.
pub const MAX_STREAMED_LEN: usize = 64 << 10;

/// The AppendEntries stream to one manager.
#[derive(Default)]
pub enum AppendStream {
    #[default]
    Closed,
    /// The stream is open, and every message sent has received its response.
    Open(mpsc::UnboundedSender<RaftMessage>, Box<Streaming<RaftMessage>>),
}

impl AppendStream {
    /// Sends a message and returns the response. The message may be delivered twice. Dropping the future closes the
    /// stream, so a late response is never matched to the next message.
    pub async fn send(&mut self, mut client: RaftClient<Channel>, message: RaftMessage) -> Result<RaftMessage, Status> {
        if message.body.len() > MAX_STREAMED_LEN {
            return client.append(message).await.map(Response::into_inner);
        }

        match std::mem::take(self) {
            Self::Closed => {}
            // The stream may have closed when the peer restarted. In that case, fall through and reopen it.
            Self::Open(sender, mut responses) => {
                if sender.unbounded_send(message.clone()).is_ok()
                    && let Ok(Some(response)) = responses.message().await
                {
                    *self = Self::Open(sender, responses);
                    return Ok(response);
                }
            }
        }

        let (sender, later) = mpsc::unbounded();
        let mut responses = client.append_stream(stream::iter([message]).chain(later)).await?.into_inner();
        let response = responses
            .message()
            .await?
            .ok_or_else(|| Status::unavailable("the append stream closed without a response"))?;
        *self = Self::Open(sender, Box::new(responses));
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use api::swarm::raft_server::{Raft, RaftServer};
    use futures::FutureExt;
    use futures::stream::BoxStream;
    use tonic::Request;
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;

    use super::*;

    type RaftResult = Result<Response<RaftMessage>, Status>;

    /// A server that echoes each message, with `level` set to the number of stream requests so far. It closes each
    /// stream after three messages.
    struct Echo {
        streams: AtomicU32,
    }

    #[tonic::async_trait]
    impl Raft for Echo {
        type AppendStreamStream = BoxStream<'static, Result<RaftMessage, Status>>;

        async fn append_stream(
            &self,
            request: Request<Streaming<RaftMessage>>,
        ) -> Result<Response<Self::AppendStreamStream>, Status> {
            let level = self.streams.fetch_add(1, Ordering::Relaxed) + 1;
            let responses = request.into_inner().take(3).map(move |message| Ok(RaftMessage { level, ..message? }));
            Ok(Response::new(responses.boxed()))
        }

        async fn append(&self, request: Request<RaftMessage>) -> RaftResult {
            Ok(Response::new(RaftMessage { level: self.streams.load(Ordering::Relaxed), ..request.into_inner() }))
        }

        async fn vote(&self, _: Request<RaftMessage>) -> RaftResult {
            Err(Status::unimplemented(""))
        }

        async fn pre_vote(&self, _: Request<RaftMessage>) -> RaftResult {
            Err(Status::unimplemented(""))
        }

        async fn transfer_leader(&self, _: Request<RaftMessage>) -> RaftResult {
            Err(Status::unimplemented(""))
        }

        async fn snapshot(&self, _: Request<Streaming<RaftMessage>>) -> RaftResult {
            Err(Status::unimplemented(""))
        }
    }

    /// Sends five messages, optionally cancelling one. Returns the server's count of stream requests at each response.
    async fn stream_counts(cancelled: Option<u64>) -> Vec<u32> {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = format!("http://{}", incoming.local_addr().unwrap());
        let echo = RaftServer::new(Echo { streams: AtomicU32::new(0) });
        tokio::spawn(Server::builder().serve_with_incoming(echo, incoming));
        let client = RaftClient::new(Channel::from_shared(address).unwrap().connect_lazy());
        let mut appends = AppendStream::default();
        let mut seen = Vec::new();
        for target in 0..5 {
            let pending = appends.send(client.clone(), RaftMessage { target, ..RaftMessage::default() });
            if cancelled == Some(target) {
                assert!(pending.now_or_never().is_none());
                continue;
            }
            let response = pending.await.unwrap();
            assert_eq!(response.target, target);
            seen.push(response.level);
        }
        seen
    }

    #[tokio::test]
    async fn stream_is_reused_and_reopened_transparently() {
        assert_eq!(stream_counts(None).await, [1, 1, 1, 2, 2]);
    }

    #[tokio::test]
    async fn late_response_is_not_matched_to_next_request() {
        assert_eq!(stream_counts(Some(1)).await, [1, 2, 2, 2]);
    }
}
