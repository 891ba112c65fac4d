//! Operations on individual tasks that all service modes share.

use std::time::Duration;

use model::confinement::CONFINED_LABEL;
use model::{
    Availability, Health, Meta, NodeState, RestartCondition, RunRequest, RunState, Service, SlotKey, Task, TaskId,
    TaskSpec, TaskState, TaskStatus, Timestamp, UpdateOrder, UpdateStatus,
};

use super::restart::{attempts_after, replacement_delay};
use super::{Plan, capacity, evacuation, time_after};
use crate::state::running::restarts_forever;
pub use crate::state::running::{is_running_migration, may_run, restart_count};
use crate::state::{Command, IdSource, IntentAction, State};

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
    let is_swarm = service.spec.is_swarm();
    let is_fresh_attempt = is_retried_by_update(service, task);
    let delay = if is_fresh_attempt { Some(Duration::ZERO) } else { replacement_delay(state, service, task) };
    // With stop-first, the slot's previous task must have stopped, as in Docker.
    let must_wait = || {
        let stops_first = service.active_config().order == UpdateOrder::StopFirst;
        let is_in_the_way = |other: &Task| other.id != task.id && may_run(other) && (stops_first || other.is_live());
        is_swarm && state.tasks_in_slot(service.id, task.slot_key()).any(is_in_the_way)
    };

    if let Some(delay) = delay {
        // A task that is bound to a node waits until that node is ready.
        if task.pinned_node.is_some_and(|node| !is_ready(state, node)) {
            return;
        }
        let at = time_after(task.meta.updated_at, delay, now, Timestamp::NEVER);
        if at > now && !delay.is_zero() {
            return plan.wake(at);
        }

        if is_retried_in_place(service, task) {
            return plan.commands.extend((!task.intent.stopped).then(|| start_again(task, ids)));
        }

        let limit = if may_run(task) || must_wait() { TaskState::Ready } else { task.desired };
        let next = Task {
            failed_attempts: if is_fresh_attempt { 0 } else { attempts_after(task) },
            intent: stopped(task.intent.stopped && !is_swarm),
            ..new_task(state, service, task.slot_key(), ids, now, limit, plan)
        };
        let delete = Command::DeleteTask { task: task.id, expected_version: task.meta.version };
        plan.commands.extend([if is_swarm { shut_down(task) } else { delete }, create(service, next)]);
    } else if restart_was_missed(task) {
        // A migration gets only one attempt, so it must not run before its database is back.
        if !state.has_completion_dependents(service) || plan.may_start(state, service) {
            plan.commands.push(start_again(task, ids));
        }
    } else if task.desired == TaskState::Ready && plan.may_start(state, service) && !must_wait() {
        plan.commands.push(set_desired(task, TaskState::Running));
    }
}

/// Returns whether a retry starts the task's container again. A project's container keeps its files and its log.
fn is_retried_in_place(service: &Service, task: &Task) -> bool {
    let was_started = task.desired == TaskState::Running && task.status.state == TaskState::Failed;
    was_started && !service.spec.is_swarm() && !service.is_scheduled()
}

/// Returns the command that starts the container of a terminated task.
fn start_again(task: &Task, ids: &mut IdSource) -> Command {
    Command::SetIntent { tasks: vec![task.id], action: IntentAction::Start, ids: IdSource::new(ids.next_id()) }
}

/// Returns whether the task serves, and counts towards the availability budget.
pub fn is_available(state: &State, task: &Task) -> bool {
    task.is_available(task.node.and_then(|node| state.nodes.get(&node)))
}

/// Returns whether the task has exited with code 0, and that is a success. It is not for a target that replaces
/// running replicas.
pub fn is_complete(service: &Service, task: &Task) -> bool {
    let replaces_replicas = service.earlier_stable().is_some_and(|stable| stable.spec.mode.slots() != Some(0));
    task.status.state == TaskState::Complete && !(replaces_replicas && task.spec_version == service.spec_version)
}

