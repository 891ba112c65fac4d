//! Commands that create, update, report on and delete tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{
    DependencyCondition, Meta, NodeId, NodeState, RestartCondition, RunRequest, Service, ServiceId, ServiceMode, Task,
    TaskId, TaskState, TaskStatus,
};

use super::task_writes::put_task;
use super::{autoscale, bindings, conflicts, revisions, service_writes};
use crate::state::draft::standbys;
use crate::state::{ApplyError, BRIDGE, Draft, Event, IdSource, IntentAction, State, check_version};

/// Returns `next`, which still shows an exited container if a swarm task has run and then ends without starting. Its
/// node may have lost the record of that run, as after a restore, but its volumes keep what it wrote.
fn with_earlier_run(task: &Task, next: &TaskStatus) -> TaskStatus {
    let mut next = next.clone();
    let ends_unstarted = next.failed_to_start() || next.state.is_terminal() && !next.has_run();
    if !ends_unstarted || task.is_compose_container() {
        return next;
    }

    let exited = |last: model::ContainerStatus| model::ContainerStatus {
        phase: model::ContainerPhase::Exited,
        pid: None,
        started_at: model::Timestamp::NEVER,
        ..last
    };
    if task.status.has_run() {
        next.container = next.container.or(task.status.container.clone()).map(exited);
    }
    for (name, earlier) in task.status.members.iter().filter(|(_, it)| it.started_at.is_set()) {
        if next.members.get(name).is_none_or(|now| !now.started_at.is_set()) {
            let last = next.members.remove(name).unwrap_or_else(|| earlier.clone());
            next.members.insert(name.clone(), exited(last));
        }
    }
    next
}

fn put_status(draft: &mut Draft, task: Task, status: TaskStatus) {
    if status.has_run() && task.desired >= TaskState::Running {
        revisions::record_start(draft, task.service, task.spec_version);
    }

    let task = Task { status, ..task };
    let with_volumes = (!task.volumes.is_empty()).then(|| task.clone());
    put_task(draft, task);
    with_volumes.iter().for_each(|task| bindings::observe_task_volumes(draft, task));
}

pub(crate) fn create_task(draft: &mut Draft, task: &Task, expected_version: u64) -> Result<(), ApplyError> {
    let service = draft.state.services.get(&task.service);
    let service = service.ok_or_else(|| ApplyError::NotFound { kind: "service", name: task.service.to_string() })?;
    check_version("service", service.id, service.meta, expected_version, draft.version)?;
    super::schedules::check_task_run(service, task)?;
    if draft.state.tasks.contains_key(&task.id) {
        return Err(ApplyError::AlreadyExists { kind: "task", name: task.id.to_string() });
    }

    // During a rolling update, a slot can hold both the old task and its replacement.
    let slot = task.slot_key();
    let most = usize::from(service.spec.is_swarm() && !service.spec.mode.is_job());
    let taken = draft.state.tasks_in_slot(task.service, slot).filter(|other| other.is_live());
    if taken.count() > most {
        let name = format!("{} in slot {}", service.spec.name, task.slot);
        return Err(ApplyError::AlreadyExists { kind: "task", name });
    }

    check_desired(task.id, task.desired)?;
    // Regardless of clock skew between managers, the task must be newer than earlier tasks and than the update that
    // it belongs to.
    let update = service.update.as_ref().map(|update| update.started_at);
    let newest = draft.newest_task.filter(|(service, _)| *service == task.service).map(|(_, at)| at);
    let before = newest.or_else(|| draft.state.last_task_creation(task.service).max(update));

    // The newer of two tasks in one slot takes precedence, so their creation times must differ.
    let others = draft.state.tasks_in_slot(task.service, slot).map(|other| other.meta.created_at);
    let after_slot = others.max().map(|at| at.plus(Duration::from_nanos(1)));
    let new_meta = draft.new_meta();
    let meta = Meta { created_at: new_meta.created_at.max(before.max(after_slot).unwrap_or_default()), ..new_meta };
    draft.newest_task = Some((task.service, meta.created_at));
    put_task(draft, Task { meta, node: None, ..task.clone() });
    Ok(())
}

