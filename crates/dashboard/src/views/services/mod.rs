//! The list of services and the page of one service. Pure.

mod canary;
mod endpoints;
mod rollout;
mod schedule;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use explain::health::running_images;
use model::{Service, Task};
use serde::Serialize;

use super::rows::{ServiceSummary, TaskRow, millis, task_health};
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};
use crate::spec::{self, Change, Setting};
use canary::Canary;
use endpoints::Port;
pub use endpoints::{Address, Endpoints};
use rollout::Rollout;
use schedule::Schedule;

/// The number of tasks on the overview of a service.
const OVERVIEW_TASKS: usize = 10;

/// A row of a table of services.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ServiceRow {
    #[serde(flatten)]
    summary: ServiceSummary,
    #[serde(flatten)]
    endpoints: Endpoints,
    next_run: Option<i64>,
}

impl ServiceRow {
    /// Describes `service` and how to reach it.
    pub fn new(snapshot: &Snapshot, service: &Service) -> Self {
        Self {
            summary: ServiceSummary::new(snapshot, service),
            endpoints: Endpoints::of(&[service]),
            next_run: service.next_run(snapshot.now).and_then(millis),
        }
    }
}

/// The overview of a service. Its size does not grow with the number of tasks.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ServiceDetail {
    #[serde(flatten)]
    summary: ServiceSummary,
    /// The images of the running replicas, each with its digest if it is pinned.
    image_references: Vec<String>,
    created_at: Option<i64>,
    virtual_ips: Vec<Address>,
    ports: Vec<Port>,
    has_routes: bool,
    /// The first few current tasks, starting with those that need attention.
    tasks: Vec<TaskRow>,
    /// Includes ended tasks.
    task_count: usize,
    rollout: Option<Rollout>,
    canary: Option<Canary>,
    schedule: Option<Schedule>,
}

/// The settings of a service, and how they differ from the spec that a rollback would restore.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Spec {
    settings: Vec<Setting>,
    /// `None` if the service has no previous spec.
    changes: Option<Vec<Change>>,
}

/// Lists all services.
pub fn list(snapshot: &Snapshot) -> Result<Vec<ServiceRow>> {
    Ok(snapshot.require()?.services().map(|service| ServiceRow::new(snapshot, service)).collect())
}

/// Describes the service with this name or ID.
pub fn detail(snapshot: &Snapshot, name: &str) -> Result<ServiceDetail> {
    let service = find(snapshot, name)?;
    let is_current = |task: &&Task| task.is_live() && (task.run.is_none() || !task.status.state.is_terminal());
    let mut current: Vec<&Task> = snapshot.tasks_of(service.id).filter(is_current).collect();
    current.sort_by_cached_key(|task| !task_health(snapshot, task).0.needs_attention());

    // No node serves a VIP on the default bridge.
    let bridge = snapshot.networks().find(|network| network.spec.name == "bridge").map(|it| it.id);
    let vips = service.endpoint.own_vips().filter(|vip| Some(vip.network) != bridge);
    Ok(ServiceDetail {
        summary: ServiceSummary::new(snapshot, service),
        image_references: running_images(snapshot, service).into_iter().map(str::to_owned).collect(),
        created_at: millis(service.meta.created_at),
        virtual_ips: vips.map(|vip| Address::new(snapshot, vip.network, vip.address)).collect(),
        ports: Port::list(service),
        has_routes: service.is_routed(),
        tasks: current.into_iter().take(OVERVIEW_TASKS).map(|task| TaskRow::new(snapshot, task)).collect(),
        task_count: snapshot.tasks_of(service.id).count(),
        rollout: Rollout::of(snapshot, service),
        canary: Canary::of(snapshot, service),
        schedule: Schedule::of(snapshot, service),
    })
}

/// Lists a service's tasks as `orca service ps` does: each current task is followed by the tasks that it replaced.
pub fn tasks(snapshot: &Snapshot, name: &str) -> Result<Vec<TaskRow>> {
    let mut tasks: Vec<&Task> = snapshot.tasks_of(find(snapshot, name)?.id).collect();
    tasks.sort_by_key(|task| (task.slot_key(), !task.is_live(), Reverse(task.meta.created_at)));
    Ok(tasks.into_iter().map(|task| TaskRow::new(snapshot, task)).collect())
}

/// Returns the settings of a service. Sensitive values are masked unless `reveal` is set.
pub fn settings(snapshot: &Snapshot, name: &str, reveal: bool) -> Result<Spec> {
    let service = find(snapshot, name)?;
    let changes = service.previous_spec().map(|previous| spec::diff(Some(previous), Some(&service.spec), reveal));
    Ok(Spec { settings: spec::settings(&service.spec, reveal), changes })
}

fn find<'a>(snapshot: &'a Snapshot, name: &str) -> Result<&'a Service> {
    let missing = || ApiError::not_found(format!("there is no service {name}; it may have been removed"));
    snapshot.require()?.find_service(name).ok_or_else(missing)
}