/// Returns whether the task has failed, been stopped, restarted or become unhealthy.
///
/// If other services wait for the task to complete, as with a migration, a restart alone is not a failure as long as
/// the restart policy limits the number of attempts.
pub fn is_failing(state: &State, service: &Service, task: &Task) -> bool {
    let is_unhealthy = task.status.containers().any(|container| container.health == Health::Unhealthy);
    let has_ended = match task.status.state {
        TaskState::Shutdown => task.desired == TaskState::Running,
        TaskState::Orphaned => replacement_delay(state, service, task).is_none(),
        other => other.is_terminal() && !is_complete(service, task),
    };
    let may_restart = || !restarts_forever(task) && state.has_completion_dependents(service);
    has_ended || (is_unhealthy || task.status.restart_count() > 0) && !may_restart()
}

/// Returns whether the task has been restarted or has ended, or replaces one that has failed.
pub fn has_failed_before(task: &Task) -> bool {
    task.status.restart_count() > 0 || task.failed_attempts > 0 || task.status.state.is_terminal()
}

/// Returns when the task last got closer to serving. Readiness can come and go forever, so losing it does not count.
pub fn progressed_at(task: &Task) -> Timestamp {
    match task.status.container.as_ref().filter(|it| it.health == Health::Unready && it.started_at.is_set()) {
        // The node's clock may be wrong.
        Some(container) => container.started_at.max(task.meta.created_at).min(task.meta.updated_at),
        None => task.meta.updated_at,
    }
}

/// Returns whether the task is the running migration of an earlier deployment.
pub fn is_earlier_migration(state: &State, service: &Service, task: &Task) -> bool {
    task.spec_version != service.spec_version && is_running_migration(state, service, task)
}

/// Returns whether the task is not running and never will.
pub fn is_terminated(task: &Task) -> bool {
    task.status.state.is_terminal() || task.node.is_none() && !task.is_live()
}

fn is_ready(state: &State, node: model::NodeId) -> bool {
    state.nodes.get(&node).is_some_and(|node| node.state == NodeState::Ready)
}

/// Returns whether the task has failed and was created before the current update or rollback started, as happens when a
/// user resumes a paused update. Such a task is replaced immediately, regardless of the restart policy, and its count
/// of failed attempts is reset.
pub fn is_retried_by_update(service: &Service, task: &Task) -> bool {
    let is_older = |update: &UpdateStatus| update.state.is_in_progress() && task.meta.created_at < update.started_at;
    let is_crashing = service.has_new_target() && task.status.restart_count() > 0 && !task.status.is_serving();
    let has_failed = is_crashing || task.status.state.is_terminal() && !is_complete(service, task);
    // A job with a digest has an update only while it waits for an earlier task, and that is no request to retry.
    has_failed && service.update.as_ref().is_some_and(is_older) && service.spec.job_digest().is_none()
}

