//! The connection over which a follower forwards requests and sessions to the leader.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;

use super::{AuthProxyLayer, Body, LeaderUnavailable, Leadership, Request, Response, node_proxy};
use crate::scheduling::timing::Timing;

/// The connect and keepalive timeout in a small cluster.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

type Connecting = BoxFuture<'static, Result<Channel, Status>>;

/// A connection attempt that all requests share. After an election, thousands of sessions need it at the same time.
pub(super) struct LeaderChannel {
    address: String,
    timeout: Duration,
    attempt: Shared<Connecting>,
}

/// Waits until a manager other than `leader` leads, and returns the error for the streams to the former one.
async fn wait_for_next_leader(mut leadership: watch::Receiver<Leadership>, leader: String) -> Status {
    let is_replaced = |now: &Leadership| match now {
        Leadership::Follower { leader: now } => now.as_ref().is_some_and(|now| *now != leader),
        Leadership::Leader { .. } | Leadership::Stopped { .. } => true,
    };
    // An error means that Raft has stopped.
    let _ = leadership.wait_for(is_replaced).await;
    Status::unavailable("the leader changed")
}

impl AuthProxyLayer {
    /// Forwards a stream until another leader is elected. A leader that loses power closes no connection, and a node's
    /// lease could expire before the keepalive ends its session.
    pub(super) async fn forward_stream(
        &self,
        leader: String,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let mut replaced = Box::pin(wait_for_next_leader(self.shared.store.leadership(), leader.clone()));
        let reply = tokio::select! {
            reply = self.forward(&leader, request) => reply.map_err(LeaderUnavailable::into_status)?,
            status = &mut replaced => return Err(status),
        };
        Ok(reply.map(|body| node_proxy::until(body, replaced)))
    }

    pub(super) fn clear_leader_channel(&self) {
        *self.shared.leader.lock() = None;
    }

    /// Returns the shared connection to `leader`.
    pub(super) fn channel(&self, leader: &str) -> Shared<Connecting> {
        let (timeout, mut known) = (self.timeout(), self.shared.leader.lock());
        known.take_if(|it| it.address != leader || it.timeout != timeout || matches!(it.attempt.peek(), Some(Err(_))));
        let connect = || LeaderChannel { address: leader.to_owned(), timeout, attempt: self.connect(leader).shared() };
        known.get_or_insert_with(connect).attempt.clone()
    }

    /// Opens a new connection to `leader`.
    pub(super) fn connect(&self, leader: &str) -> Connecting {
        let tls = self.shared.tls.borrow().clone();
        let timeout = self.timeout();
        let address = leader.parse().map_err(|_| Status::internal(format!("invalid manager address {leader:?}")));
        Box::pin(async move {
            let tls = tls.ok_or_else(|| Status::unavailable("this manager has no certificate yet"))?;
            let channel = api::remote::connect_manager(address?, tls, timeout).await;
            channel.map_err(|error| Status::unavailable(error.to_string()))
        })
    }

    fn timeout(&self) -> Duration {
        Timing::of(&self.shared.store.snapshot()).reconnect_window.max(CONNECT_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_stream_ends_only_when_another_manager_leads() {
        let follows = |leader: Option<&str>| Leadership::Follower { leader: leader.map(Into::into) };
        for (now, ends) in [
            (follows(Some("old")), false),
            (follows(None), false),
            (follows(Some("new")), true),
            (Leadership::Leader { term: 2 }, true),
        ] {
            let leadership = watch::Sender::new(now);
            assert_eq!(wait_for_next_leader(leadership.subscribe(), "old".into()).now_or_never().is_some(), ends);
        }
    }
}