pub(crate) fn set_desired(
    draft: &mut Draft,
    id: TaskId,
    desired: TaskState,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let task = draft.task_at_version(id, expected_version)?;
    check_desired(id, desired)?;
    if desired > task.desired {
        put_task(draft, Task { desired, ..task });
    }
    Ok(())
}

pub(crate) fn assign_task(
    draft: &mut Draft,
    id: TaskId,
    node: NodeId,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let task = draft.task_at_version(id, expected_version)?;
    if task.node.is_some() {
        return Err(ApplyError::AlreadyExists { kind: "assignment of task", name: id.to_string() });
    }
    if !draft.state.nodes.contains_key(&node) {
        return Err(ApplyError::NotFound { kind: "node", name: node.to_string() });
    }

    let status = TaskStatus { state: TaskState::Assigned, at: draft.now, ..TaskStatus::default() };
    let service = draft.state.services.get(&task.service);
    let is_leased = service.is_some_and(|service| {
        service.spec_for(task.spec_version).needs_lease()
            || draft.state.needs_failover_lease(service, task.spec.mounts())
    });
    let fencing_token = is_leased.then_some(draft.version);
    let keeps_data = |it: &&Service| {
        it.spec_for(task.spec_version).has_exclusive_path() && !draft.state.is_one_off(it)
            || task.is_replica && it.has_anonymous_volume()
    };
    let home = service.filter(keeps_data).filter(|it| it.spec.is_swarm() && task.pinned_node.is_none()).map(|_| node);

    let volumes = bindings::bind_volumes(draft, &task, node)?;
    put_task(draft, Task { node: Some(node), home, status, fencing_token, volumes, ..task });
    Ok(())
}

pub(crate) fn orphan_task(draft: &mut Draft, id: TaskId, expected_version: u64) -> Result<(), ApplyError> {
    let task = draft.task_at_version(id, expected_version)?;
    let node = task.node.and_then(|node| draft.state.nodes.get(&node));
    // If the node has reconnected, it may hold its lease again and still be running the singleton task.
    if task.fencing_token.is_none() || node.is_none_or(|node| node.state == NodeState::Down) {
        mark_orphaned(draft, task);
    }
    Ok(())
}

/// Marks a task as orphaned because its node or disk is gone. Later reports do not change its state.
pub(crate) fn mark_orphaned(draft: &mut Draft, task: Task) {
    let message = match task.node.and_then(|node| draft.state.nodes.get(&node)) {
        Some(node) if node.has_failed_disk() => "the disk of its node has failed",
        _ => "its node has been gone for too long",
    };
    let status = TaskStatus {
        state: TaskState::Orphaned,
        revision: task.status.revision.saturating_add(1),
        at: draft.now,
        message: message.into(),
        ..task.status.clone()
    };
    if task.status.accepts(&status) {
        standbys::observe_orphan(draft, &task);
        put_status(draft, task, status);
    }
}

pub(crate) fn delete_task(draft: &mut Draft, id: TaskId, expected_version: u64) -> Result<(), ApplyError> {
    draft.task_at_version(id, expected_version)?;
    draft.events.insert(Event::Task(id));
    draft.state.drop_task(id);
    Ok(())
}

/// Applies a node's task status reports. Reports for deleted tasks or for tasks on another node are outdated and
/// silently ignored.
pub(crate) fn report_statuses(
    draft: &mut Draft,
    node: NodeId,
    reports: &[(TaskId, TaskStatus)],
) -> Result<(), ApplyError> {
    for (id, status) in reports {
        let Some(task) = draft.state.tasks.get(id).filter(|task| task.node == Some(node)) else { continue };
        if is_agent_state(status.state) && task.status.accepts(status) {
            put_status(draft, Task::clone(task), with_earlier_run(task, status));
        }
    }
    Ok(())
}

