//! Takes a node out of service once it learns that it was removed from its cluster.

use std::sync::Arc;
use std::time::Duration;

use api::control::GetClusterRequest;
use api::control::control_client::ControlClient;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::ClusterNode;
use super::state_file::MembershipState;
use crate::error::Result;

/// The interval at which a manager without contact to other managers asks them whether it was removed.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Detects the removal of this node's manager, for the lifetime of the daemon.
///
/// A worker finds out when its session is rejected. The managers that `--force-new-cluster` has removed may not,
/// because they can elect a leader among themselves.
pub async fn watch(cluster: Arc<ClusterNode>) {
    // Such managers accept writes once they have a leader, so ask while the first election is still under way.
    let mut is_due = cluster.manager().await.is_some();
    loop {
        if is_due && let Some(removed) = ask_other_managers(&cluster).await {
            cluster.status.send_modify(|status| status.removed = Some(removed));
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
        is_due =
            cluster.manager().await.is_some_and(|it| !cluster.has_session() || !it.store().unreachable().is_empty());
    }
}

/// Returns the node of the first removal notice, without waiting for the managers that are down or have no leader.
async fn ask_other_managers(cluster: &ClusterNode) -> Option<model::NodeId> {
    let tls = cluster.tls.borrow().clone()?;
    let membership = cluster.membership()?;
    let probe = |address| {
        let tls = tls.clone();
        async move {
            let mut client = ControlClient::new(api::remote::connect_manager(address, tls, PROBE_TIMEOUT).await.ok()?);
            let request = GetClusterRequest { page_token: None, nodes: Some(Default::default()) };
            let response = tokio::time::timeout(PROBE_TIMEOUT, client.get_cluster(request)).await.ok()?;
            api::removal::removed_node(&response.err()?)
        }
    };

    let others = membership.manager_addresses().into_iter().filter(|address| *address != membership.address);
    let probes: FuturesUnordered<_> = others.map(probe).collect();
    probes.filter_map(std::future::ready).next().await
}

impl ClusterNode {
    /// Returns whether the managers have rejected this machine because another one has the same identity.
    pub(super) fn is_clone(&self) -> bool {
        let node = self.node_id();
        self.status.borrow().clone_of == Some(node)
    }

    /// Stops the manager and the cluster's tasks, and records the removal so that they stay stopped. The Raft log is
    /// kept until `orca swarm leave`.
    pub(super) async fn retire(&self, removed: &MembershipState) -> Result<()> {
        let mut running = self.running.lock().await;
        if self.membership().is_none_or(|current| *current != *removed) {
            return Ok(());
        }
        tracing::warn!("this node was removed from the cluster; stopping its manager and the cluster's tasks");
        let mut membership = removed.clone();
        membership.removed = true;
        self.stop_manager(&mut running).await;
        self.activate(&membership)?;
        self.files.save(&membership)
    }
}
