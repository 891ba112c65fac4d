//! Detects managers whose daemon is hung, with a TCP probe to the daemon's port. If the daemon is hung, the kernel
//! still accepts the connection. If the daemon has exited, the kernel refuses it. A dead or partitioned machine does
//! not respond at all.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use model::{Node, NodeId, NodeState};
use rustix::net::sockopt;
use tokio::net::TcpStream;

use crate::nodes::orphaned::affected_by_hang;
use crate::raft::store::Store;

/// Timeout for the probe's TCP connection. Rescheduling the tasks of a dead manager is delayed by this long.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a probe result stays valid. Also the TCP keepalive interval.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of unanswered TCP keepalive probes after which the connection fails.
const KEEPALIVE_RETRIES: u32 = 3;

/// The state of the hang detection: the most recently probed managers, and the open connections to those that are hung.
#[derive(Default)]
pub struct HangProbes {
    probed: BTreeMap<NodeId, SocketAddr>,
    probed_at: Option<Instant>,
    /// The connections to hung managers. They are kept open because other nodes soon fill a hung daemon's listen
    /// backlog, and a new connection would then fail.
    open: BTreeMap<NodeId, TcpStream>,
}

impl HangProbes {
    /// Probes the suspected managers and returns those that are hung. Returns `None` while the previous result is still
    /// valid.
    pub async fn probe(&mut self, store: &Store) -> Option<BTreeSet<NodeId>> {
        let suspects = self.suspects(store);
        if suspects == self.probed && self.probed_at.is_some_and(|at| at.elapsed() < PROBE_INTERVAL) {
            return None;
        }
        self.open.retain(|node, stream| suspects.contains_key(node) && is_open(stream));
        let others = suspects.iter().filter(|(node, _)| !self.open.contains_key(node));
        let opening = others.map(|(&node, &address)| async move { Some((node, connect(address).await?)) });
        let opened = futures::future::join_all(opening).await;
        self.open.extend(opened.into_iter().flatten());
        (self.probed, self.probed_at) = (suspects, Some(Instant::now()));
        Some(self.open.keys().copied().collect())
    }

    /// Returns the managers to probe: those that Raft cannot reach and that have tasks which could be rescheduled. A
    /// manager that was found to be hung stays included until its agent reconnects to the leader.
    fn suspects(&self, store: &Store) -> BTreeMap<NodeId, SocketAddr> {
        let state = store.snapshot();
        let is_down = |node: &NodeId| state.nodes.get(node).is_some_and(|node| node.state == NodeState::Down);
        let unresponsive = store.unreachable().into_iter().chain(self.open.keys().copied().filter(is_down));
        let address = |node: &Node| Some((node.id, node.manager.as_ref()?.address.parse().ok()?));
        let unresponsive = unresponsive.filter_map(|node| state.nodes.get(&node));
        unresponsive.filter(|node| affected_by_hang(&state, node)).filter_map(address).collect()
    }
}

/// Opens a connection that fails when the remote machine goes down (`SO_KEEPALIVE` in tcp(7)).
async fn connect(address: SocketAddr) -> Option<TcpStream> {
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
    sockopt::set_tcp_keepidle(&stream, PROBE_INTERVAL).ok()?;
    sockopt::set_tcp_keepintvl(&stream, PROBE_INTERVAL).ok()?;
    sockopt::set_tcp_keepcnt(&stream, KEEPALIVE_RETRIES).ok()?;
    sockopt::set_socket_keepalive(&stream, true).ok()?;
    Some(stream)
}

/// Returns whether the connection is still open. A daemon sends nothing before the client's handshake, so any read
/// result means that the connection was closed.
fn is_open(stream: &TcpStream) -> bool {
    stream.try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hung_listener_accepts_connections_until_closed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let stream = connect(address).await.unwrap();
        assert!(is_open(&stream));
        drop(listener);
        stream.readable().await.unwrap();
        assert!(!is_open(&stream));
        assert!(connect(address).await.is_none());
    }
}
