//! Bugs in scheduled jobs.

use manager::state::{Command, Entry, State};
use model::{RunState, Task, TaskState};

use super::stop_first;

/// The bug of [`Mutant::Schedule`](super::Mutant::Schedule).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Only the latest handled time is stored, so a clock that is set back repeats occurrences.
    ForgetsPeriods,
    /// Nothing runs before the latest handled time, so a corrected jump forward blocks the schedule.
    WaitsForLatestPeriod,
    /// A run starts while the tasks of the previous run are still stopping.
    OverlapsRuns,
    /// An update stops the run in progress.
    UpdateStopsRun,
}

impl Bug {
    pub(super) fn break_plan(self, state: &State, commands: &mut Vec<Command>) {
        let is_behind = |command: &Command| {
            let Command::AdvanceSchedule { service, step, .. } = command else { return false };
            state.services.get(service).and_then(|job| job.runs.handled.last()).is_some_and(|last| last.end > step.to)
        };
        let is_outdated = |task: &&Task| {
            task.run.is_some()
                && state.services.get(&task.service).is_some_and(|it| it.spec_version != task.spec_version)
        };

        match self {
            Self::WaitsForLatestPeriod if commands.iter().any(is_behind) => commands.clear(),
            Self::UpdateStopsRun => {
                stop_first(state.tasks.in_order().filter(is_outdated), TaskState::Shutdown, commands)
            }
            _ => {}
        }
    }

    pub(super) fn break_state(self, entry: &Entry, state: &mut State) {
        for command in &entry.commands {
            let Command::AdvanceSchedule { service, step, .. } = command else { continue };
            let Some(runs) = state.services.get_mut(service).map(|job| &mut job.runs) else { continue };
            match self {
                Self::ForgetsPeriods => runs.handled = vec![model::Period { start: step.to, end: step.to }],
                Self::OverlapsRuns if runs.in_state(RunState::Running).is_none() => {
                    let queued = runs.history.iter_mut().filter(|run| run.status.state == RunState::Queued);
                    queued.for_each(|run| run.status.state = RunState::Running);
                }
                _ => {}
            }
        }
    }
}
