//! The connection over which a follower forwards requests and sessions to the leader.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tonic::Status;
use tonic::transport::Channel;

use super::AuthProxyLayer;
use crate::liveness::Timing;

/// The connect and keepalive timeout in a small cluster.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

type Connecting = BoxFuture<'static, Result<Channel, Status>>;

/// A connection attempt that all requests share. After an election, thousands of sessions need it at the same time.
pub(super) struct LeaderChannel {
    address: String,
    timeout: Duration,
    attempt: Shared<Connecting>,
}

impl AuthProxyLayer {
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
        let (tls, timeout) = (self.shared.tls.borrow().clone(), self.timeout());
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
