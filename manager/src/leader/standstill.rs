//! Detects managers whose daemon is hung, with a TCP probe to the daemon's port. The kernel still accepts connections
//! for a hung daemon. It refuses them if the daemon has exited, and a dead or partitioned machine does not respond at
//! all.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use model::{Node, NodeId, NodeState};
use rustix::net::sockopt;
use tokio::net::TcpStream;

use crate::orchestrator::lost::minds_a_standstill;
use crate::store::Store;

/// Timeout for the probe's TCP connection. Rescheduling the tasks of a dead manager is delayed by this long.
const ANSWER: Duration = Duration::from_millis(300);
/// How long a probe result stays valid. Also the TCP keepalive interval.
pub const AGAIN: Duration = Duration::from_secs(1);
/// The number of unanswered TCP keepalive probes after which the connection fails.
const UNANSWERED: u32 = 3;

/// The managers that were probed last, and the connections to those that are hung.
#[derive(Default)]
pub struct Knocks {
    tried: BTreeMap<NodeId, SocketAddr>,
    at: Option<Instant>,
    /// Connections stay open, because other nodes soon fill the listen backlog of a hung daemon and a new connection
    /// would fail.
    open: BTreeMap<NodeId, TcpStream>,
}

impl Knocks {
    /// Probes the suspected managers and returns those that are hung. Returns `None` while the previous result is still
    /// valid.
    pub async fn knock(&mut self, store: &Store) -> Option<BTreeSet<NodeId>> {
        let suspects = self.suspects(store);
        if suspects == self.tried && self.at.is_some_and(|at| at.elapsed() < AGAIN) {
            return None;
        }
        self.open.retain(|node, stream| suspects.contains_key(node) && is_open(stream));
        let others = suspects.iter().filter(|(node, _)| !self.open.contains_key(node));
        let opening = others.map(|(&node, &address)| async move { Some((node, connect(address).await?)) });
        let opened = futures::future::join_all(opening).await;
        self.open.extend(opened.into_iter().flatten());
        (self.tried, self.at) = (suspects, Some(Instant::now()));
        Some(self.open.keys().copied().collect())
    }

    /// Returns the managers to probe: those with tasks that could be rescheduled and that Raft cannot reach. A
    /// previously hung manager stays included until its agent reconnects to the leader.
    fn suspects(&self, store: &Store) -> BTreeMap<NodeId, SocketAddr> {
        let state = store.snapshot();
        let is_down = |node: &NodeId| state.nodes.get(node).is_some_and(|node| node.state == NodeState::Down);
        let silent = store.unreachable().into_iter().chain(self.open.keys().copied().filter(is_down));
        let address = |node: &Node| Some((node.id, node.manager.as_ref()?.address.parse().ok()?));
        let silent = silent.filter_map(|node| state.nodes.get(&node));
        silent.filter(|node| minds_a_standstill(&state, node)).filter_map(address).collect()
    }
}

/// Opens a connection that fails when the remote machine goes down (`SO_KEEPALIVE` in tcp(7)).
async fn connect(address: SocketAddr) -> Option<TcpStream> {
    let stream = tokio::time::timeout(ANSWER, TcpStream::connect(address)).await.ok()?.ok()?;
    sockopt::set_tcp_keepidle(&stream, AGAIN).ok()?;
    sockopt::set_tcp_keepintvl(&stream, AGAIN).ok()?;
    sockopt::set_tcp_keepcnt(&stream, UNANSWERED).ok()?;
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
    async fn a_port_where_nobody_accepts_answers_until_its_process_is_gone() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let stream = connect(address).await.unwrap();
        assert!(is_open(&stream));
        drop(listener);
        stream.readable().await.unwrap();
        assert!(!is_open(&stream) && connect(address).await.is_none());
    }
}
