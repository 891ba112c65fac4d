//! Operations on individual tasks that all service modes share.

use std::time::Duration;

use model::confinement::CONFINED_LABEL;
use model::{
    Availability, Health, Meta, RestartCondition, RunRequest, RunState, Service, SlotKey, Task, TaskId, TaskSpec,
    TaskState, TaskStatus, Timestamp, UpdateOrder, UpdateStatus,
};

use super::update::active_config;
use super::{INITIAL_RETRY_DELAY, Plan, capacity, dependencies, retry_delay, time_after};
use crate::state::{Command, IdSource, IntentAction, State};

/// Minimum time before a failed task is replaced, so that clients waiting for the service can observe the failure.
const MIN_FAILURE_VISIBILITY: Duration = Duration::from_secs(1);
/// The number of retries of a scheduled job's task if its restart policy has no limit, so that a failing run ends.
const DEFAULT_RUN_RETRIES: u64 = 3;

/// Returns the command that stops a task and then deletes it.
pub fn remove(task: &Task) -> Command {
    set_desired(task, TaskState::Remove)
}

/// Returns the command that stops a task and keeps it in the task history.
pub fn shut_down(task: &Task) -> Command {
    set_desired(task, TaskState::Shutdown)
}

/// Returns the command that sets a task's desired state.
pub fn set_desired(task: &Task, desired: TaskState) -> Command {
    Command::SetDesired { task: task.id, desired, expected_version: task.meta.version }
}

/// Returns the command that creates a task.
pub fn create(service: &Service, task: Task) -> Command {
    Command::CreateTask { task: Box::new(task), expected_version: service.meta.version }
}

/// Reconciles an up-to-date task. Replaces the task if it failed and may be retried, and starts it once the service's
/// dependencies are met.
pub fn reconcile_task(
    state: &State,
    service: &Service,
    task: &Task,
    now: Timestamp,
    ids: &mut IdSource,
    plan: &mut Plan,
) {
    let is_alone =
        || state.tasks_in_slot(service.id, task.slot_key()).all(|other| other.id == task.id || is_terminated(other));
    let is_fresh_attempt = is_retried_by_update(service, task);
    if let Some(wait) = if is_fresh_attempt { Some(Duration::ZERO) } else { replacement_delay(service, task) } {
        let at = time_after(task.meta.updated_at, wait, now, Timestamp::NEVER);
        // A task that is bound to a node waits until that node is ready.
        let has_node = task.pinned_node.is_none_or(|node| is_ready(state, node));
        if at <= now && has_node {
            let stops_first =
                service.spec.uses_rolling_updates() && active_config(service).order == UpdateOrder::StopFirst;
            let limit = if stops_first && !is_alone() { TaskState::Ready } else { TaskState::Running };
            let next = new_task(state, service, task.slot_key(), ids, now, limit);
            let intent = stopped(task.intent.stopped);
            // Losing the node does not count as a failed attempt.
            let failed = u32::from(task.status.state != TaskState::Orphaned);
            let failed_attempts = if is_fresh_attempt { 0 } else { consecutive_failures(task).saturating_add(failed) };
            let next = Task { failed_attempts, intent, desired: task.desired.min(next.desired), ..next };
            let expected_version = task.meta.version;
            let delete = || Command::DeleteTask { task: task.id, expected_version };
            plan.commands.push(if service.spec.uses_rolling_updates() { shut_down(task) } else { delete() });
            plan.commands.push(create(service, next));
        } else if has_node {
            plan.wake(at);
        }
        return;
    }
    if restart_was_missed(task) {
        let tasks = vec![task.id];
        plan.commands.push(Command::SetIntent {
            tasks,
            action: IntentAction::Start,
            ids: IdSource::new(ids.next_id()),
        });
        return;
    }
    // The slot's previous task must have stopped first, as in Docker's stop-first order.
    if task.desired == TaskState::Ready && plan.may_start(state, service) {
        let waits = service.spec.uses_rolling_updates() && !is_alone();
        plan.commands.extend((!waits).then(|| set_desired(task, TaskState::Running)));
    }
}

/// Returns whether the task is not running and never will.
pub fn is_terminated(task: &Task) -> bool {
    task.status.state.is_terminal() || task.node.is_none() && !task.is_live()
}

fn is_ready(state: &State, node: model::NodeId) -> bool {
    state.nodes.get(&node).is_some_and(|node| node.state == model::NodeState::Ready)
}

