//! Decides when a release of a stack has succeeded or failed, and rolls a failed one back as a whole.

use model::confinement::CONFINED_LABEL;
use model::preview::PreviewPhase;
use model::{
    ErrorText, FailureAction, Release, ReleaseStatus, RollbackSecrets, Service, ServiceSpec, Task, TaskState,
    Timestamp, UpdateStatus,
};

use super::storage_check;
use crate::services::reconcile::dependencies::{self, DependencyStatus};
use crate::services::reconcile::restart::replacement_delay;
use crate::services::reconcile::slots::DesiredSlots;
use crate::services::reconcile::{Plan, first_revision, published_ports, update};
use crate::state::running::{restart_count, restarts_forever};
use crate::state::{Command, IdSource, State, Verdict, is_same_revision};
use crate::users::deployer::{Refusal, Scope};

/// Checks that a deployer may apply commands. That tries them on the state with the rules of all modules, so the
/// function comes from the caller.
type Admit = fn(&State, &Scope, &mut [Command], Timestamp) -> Result<(), Refusal>;

/// How far one service of a release has got.
enum Outcome {
    Pending,
    Succeeded,
    Failed(ErrorText),
}

/// Judges the newest release of each stack, if it has not ended.
pub fn reconcile(state: &State, admit: Admit, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let mut own = plan.scratch();
    for release in state.releases.values().filter_map(|releases| releases.back()) {
        let verdict = match release.status {
            ReleaseStatus::Running => judge(state, admit, release, now, ids, &mut own),
            ReleaseStatus::Paused => has_recovered(state, release).then_some(Verdict::Succeeded),
            ReleaseStatus::Succeeded | ReleaseStatus::RolledBack | ReleaseStatus::Replaced => None,
        };
        let settle = |verdict| Command::SettleRelease {
            stack: release.stack.clone(),
            release: release.number,
            at: release.at,
            verdict,
        };
        own.commands.extend(verdict.map(settle));
    }

    plan.commands.append(&mut own.commands);
    plan.other_wake = plan.other_wake.into_iter().chain(own.wake_at).min();
    own.wake_at.into_iter().for_each(|at| plan.wake(at));
}

fn judge(
    state: &State,
    admit: Admit,
    release: &Release,
    now: Timestamp,
    ids: &mut IdSource,
    plan: &mut Plan,
) -> Option<Verdict> {
    let good = state.last_good_release(&release.stack);
    if let Some(failure) = &release.failure {
        let Some(good) = good else { return Some(Verdict::Paused(failure.clone())) };
        if let Some(refusal) = exceeds_role(state, admit, release, good, now) {
            let (full, public) = failure.quote(|it| format!("{it}; only an admin can roll it back")).into_parts();
            return Some(Verdict::Paused(ErrorText::summarized(&public, format!("{full}: {refusal}"))));
        }

        let kept = storage_check::kept_services(state, release, good, now, plan)?;
        return Some(Verdict::RollBack { failure: failure.clone(), kept, ids: IdSource::new(ids.next_id()) });
    }

    let preview = state.previews.get(&release.stack);
    if let Some(error) = preview.filter(|it| it.phase == PreviewPhase::CopyFailed).and_then(|it| it.error.as_ref()) {
        return Some(Verdict::Paused(error.quote(|error| format!("cannot copy the data: {error}"))));
    }

    let mut is_pending = false;
    let mut paused = None;
    for (service, spec) in members(state, release) {
        let failure = match outcome(state, release, service, spec, now, plan) {
            Outcome::Succeeded => continue,
            Outcome::Pending => {
                is_pending = true;
                continue;
            }
            Outcome::Failed(reason) => {
                let kind = if state.is_release_step(service) { "job" } else { "service" };
                reason.quote(|reason| format!("{kind} {} failed: {reason}", spec.name))
            }
        };

        let config = if release.rollback_of == 0 { spec.update_config() } else { spec.rollback };
        let rolls_back =
            matches!(config.unwrap_or_default().failure_action, FailureAction::Auto | FailureAction::Rollback);
        if rolls_back && good.is_some() {
            return Some(Verdict::Failing(failure));
        }
        paused.get_or_insert(failure);
    }

    match paused {
        Some(failure) => Some(Verdict::Paused(failure)),
        None if is_pending => None,
        None if is_deployed(state, release) => Some(Verdict::Succeeded),
        None => Some(Verdict::Replaced),
    }
}

/// Returns why a deployer who has made the `failed` release could not roll back to `good`. A failure on purpose must
/// not bring back a service or a grant that an admin has withdrawn since.
fn exceeds_role(state: &State, admit: Admit, failed: &Release, good: &Release, now: Timestamp) -> Option<Refusal> {
    failed.services.iter().find(|spec| spec.labels.contains_key(CONFINED_LABEL))?;

    let scope = Scope([failed.stack.clone()].into());
    let rollback = Command::RollbackStack {
        stack: failed.stack.clone(),
        release: good.number,
        secrets: RollbackSecrets::Restore,
        ids: IdSource::new(0),
    };
    let refusal = admit(state, &scope, &mut [Command::AllowPublic, Command::AllowStorageChange, rollback], now).err();
    refusal.filter(|refusal| !matches!(refusal, Refusal::Invalid(_)))
}

