//! The membership API, which nodes call to join the cluster, renew their certificates and leave.

mod certificates;
mod import;

use std::sync::Arc;
use std::time::Duration;

use api::swarm::membership_server::Membership;
use api::swarm::{
    DepartReply, DepartRequest, EnlistReply, EnlistRequest, ImportReply, ImportRequest, IssueReply, IssueRequest,
};
use model::{Cluster, ClusterIdentity, ManagerMember, NodeId, NodeRole, NodeSpec, Projects};
use tonic::{Code, Request, Response, Status};

use crate::access::Caller;
use crate::control::{check_demotion, to_status};
use crate::error::Error;
use crate::external::Signers;
use crate::import::PendingImports;
use crate::state::{Command, State};
use crate::store::Store;
use crate::throttle::Throttle;

/// How long a leaving manager waits to be removed from the Raft group.
const RESIGN: Duration = Duration::from_secs(10);

/// The gRPC service that implements the membership API.
pub struct MembershipApi {
    store: Arc<Store>,
    signers: Signers,
    imports: Arc<PendingImports>,
    import_turn: Arc<tokio::sync::Mutex<()>>,
    throttle: Throttle,
}

/// Returns the listen addresses of the cluster's managers.
pub fn addresses(state: &State) -> Vec<String> {
    let managers = state.nodes.values().filter(|node| node.spec.role == NodeRole::Manager);
    managers.filter_map(|node| node.manager.as_ref()).map(|manager| manager.address.clone()).collect()
}

/// Returns the commands for a leaving node. A node that never connected is left over from a failed join, so it is also
/// removed.
fn departure(state: &State, node: NodeId) -> Vec<Command> {
    /// Removed nodes are recorded for months, so the holder of a join token must not be able to add unlimited records.
    const REMOVED_MAX: usize = 1_000;
    let has_room = state.cluster.as_ref().is_some_and(|cluster| cluster.removed.len() < REMOVED_MAX);
    let never_connected = state.nodes.get(&node).is_some_and(|node| !node.has_connected());
    let removal = (has_room && never_connected).then_some(Command::RemoveNode { node, force: true });
    [Command::NodeLeft { node }].into_iter().chain(removal).collect()
}

fn caller<T>(request: &Request<T>) -> Caller {
    request.extensions().get().copied().unwrap_or(Caller::Stranger)
}

impl MembershipApi {
    /// Creates the service. `signers` is the client to use if the cluster has an external CA.
    pub fn new(store: Arc<Store>, signers: Signers, imports: Arc<PendingImports>) -> Self {
        Self { store, signers, imports, import_turn: Arc::default(), throttle: Throttle::default() }
    }

    async fn change(&self, command: Command) -> Result<Arc<State>, Status> {
        self.store.propose(vec![command]).await.map(|applied| applied.after).map_err(|error| to_status(&error))
    }

    fn open(&self) -> Result<(Cluster, ClusterIdentity), Status> {
        let cluster = self.store.snapshot().cluster.as_deref().cloned().and_then(|cluster| {
            let identity = cluster.identity.clone()?;
            Some((cluster, identity))
        });
        cluster.ok_or_else(|| {
            Status::failed_precondition("this node is not part of a cluster: run `orca swarm init` there")
        })
    }

    /// Returns a summary of the Compose projects that are pinned to `node`.
    fn projects_of(&self, node: NodeId) -> String {
        let state = self.store.snapshot();
        let services = state.services.values().filter(|service| service.spec.placement.node == Some(node));
        Projects { services: services.cloned().collect(), ..Projects::default() }.summary()
    }

    /// Demotes a leaving manager and waits until it is out of the Raft group, so that the quorum does not count it.
    ///
    /// Fails immediately if the remaining managers would have no quorum. The node is then removed from the group as
    /// soon as they do.
    async fn resign(&self, node: NodeId) -> Result<(), Status> {
        let spared = check_demotion(&self.store, node).await;
        self.demote(node).await?;
        if let Err(Error::Needed { silent, .. }) = spared {
            return Err(Status::failed_precondition(format!(
                "the remaining managers have no quorum until these respond: {}. If they do not come back, run `orca swarm init --force-new-cluster` on a remaining manager",
                silent.join(", ")
            )));
        }
        let mut changes = self.store.watch();
        let is_out = |state: &State| state.nodes.get(&node).is_none_or(|node| node.manager.is_none());
        let out = async { while !is_out(&self.store.snapshot()) && changes.changed().await.is_ok() {} };
        let late = |_| Status::failed_precondition("this manager has not been removed from the raft group yet");
        tokio::time::timeout(RESIGN, out).await.map_err(late)
    }

    /// Demotes a node to a worker, retrying if its agent updates the node concurrently.
    async fn demote(&self, node: NodeId) -> Result<(), Status> {
        loop {
            let known = self.store.snapshot().nodes.get(&node).cloned();
            let Some(known) = known.filter(|known| known.spec.role == NodeRole::Manager) else { return Ok(()) };
            let spec = NodeSpec { role: NodeRole::Worker, ..known.spec };
            match self.change(Command::UpdateNode { node, spec, seen: known.meta.version }).await {
                Err(stale) if stale.code() == Code::Aborted => {}
                result => return result.map(drop),
            }
        }
    }
}

#[tonic::async_trait]
impl Membership for MembershipApi {
    async fn issue(&self, request: Request<IssueRequest>) -> Result<Response<IssueReply>, Status> {
        self.certify(caller(&request), request.get_ref()).await.map(Response::new)
    }

    async fn enlist(&self, request: Request<EnlistRequest>) -> Result<Response<EnlistReply>, Status> {
        let Caller::Node { node, role: NodeRole::Manager } = caller(&request) else {
            return Err(Status::permission_denied("only a manager can join the raft group, and only for itself"));
        };
        let EnlistRequest { raft, address } = request.into_inner();
        if address.parse::<std::net::SocketAddr>().is_err() {
            return Err(Status::invalid_argument(format!("invalid listen address {address:?}: expected IP:PORT")));
        }
        self.change(Command::SetManager { node, manager: Some(ManagerMember { raft, address }) }).await?;
        Ok(Response::new(EnlistReply {}))
    }

    async fn import(&self, request: Request<ImportRequest>) -> Result<Response<ImportReply>, Status> {
        let Caller::Node { node, .. } = caller(&request) else {
            return Err(Status::permission_denied("only a cluster node can import projects, and only its own"));
        };
        self.import_projects(node, request.into_inner()).await?;
        Ok(Response::new(ImportReply {}))
    }

    async fn depart(&self, request: Request<DepartRequest>) -> Result<Response<DepartReply>, Status> {
        let Caller::Node { node, .. } = caller(&request) else {
            return Err(Status::permission_denied("only a cluster node can leave, and only for itself"));
        };
        let projects = if request.into_inner().keeps_projects { self.projects_of(node) } else { String::new() };
        if !projects.is_empty() {
            return Ok(Response::new(DepartReply { projects }));
        }
        self.resign(node).await?;
        self.store.propose(departure(&self.store.snapshot(), node)).await.map_err(|error| to_status(&error))?;
        tracing::info!(%node, "a node has left the cluster");
        Ok(Response::new(DepartReply::default()))
    }
}