pub(crate) fn set_intent(
    draft: &mut Draft,
    ids: &[TaskId],
    action: IntentAction,
    mut new: IdSource,
) -> Result<(), ApplyError> {
    // Deduplicate the IDs, because handling a task once may replace it.
    for id in ids.iter().collect::<BTreeSet<_>>() {
        let mut task = draft.task(*id)?;
        let Some(service) = draft.state.services.get(&task.service) else { continue };
        let rolls = service.spec.is_swarm();
        match action {
            _ if service.keeps_idle_containers() => {
                set_idle_intent(draft, service.clone(), &task, action)?;
                continue;
            }
            IntentAction::Remove if rolls => {
                return Err(ApplyError::TaskOfSwarmService { task: task.name });
            }
            IntentAction::Start | IntentAction::Restart if service.is_scheduled() => {
                let reason = "the containers of a scheduled job are not started again; use `orca service run SERVICE`";
                return Err(ApplyError::CannotRun { service: service.spec.name.clone(), reason });
            }
            IntentAction::Start if service.spec.is_derived() && service.create_only => {
                clear_create_only(draft, task.service);
                continue;
            }
            IntentAction::Start | IntentAction::Restart if service.spec.is_derived() => {
                let reason = super::one_off::RUNS_ONCE;
                return Err(ApplyError::CannotRun { service: service.spec.name.clone(), reason });
            }
            // As with `docker start`, an explicit start does not wait for the service's dependencies.
            IntentAction::Start | IntentAction::Restart if !rolls && task.desired == TaskState::Ready => {
                task.desired = TaskState::Running;
                put_task(draft, task.clone());
            }
            _ => {}
        }
        set_run_request(draft, task, action, &mut new);
    }
    Ok(())
}

/// Applies a request for a container of an idle service to the service. A script that removes exited containers
/// must not take a working service away.
fn set_idle_intent(draft: &mut Draft, service: Service, task: &Task, action: IntentAction) -> Result<(), ApplyError> {
    match action {
        IntentAction::Stop => autoscale::set_idle_stopped(draft, service, true),
        IntentAction::Remove if service.scaling.is_stopped => remove_slot(draft, task),
        IntentAction::Remove => return Err(ApplyError::TaskOfIdleService { task: task.name.clone() }),
        IntentAction::Start | IntentAction::Restart => {
            let reason = "it has scaled to zero, and its last container is not started again; use `orca up`";
            return Err(ApplyError::CannotRun { service: service.spec.name, reason });
        }
    }
    Ok(())
}

/// Removes the slot of `task` from its service. With its last slot, the service and its `pre_start` steps are
/// removed too.
fn remove_slot(draft: &mut Draft, task: &Task) {
    let has_task = |service: &&Service| service.has_slot(task.slot) || service.keeps_idle_containers();
    let found = draft.state.services.get(&task.service).filter(has_task);
    let Some(mut service) = found.cloned() else { return };
    if let ServiceMode::Replicated { replicas: replicas @ 2.. } = &mut service.spec.mode {
        *replicas -= 1;
        service.slots.remove(task.slot, *replicas);
        return service_writes::put_service(draft, service);
    }

    service_writes::remember_service(draft, &service);
    let Some(member) = &service.spec.stack else { return };
    let own = |other: &&Service| other.id == service.id || other.spec.owner() == member.key;
    for other in draft.state.services_of_stack(&member.stack).filter(own).cloned().collect::<Vec<_>>() {
        remove_member(draft, other);
    }
}

