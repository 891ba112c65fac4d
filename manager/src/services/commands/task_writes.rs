//! Stores a changed task, and records on which exclusive storage a new revision may have started.

use model::{ContainerStatus, Service, StorageStart, Task, TaskId, TaskState, Timestamp};

use crate::state::{Draft, Event, State};

/// Updates [`Service::started_on`] for a `task` that is about to be stored.
pub(super) fn track_storage(draft: &mut Draft, task: &Task) {
    let service = draft.state.services.get(&task.service);
    let Some(service) = service.filter(|it| it.has_new_target() && !it.is_scheduled()) else { return };
    let slot = task.slot_key();
    let known = service.started_on.get(&slot).copied();

    let next = match known {
        Some(start) if start.first_task == Some(task.id) => after_report(start, task),
        _ if starts_on_storage(service, task) => Some(StorageStart {
            spec_version: task.spec_version,
            first_task: Some(task.id),
            earlier_version: known.map(|it| it.spec_version),
            stable_until: known.map_or_else(|| end_of_stable(&draft.state, service, task), |it| it.stable_until),
        }),
        _ => known,
    };

    // `stable_until` is a time on one node's clock, so it is unknown after a move.
    let next = next.map(|start| {
        let is_comparable = start.stable_until.is_set() && !has_moved(&draft.state, service, task);
        StorageStart { stable_until: if is_comparable { start.stable_until } else { Timestamp::NEVER }, ..start }
    });

    if next != known {
        draft.amend_service(task.service, |service| {
            service.started_on.remove(&slot);
            service.started_on.extend(next.map(|start| (slot, start)));
        });
    }
}

/// Returns whether the slot of `task` has had a task of a new revision on another node.
fn has_moved(state: &State, service: &Service, task: &Task) -> bool {
    let slot = state.tasks_in_slot(service.id, task.slot_key());
    let mut nodes = slot.filter(|other| other.spec_version > service.stable_version()).filter_map(|other| other.node);
    task.node.is_some_and(|own| nodes.any(|node| node != own))
}

pub(crate) fn request_storage_check(draft: &mut Draft, id: TaskId, since: Timestamp) {
    let task = draft.state.tasks.get(&id).filter(|task| task.storage_check_since.is_none());
    if let Some(task) = task.map(|task| Task::clone(task)) {
        put_task(draft, Task { storage_check_since: Some(since), ..task });
    }
}

/// Returns whether the task may now write data that the revision which had its slot cannot use.
fn starts_on_storage(service: &Service, task: &Task) -> bool {
    let may_start = task.desired == TaskState::Running && task.node.is_some() && !task.status.state.is_terminal();
    let is_later = service.started_on(task.slot_key()).unwrap_or(service.stable_version()) < task.spec_version;
    let next = service.spec_for(task.spec_version);

    may_start
        && is_later
        && !task.is_canary()
        && service.shares_storage_between(service.stable_spec(), service.stable_version(), next)
}

/// Returns what remains of `start` after a change to its first task. Only the node can say that nothing ran.
fn after_report(start: StorageStart, task: &Task) -> Option<StorageStart> {
    let has_run = task.status.containers().any(ContainerStatus::has_ever_run);
    match task.status.state {
        state if has_run || state == TaskState::Orphaned => Some(StorageStart { first_task: None, ..start }),
        state if state.is_terminal() => {
            let spec_version = start.earlier_version?;
            Some(StorageStart { spec_version, first_task: None, earlier_version: None, ..start })
        }
        _ => Some(start),
    }
}

/// Returns when the stable revision last ran in the slot of `task`, by the clock of that task's node.
fn end_of_stable(state: &State, service: &Service, task: &Task) -> Timestamp {
    let is_stable = |other: &&Task| other.spec_version == service.stable_version() && other.node == task.node;
    let earlier = state.tasks_in_slot(service.id, task.slot_key()).filter(is_stable);
    earlier.flat_map(|it| it.status.containers()).map(|it| it.finished_at).max().unwrap_or(Timestamp::NEVER)
}

pub(crate) fn put_task(draft: &mut Draft, mut task: Task) {
    if let Some(since) = draft.state.claim_anonymous_volume(&mut task) {
        draft.amend_service(task.service, |service| service.anonymous_volume_since = Some(since));
    }
    track_storage(draft, &task);

    task.meta = draft.updated_meta(task.meta);
    draft.events.insert(Event::Task(task.id));
    draft.state.put_task(task);
}