/// Returns whether the task must leave its node, because the node is drained, no longer satisfies the placement
/// constraints, or has lost reserved resources. As in SwarmKit's constraint enforcer, changes to a paused node evict
/// nothing. A task is held only to the constraints of its revision. A node that shuts down evicts what can move.
/// A node outside the stack's grant counts as drained, and a reservation as a constraint.
pub fn must_evict(state: &State, service: &Service, task: &Task) -> bool {
    let node = task.node.and_then(|node| state.nodes.get(&node));
    let runs = task.is_live() && !task.status.state.is_terminal();
    let placement = service.placement_for(task.spec_version);
    let is_governed = service.may_run_revision(task.spec_version);
    let is_ineligible = |node: &model::Node| match state.availability_for(task, node) {
        Availability::Drain => true,
        _ if service.unmet_grant(node).is_some() => true,
        Availability::Pause => false,
        Availability::Active => {
            is_governed && (placement.unmet(node).is_some() || state.is_kept_off(service, task, node))
                || capacity::is_exceeded_by(state, node, task)
        }
    };
    runs && (node.is_some_and(is_ineligible) || evacuation::must_leave(state, service, task))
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
    plan: &mut Plan,
) -> Task {
    let desired = if plan.may_start(state, service) { limit } else { TaskState::Ready };
    let spec = plan.specs.entry((service.id, service.spec_version)).or_insert_with(|| task_spec(state, service).into());

    let id = TaskId::from_random(ids.next_id());
    let (slot, pinned_node) = match slot_key {
        SlotKey::Slot(slot) => (slot, None),
        SlotKey::Node(node) => (u32::from(!service.spec.is_swarm()), Some(node)),
    };
    let run = service.runs.in_state(RunState::Running).map(|run| run.number);
    let name = match (fixed_name(state, service).filter(|_| run.is_none()), pinned_node) {
        (Some(name), _) => name.clone(),
        (None, None) if service.spec.is_swarm() => {
            format!("{}.{}.{id}", service.spec.name, model::slot_name(slot))
        }
        (None, Some(node)) if service.spec.is_swarm() => format!("{}.{node}.{id}", service.spec.name),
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
        spec: spec.clone(),
        spec_version: service.spec_version,
        node: None,
        desired,
        intent: stopped(service.create_only && !service.spec.is_swarm()),
        predecessor: None,
        volumes_since: service.spec.placement.node.map(|_| volumes_since),
        is_replica: slot <= model::CANARY_SLOT_BASE && state.passes_volumes_on(service),
        failed_attempts: 0,
        pinned_node,
        fencing_token: None,
        run,
        volumes: Default::default(),
        home: home(state, service, slot_key),
        storage_check_since: None,
        status: TaskStatus { state: TaskState::Pending, at: now, ..TaskStatus::default() },
    }
}

/// Returns whether the task ties its slot to a node. One that has refused it, as for a missing directory, has no data.
pub fn shows_home(task: &Task) -> bool {
    task.home.is_some() && !task.status.failed_to_start()
}

/// Returns the node on which the slot has last had the exclusive host path or the anonymous volume of the service.
fn home(state: &State, service: &Service, slot_key: SlotKey) -> Option<model::NodeId> {
    let tasks = state.tasks_in_slot(service.id, slot_key).filter(|task| shows_home(task));
    match (tasks.max_by_key(|task| task.meta.created_at), slot_key) {
        (Some(last), _) => last.home.filter(|_| service.spec.has_exclusive_path() || service.has_anonymous_volume()),
        (None, SlotKey::Slot(slot)) if service.has_anonymous_volume() => state.home_before_removal(service.id, slot),
        (None, _) => None,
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
    (!service.spec.is_swarm() || is_free()).then_some(name)
}

fn stopped(stopped: bool) -> RunRequest {
    RunRequest { stopped, ..RunRequest::default() }
}

/// Builds the immutable spec of a new task.
fn task_spec(state: &State, service: &Service) -> TaskSpec {
    let mut spec = TaskSpec::from(&service.spec);
    let container = &mut spec.container;
    container.restart.ends_unhealthy = service.spec.is_swarm();
    if service.is_scheduled() && container.restart.condition == RestartCondition::OnFailure {
        container.restart.max_attempts.get_or_insert(DEFAULT_RUN_RETRIES);
    }

    // An image's health check tests its server. A job that shares the image would fail it, and be killed midway.
    if container.healthcheck.is_none() && state.is_one_off(service) {
        container.healthcheck.get_or_insert_default().test = Some(model::HealthTest::Disabled);
    }

    // A failed probe restarts a project's container even without a restart policy, but must not repeat a migration.
    let ends = || service.spec.mode.is_job() || service.is_scheduled() || state.has_completion_dependents(service);
    if !container.probes.is_empty() && container.restart.condition == RestartCondition::No && ends() {
        container.restart.max_attempts = Some(0);
    }

    // The label is on the service, so that adding it does not replace running tasks.
    if let Some(stack) = service.spec.labels.get(CONFINED_LABEL) {
        for container in spec.containers_mut() {
            container.labels.insert(CONFINED_LABEL.into(), stack.clone());

            // With raw sockets, a container could answer ARP requests for its neighbours.
            if state.is_on_shared_link(&service.spec.network) {
                container.cap_drop.push("NET_RAW".into());
            }
        }
    }
    spec
}
