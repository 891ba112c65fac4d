//! Managers whose daemon stands still. Their kernel takes connections at the daemon's port, which that of a daemon that has ended refuses
//! and a machine that is gone or cut off leaves unanswered.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use model::{Node, NodeId, NodeState};
use rustix::net::sockopt;
use tokio::net::TcpStream;

use crate::orchestrator::lost::minds_a_standstill;
use crate::store::Store;

/// How long a kernel may take to answer; tasks of a manager whose machine is gone move so much later.
const ANSWER: Duration = Duration::from_millis(300);
/// How long what was found holds, and how often the other kernel is asked whether it is still there.
pub const AGAIN: Duration = Duration::from_secs(1);
/// So many of these questions it may leave unanswered.
const UNANSWERED: u32 = 3;

/// Who was tried last, and when.
#[derive(Default)]
pub struct Knocks {
    tried: BTreeMap<NodeId, SocketAddr>,
    at: Option<Instant>,
    /// Connections are kept: the queue of a port where nobody accepts is soon full of other nodes'.
    open: BTreeMap<NodeId, TcpStream>,
}

impl Knocks {
    /// Those that stand still; `None` while the last answer holds.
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

    /// Managers whose tasks could move, and that Raft does not hear; or does again, while their agents have yet to find the leader.
    fn suspects(&self, store: &Store) -> BTreeMap<NodeId, SocketAddr> {
        let state = store.snapshot();
        let is_down = |node: &NodeId| state.nodes.get(node).is_some_and(|node| node.state == NodeState::Down);
        let silent = store.unreachable().into_iter().chain(self.open.keys().copied().filter(is_down));
        let address = |node: &Node| Some((node.id, node.manager.as_ref()?.address.parse().ok()?));
        let silent = silent.filter_map(|node| state.nodes.get(&node));
        silent.filter(|node| minds_a_standstill(&state, node)).filter_map(address).collect()
    }
}

/// A connection that ends when the other machine goes (`SO_KEEPALIVE` of tcp(7)).
async fn connect(address: SocketAddr) -> Option<TcpStream> {
    let stream = tokio::time::timeout(ANSWER, TcpStream::connect(address)).await.ok()?.ok()?;
    sockopt::set_tcp_keepidle(&stream, AGAIN).ok()?;
    sockopt::set_tcp_keepintvl(&stream, AGAIN).ok()?;
    sockopt::set_tcp_keepcnt(&stream, UNANSWERED).ok()?;
    sockopt::set_socket_keepalive(&stream, true).ok()?;
    Some(stream)
}

/// A daemon says nothing to who has not greeted it.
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
