//! The row of a task in lists. Pure.

use docker_types::convert::human::display_name;
use explain::node_health::is_stopping;
use model::{Node, Service, Task};
use serde::Serialize;

use super::{Health, millis, task_health};
use crate::cluster::Snapshot;

/// A task in a list.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct TaskRow {
    pub id: String,
    /// Without the ID suffix, such as `shop_web.2`.
    pub name: String,
    pub service_id: String,
    pub service: String,
    pub node_id: Option<String>,
    pub node: Option<String>,
    pub container: Option<String>,
    pub image: String,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    pub health: Health,
    /// The task's state, or a more specific word such as `restarting`, `unhealthy` or `node down`.
    pub state: String,
    pub desired: String,
    /// False for a task that should stop.
    pub live: bool,
    /// Whether the task is only kept as history.
    pub ended: bool,
    pub canary: bool,
    /// Whether the task runs another spec than the service's current one.
    pub outdated: bool,
    /// The error, or the reason why the task waits.
    pub message: Option<String>,
    pub exit_code: Option<i32>,
    pub restarts: u32,
    /// The number of the scheduled run that the task belongs to.
    pub run: Option<u64>,
    pub created_at: Option<i64>,
    pub updated_at: Option<i64>,
}

impl TaskRow {
    /// Describes `task`. Its service and its node may have been removed.
    pub fn new(snapshot: &Snapshot, task: &Task) -> Self {
        let service = snapshot.service(task.service);
        let container = task.status.container.as_ref();
        let (health, state) = task_health(snapshot, task);
        Self {
            id: task.id.to_string(),
            name: service.map_or_else(|| task.name.clone(), |service| explain::short_name(service, task)),
            service_id: task.service.to_string(),
            service: service.map(|service| service.spec.name.clone()).unwrap_or_default(),
            node_id: task.node.map(|id| id.to_string()),
            node: snapshot.node_of(task).map(Node::name),
            container: container.map(|container| container.id.to_string()),
            image: display_name(&task.spec.container.image).to_owned(),
            health,
            state: state.into_owned(),
            desired: task.desired.to_string(),
            live: task.is_live(),
            ended: !task.is_live() && !is_stopping(snapshot, task),
            canary: task.is_canary(),
            outdated: service.is_some_and(|service| is_outdated(service, task)),
            message: task.status.error.as_deref().or(snapshot.waiting(task.id)).map(str::to_owned),
            // A restarted container still reports the exit code of its previous run.
            exit_code: container.filter(|_| health != Health::Healthy).and_then(|container| container.exit_code),
            restarts: container.map_or(0, |container| container.restart_count),
            run: task.run,
            created_at: millis(task.meta.created_at),
            updated_at: millis(task.meta.updated_at),
        }
    }
}

/// Returns whether `task` runs another spec than the current one of its service.
pub fn is_outdated(service: &Service, task: &Task) -> bool {
    task.spec_version != service.spec_version
}
