//! Selects the containers whose logs belong to a service or task.

use model::{GroupMember, NodeId, Service, Task, TaskId};

use super::LogMux;
use crate::groups;
use crate::projects::ProjectState;

/// A task whose container has started.
#[derive(Debug)]
pub struct StartedTask<'a> {
    pub service: &'a Service,
    pub task: &'a Task,
    pub node: NodeId,
    /// The sidecar or init step, unless this is the main container.
    pub member: Option<&'a GroupMember>,
    /// The ID of the container.
    pub container: String,
}

/// The containers of each task whose logs are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogScope {
    All,
    Main,
    /// The sidecar or init step with this name.
    Member(String),
}

impl LogScope {
    fn includes(&self, member: Option<&GroupMember>) -> bool {
        match self {
            Self::All => true,
            Self::Main => member.is_none(),
            Self::Member(name) => member.is_some_and(|member| member.name == *name),
        }
    }
}

impl LogMux {
    /// Expects output from the tasks in `view`, or from the task `only`. Returns the started tasks that have no reader
    /// yet, and whether to keep watching for containers that start later.
    pub fn expect_tasks<'a>(
        &mut self,
        view: &'a ProjectState,
        only: Option<TaskId>,
        scope: &LogScope,
        follow: bool,
    ) -> (Vec<StartedTask<'a>>, bool) {
        let mut tasks: Vec<&Task> = view.tasks.iter().filter(|task| only.is_none_or(|id| id == task.id)).collect();
        tasks.sort_by_key(|task| (task.slot_key(), task.meta.created_at));
        let following = follow
            && match only {
                Some(_) => !tasks.iter().all(|task| task.status.state.is_terminal()),
                None => !view.services.is_empty(),
            };

        let runs = tasks.into_iter().flat_map(|task| groups::started(task).map(move |(member, it)| (task, member, it)));
        let runs = Vec::from_iter(runs.filter(|(_, member, _)| scope.includes(*member)));
        self.set_expected(runs.iter().map(|(_, _, it)| (it.id.to_string(), it.started_at)).collect(), following);
        let started = runs.into_iter().filter_map(|(task, member, container)| {
            let service = view.services.iter().find(|service| service.id == task.service)?;
            Some(StartedTask { service, task, node: task.node?, member, container: container.id.to_string() })
        });
        (started.filter(|started| !self.contains(&started.container)).collect(), following)
    }
}
