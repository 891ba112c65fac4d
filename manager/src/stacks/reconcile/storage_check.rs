//! Finds the services that a failed release must keep, because it may have changed their data.
//!
//! A node first looks at the storage while the new task may still run, so that a database which is upgrading its files
//! is not stopped. If nothing has changed, the task is stopped, and the node looks again.

use std::time::Duration;

use model::{
    FailureAction, Release, Service, ServiceId, ServiceSpec, SlotKey, StorageCheck, StorageStart, Task, Timestamp,
};

use crate::services::reconcile::Plan;
use crate::services::reconcile::task::{has_failed_before, is_available, may_run, shut_down};
use crate::state::{Command, State};

/// How long the nodes get to answer. Storage counts as changed after that.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    Unchanged,
    Unanswered,
    Changed,
}

/// Returns the services that the rollback of `failed` to `good` leaves out, or `None` until the nodes have answered.
pub fn kept_services(
    state: &State,
    failed: &Release,
    good: &Release,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Vec<ServiceId>> {
    let is_guarded = |service: &&Service| {
        let is_declared = service.spec.update_config().is_some_and(|it| it.failure_action == FailureAction::Rollback);
        service.spec.is_swarm() && !service.removing && !state.is_one_off(service) && !is_declared
    };

    let mut kept = Vec::new();
    let mut is_unanswered = false;
    for service in state.services_of_stack(&failed.stack).filter(is_guarded) {
        let finding = match good.service(&service.spec.name) {
            Some(restored) if has_succeeded_on_storage(service, restored) => Finding::Changed,
            Some(_) => check_starts(state, service, plan),
            None if has_data_of_predecessor(state, service, good) => Finding::Changed,
            None => Finding::Unchanged,
        };
        is_unanswered |= finding == Finding::Unanswered;
        kept.extend((finding != Finding::Unchanged).then_some(service.id));
    }

    (!is_unanswered || plan.has_elapsed(failed.failed_at, ANSWER_TIMEOUT, now)).then_some(kept)
}

/// Returns whether other containers than those of `restored` have become stable on its storage.
fn has_succeeded_on_storage(service: &Service, restored: &ServiceSpec) -> bool {
    let stable = service.stable_spec();
    let restored = ServiceSpec { force_update: stable.force_update, ..restored.clone() };
    service.shares_storage_between(&restored, service.stable_version().saturating_sub(1), stable)
}

/// Returns whether a new service has started on the storage of one that `good` has, as after a rename.
fn has_data_of_predecessor(state: &State, service: &Service, good: &Release) -> bool {
    let gone = good.services.iter().filter(|spec| state.service_named(&spec.name).is_none_or(|it| it.removing));
    let mut storage = gone.flat_map(ServiceSpec::exclusive_storage);
    service.has_started() && storage.any(|old| service.spec.exclusive_storage().any(|own| own == old))
}

/// Takes the next step in checking the slots on whose storage the service has started a new revision.
fn check_starts(state: &State, service: &Service, plan: &mut Plan) -> Finding {
    let starts = service.started_on.iter().map(|(key, start)| Some((last_writer(state, service, *key, start)?, start)));
    let Some(starts) = starts.collect::<Option<Vec<_>>>() else { return Finding::Changed };

    let works = |task: &Task| is_available(state, task) && !has_failed_before(task);
    if starts.iter().any(|(task, _)| works(task) || task.status.storage == StorageCheck::Changed) {
        return Finding::Changed;
    }
    if starts.iter().all(|(task, _)| task.status.storage == StorageCheck::Unchanged) {
        return Finding::Unchanged;
    }

    let has_answers = starts.iter().all(|(task, _)| task.status.storage != StorageCheck::Unanswered);
    for (task, start) in starts {
        if task.storage_check_since.is_none() {
            plan.commands.push(Command::CheckStorage { task: task.id, since: start.stable_until });
        } else if has_answers && task.is_live() && !task.status.state.is_terminal() {
            plan.commands.push(shut_down(task));
        }
    }
    Finding::Unanswered
}

/// Returns the task whose node can check whether the revision of `start` has changed the storage of a slot.
fn last_writer<'a>(state: &'a State, service: &Service, key: SlotKey, start: &StorageStart) -> Option<&'a Task> {
    let own =
        state.tasks_in_slot(service.id, key).filter(|it| it.spec_version == start.spec_version && it.node.is_some());
    let last = own.max_by_key(|task| (may_run(task), task.meta.created_at, task.id));
    last.filter(|task| task.status.state != model::TaskState::Orphaned)
}