/// Returns the delay before a failed task is replaced, or `None` if the task is not replaced. A task whose container
/// crashed is not replaced, because the node has already restarted the container as often as the restart policy allows.
pub fn replacement_delay(service: &Service, task: &Task) -> Option<Duration> {
    let policy = &task.spec.container.restart;
    let limit = policy.max_attempts.filter(|_| service.spec.uses_rolling_updates() || service.is_scheduled());
    let is_wanted = policy.condition != RestartCondition::No;
    let may_retry = is_wanted && limit.is_none_or(|limit| u64::from(consecutive_failures(task)) < limit);
    match task.status.state {
        // The job may have run on the lost node.
        TaskState::Orphaned if service.spec.runs_at_most_once() && task.desired == TaskState::Running => None,
        // An orphaned task is replaced immediately. A rejected task is retried with backoff.
        TaskState::Orphaned if is_wanted || service.spec.uses_rolling_updates() => Some(Duration::ZERO),
        TaskState::Rejected if may_retry => Some(retry_delay(task.failed_attempts)),
        // As in Docker, a container of a Compose project is not retried.
        TaskState::Failed if may_retry && task.status.failed_to_start() && service.spec.uses_rolling_updates() => {
            Some(retry_delay(task.failed_attempts).max(policy.delay.unwrap_or_default()))
        }
        TaskState::Failed if may_retry && was_unhealthy(task) => {
            Some(policy.delay.unwrap_or(INITIAL_RETRY_DELAY).max(MIN_FAILURE_VISIBILITY))
        }
        _ => None,
    }
}

/// Returns whether the task has failed and was created before the current update or rollback started, as happens when a
/// user resumes a paused update. Such a task is replaced immediately, regardless of the restart policy, and its count
/// of failed attempts is reset.
pub fn is_retried_by_update(service: &Service, task: &Task) -> bool {
    let is_older = |update: &UpdateStatus| update.state.is_in_progress() && task.meta.created_at < update.started_at;
    let has_failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected | TaskState::Orphaned);
    has_failed && service.update.as_ref().is_some_and(is_older)
}

/// Returns the number of consecutive failed attempts before this task. The count resets if the task ran for at least
/// the restart policy's window.
fn consecutive_failures(task: &Task) -> u32 {
    let window = task.spec.container.restart.window.filter(|window| !window.is_zero());
    let ran = task.status.container.as_ref().map_or(Duration::ZERO, |it| it.finished_at.since(it.started_at));
    if window.is_some_and(|window| ran >= window) { 0 } else { task.failed_attempts }
}

/// Returns whether the task's container was last reported as unhealthy.
fn was_unhealthy(task: &Task) -> bool {
    task.status.container.as_ref().is_some_and(|container| container.health == Health::Unhealthy)
}

/// Returns whether the task must leave its node, because the node is drained, no longer satisfies the placement
/// constraints, or has lost reserved resources. As in SwarmKit's constraint enforcer, changes to a paused node evict
/// nothing.
pub fn must_evict(state: &State, service: &Service, task: &Task) -> bool {
    let node = task.node.and_then(|node| state.nodes.get(&node));
    let runs = task.is_live() && !task.status.state.is_terminal();
    let placement = &service.spec.placement;
    let is_ineligible = |node: &model::Node| match placement.availability(node) {
        Availability::Drain => true,
        Availability::Pause => is_displaced_by_update(state, service, task),
        Availability::Active => placement.unmet(node).is_some() || capacity::is_exceeded_by(state, node, task),
    };
    runs && node.is_some_and(is_ineligible)
}

/// Returns whether an unfinished update has changed the constraints so that they exclude the task's node.
pub fn is_displaced_by_update(state: &State, service: &Service, task: &Task) -> bool {
    let is_unfinished = service.update.as_ref().is_some_and(|it| it.state.is_in_progress() || it.state.is_paused());
    let node = task.node.and_then(|node| state.nodes.get(&node)).filter(|_| is_unfinished);
    node.zip(service.previous.as_ref()).is_some_and(|(node, previous)| {
        let placement = &service.spec.placement;
        placement.unmet(node).is_some() && previous.spec.placement.constraints != placement.constraints
    })
}

/// Returns whether the task is still active on a drained node.
pub fn is_on_drained_node(state: &State, service: &Service, task: &Task) -> bool {
    let node = task.node.and_then(|node| state.nodes.get(&node));
    !is_terminated(task) && node.is_some_and(|node| service.spec.placement.availability(node) == Availability::Drain)
}

/// Returns whether a restart request was missed because the container exited at the same time. The agent does not
/// restart tasks that have terminated.
fn restart_was_missed(task: &Task) -> bool {
    let done = task.status.container.as_ref().map_or(0, |container| container.restarts_done);
    let ended = matches!(task.status.state, TaskState::Complete | TaskState::Failed);
    ended && !task.intent.stopped && task.intent.restarts > done
}

