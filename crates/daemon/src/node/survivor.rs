//! Keeps the data of a node that has survived its managers, and lets no rebuild elsewhere pass over that data.

use std::net::SocketAddr;
use std::sync::Arc;

use api::client::IF_MANAGER_IS_LOST;
use manager::state::State;
use model::{Node, NodeRole, SurvivingVolumes};
use tokio::task::JoinSet;
use tonic::Status;
use volume::Departure;

use super::recover::CONNECT_TIMEOUT;
use super::state_file::MembershipState;
use super::{CLUSTER_PORT, ClusterNode};
use crate::error::internal;

impl ClusterNode {
    /// Adds the way out to the text of a refusal, if this node is a worker that reaches no manager.
    pub(super) fn with_way_out(&self, text: &str) -> String {
        let is_worker = self.membership().is_some_and(|it| it.role == NodeRole::Worker && !it.removed);
        if is_worker && !self.has_session() { format!("{text}. {IF_MANAGER_IS_LOST}") } else { text.to_owned() }
    }

    /// Turns the node's standby copies into volumes before it leaves. Returns the warnings for the user.
    pub(super) async fn keep_data(&self, membership: &MembershipState) -> Result<Vec<String>, Status> {
        let departure = Departure { cluster: membership.cluster, node: self.node_id() };
        self.volumes.keep_data(departure).await.map_err(|error| {
            Status::failed_precondition(format!(
                "this node has not left, because it cannot keep its data: {error}. Fix that, and repeat the command"
            ))
        })
    }

    /// Returns the volumes that this node has kept from the swarm that `saved` belongs to.
    pub(super) async fn surviving_volumes(&self, saved: &State) -> Result<SurvivingVolumes, Status> {
        match saved.cluster.as_ref().filter(|cluster| cluster.identity.is_some()) {
            Some(cluster) => self.volumes.surviving_volumes(cluster.id).await.map_err(internal),
            None => Ok(SurvivingVolumes::new()),
        }
    }
}

/// Refuses a rebuild while a worker of the original still answers, and has volumes or standby copies.
pub(super) async fn check_no_survivor(saved: &State) -> Result<(), Status> {
    let Some(cluster) = &saved.cluster else { return Ok(()) };
    let Some(identity) = &cluster.identity else { return Ok(()) };
    let tls = Arc::new(api::tls::anonymous_client(&identity.trust_bundle()).map_err(internal)?);

    let mut probes = JoinSet::new();
    for worker in saved.current_workers().filter(|node| may_have_data(saved, node)) {
        let Some(address) = cluster_port(worker) else { continue };
        let Some(name) = api::identity::names(worker.id, NodeRole::Worker, cluster.id).pop() else { continue };
        let hostname = worker.name();
        let tls = tls.clone();
        probes.spawn(async move {
            api::remote::is_answering(address, &name, tls, CONNECT_TIMEOUT).await.then_some(hostname)
        });
    }

    let alive = Vec::from_iter(probes.join_all().await.into_iter().flatten());
    if alive.is_empty() {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "these workers of the original cluster are still running, and may have newer data than the backups: {}. To \
         keep that data, run `orca swarm leave --force` on them, and rebuild on one of them \
         (docs/runbooks/two-servers.md). To use only the backups, stop them",
        alive.join(", ")
    )))
}

/// Returns whether `node` has volumes, or may have got a standby copy, which a saved state need not know.
fn may_have_data(saved: &State, node: &Node) -> bool {
    let mut policies = saved.services.values().flat_map(|service| service.volume_policies());
    saved.volumes.on(node.id).next().is_some() || policies.any(|(_, policy)| policy.standby.is_some())
}

fn cluster_port(node: &Node) -> Option<SocketAddr> {
    let advertised = node.description.mesh.as_ref().and_then(|mesh| mesh.images);
    advertised.or_else(|| Some(SocketAddr::new(node.address.parse().ok()?, CLUSTER_PORT)))
}
