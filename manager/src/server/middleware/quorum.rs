//! Explains the loss of the quorum to a user.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::remote::ClientConfig;
use model::{Node, NodeId, RaftMember};
use tonic::Status;

use super::leader_channel::CONNECT_TIMEOUT;
use crate::raft::store::Store;

/// Connects to every other manager. Returns an error that names the missing ones if no majority responds.
pub async fn diagnose(store: &Store, tls: Arc<ClientConfig>) -> Option<Status> {
    let is_peer = |node: &&Node| node.manager.is_some() && node.id != store.node();
    let total = store.snapshot().nodes.values().filter(is_peer).count() + 1;
    let mut missing = Vec::from_iter(missing(store, tls).await.into_values());
    missing.sort();
    let reachable = total.saturating_sub(missing.len());
    let needed = total / 2 + 1;

    (reachable < needed).then(|| {
        Status::unavailable(format!(
            "the cluster has no leader: {reachable} of {total} managers can be reached, and {needed} are needed. \
             Start, unlock or reconnect {}, or see `orca swarm init --force-new-cluster --help`",
            missing.join(" or ")
        ))
    })
}

/// Returns the name and address of each other manager that accepts no connection.
pub async fn missing(store: &Store, tls: Arc<ClientConfig>) -> BTreeMap<NodeId, String> {
    let state = store.snapshot();
    let mut probes = Vec::new();
    for node in state.nodes.values().filter(|node| node.id != store.node()) {
        if let Some(member) = &node.manager {
            probes.push(name_if_unreachable(node, member, tls.clone()));
        }
    }

    futures::future::join_all(probes).await.into_iter().flatten().collect()
}

async fn name_if_unreachable(node: &Node, member: &RaftMember, tls: Arc<ClientConfig>) -> Option<(NodeId, String)> {
    let connected = api::remote::connect_manager(member.address.parse().ok()?, tls, CONNECT_TIMEOUT).await;
    connected.is_err().then(|| (node.id, format!("{} ({})", node.name(), member.address)))
}