/// Starts to remove a service of a project or stack. The containers of a project that still wait for it to complete
/// stay stopped, because a dependency that does not exist holds nothing back.
pub(crate) fn remove_member(draft: &mut Draft, service: Service) {
    let has_completed = draft.state.tasks_of(service.id).all(|task| task.status.state == TaskState::Complete);
    let awaits_it = |other: &&Service| {
        let dependency = other.spec.depends_on.get(service.spec.key()).filter(|_| !other.is_scheduled());
        dependency.is_some_and(|on| on.required && on.condition == DependencyCondition::ServiceCompletedSuccessfully)
    };
    let tasks = draft.state.dependents_of(&service).filter(awaits_it).flat_map(|other| draft.state.tasks_of(other.id));
    let waiting =
        tasks.filter(|task| !has_completed && task.is_compose_container() && task.desired == TaskState::Ready);

    for task in Vec::from_iter(waiting.cloned()) {
        put_task(draft, Task { intent: RunRequest { stopped: true, ..task.intent }, ..task });
    }
    service_writes::put_service(draft, Service { removing: true, ..service });
}

pub(crate) fn set_run_request(draft: &mut Draft, task: Task, action: IntentAction, new: &mut IdSource) {
    // Only a new run starts the containers of a scheduled job, and removing one does not remove the job.
    if draft.state.services.get(&task.service).is_some_and(Service::is_scheduled) {
        match action {
            IntentAction::Stop => {}
            IntentAction::Remove => return put_task(draft, Task { desired: TaskState::Remove, ..task }),
            IntentAction::Start | IntentAction::Restart => return,
        }
    }

    if task.desired > TaskState::Running {
        return;
    }

    let restarts = task.intent.restarts;
    let intent = match action {
        IntentAction::Remove => return remove_slot(draft, &task),
        IntentAction::Stop => RunRequest { stopped: true, restarts },
        IntentAction::Start => RunRequest { stopped: false, restarts },
        IntentAction::Restart => RunRequest { stopped: false, restarts: restarts + 1 },
    };
    if !intent.stopped {
        clear_create_only(draft, task.service);
    }

    if task.status.state.is_terminal() {
        if !intent.stopped {
            continue_task(draft, task, TaskState::Running, new);
        } else if task.is_compose_container() && task.status.failed_to_start() {
            // A stop ends the retries.
            put_task(draft, Task { intent, ..task });
        }
        return;
    }

    if intent != task.intent {
        put_task(draft, Task { intent, ..task });
    }
}

/// Starts a stopped container of a project once its dependencies are met. It gets a new task, so that its own
/// dependents do not take its last run for the one that they wait for.
pub(crate) fn start_in_order(draft: &mut Draft, task: Task, new: &mut IdSource) {
    // Until a task has reported, its container may still belong to its predecessor, where no successor finds it.
    if task.status.container.is_some() || task.status.state.is_terminal() {
        continue_task(draft, task, TaskState::Ready, new);
    } else {
        set_run_request(draft, task, IntentAction::Start, new);
    }
}

/// Starts the containers of Compose projects that their restart policy does not start at boot. As in Docker,
/// `restart: always` overrides a stop and `depends_on`. A migration that the boot has interrupted runs again.
pub(crate) fn start_with_node(draft: &mut Draft, node: NodeId) {
    let tasks = draft.state.tasks_on(node).filter(|task| task.is_compose_container() && task.is_live());
    for mut task in Vec::from_iter(tasks.map(|task| Task::clone(task))) {
        let Some(service) = draft.state.services.get(&task.service) else { continue };
        let is_waiting = task.intent.stopped || task.desired == TaskState::Ready;
        let has_run = task.status.has_run() || task.predecessor.is_some();

        match task.spec.container.restart.condition {
            RestartCondition::Always if is_waiting && has_run => {
                task.desired = TaskState::Running;
                task.intent.stopped = false;
            }
            RestartCondition::No
                if !is_waiting && !task.is_down() && draft.state.has_completion_dependents(service) =>
            {
                task.intent.restarts += 1;
            }
            _ => continue,
        }
        put_task(draft, task);
    }
}

