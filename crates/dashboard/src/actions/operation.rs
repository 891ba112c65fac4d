//! The API requests behind the actions.

use std::time::Duration;

use api::client::Connection;
use api::control::plan_request::Change;
use api::control::{
    CancelVolumeMoveRequest, MoveVolumeRequest, PlanRequest, PlanResponse, RollbackStackRequest, RunJobRequest,
    UpdateNodeRequest, UpdateServiceRequest,
};
use client::projects::ProjectState;
use client::{routes, services, swarm, volume_moves};
use compose::lifecycle::{Lifecycle, restart_request};
use compose::{ServiceGraph, Session};
use model::{Maintenance, ServiceId};
use tokio::time::timeout;
use tonic::Status;

/// How long a confirmation waits for the restart of a project's containers, to report a failure.
const RESTART_WAIT: Duration = Duration::from_secs(30);
/// How long such a restart continues in the background while it waits for a dependency.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A change that can be planned or executed.
pub enum Operation {
    UpdateService(Box<UpdateServiceRequest>),
    RunJob(RunJobRequest),
    RollbackStack(RollbackStackRequest),
    UpdateNode(UpdateNodeRequest),
    MoveVolume(MoveVolumeRequest),
    /// Cancels the move with this ID.
    CancelMove(String),
    /// Starts a service's maintenance, or ends it with `None`.
    SetMaintenance(ServiceId, Option<Maintenance>),
    /// Restarts existing containers in dependency order.
    RestartContainers {
        project: String,
        state: ProjectState,
        graph: ServiceGraph,
    },
}

impl Operation {
    /// Returns whether the request carries the version of its object, and so cannot take effect twice.
    pub fn is_versioned(&self) -> bool {
        matches!(self, Self::UpdateService(_) | Self::UpdateNode(_))
    }

    /// Asks the managers for a dry run.
    pub async fn plan(&self, mut client: Connection) -> Result<PlanResponse, Status> {
        let change = match self {
            Self::UpdateService(request) => Change::UpdateService((**request).clone()),
            Self::RunJob(request) => Change::RunJob(request.clone()),
            Self::RollbackStack(request) => Change::RollbackStack(request.clone()),
            Self::UpdateNode(request) => Change::UpdateNode(request.clone()),
            Self::MoveVolume(request) => return volume_moves::plan(&mut client, request.clone()).await,
            Self::CancelMove(id) => Change::CancelVolumeMove(CancelVolumeMoveRequest { id: id.clone() }),
            Self::SetMaintenance(id, maintenance) => {
                Change::SetMaintenance(routes::maintenance_request(&[*id], maintenance.clone()))
            }
            Self::RestartContainers { state, graph, .. } => Change::ControlTasks(restart_request(state, graph)),
        };
        Ok(client.control.plan(PlanRequest { change: Some(change), save: false }).await?.into_inner())
    }

    /// Requests the change, without waiting for services to converge.
    pub async fn execute(self, mut client: Connection) -> compose::Result<()> {
        let response = match self {
            Self::UpdateService(request) => services::update(&mut client, *request).await.map(drop),
            Self::RunJob(request) => services::run_job(&client, request).await.map(drop),
            Self::RollbackStack(request) => services::rollback_stack(&client, request).await.map(drop),
            Self::UpdateNode(request) => swarm::update_node(&mut client, request).await.map(drop),
            Self::MoveVolume(request) => volume_moves::start(&mut client, request).await.map(drop),
            Self::CancelMove(id) => volume_moves::cancel(&mut client, id).await,
            Self::SetMaintenance(id, maintenance) => routes::set_maintenance(&client, &[id], maintenance).await,
            Self::RestartContainers { project, state, graph } => return restart(client, project, state, graph).await,
        };
        Ok(response?)
    }
}

async fn restart(client: Connection, project: String, state: ProjectState, graph: ServiceGraph) -> compose::Result<()> {
    // The client drives the restart, which must not stop halfway when the browser leaves.
    let task = tokio::spawn(async move {
        let session = Session::silent(client);
        timeout(RESTART_TIMEOUT, Lifecycle::new(&session, &project).restart(&state, graph)).await
    });
    match timeout(RESTART_WAIT, task).await {
        Ok(Ok(Ok(result))) => result,
        _ => Ok(()),
    }
}
