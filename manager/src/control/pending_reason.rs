//! Explains why tasks are not running yet. Pure.

use std::collections::BTreeMap;

use model::{Service, Task, TaskState};

use crate::orchestrator::dependencies::{DependencyStatus, check_start};
use crate::scheduler::schedule;
use crate::state::State;

/// The reasons why tasks are not running yet.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PendingReasons {
    /// The reason for each pending task, by task ID.
    pub reasons: BTreeMap<String, String>,
    /// IDs of the tasks that will stay pending until a user intervenes.
    pub blocked: Vec<String>,
}

/// Returns whether `task` should run but has not started.
pub fn is_pending(task: &Task) -> bool {
    task.is_live() && task.status.state < TaskState::Starting
}

/// Explains why the pending tasks of `services` have not started.
pub fn explain(state: &State, services: &[&Service]) -> PendingReasons {
    let mut waiting = PendingReasons::default();
    let refused = schedule(state).unschedulable;
    for service in services {
        let dependencies = check_start(state, service);
        for task in state.tasks_of(service.id).filter(|task| is_pending(task)) {
            let held = task.desired < TaskState::Running;
            let reason = match &dependencies {
                DependencyStatus::Waiting(why) if held => Some(why),
                DependencyStatus::Failed(why) if held => {
                    waiting.blocked.push(task.id.to_string());
                    Some(why)
                }
                _ => refused.get(&task.id),
            };
            if let Some(reason) = reason {
                waiting.reasons.insert(task.id.to_string(), reason.clone());
            }
        }
    }
    waiting
}