/// Returns the services whose results are those of the release, each with the spec that it gave them. A service that a
/// user has removed since does not count, and a rollback runs no job.
fn members<'a>(state: &'a State, release: &'a Release) -> impl Iterator<Item = (&'a Service, &'a ServiceSpec)> {
    let present = release.services.iter().filter_map(|spec| Some((state.service_named(&spec.name)?, spec)));
    present.filter(|(service, _)| {
        let is_counted = if state.is_release_step(service) { release.rollback_of == 0 } else { !release.is_partial };
        is_counted && service.spec.is_swarm() && !service.removing
    })
}

/// Returns whether the stack still has the revisions of the whole release.
fn is_deployed(state: &State, release: &Release) -> bool {
    let is_kept = |spec: &ServiceSpec| {
        // A first revision is stable even if another update has come before it could succeed.
        let service = state.service_named(&spec.name).filter(|it| !(it.is_new && it.has_new_target()));
        service.is_some_and(|it| is_same_revision(it.stable_spec(), spec))
    };
    !release.is_partial && release.services.iter().all(is_kept)
}

/// Returns whether all services of a paused release have succeeded on it after all.
fn has_recovered(state: &State, release: &Release) -> bool {
    let has_succeeded = |(service, _): (&Service, _)| {
        if state.is_release_step(service) {
            has_done_its_work(state, service)
        } else {
            !service.has_unfinished_rollout() && !service.is_new && !service.retiring
        }
    };
    // A rollback that has kept a service has undone the rest.
    release.kept.is_empty() && members(state, release).all(has_succeeded) && is_deployed(state, release)
}

fn outcome(
    state: &State,
    release: &Release,
    service: &Service,
    spec: &ServiceSpec,
    now: Timestamp,
    plan: &mut Plan,
) -> Outcome {
    if state.preview_hold(service).is_some() {
        return Outcome::Pending;
    }

    let reason = |update: &UpdateStatus| update.reason.clone().unwrap_or_else(|| update.message.clone());
    let awaits_promotion = service.is_in_canary() && service.canary().is_some_and(|it| !it.phase.is_rejected());

    match &service.update {
        // That update is not the one of this release.
        Some(_) if service.is_paused() && service.has_new_target() && !is_same_revision(&service.spec, spec) => {
            return Outcome::Succeeded;
        }
        Some(update) if update.state.is_paused() && !awaits_promotion => return Outcome::Failed(reason(update)),
        Some(update) if update.state.is_rollback() && !is_same_revision(&service.spec, spec) => {
            return Outcome::Failed(update.reason.clone().unwrap_or_else(|| "a user has rolled it back".into()));
        }
        _ => {}
    }

    if state.is_release_step(service) {
        job_outcome(state, service)
    } else if service.is_scheduled() {
        match dependencies::evaluate(state, service) {
            _ if service.has_started() => Outcome::Succeeded,
            DependencyStatus::Failed(reason) => Outcome::Failed(reason),
            DependencyStatus::Met if !service.has_new_target() => Outcome::Succeeded,
            DependencyStatus::Met | DependencyStatus::Waiting(_) => Outcome::Pending,
        }
    } else if let Some(reason) = published_ports::conflict(state, service) {
        Outcome::Failed(reason)
    } else if service.has_unfinished_rollout() {
        Outcome::Pending
    } else if service.is_new {
        let crash = match state.last_good_release(&release.stack) {
            Some(_) => first_revision::task_failure(state, service),
            None => first_revision::crash_loop(state, service, &release.stack),
        };
        // The copy and the scrub of a preview's data do not count against the deadline.
        let since = state.preview_of(service).map_or(release.at, |preview| preview.since.max(release.at));
        let failure = crash.or_else(|| first_revision::final_failure(state, service, since, now, plan));
        failure.map_or(Outcome::Pending, Outcome::Failed)
    } else {
        Outcome::Succeeded
    }
}

fn job_outcome(state: &State, job: &Service) -> Outcome {
    if has_done_its_work(state, job) {
        return Outcome::Succeeded;
    }
    if let DependencyStatus::Failed(reason) = dependencies::check_start(state, job) {
        return Outcome::Failed(reason);
    }

    let has_failed = |task: &&Task| match task.status.state {
        TaskState::Complete => false,
        ended if ended.is_terminal() => replacement_delay(state, job, task).is_none(),
        _ => restart_count(task) > 0 && restarts_forever(task) && state.has_completion_dependents(job),
    };
    let failed = state.replicas_of(job, job.spec_version).find(has_failed);
    failed.map_or(Outcome::Pending, |task| {
        // A retry starts the same container, whose name has the ID of the first task.
        let retry = task.predecessor.map(|_| format!(" (retried as task {})", task.id)).unwrap_or_default();
        Outcome::Failed(update::failure_reason(task).quote(|reason| format!("{reason}{retry}")))
    })
}

fn has_done_its_work(state: &State, job: &Service) -> bool {
    state.is_completed_one_off(job) || DesiredSlots::new(state, job).iter().next().is_none()
}
