//! The `orca.swarm.v1.Swarm` gRPC service, through which the CLI queries and changes this node's cluster membership.

use std::sync::Arc;

use agent::managers::SessionStatus;
use api::backup::RebuildStatus;
use api::swarm::swarm_server::{Swarm, SwarmServer};
use api::swarm::{
    GetSwarmRequest, GetSwarmResponse, InitRequest, InitResponse, JoinRequest, JoinResponse, LeaveRequest,
    LeaveResponse, RebuildRequest, RestoreRequest, RestoreResponse, UnlockRequest, UnlockResponse,
};
use tonic::{Request, Response, Status};

use super::ClusterNode;

/// The implementation of the `Swarm` gRPC service.
pub struct SwarmApi {
    cluster: Arc<ClusterNode>,
}

impl SwarmApi {
    /// Creates the tonic server for this service.
    pub fn server(cluster: Arc<ClusterNode>) -> SwarmServer<Self> {
        SwarmServer::new(Self { cluster })
    }

    /// Runs a membership change to completion, even if the client disconnects.
    async fn run_to_completion<R: Send + 'static, F>(
        &self,
        work: impl FnOnce(Arc<ClusterNode>) -> F,
    ) -> Result<Response<R>, Status>
    where
        F: Future<Output = Result<R, Status>> + Send + 'static,
    {
        let work = tokio::spawn(work(self.cluster.clone()));
        work.await
            .map_err(|_| Status::internal("the operation was interrupted; check the node's state with `orca info`"))?
            .map(Response::new)
    }
}

/// Refuses to make a rootless node a member of a cluster.
fn require_root() -> Result<(), Status> {
    if crate::rootless::user().is_none() {
        return Ok(());
    }
    Err(Status::failed_precondition(
        "clusters need root, and this daemon is rootless: run `sudo orca daemon install`, and repeat the command \
         with sudo. On one node, `stack deploy` works without a cluster",
    ))
}

#[tonic::async_trait]
impl Swarm for SwarmApi {
    async fn get_swarm(&self, _: Request<GetSwarmRequest>) -> Result<Response<GetSwarmResponse>, Status> {
        let node = self.cluster.node_id().to_string();
        let Some(membership) = self.cluster.membership() else {
            return Ok(Response::new(GetSwarmResponse { node, ..GetSwarmResponse::default() }));
        };
        let SessionStatus { error, certificate_error, .. } = self.cluster.status.borrow().clone();

        Ok(Response::new(GetSwarmResponse {
            node,
            cluster: membership.cluster.to_string(),
            role: api::types::NodeRole::from(membership.role).into(),
            address: membership.address.ip().to_string(),
            managers: membership.managers.clone(),
            error: certificate_error.or(error).unwrap_or_default(),
            locked: *self.cluster.locked.borrow(),
        }))
    }

    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitResponse>, Status> {
        require_root()?;
        let request = request.into_inner();
        self.run_to_completion(|cluster| async move { cluster.init(request).await }).await
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        require_root()?;
        let request = request.into_inner();
        self.run_to_completion(|cluster| async move { cluster.join(request).await }).await
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let key = request.into_inner().key;
        self.run_to_completion(|cluster| async move { cluster.unlock(&key).await.map(|()| UnlockResponse {}) }).await
    }

    async fn restore(
        &self,
        request: Request<tonic::Streaming<RestoreRequest>>,
    ) -> Result<Response<RestoreResponse>, Status> {
        require_root()?;
        let (header, backup) = super::recover::receive(request.into_inner()).await?;
        self.run_to_completion(|cluster| async move { cluster.restore(header, backup).await }).await
    }

    async fn rebuild(&self, request: Request<RebuildRequest>) -> Result<Response<RebuildStatus>, Status> {
        require_root()?;
        let request = request.into_inner();
        self.run_to_completion(|cluster| async move { Box::pin(cluster.rebuild(request)).await }).await
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<LeaveResponse>, Status> {
        let request = request.into_inner();
        self.run_to_completion(|cluster| async move {
            cluster.leave(request).await.map(|warning| LeaveResponse { warning })
        })
        .await
    }
}
