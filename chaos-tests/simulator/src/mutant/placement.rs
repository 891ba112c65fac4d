//! Bugs in how failures, drains and scaling move tasks, and in how running tasks are counted.

use manager::state::{Command, Entry, State};
use model::{Availability, Service, Task, TaskState};

use super::{Mutant, redirect_assignments, stop_first};

/// A rule that [`Mutant::Breaks`] violates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A task that fails to start moves to another node.
    RetriesMove,
    /// A paused update does not block a drain.
    PausedDrain,
    /// A start-first update stops an old task that blocks its replacement.
    StartFirstFallback,
    /// A short outage does not restart a task that can run nowhere else.
    ShortOutage,
    /// A task that has never been healthy does not count as running.
    UnhealthyNotCounted,
    /// A task in a crash loop does not count as running.
    CrashLoopNotCounted,
    /// Scaling down keeps the tasks spread over the nodes.
    ScaleDownSpread,
    /// Services that share a volume run on the same node.
    SharedVolume,
    /// A drain does not repeat a job whose restart condition is `none`.
    JobRunsOnce,
    /// A service stays away from one whose anti-affinity rule names it.
    AntiAffinity,
    /// Replicas leave a node to a task that anti-affinity keeps pending.
    MakesRoom,
    /// A new replica of an ordered service waits until the previous one serves.
    OrderedStart,
    /// An ordered service loses one replica at a time, from the highest slot down.
    OrderedStop,
}

impl Rule {
    pub(super) fn break_plan(self, state: &State, commands: &mut Vec<Command>) {
        let is_paused = |service: &Service| service.update.as_ref().is_some_and(|update| update.state.is_paused());
        match self {
            Self::RetriesMove => redirect_assignments(state, commands, |service, node| {
                state.tasks_of(service.id).any(|task| task.node == Some(node.id) && task.status.failed_to_start())
            }),
            Self::PausedDrain if state.services.values().any(is_paused) => commands.clear(),
            Self::StartFirstFallback => Mutant::KeepsOldTasks.mutate_plan(state, commands),
            Self::SharedVolume => {
                redirect_assignments(state, commands, |_, node| state.volumes.on(node.id).next().is_none())
            }
            Self::AntiAffinity => redirect_assignments(state, commands, |_, node| state.load_of(node.id).tasks > 0),
            Self::MakesRoom if state.unassigned_tasks().next().is_some() => commands.clear(),
            Self::OrderedStart => {
                for command in commands {
                    if let Command::CreateTask { task, .. } = command
                        && task.slot == 2
                    {
                        task.slot = 3;
                    }
                }
            }
            Self::OrderedStop => {
                let is_excess =
                    |task: &&Task| state.services.get(&task.service).is_some_and(|it| !it.has_slot(task.slot));
                let excess = state.tasks.in_order().filter(is_excess).filter(|task| task.slot == 2);
                stop_first(excess, TaskState::Remove, commands);
            }
            Self::JobRunsOnce => {
                let drained = state.nodes.values().filter(|node| node.spec.availability == Availability::Drain);
                stop_first(
                    drained.flat_map(|node| state.tasks_on(node.id)).map(AsRef::as_ref),
                    TaskState::Shutdown,
                    commands,
                );
            }
            _ => {}
        }
    }

    pub(super) fn break_state(self, entry: &Entry, state: &mut State) {
        if let (Self::ScaleDownSpread, [Command::UpdateService { service, .. }]) = (self, &entry.commands[..])
            && let Some(service) = state.services.get_mut(service)
        {
            service.slots.skipped.clear();
        }
    }
}

/// Returns whether `service ls` and the metrics count the task as running at the time of its last report.
pub fn counts_as_running(mutant: Option<Mutant>, state: &State, task: &Task) -> bool {
    match mutant {
        Some(Mutant::Breaks(Rule::UnhealthyNotCounted)) => task.status.state == TaskState::Running,
        Some(Mutant::Breaks(Rule::CrashLoopNotCounted)) => task.status.is_serving(),
        _ => task.counts_as_running(task.node.and_then(|node| state.nodes.get(&node)), task.status.at),
    }
}
