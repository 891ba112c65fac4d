//! Changes that a user previews and then confirms.
//!
//! Both requests read the current objects and turn an [`Action`] into a [`Proposal`]. A preview passes its operation to
//! the managers' dry run. A confirmation executes it, if the objects are still those of the preview. The daemon
//! authorizes both, so nothing here checks the role.

mod node;
mod operation;
mod preview;
mod proposal;
mod service;
mod stack;
#[cfg(test)]
mod tests;
mod volume;

use std::collections::BTreeSet;

use api::client::Connection;
use api::control::PlanResponse;
use axum::extract::State;
use axum::http::StatusCode;
use client::ConflictRetries;
use model::NodeId;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::error::{ApiError, Result};
use crate::json::Json;
pub use preview::Preview;
use proposal::Proposal;
pub use service::offered;
pub use volume::targets;
#[cfg(test)]
pub use {service::Offered, volume::Target};

/// A change that the browser requests. Services, stacks and volumes are given by name.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(tag = "action", rename_all = "camelCase")]
pub enum Action {
    Scale {
        service: String,
        replicas: u32,
    },
    Restart {
        service: String,
    },
    Rollback {
        service: String,
    },
    Promote {
        service: String,
    },
    Abort {
        service: String,
    },
    Run {
        service: String,
    },
    StartMaintenance {
        service: String,
    },
    EndMaintenance {
        service: String,
    },
    RollbackStack {
        stack: String,
        release: u64,
    },
    Drain {
        #[cfg_attr(test, ts(type = "string"))]
        node: NodeId,
    },
    Activate {
        #[cfg_attr(test, ts(type = "string"))]
        node: NodeId,
    },
    MoveVolume {
        volume: String,
        #[cfg_attr(test, ts(type = "string"))]
        node: NodeId,
        #[cfg_attr(test, ts(type = "string"))]
        target: NodeId,
    },
    CancelMove {
        volume: String,
        #[cfg_attr(test, ts(type = "string"))]
        node: NodeId,
    },
}

impl Action {
    /// Returns clients for the manager that has the action's object.
    fn client(&self, app: &App) -> Connection {
        match self {
            Self::Scale { service, .. }
            | Self::Restart { service }
            | Self::Rollback { service }
            | Self::Promote { service }
            | Self::Abort { service }
            | Self::Run { service }
            | Self::StartMaintenance { service }
            | Self::EndMaintenance { service } => app.client_for_service(service),
            _ => app.client(),
        }
    }
}

/// An action to preview, and whether to include sensitive values.
#[derive(Debug, Deserialize)]
pub struct PreviewRequest {
    #[serde(flatten)]
    action: Action,
    #[serde(default)]
    reveal: bool,
}

/// An action, and the revision from its preview.
#[derive(Debug, Deserialize)]
pub struct Confirmation {
    request: Action,
    revision: String,
}

/// The response to a confirmation. The managers continue the change in the background.
#[derive(Debug, Serialize)]
pub struct Accepted {}

/// Describes what an action would change.
pub async fn preview(State(app): State<App>, Json(request): Json<PreviewRequest>) -> Result<Json<Preview>> {
    let PreviewRequest { action, reveal } = request;
    let client = action.client(&app);
    let mut retries = ConflictRetries::default();
    let (mut proposal, plan) = loop {
        let proposal = propose(&app, &action).await?;
        let plan = proposal.operation.plan(client.clone()).await;
        match plan {
            Err(status) if retries.should_retry(&status) => {}
            plan => break (proposal, plan?),
        }
    };

    let snapshot = app.cluster.snapshot();
    if let Action::Scale { service, .. } = &action
        && let Some(service) = snapshot.find_service(service)
    {
        proposal.warnings.extend(explain::changes::empty_copies(&snapshot, service, &destinations(&plan)));
    }

    let only_node = snapshot.local_node.filter(|_| client.is_for_projects()).and_then(|id| snapshot.node(id));
    let node_name = |id: &str| snapshot.find_node(id).or(only_node).map_or_else(|| id.to_owned(), |node| node.name());
    Preview::new(proposal, plan, &app.context.flags, &node_name, reveal).map(Json)
}

/// Returns the nodes on which the plan starts tasks.
fn destinations(plan: &PlanResponse) -> BTreeSet<NodeId> {
    plan.services.iter().flat_map(|service| &service.tasks).filter_map(|task| task.to.parse().ok()).collect()
}

/// Performs an action.
///
/// # Errors
/// Returns status 412 if the action's object has changed since the preview.
pub async fn confirm(State(app): State<App>, Json(confirmation): Json<Confirmation>) -> Result<Json<Accepted>> {
    let mut retries = ConflictRetries::default();
    loop {
        let proposal = propose(&app, &confirmation.request).await?;
        if proposal.revision != confirmation.revision {
            let message = format!("{} has changed since the preview, so nothing was done.", proposal.subject);
            return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, message));
        }

        let may_retry = proposal.operation.is_versioned();
        match proposal.operation.execute(confirmation.request.client(&app)).await {
            Ok(()) => return Ok(Json(Accepted {})),
            Err(compose::Error::Request(status)) if may_retry && retries.should_retry(&status) => {}
            Err(compose::Error::Request(status)) => return Err(status.into()),
            Err(error) => return Err(ApiError::internal(error)),
        }
    }
}

async fn propose(app: &App, action: &Action) -> Result<Proposal> {
    match action {
        Action::Scale { service, replicas } => service::scale(&service::fetch(app, service).await?, *replicas),
        Action::Restart { service } => service::restart(app, &service::fetch(app, service).await?).await,
        Action::Rollback { service } => {
            let service = service::fetch(app, service).await?;
            service::rollback(&service, &service::releases(app, &service).await?)
        }
        Action::Promote { service } => service::promote(&service::fetch(app, service).await?),
        Action::Abort { service } => {
            let service = service::fetch(app, service).await?;
            service::abort(&service, &service::releases(app, &service).await?)
        }
        Action::Run { service } => Ok(service::run(&service::fetch(app, service).await?)),
        Action::StartMaintenance { service } => Ok(service::start_maintenance(&service::fetch(app, service).await?)),
        Action::EndMaintenance { service } => Ok(service::end_maintenance(&service::fetch(app, service).await?)),
        Action::RollbackStack { stack, release } => stack::rollback(app, stack, *release).await,
        Action::Drain { node } => node::drain(app, *node).await,
        Action::Activate { node } => node::activate(app, *node).await,
        Action::MoveVolume { volume, node, target } => volume::start_move(app, volume, *node, *target).await,
        Action::CancelMove { volume, node } => volume::cancel_move(app, volume, *node).await,
    }
}
