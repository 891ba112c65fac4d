//! The membership API, which nodes call to join the cluster, renew their certificates and leave.

mod certificates;

use std::sync::Arc;
use std::time::Duration;

use api::swarm::membership_server::Membership;
use api::swarm::{
    IssueNodeCertificateRequest, IssueNodeCertificateResponse, JoinRaftRequest, JoinRaftResponse, LeaveClusterRequest,
    LeaveClusterResponse,
};
use model::{Cluster, NodeId, NodeRole, NodeSpec, RaftMember, RootCa};
use tonic::{Code, Request, Response, Status};

use super::control::check_demotion;
use super::throttle::Throttle;
use crate::error::Error;
use crate::error::status::to_status;
use crate::nodes::ca::external::OptionalSigner;
use crate::raft::store::Store;
use crate::state::{Command, State};
use crate::users::authz::Caller;

/// How long a leaving manager waits to be removed from the Raft group.
const RAFT_REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The gRPC service that implements the membership API.
pub struct MembershipApi {
    store: Arc<Store>,
    signers: OptionalSigner,
    throttle: Throttle,
}

/// Returns the commands for a leaving node. A node that never connected is left over from a failed join, so it is also
/// removed.
fn leave_commands(state: &State, node: NodeId) -> Vec<Command> {
    /// The number of removed-node records at which leaving nodes are no longer removed. Records are kept for months, so
    /// the holder of a join token must not be able to add them without limit.
    const REMOVED_MAX: usize = 1_000;
    let has_room = state.cluster.as_ref().is_some_and(|cluster| cluster.removed.len() < REMOVED_MAX);
    let never_connected = state.nodes.get(&node).is_some_and(|node| !node.has_connected());
    let removal =
        (has_room && never_connected).then_some(Command::RemoveNode { node, force: true, volumes: Default::default() });
    [Command::NodeLeft { node }].into_iter().chain(removal).collect()
}

fn caller<T>(request: &Request<T>) -> Caller {
    request.extensions().get().copied().unwrap_or(Caller::Anonymous)
}

impl MembershipApi {
    /// Creates the service. `signers` is the client to use if the cluster has an external CA.
    pub fn new(store: Arc<Store>, signers: OptionalSigner) -> Self {
        Self { store, signers, throttle: Throttle::default() }
    }

    async fn propose(&self, command: Command) -> Result<Arc<State>, Status> {
        self.store.propose(vec![command]).await.map(|applied| applied.after).map_err(|error| to_status(&error))
    }

    fn require_swarm(&self) -> Result<(Cluster, RootCa), Status> {
        let cluster = self.store.snapshot().cluster.as_deref().cloned().and_then(|cluster| {
            let identity = cluster.identity.clone()?;
            Some((cluster, identity))
        });
        cluster.ok_or_else(|| {
            Status::failed_precondition("this node is not part of a cluster: run `orca swarm init` there")
        })
    }

    /// Demotes a leaving manager and waits until it is out of the Raft group, so that the quorum does not count it.
    ///
    /// Fails immediately if the remaining managers would have no quorum. The node is still demoted, and is removed from
    /// the group once they have a quorum again.
    async fn leave_raft(&self, node: NodeId) -> Result<(), Status> {
        let quorum_check = check_demotion(&self.store, node).await;
        self.demote(node).await?;
        if let Err(Error::WouldLoseQuorum { silent: unreachable, .. }) = quorum_check {
            return Err(Status::failed_precondition(format!(
                "the remaining managers have no quorum until these respond: {}. If they do not come back, run `orca swarm init --force-new-cluster` on a remaining manager",
                unreachable.join(", ")
            )));
        }

        let mut changes = self.store.watch();
        let is_out = |state: &State| state.nodes.get(&node).is_none_or(|node| node.manager.is_none());
        let out = async { while !is_out(&self.store.snapshot()) && changes.changed().await.is_ok() {} };
        let late = |_| Status::failed_precondition("this manager has not been removed from the raft group yet");
        tokio::time::timeout(RAFT_REMOVAL_TIMEOUT, out).await.map_err(late)
    }

    /// Demotes a node to a worker, retrying if its agent updates the node concurrently.
    async fn demote(&self, node: NodeId) -> Result<(), Status> {
        loop {
            let known = self.store.snapshot().nodes.get(&node).cloned();
            let Some(known) = known.filter(|known| known.spec.role == NodeRole::Manager) else { return Ok(()) };
            let spec = NodeSpec { role: NodeRole::Worker, ..known.spec };
            match self.propose(Command::UpdateNode { node, spec, expected_version: known.meta.version }).await {
                Err(stale) if stale.code() == Code::Aborted => {}
                result => return result.map(drop),
            }
        }
    }
}

#[tonic::async_trait]
impl Membership for MembershipApi {
    async fn issue_node_certificate(
        &self,
        request: Request<IssueNodeCertificateRequest>,
    ) -> Result<Response<IssueNodeCertificateResponse>, Status> {
        self.issue_certificate(caller(&request), request.get_ref()).await.map(Response::new)
    }

    async fn join_raft(&self, request: Request<JoinRaftRequest>) -> Result<Response<JoinRaftResponse>, Status> {
        let Caller::Node { node, role: NodeRole::Manager } = caller(&request) else {
            return Err(Status::permission_denied("only a manager can join the raft group, and only for itself"));
        };
        let JoinRaftRequest { raft, address } = request.into_inner();
        if address.parse::<std::net::SocketAddr>().is_err() {
            return Err(Status::invalid_argument(format!("invalid listen address {address:?}: expected IP:PORT")));
        }
        self.propose(Command::SetManager { node, manager: Some(RaftMember { raft, address }) }).await?;
        Ok(Response::new(JoinRaftResponse {}))
    }

    async fn leave_cluster(
        &self,
        request: Request<LeaveClusterRequest>,
    ) -> Result<Response<LeaveClusterResponse>, Status> {
        let Caller::Node { node, .. } = caller(&request) else {
            return Err(Status::permission_denied("only a cluster node can leave, and only for itself"));
        };
        self.leave_raft(node).await?;

        let before = self.store.snapshot();
        self.store.propose(leave_commands(&before, node)).await.map_err(|error| to_status(&error))?;
        tracing::info!(%node, "a node has left the cluster");

        let warnings = crate::volumes::warnings::of_nodes(&before, &self.store.snapshot());
        Ok(Response::new(LeaveClusterResponse { warnings }))
    }
}
