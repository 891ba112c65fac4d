//! Reconciles this node's containers with its assignments. Pure.
//!
//! Reconciliation works from any state and is idempotent: if its actions are interrupted, the next call returns the
//! remaining ones.

mod backends;
mod group;
#[cfg(test)]
mod group_tests;
mod host_warnings;
mod kept_hosts;
mod projects;
#[cfg(test)]
mod route_tests;
pub mod storage_check;
#[cfg(test)]
pub(crate) mod tests;
mod writers;

use std::collections::{BTreeMap, BTreeSet};

use model::{Assignments, ContainerId, RunRequest, Task, TaskId, TaskState, Timestamp};

use crate::record::exclusive_storage;
use crate::task::DesiredState;
pub use backends::refresh_own_backends;
pub use group::{Group, GroupAction, group_status, member_spec};
pub use host_warnings::host_warnings;
pub use kept_hosts::KeptHosts;
pub use projects::{is_authorized, is_of_project, is_yielded, served_routes, with_projects};
pub use writers::VolumeWriter;
use writers::Writers;

/// The observed state of the tasks on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The main containers of tasks, plus standalone containers that have the name of a task.
    pub containers: BTreeMap<ContainerId, ObservedContainer>,
    /// The last reported states of tasks without a container, which were either rejected before creation or removed.
    pub reports: BTreeMap<TaskId, TaskState>,
    /// Whether the node holds the lease that allows singleton tasks to run.
    pub leased: bool,
}

/// The state of a container that is relevant to reconciliation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedContainer {
    pub name: String,
    /// The task that owns the container, or `None` for a standalone container.
    pub task: Option<TaskId>,
    pub desired_state: DesiredState,
    /// The run request that was last applied to the container.
    pub intent: RunRequest,
    /// Whether the container is neither running nor about to run.
    pub is_idle: bool,
    /// Whether the container's anonymous volumes are kept for the next container in its slot.
    pub keeps_volumes: bool,
    /// Set for a task's container that mounts a named volume or a host path writable.
    pub writer: Option<VolumeWriter>,
}

/// A change needed to make the containers match the assignments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Create a container for the task.
    Create(TaskId),
    /// Transfer a container from a task's predecessor to the task.
    Adopt { task: TaskId, container: ContainerId },
    /// Change a container's desired state.
    SetDesiredState { container: ContainerId, desired_state: DesiredState },
    /// Apply a user's stop, start or restart request to a container.
    SetRunRequest { container: ContainerId, intent: RunRequest },
    /// Report that a task without a container has shut down.
    ReportShutdown(TaskId),
    /// Drop the report of a task that is no longer assigned.
    DropReport(TaskId),
}

/// The amount added to a task's last known status revision to get a revision that is certainly higher. It must be
/// large, because managers may have seen later revisions than their assignments show, and each daemon start skips 2^20
/// revisions.
const REVISION_MARGIN: u64 = 1 << 40;

/// Returns the revision for a task's first status report.
///
/// Managers ignore reports with old revisions, so the result exceeds every earlier revision of the task. This includes
/// revisions that a previous daemon reported for a removed container, even if the clock has been set back since.
pub fn first_revision(task: &Task, now: Timestamp) -> u64 {
    u64::try_from(now.0).unwrap_or(1).max(task.status.revision.saturating_add(REVISION_MARGIN))
}

/// Returns the desired state of a container that a task creates or adopts, given whether the node has a lease. Only
/// [`reconcile`] lets a container with exclusive storage run.
pub fn desired_state_of(task: &Task, leased: bool) -> DesiredState {
    let is_writer = task.spec.mounts().any(|mount| exclusive_storage(mount, !task.is_compose_container()).is_some());
    match assigned_state(task, leased) {
        DesiredState::Run if is_writer => DesiredState::AwaitVolumes { writer: None },
        state => state,
    }
}

/// Returns the state that the managers want for a task's container.
fn assigned_state(task: &Task, leased: bool) -> DesiredState {
    match task.desired {
        TaskState::Remove | TaskState::Orphaned => removal(task.keeps_volumes()),
        state if state.is_terminal() => DesiredState::Shutdown,
        TaskState::Running if task.fencing_token.is_some() && !leased => DesiredState::AwaitLease,
        TaskState::Running => DesiredState::Run,
        _ => DesiredState::Ready,
    }
}

fn removal(keeps_volumes: bool) -> DesiredState {
    DesiredState::Remove { volumes: !keeps_volumes, force: false }
}

/// Returns what a node keeps of its `last` assignments after its removal from the cluster: only its Compose projects,
/// which run nowhere else.
pub fn after_removal(last: &Assignments) -> Assignments {
    let mut kept = last.clone();
    kept.tasks.retain(|_, task| task.is_compose_container());
    let specs = || kept.tasks.values().flat_map(|task| task.spec.containers());
    kept.secrets.retain(|id, _| specs().flat_map(|spec| &spec.secrets).any(|file| file.id == Some(*id)));
    kept.configs.retain(|id, _| specs().flat_map(|spec| &spec.configs).any(|file| file.id == Some(*id)));
    kept.endpoints.retain(|id, _| kept.tasks.values().any(|task| task.service == *id));
    kept.hosts.retain(|host, _| kept.endpoints.values().flat_map(|it| &it.routes).any(|route| route.host == *host));
    kept.networks.values_mut().for_each(|network| network.remote_prefixes.clear());
    kept.volumes.clear();
    kept.images = Default::default();
    (kept.peers, kept.peer_endpoints) = Default::default();
    kept
}

