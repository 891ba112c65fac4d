//! Keeps a job with a [digest](job_label::DIGEST) from repeating the work that has succeeded.
//!
//! Its completed tasks are the record. They pass to each new spec version, whichever command has made that, so a
//! changed config or retry limit reaches only the slots that have yet to succeed.

use model::{Service, ServiceSpec, Task, TaskState, job_label};

use super::task_writes;
use crate::state::running::is_running_migration;
use crate::state::{ApplyError, Draft, State};

/// Moves the completed and lost tasks of each changed job to its current spec version, so that their slots do not
/// run again. Call this once, after the commands of an entry.
pub(crate) fn keep_completed_tasks(draft: &mut Draft, before: &State) {
    for id in draft.changed_services(before) {
        let Some(job) = draft.state.services.get(&id).filter(|it| it.spec.job_digest().is_some()) else { continue };
        let spec_version = job.spec_version;

        // A task that the deployment was waiting for may have succeeded on its lost node.
        let is_lost = |task: &&Task| {
            task.is_live()
                && task.status.state == TaskState::Orphaned
                && before.tasks.get(&task.id).is_some_and(|was| is_running_migration(before, job, was))
        };
        let ended = completed_tasks(&draft.state, job).chain(draft.state.tasks_of(id).filter(is_lost));
        for task in Vec::from_iter(ended.filter(|task| task.spec_version != spec_version).cloned()) {
            task_writes::put_task(draft, Task { spec_version, ..task });
        }
    }
}

/// Prepares the deployment of `next` over `job`. `recreate` says whether their containers differ.
///
/// # Errors
/// Refuses other work under the name of a job that runs or has succeeded, as Kubernetes does.
pub(crate) fn redeploy_job(
    draft: &mut Draft,
    job: &Service,
    next: &mut ServiceSpec,
    recreate: bool,
) -> Result<(), ApplyError> {
    let Some(digest) = next.job_digest() else { return Ok(()) };
    let was_restored = job.spec.labels.get_key_value(job_label::SUCCEEDED).filter(|_| !job.removing);
    let is_same_work = job.spec.job_digest() == Some(digest);

    if is_same_work && let Some((key, value)) = was_restored {
        next.labels.insert(key.clone(), value.clone());
        next.mode = job.spec.mode;
    } else if job.removing {
        forget_completed_tasks(draft, job);
    } else if !is_same_work && (recreate || was_restored.is_some()) {
        check_replaceable(&draft.state, job)?;
        forget_completed_tasks(draft, job);
    }
    Ok(())
}

/// Lets all slots of a job run again.
pub(super) fn forget_completed_tasks(draft: &mut Draft, job: &Service) {
    for task in Vec::from_iter(completed_tasks(&draft.state, job).cloned()) {
        task_writes::put_task(draft, Task { desired: TaskState::Shutdown, ..task });
    }
}

fn completed_tasks<'a>(state: &'a State, job: &Service) -> impl Iterator<Item = &'a Task> {
    state.tasks_of(job.id).filter(|task| task.is_live() && task.status.state == TaskState::Complete)
}

fn check_replaceable(state: &State, job: &Service) -> Result<(), ApplyError> {
    let has_label = |key| job.spec.labels.contains_key(key);
    let has_succeeded = has_label(job_label::SUCCEEDED) || completed_tasks(state, job).next().is_some();

    let name = job.spec.name.clone();
    let status = if state.tasks_of(job.id).any(|task| is_running_migration(state, job, task)) {
        "is still running"
    } else if has_succeeded && has_label(job_label::DIGEST) && !has_label(job_label::REPLACEABLE) {
        "has already succeeded, at least in part,"
    } else {
        return Ok(());
    };

    let reason = format!(
        "the Job {status} with another pod template. To run it again, give it a new name, or first remove it with \
         `orca service rm {name}`"
    );
    Err(ApplyError::Invalid { kind: "service", name, reason })
}
