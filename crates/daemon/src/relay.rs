//! Passes a response to the HTTP server in small pieces, as fast as its client reads.
//!
//! The server would take a frame of any size and drop the body, and with it the body's share of a quota. It also stops
//! polling a body that is not read, so only another task can enforce a timeout.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use manager::server::pacing::Account;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::body::Body;

use crate::quota::Admitted;

const PIECE_BYTES: usize = 16 << 10;
/// The number of pieces of one response that the server may hold.
const PIECES_MAX: usize = 4;

type Sender = mpsc::UnboundedSender<Result<Frame<Bytes>, Status>>;

/// The limits of one response.
pub struct Relay {
    /// Is charged for producing the response.
    pub account: Account,
    /// How long the client may take to read a piece.
    pub timeout: Duration,
    /// Counts until the last piece has been written.
    pub call: Option<Arc<Admitted>>,
}

struct Piece {
    data: Vec<u8>,
    _permit: OwnedSemaphorePermit,
    _call: Option<Arc<Admitted>>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Relay {
    /// Returns a copy of `body`, whose reader must drop its frames to get more. Holds `guard` as long as `body`.
    pub fn start(self, body: Body, guard: impl Send + 'static) -> Body {
        let (sender, receiver) = mpsc::unbounded_channel::<Result<Frame<Bytes>, Status>>();
        tokio::spawn(async move {
            let _guard = guard;
            let result = tokio::select! {
                result = self.account.meter(self.copy(body, &sender)) => result,
                () = sender.closed() => Ok(()),
            };
            if let Err(status) = result {
                // Sending fails only if the client has gone.
                let _ = sender.send(Err(status));
            }
        });
        Body::new(StreamBody::new(UnboundedReceiverStream::new(receiver)))
    }

    async fn copy(&self, mut body: Body, sender: &Sender) -> Result<(), Status> {
        let window = Arc::new(Semaphore::new(PIECES_MAX));
        while let Some(frame) = body.frame().await.transpose()? {
            let Some(data) = frame.data_ref() else {
                let _ = sender.send(Ok(frame));
                break;
            };

            for data in data.chunks(PIECE_BYTES) {
                let Ok(Ok(permit)) = tokio::time::timeout(self.timeout, window.clone().acquire_owned()).await else {
                    return Err(Status::unavailable("the response was not read in time: send the request again"));
                };
                let piece = Piece { data: data.to_vec(), _permit: permit, _call: self.call.clone() };
                let _ = sender.send(Ok(Frame::data(Bytes::from_owner(piece))));
            }
            self.account.pace().await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn response_arrives_whole() {
        let text = "abc".repeat(100_000);
        let relay = Relay { account: Account::default(), timeout: Duration::MAX, call: None };
        let mut body = relay.start(Body::new(text.clone()), ());

        let mut received = Vec::<u8>::new();
        while let Some(frame) = body.frame().await {
            received.extend_from_slice(frame.unwrap().data_ref().unwrap());
        }
        assert_eq!(received, text.into_bytes());
    }

    #[tokio::test]
    async fn unread_response_is_released_and_fails() {
        let (guard, released) = tokio::sync::oneshot::channel::<()>();
        let relay = Relay { account: Account::default(), timeout: Duration::from_millis(1), call: None };
        let body = relay.start(Body::new("x".repeat(1 << 20)), guard);

        released.await.unwrap_err();
        assert!(body.collect().await.is_err());
    }
}
