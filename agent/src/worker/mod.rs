//! Reconciles this node's containers with its assignments. Pure. Reconciliation is total and idempotent: if its actions
//! are interrupted, the next call returns the remaining ones.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use model::{Assignments, ContainerId, RunIntent, Task, TaskId, TaskState, Timestamp};

use crate::task::Goal;

/// The observed state of the tasks on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The containers of tasks, plus standalone containers that have the name of a task.
    pub containers: BTreeMap<ContainerId, ObservedContainer>,
    /// The last reported states of tasks without a container, which were either rejected before creation or removed.
    pub reports: BTreeMap<TaskId, TaskState>,
    /// Whether the node has a lease.
    pub leased: bool,
}

/// The state of a container that is relevant to reconciliation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedContainer {
    pub name: String,
    /// The task that owns the container, or `None` for a standalone container.
    pub task: Option<TaskId>,
    pub goal: Goal,
    /// The run request that was last applied to the container.
    pub intent: RunIntent,
    /// Whether the container is neither running nor about to run.
    pub at_rest: bool,
    /// Whether the container's anonymous volumes are kept for the next container in its slot.
    pub keeps_volumes: bool,
}

/// A change needed to make the containers match the assignments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Create a container for the task.
    Create(TaskId),
    /// Transfer a container from a task's predecessor to the task.
    Adopt { task: TaskId, container: ContainerId },
    /// Change a container's desired state.
    SetGoal { container: ContainerId, goal: Goal },
    /// Apply a user's stop, start or restart request to a container.
    SetIntent { container: ContainerId, intent: RunIntent },
    /// Report that a task without a container has shut down.
    ReportShutdown(TaskId),
    /// Drop the report of a task that is no longer assigned.
    Forget(TaskId),
}

/// Margin above a task's last known revision. Managers may have seen later revisions than their assignments show, and
/// each daemon start skips 2^20 revisions.
const ON_THE_WAY: u64 = 1 << 40;

/// Returns the revision for a task's first status report. Managers ignore lower revisions, so it exceeds all earlier
/// ones, including those of a previous daemon for a removed container, even if the clock was set back since.
pub fn first_revision(task: &Task, now: Timestamp) -> u64 {
    u64::try_from(now.0).unwrap_or(1).max(task.status.revision.saturating_add(ON_THE_WAY))
}

/// Returns the desired state of a task's container, given whether the node has a lease.
pub fn goal_of(task: &Task, leased: bool) -> Goal {
    match task.desired {
        TaskState::Remove | TaskState::Orphaned => removal(task.volumes_since.is_some()),
        state if state.is_terminal() => Goal::End,
        TaskState::Running if task.fence.is_some() && !leased => Goal::Hold,
        TaskState::Running => Goal::Run,
        _ => Goal::Ready,
    }
}

fn removal(keeps_volumes: bool) -> Goal {
    Goal::Remove { volumes: !keeps_volumes, force: false }
}

/// Returns the actions needed to make the containers match the assignments.
pub fn reconcile(desired: &Assignments, observed: &Observed) -> Vec<Action> {
    let mut actions = Vec::new();
    let by_task: BTreeMap<TaskId, (&ContainerId, &ObservedContainer)> =
        observed.containers.iter().filter_map(|(id, c)| Some((c.task?, (id, c)))).collect();
    let mut adopted = BTreeSet::new();
    for task in desired.tasks.values() {
        match by_task.get(&task.id) {
            Some((id, container)) => keep(task, (**id, container), observed.leased, &mut actions),
            None => {
                let action = begin(task, &by_task, observed);
                if let Some(Action::Adopt { container, .. }) = action {
                    adopted.insert(container);
                }
                actions.extend(action);
            }
        }
    }
    for (task, (id, container)) in &by_task {
        let gone = !desired.tasks.contains_key(task) && !adopted.contains(*id);
        if gone && !matches!(container.goal, Goal::Remove { .. }) {
            actions.push(Action::SetGoal { container: **id, goal: removal(container.keeps_volumes) });
        }
    }
    let forgotten = observed.reports.keys().filter(|task| !desired.tasks.contains_key(task));
    actions.extend(forgotten.copied().map(Action::Forget));
    actions
}

fn keep(task: &Task, (id, container): (ContainerId, &ObservedContainer), leased: bool, actions: &mut Vec<Action>) {
    let goal = goal_of(task, leased);
    if matches!(container.goal, Goal::Remove { .. }) {
        return;
    }
    // Apply the run request first, so that a container that a user stopped does not start briefly.
    if container.intent != task.intent && matches!(goal, Goal::Ready | Goal::Hold | Goal::Run) {
        actions.push(Action::SetIntent { container: id, intent: task.intent });
    }
    // A new leader may not know yet that the task was already ordered to shut down.
    let ends = container.goal == Goal::End && matches!(goal, Goal::Ready | Goal::Hold | Goal::Run);
    if container.goal != goal && !ends {
        actions.push(Action::SetGoal { container: id, goal });
    }
}

fn begin(
    task: &Task,
    by_task: &BTreeMap<TaskId, (&ContainerId, &ObservedContainer)>,
    observed: &Observed,
) -> Option<Action> {
    if observed.reports.get(&task.id).is_some_and(|state| state.is_terminal()) {
        return None;
    }
    if task.desired.is_terminal() {
        return Some(Action::ReportShutdown(task.id));
    }
    let continued = task.continues.and_then(|previous| by_task.get(&previous));
    if let Some((id, container)) = continued {
        // A container that is being removed cannot be adopted. Its name becomes free once the removal completes.
        let going = matches!(container.goal, Goal::Remove { .. });
        return (!going).then_some(Action::Adopt { task: task.id, container: **id });
    }
    match observed.containers.iter().find(|(_, container)| container.name == task.name) {
        None => Some(Action::Create(task.id)),
        Some((_, holder)) if matches!(holder.goal, Goal::Remove { .. }) => None,
        // Remove the stopped container of an earlier task with the same name.
        Some((id, holder)) if holder.task.is_some() && holder.at_rest => {
            Some(Action::SetGoal { container: *id, goal: removal(holder.keeps_volumes) })
        }
        // Wait for an earlier task's running container, which its own desired state will stop. If a standalone
        // container has the name, let the creation fail with an error that names it.
        Some((_, holder)) => holder.task.is_none().then_some(Action::Create(task.id)),
    }
}
