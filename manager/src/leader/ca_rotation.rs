//! Finishes a CA rotation. Once every node has a certificate from the new CA, the old CA is no longer trusted.

use super::backoff::Backoff;
use crate::error::Error;
use crate::nodes::ca;
use crate::raft::store::Store;
use crate::state::{Command, State};

/// Returns whether a rotation is in progress and every member node has a certificate from the new CA.
fn is_done(state: &State) -> Result<bool, Error> {
    let identity = state.cluster.as_ref().and_then(|cluster| cluster.identity.as_ref());
    let Some(identity) = identity.filter(|identity| identity.next.is_some()) else { return Ok(false) };
    let authority = ca::issuer_digest(identity)?;
    let mut nodes = state.nodes.values().filter(|node| !node.key.is_empty());
    Ok(nodes.all(|node| node.description.authority == authority))
}

/// Finishes each CA rotation as soon as every node has a new certificate. Runs for one leader term.
pub async fn run(store: &Store) {
    let mut changes = store.watch();
    let mut backoff = Backoff::default();
    loop {
        changes.mark_unchanged();
        match finish(store).await {
            Ok(()) => {
                backoff.reset();
                if changes.changed().await.is_err() {
                    return;
                }
            }
            Err(error) => backoff.wait("failed to finish the CA rotation", &error).await,
        }
    }
}

async fn finish(store: &Store) -> Result<(), Error> {
    if is_done(&store.snapshot())? {
        store.propose(vec![Command::FinishRotation]).await?;
        tracing::info!("CA rotation finished: every node has a new certificate, and the old CA is no longer trusted");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::{Cluster, ClusterId, Meta, Node, NodeDescription, NodeId, NodeState, Timestamp};

    use super::*;

    #[test]
    fn rotation_waits_for_every_member_node() {
        let cluster = ClusterId::from_random(1);
        let now = Timestamp(1_800_000_000_000_000_000);
        let mut identity = ca::new_identity(cluster, now).unwrap();
        let before = ca::issuer_digest(&identity).unwrap();
        identity.next = Some(ca::new_cross_signed_ca(&identity, cluster, now).unwrap());

        let after = ca::issuer_digest(&identity).unwrap();
        assert_ne!(before, after);
        let stored = Cluster::new(cluster, Meta::default(), Vec::new());
        let mut state = State { cluster: Some(stored.into()), ..State::default() };
        state.cluster_mut().identity = Some(identity);

        for (number, state_of, authority) in [(1, NodeState::Ready, &after), (2, NodeState::Down, &before)] {
            let description = NodeDescription { authority: authority.clone(), ..NodeDescription::default() };
            let mut node = Node::new(NodeId::from_random(number), Meta::default(), description, state_of);
            node.key = vec![1];
            state.nodes.insert(node.id, node);
        }

        assert!(!is_done(&state).unwrap(), "finishing would lock out the node that is down");
        state.nodes.modify(NodeId::from_random(2), |late| late.key.clear());
        assert!(is_done(&state).unwrap(), "a node that has left is ignored");
        state.cluster_mut().identity.as_mut().unwrap().next = None;
        assert!(!is_done(&state).unwrap());
    }
}
