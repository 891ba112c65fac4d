//! Selects the containers whose logs belong to a service or task.

use model::{ContainerStatus, NodeId, Service, Task, TaskId};

use super::LogMux;
use crate::projects::ProjectState;

/// A task whose container has started.
#[derive(Debug)]
pub struct StartedTask<'a> {
    pub service: &'a Service,
    pub task: &'a Task,
    pub node: NodeId,
    /// The ID of the container.
    pub container: String,
}

impl LogMux {
    /// Expects output from the tasks in `view`, or from the task `only`. Returns the started tasks that have no reader
    /// yet, and whether to keep watching for containers that start later.
    pub fn expect_tasks<'a>(
        &mut self,
        view: &'a ProjectState,
        only: Option<TaskId>,
        follow: bool,
    ) -> (Vec<StartedTask<'a>>, bool) {
        let mut tasks: Vec<&Task> = view.tasks.iter().filter(|task| only.is_none_or(|id| id == task.id)).collect();
        tasks.sort_by_key(|task| (task.slot_key(), task.meta.created_at));
        let following = follow
            && match only {
                Some(_) => !tasks.iter().all(|task| task.status.state.is_terminal()),
                None => !view.services.is_empty(),
            };

        let containers = tasks.into_iter().filter_map(|task| Some((task, task.status.container.as_ref()?)));
        let runs: Vec<(&Task, &ContainerStatus)> = containers.filter(|(_, it)| it.started_at.is_set()).collect();
        self.set_expected(runs.iter().map(|(_, it)| (it.id.to_string(), it.started_at)).collect(), following);
        let started = runs.into_iter().filter_map(|(task, container)| {
            let service = view.services.iter().find(|service| service.id == task.service)?;
            Some(StartedTask { service, task, node: task.node?, container: container.id.to_string() })
        });
        (started.filter(|started| !self.contains(&started.container)).collect(), following)
    }
}
