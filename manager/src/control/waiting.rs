//! Explains why tasks are not running yet. Pure.

use std::collections::BTreeMap;

use model::{Service, Task, TaskState};

use crate::orchestrator::dependencies::{Verdict, gate};
use crate::scheduler::schedule;
use crate::state::State;

/// The reasons why tasks are not running yet.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    /// The reason for each pending task, by task ID.
    pub reasons: BTreeMap<String, String>,
    /// IDs of the tasks that will stay pending until a user intervenes.
    pub hopeless: Vec<String>,
}

/// Explains why the pending tasks of `services` have not started.
pub fn explain(state: &State, services: &[&Service]) -> Waiting {
    let mut waiting = Waiting::default();
    let refused = schedule(state).refused;
    for service in services {
        let verdict = gate(state, service);
        let not_started = |task: &&Task| task.desired <= TaskState::Running && task.status.state < TaskState::Starting;
        for task in state.tasks_of(service.id).filter(not_started) {
            let held = task.desired < TaskState::Running;
            let reason = match &verdict {
                Verdict::Waiting(why) if held => Some(why),
                Verdict::Hopeless(why) if held => {
                    waiting.hopeless.push(task.id.to_string());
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