/// Clears a service's `create_only` flag (created but not started) once a user starts one of its tasks.
fn clear_create_only(draft: &mut Draft, service: ServiceId) {
    if let Some(service) = draft.state.services.get(&service).filter(|service| service.create_only).cloned() {
        service_writes::put_service(draft, Service { create_only: false, ..service });
    }
}

/// Returns whether a terminated swarm task cannot start again on the same node.
fn must_reschedule(state: &State, ended: &Task) -> bool {
    let Some(service) = state.services.get(&ended.service) else { return false };
    let is_lost = state.runs_at_most_once(service) && ended.status.state == TaskState::Orphaned;
    is_lost
        || ended
            .node
            .is_some_and(|node| conflicts::is_host_port_taken(state, ended, node) || lacks_network(state, ended, node))
}

/// Returns whether `node` has no lease in one of the task's networks. A worker loses a lease when its last task on
/// the network ends, and only a task that the scheduler assigns arrives together with a new one.
fn lacks_network(state: &State, task: &Task, node: NodeId) -> bool {
    let mut networks = task.spec.network.attachments().iter().filter_map(|on| state.network_of(on));
    networks.any(|network| network.spec.name != BRIDGE && !network.leases.contains_key(&node))
}

/// Replaces a task that is down with a new task that reuses the same container. If the old task never had a
/// container, the new task creates one.
pub(crate) fn continue_task(draft: &mut Draft, ended: Task, desired: TaskState, new: &mut IdSource) {
    let is_taken = |bits| draft.state.tasks.contains_key(&TaskId::from_random(bits));
    let id = TaskId::from_random(new.next_unused(is_taken));

    // The exited container of a rejected task is only the record of an earlier run.
    let exists = |phase| ended.status.state != TaskState::Rejected || phase != model::ContainerPhase::Exited;
    let predecessor = ended.status.container.as_ref().filter(|it| exists(it.phase)).map(|_| ended.id);

    // During a rolling update, a replacement task must not start before its turn.
    let rolls = draft.state.services.get(&ended.service).is_some_and(|service| service.spec.is_swarm());
    let desired = if rolls { ended.desired } else { desired };
    let is_retry = !rolls && ended.status.failed_to_start();
    let next = Task {
        id,
        meta: draft.new_meta(),
        intent: RunRequest::default(),
        storage_check_since: None,
        predecessor,
        failed_attempts: if is_retry { ended.failed_attempts.saturating_add(1) } else { 0 },
        desired,
        status: TaskStatus { state: TaskState::Assigned, at: draft.now, ..TaskStatus::default() },
        ..ended.clone()
    };

    let has_node = ended.node.is_some_and(|node| draft.state.nodes.contains_key(&node));
    let next = match bindings::renewed_claims(&draft.state, &ended)
        .filter(|_| has_node && !(rolls && must_reschedule(&draft.state, &ended)))
    {
        Some(volumes) => Task { volumes, ..next },
        // The scheduler finds a node, such as the one that now has the data.
        None => {
            let status = TaskStatus { state: TaskState::Pending, ..next.status.clone() };
            Task { node: None, predecessor: None, volumes: Default::default(), status, ..next }
        }
    };

    draft.events.insert(Event::Task(ended.id));
    draft.state.drop_task(ended.id);
    put_task(draft, next);
}

/// Checks that `desired` is a valid desired state for a task.
pub(super) fn check_desired(task: TaskId, desired: TaskState) -> Result<(), ApplyError> {
    match desired {
        TaskState::Ready | TaskState::Running | TaskState::Shutdown | TaskState::Remove => Ok(()),
        state => Err(ApplyError::InvalidDesiredState { task, state }),
    }
}

/// Returns whether an agent may report this state. The other states are set only by managers.
fn is_agent_state(state: TaskState) -> bool {
    !matches!(state, TaskState::New | TaskState::Pending | TaskState::Remove | TaskState::Orphaned)
}