/// Returns the actions needed to make the containers match the assignments. Stops and removals come first.
pub fn reconcile(desired: &Assignments, observed: &Observed) -> Vec<Action> {
    let mut actions = Vec::new();
    let by_task: BTreeMap<TaskId, (&ContainerId, &ObservedContainer)> =
        observed.containers.iter().filter_map(|(id, c)| Some((c.task?, (id, c)))).collect();
    let mut adopted = BTreeSet::new();
    let mut writers = Writers::new(desired, observed);
    for task in desired.tasks.values() {
        match by_task.get(&task.id) {
            Some((id, container)) => {
                reconcile_existing(task, (**id, container), observed.leased, &mut writers, &mut actions)
            }
            None => {
                let action = reconcile_missing(task, desired, &by_task, observed);
                if let Some(Action::Adopt { container, .. }) = action {
                    adopted.insert(container);
                }
                actions.extend(action);
            }
        }
    }
    for (task, (id, container)) in &by_task {
        let is_unassigned = !desired.tasks.contains_key(task) && !adopted.contains(*id);
        if is_unassigned && !matches!(container.desired_state, DesiredState::Remove { .. }) {
            actions.push(Action::SetDesiredState { container: **id, desired_state: removal(container.keeps_volumes) });
        }
    }
    let unassigned = observed.reports.keys().filter(|task| !desired.tasks.contains_key(task));
    actions.extend(unassigned.copied().map(Action::DropReport));

    actions.sort_by_key(|action| !stops_container(action));
    actions
}

fn stops_container(action: &Action) -> bool {
    let Action::SetDesiredState { desired_state, .. } = action else { return false };
    matches!(desired_state, DesiredState::Shutdown | DesiredState::Remove { .. })
}

fn reconcile_existing<'a>(
    task: &Task,
    (id, container): (ContainerId, &'a ObservedContainer),
    leased: bool,
    writers: &mut Writers<'a>,
    actions: &mut Vec<Action>,
) {
    let mut desired_state = assigned_state(task, leased);
    if matches!(container.desired_state, DesiredState::Remove { .. }) {
        return;
    }
    // Apply the run request first, so that a container that a user stopped does not start briefly.
    if container.intent != task.intent
        && matches!(desired_state, DesiredState::Ready | DesiredState::AwaitLease | DesiredState::Run)
    {
        actions.push(Action::SetRunRequest { container: id, intent: task.intent });
    }
    // A new leader may not know yet that the task was already ordered to shut down.
    let is_shutting_down = container.desired_state == DesiredState::Shutdown
        && matches!(desired_state, DesiredState::Ready | DesiredState::AwaitLease | DesiredState::Run);
    if container.desired_state == desired_state || is_shutting_down {
        return;
    }

    if desired_state == DesiredState::Run
        && let Err(writer) = writers.admit(id, container)
    {
        desired_state = DesiredState::AwaitVolumes { writer: Some(writer) };
    }
    if container.desired_state != desired_state {
        actions.push(Action::SetDesiredState { container: id, desired_state });
    }
}

fn reconcile_missing(
    task: &Task,
    desired: &Assignments,
    by_task: &BTreeMap<TaskId, (&ContainerId, &ObservedContainer)>,
    observed: &Observed,
) -> Option<Action> {
    if observed.reports.get(&task.id).is_some_and(|state| state.is_terminal()) {
        return None;
    }
    if task.desired.is_terminal() {
        return Some(Action::ReportShutdown(task.id));
    }
    // The node may have lost its own record of the end.
    if task.status.state.is_terminal() {
        return None;
    }

    let predecessor = task.predecessor.and_then(|previous| by_task.get(&previous));
    if let Some((id, container)) = predecessor {
        // A container that is being removed cannot be adopted. Its name becomes free once the removal completes.
        let is_being_removed = matches!(container.desired_state, DesiredState::Remove { .. });
        return (!is_being_removed).then_some(Action::Adopt { task: task.id, container: **id });
    }

    // The swarm and the node's projects choose their names independently.
    let is_earlier = |holder: &ObservedContainer| {
        let is_same_kind = |other: &Task| other.is_compose_container() == task.is_compose_container();
        holder.task.is_some_and(|id| desired.tasks.get(&id).is_none_or(|other| is_same_kind(other)))
    };
    match observed.containers.iter().find(|(_, container)| container.name == task.name) {
        None => Some(Action::Create(task.id)),
        Some((_, holder)) if matches!(holder.desired_state, DesiredState::Remove { .. }) => None,
        // Remove the stopped container of an earlier task with the same name.
        Some((id, holder)) if is_earlier(holder) && holder.is_idle => {
            Some(Action::SetDesiredState { container: *id, desired_state: removal(holder.keeps_volumes) })
        }
        // The name is taken. If an earlier task's container is still running, wait, because its own desired state will
        // stop it. If an unrelated container has the name, the creation picks another name for a swarm task, and
        // otherwise fails with an error that identifies that container.
        Some((_, holder)) => (!is_earlier(holder)).then_some(Action::Create(task.id)),
    }
}
