//! Creates and starts one-off tasks.

use std::hash::{BuildHasher, RandomState};

use api::client::Connection;
use model::one_off::OneOff;
use model::{Constraint, MountSource, Service};
use tonic::Status;

use crate::error::{Error, Result};
use crate::{services, tasks};

/// Creates the job of a one-off task of `origin`. An attached task waits until it is started.
pub async fn create(client: &mut Connection, origin: &Service, mut one_off: OneOff) -> Result<Service> {
    if one_off.constraints.is_empty() {
        one_off.constraints.extend(node_with_files(client, origin).await?);
    }

    let random = RandomState::new().hash_one(&origin.spec.name) as u32;
    let created = services::create(client, one_off.job(origin, random), Default::default()).await?;
    services::fetch(client, &created.id).await
}

/// Selects the node of a running task if the service has files whose place the scheduler does not know.
///
/// # Errors
/// Fails if no task runs, and the service's data may be on several nodes.
async fn node_with_files(client: &Connection, origin: &Service) -> Result<Option<Constraint>> {
    let spec = origin.stable_spec();
    let has_global_volume = spec.mode.is_global() && model::data_volumes(spec).next().is_some();
    if !has_global_volume && !spec.mounts().any(|it| matches!(it.source, MountSource::Bind { .. })) {
        return Ok(None);
    }

    let running = tasks::running(client, origin).await?.iter().find_map(|task| task.node);
    if let Some(node) = running {
        return Ok(format!("node.id=={node}").parse().ok());
    }

    if has_global_volume || spec.has_exclusive_path() {
        let nodes = client.control.clone().nodes().await?;
        if nodes.iter().filter(|node| origin.may_run_on(node)).count() > 1 {
            return Err(Error::Request(Status::failed_precondition(format!(
                "service {} has no running task, and its files differ from node to node; choose one with \
                 `--constraint node.hostname==NAME`",
                spec.name
            ))));
        }
    }
    Ok(None)
}

/// Lets an attached task start.
pub async fn start(client: &Connection, task: model::TaskId) -> Result<(), Status> {
    services::control_tasks(client, vec![task.to_string()], api::control::IntentAction::Start).await.map(drop)
}