/// Builds a new task for a slot. The task's desired state is `limit`, or `Ready` while the service's dependencies are
/// not met.
pub fn new_task(
    state: &State,
    service: &Service,
    slot_key: SlotKey,
    ids: &mut IdSource,
    now: Timestamp,
    limit: TaskState,
) -> Task {
    let desired = if dependencies::check_start(state, service).is_met() { limit } else { TaskState::Ready };
    new_task_in_state(state, service, slot_key, ids, now, desired)
}

/// Like [`new_task`], for a caller that has checked the dependencies.
pub fn new_task_in_state(
    state: &State,
    service: &Service,
    slot_key: SlotKey,
    ids: &mut IdSource,
    now: Timestamp,
    desired: TaskState,
) -> Task {
    let id = TaskId::from_random(ids.next_id());
    let (slot, pinned_node) = match slot_key {
        SlotKey::Slot(slot) => (slot, None),
        SlotKey::Node(node) => (u32::from(!service.spec.uses_rolling_updates()), Some(node)),
    };
    let run = service.runs.in_state(RunState::Running).map(|run| run.number);
    let name = match (fixed_name(state, service).filter(|_| run.is_none()), pinned_node) {
        (Some(name), _) => name.clone(),
        (None, None) if service.spec.uses_rolling_updates() => {
            format!("{}.{}.{id}", service.spec.name, model::slot_name(slot))
        }
        (None, Some(node)) if service.spec.uses_rolling_updates() => format!("{}.{node}.{id}", service.spec.name),
        (None, _) => match run {
            Some(run) => service.spec.run_container_name(slot, run),
            None => service.spec.container_name_of(slot),
        },
    };
    let volumes_since = if service.slots.added.contains(&slot) { u64::MAX } else { service.volumes_since };
    Task {
        id,
        meta: Meta::default(),
        service: service.id,
        slot,
        name,
        spec: task_spec(state, service).into(),
        spec_version: service.spec_version,
        node: None,
        desired,
        intent: stopped(service.create_only),
        predecessor: None,
        // A slot's next container can only reuse the previous container's volumes if the service is pinned to one node.
        volumes_since: service.spec.placement.node.map(|_| volumes_since),
        failed_attempts: 0,
        pinned_node,
        fencing_token: None,
        run,
        volumes: Default::default(),
        status: TaskStatus { state: TaskState::Pending, at: now, ..TaskStatus::default() },
    }
}

/// Returns the service's `container_name` if its next task can use it. Swarm ignores the setting, so it must not keep a
/// stack from being scaled, or from being deployed twice.
fn fixed_name<'a>(state: &State, service: &'a Service) -> Option<&'a String> {
    let name = service.spec.container_name.as_ref()?;
    let has_precedence = |other: &Service| {
        other.id != service.id
            && other.spec.container_name.as_ref() == Some(name)
            && (other.meta.created_at < service.meta.created_at || state.tasks_of(other.id).any(|it| it.name == *name))
    };
    let is_free = || service.spec.mode.slots() == Some(1) && !state.services.values().any(has_precedence);
    (!service.spec.uses_rolling_updates() || is_free()).then_some(name)
}

fn stopped(stopped: bool) -> RunRequest {
    RunRequest { stopped, ..RunRequest::default() }
}

/// Builds the immutable spec of a new task. Secret and config references without an ID, which come from services
/// created before IDs were recorded, are resolved by name.
fn task_spec(state: &State, service: &Service) -> TaskSpec {
    let mut spec = TaskSpec::from(&service.spec);
    let container = &mut spec.container;
    container.restart.ends_unhealthy = service.spec.uses_rolling_updates() && state.has_feature_level(1);
    if service.is_scheduled() && container.restart.condition == RestartCondition::OnFailure {
        container.restart.max_attempts.get_or_insert(DEFAULT_RUN_RETRIES);
    }
    // An image's health check tests its server. A job that shares the image would fail it, and be killed midway.
    if container.healthcheck.is_none()
        && (service.spec.mode.is_job()
            || service.spec.uses_rolling_updates() && state.has_completion_dependents(service))
    {
        container.healthcheck.get_or_insert_default().test = Some(model::HealthTest::Disabled);
    }
    // The label is on the service, so that adding it does not replace running tasks.
    if let Some(stack) = service.spec.labels.get(CONFINED_LABEL) {
        container.labels.insert(CONFINED_LABEL.into(), stack.clone());
    }
    for file in container.secrets.iter_mut().filter(|file| file.id.is_none()) {
        file.id = state.secret_named(&file.secret).map(|secret| secret.id);
    }
    for file in container.configs.iter_mut().filter(|file| file.id.is_none()) {
        file.id = state.config_named(&file.config).map(|config| config.id);
    }
    spec
}
