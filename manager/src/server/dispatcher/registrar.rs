//! Writes node descriptions to the log. After a failover every node sends its description again, usually unchanged.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use model::{Node, NodeDescription, NodeId, NodeState};
use parking_lot::Mutex;

use crate::error::Error;
use crate::raft::store::Store;
use crate::state::{Command, State};

/// Proposes [`Command::RegisterNode`] unless it would have no effect.
#[derive(Default)]
pub struct Registrar {
    /// The number of each node's latest write, until it is known to be applied. A cancelled write may still commit.
    unconfirmed: Mutex<BTreeMap<NodeId, u64>>,
    writes: AtomicU64,
}

impl Registrar {
    /// Marks `node` as ready and stores its description.
    pub async fn register(&self, store: &Store, node: NodeId, description: NodeDescription) -> Result<(), Error> {
        let write = self.writes.fetch_add(1, Ordering::Relaxed);
        let is_in_doubt = self.unconfirmed.lock().insert(node, write).is_some();
        if is_in_doubt || !is_registered(&store.snapshot(), node, &description) {
            store.propose(vec![Command::RegisterNode { node, description }]).await?;
        }
        let mut unconfirmed = self.unconfirmed.lock();
        if unconfirmed.get(&node) == Some(&write) {
            unconfirmed.remove(&node);
        }
        Ok(())
    }
}

fn is_registered(state: &State, node: NodeId, description: &NodeDescription) -> bool {
    let is_stored = |known: &Node| known.state == NodeState::Ready && known.description == *description;
    // The effect of claims and volumes also depends on other objects, which may have changed.
    state.nodes.get(&node).is_some_and(is_stored)
        && description.claims.is_empty()
        && description.volume_ids.is_empty()
        && state.volumes.on(node).next().is_none()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::raft::PeerConfig;

    #[tokio::test]
    async fn unchanged_description_is_written_only_after_a_cancelled_write() {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeId::from_random(1);
        let store = Store::open(dir.path(), node, PeerConfig::standalone(), None, None).await.unwrap();
        let registrar = Registrar::default();
        let named = |name: &str| NodeDescription { hostname: name.into(), ..NodeDescription::default() };
        registrar.register(&store, node, named("a")).await.unwrap();
        let version = store.snapshot().version;
        registrar.register(&store, node, named("a")).await.unwrap();
        assert_eq!(store.snapshot().version, version);

        let _ = registrar.register(&store, node, named("b")).now_or_never();
        registrar.register(&store, node, named("a")).await.unwrap();
        assert!(store.snapshot().version > version);
        assert_eq!(store.snapshot().nodes[&node].description.hostname, "a");
        store.shutdown().await;
    }
}
