//! Selects the logs that nodes keep of the tasks that the managers no longer list.

use std::collections::BTreeMap;

use api::node::{LogsRequest, RemovedTasks};
use model::{NodeId, Service, Task};

use super::LogScope;

/// The shortest prefix of a task's ID that selects it.
const MIN_ID_PREFIX: usize = 4;

/// The removed tasks to read from each node.
#[derive(Debug, Clone)]
pub struct RemovedLogs {
    tasks: RemovedTasks,
    /// The IDs of the tasks that have their own readers, by node.
    listed: BTreeMap<NodeId, Vec<String>>,
}

impl RemovedLogs {
    /// Selects the tasks of these services, and of earlier services with their names.
    pub fn of_services<'a>(services: impl IntoIterator<Item = &'a Service>) -> Self {
        let mut tasks = RemovedTasks::default();
        for service in services {
            tasks.services.push(service.id.to_string());
            tasks.service_names.push(service.spec.name.clone());
            tasks.of_project = Some(service.spec.belongs_to_node());
        }
        Self { tasks, listed: BTreeMap::new() }
    }

    /// Selects the tasks of a stack or project, which has these `services` now.
    pub fn of_stack<'a>(name: &str, services: impl IntoIterator<Item = &'a Service>) -> Self {
        let mut selected = Self::of_services(services);
        selected.tasks.stack = Some(name.to_owned());
        selected.tasks.of_project.get_or_insert(false);
        selected
    }

    /// Selects the tasks of the removed services with this name, or the task whose ID begins with it.
    pub fn of_name(name: &str) -> Self {
        let task_prefix = (name.len() >= MIN_ID_PREFIX).then(|| name.to_owned());
        let tasks = RemovedTasks { service_names: vec![name.to_owned()], task_prefix, ..RemovedTasks::default() };
        Self { tasks, listed: BTreeMap::new() }
    }

    /// Limits the selection to some containers of each task, and leaves out the `listed` tasks.
    pub fn narrow<'a>(mut self, scope: &LogScope, listed: impl IntoIterator<Item = &'a Task>) -> Self {
        self.tasks.member = match scope {
            LogScope::All => None,
            LogScope::Main => Some(String::new()),
            LogScope::Member(name) => Some(name.clone()),
        };
        for task in listed {
            let Some(node) = task.node else { continue };
            self.listed.entry(node).or_default().push(task.id.to_string());
        }
        self
    }

    /// Returns the selection for other nodes than the client's, whose Compose projects a name never means.
    pub fn on_other_nodes(&self) -> Self {
        let mut selected = self.clone();
        selected.tasks.of_project.get_or_insert(false);
        selected
    }

    /// Returns whether the tasks are those of a Compose project, which only its own node has.
    pub fn is_of_project(&self) -> bool {
        self.tasks.of_project == Some(true)
    }

    /// Returns the request for `node` with the filters of `lines`.
    pub fn request(&self, node: NodeId, lines: &LogsRequest) -> LogsRequest {
        let listed_tasks = self.listed.get(&node).cloned().unwrap_or_default();
        LogsRequest {
            // No container has this name, so a node of an earlier release answers with NOT_FOUND.
            container: format!("removed tasks of {node}"),
            follow: false,
            removed: Some(RemovedTasks { listed_tasks, ..self.tasks.clone() }),
            ..lines.clone()
        }
    }
}
