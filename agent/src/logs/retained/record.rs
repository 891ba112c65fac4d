//! Describes the log of a task's container, so that it can be found once the task is gone. Pure.

use model::{ContainerId, ServiceId, TaskId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::record::{ContainerRecord, Owner};

/// The label in which the agent stores the name of a swarm task's service.
const SERVICE_NAME_LABEL: &str = "com.docker.swarm.service.name";

/// The content of `record.json`, in version 1 of the format `task-logs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRecord {
    pub container: ContainerId,
    pub task: TaskId,
    /// Decides who may read the log, because names can be reused.
    pub service: ServiceId,
    pub service_name: String,
    /// The stack or Compose project.
    pub stack: Option<String>,
    pub is_of_project: bool,
    pub slot: u32,
    /// The short name of the task, such as `shop_web.1`.
    pub name: String,
    /// The sidecar or init step, unless this is the main container.
    pub member: Option<String>,
    /// No line is older than this time.
    pub created_at: Timestamp,
    /// No line is newer than this time.
    pub written_until: Timestamp,
    /// The time from which the retention counts.
    pub removed_at: Timestamp,
}

impl LogRecord {
    /// Describes the log of a container that is removed at `now`. Returns `None` for a standalone container.
    pub fn of(container: &ContainerRecord, now: Timestamp) -> Option<Self> {
        let task = container.task?;
        let member = container.member_name();
        let suffix = member.map(|member| format!(".{member}")).unwrap_or_default();
        let task_name = container.name.strip_suffix(&suffix).unwrap_or(&container.name);

        let (stack, service_name, name) = if container.is_swarm_task() {
            let label = container.spec.labels.get(SERVICE_NAME_LABEL).filter(|name| !name.is_empty());
            let service = label.map_or(task_name, String::as_str);
            let stack = Owner::of(container.task, &container.spec)?.stack;
            (stack, service.to_owned(), format!("{service}.{}", model::slot_name(task.slot)))
        } else {
            let project = container.project().unwrap_or_default();
            let service = format!("{project}-{}", container.service().unwrap_or_default());
            (Some(project.to_owned()), service, task_name.to_owned())
        };

        Some(Self {
            container: container.id,
            task: task.task,
            service: task.service,
            service_name,
            stack,
            is_of_project: !container.is_swarm_task(),
            slot: task.slot,
            name,
            member: member.map(str::to_owned),
            created_at: container.created_at,
            written_until: now,
            removed_at: now,
        })
    }
}
