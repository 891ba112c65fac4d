//! Commands on individual services: create, update, roll back and remove.

use model::{CanaryPhase, ErrorText, Service, ServiceId, ServiceSpec, UpdateState, UpdateStatus};

use super::autoscale::keep_autoscaled_count;
use super::canary::{self, refusal};
use super::revisions::{self, recreation, return_to_stable};
use super::scale_down::slots_after;
use super::secrets::keep_pinned_versions;
use super::{autoscale, bindings, conflicts, jobs, one_off, removed_replicas, secrets, service_writes, stack_label};
use crate::routes::certificates::backend_cas;
use crate::routes::{checks, traffic};
use crate::state::{ApplyError, Draft, Event, IdSource, Recreate};

pub(crate) fn create_service(draft: &mut Draft, spec: &ServiceSpec, mut ids: IdSource) -> Result<(), ApplyError> {
    model::check_object_name("service", &spec.name)?;
    if draft.state.service_named(&spec.name).is_some() {
        return Err(ApplyError::AlreadyExists { kind: "service", name: spec.name.clone() });
    }

    if let Some(member) = &spec.stack {
        let name = spec.name.clone();
        let stack = member.stack.clone();
        return Err(ApplyError::NotInStack { kind: "service", name, stack });
    }

    let id = removed_replicas::unused_service_id(&draft.state, &mut ids);

    let mut spec = spec.clone();
    keep_autoscaled_count(&mut spec, None);
    if let Some(origin) = spec.container.origin() {
        one_off::derive_job(draft, id, &spec, origin)?;
    } else {
        stack_label::join_labelled_stack(&draft.state, &mut spec)?;
        secrets::pin_secrets_and_configs(&draft.state, &mut spec)?;
    }
    backend_cas::pin_backend_cas(&draft.state, &mut spec, []);
    conflicts::check_service(&draft.state, &spec)?;

    let create_only = spec.container.needs_client();
    let earlier = draft.state.clone();
    let name = spec.name.clone();
    submit_service(draft, removed_replicas::new_service(draft, id, spec, create_only))?;
    super::replica_volumes::check_service(&earlier, &draft.state, &name)
}

/// Stores a service that a client has created or changed on its own, and checks it against the others.
fn submit_service(draft: &mut Draft, service: Service) -> Result<(), ApplyError> {
    let (before, name) = (draft.state.clone(), service.spec.name.clone());
    service_writes::put_service(draft, service);

    super::second_copies::check_service(&before, &draft.state, &name)?;
    checks::check_size_of_routes(&draft.state)?;
    conflicts::check_conflicts(&draft.state, &name)
}

pub(crate) fn update_service(
    draft: &mut Draft,
    id: ServiceId,
    spec: &ServiceSpec,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let before = draft.service_at_version(id, expected_version)?;
    let immutable = |what| ApplyError::Immutable { service: before.spec.name.clone(), what };
    if before.removing {
        return Err(ApplyError::NotFound { kind: "service", name: before.spec.name });
    }
    if spec.name != before.spec.name || spec.stack != before.spec.stack {
        return Err(immutable("name and stack"));
    }
    // Docker's clients find the members of a stack by this label.
    let label = before.spec.stack.as_ref().and(before.spec.labels.get(model::STACK_LABEL));
    if label.is_some() && label != spec.labels.get(model::STACK_LABEL) {
        return Err(immutable("label com.docker.stack.namespace"));
    }
    if spec.mode.as_str() != before.spec.mode.as_str() {
        return Err(immutable("mode"));
    }
    let mut spec = spec.clone();
    keep_autoscaled_count(&mut spec, Some(&before));
    secrets::pin_secrets_and_configs(&draft.state, &mut spec)?;
    keep_pinned_versions(&mut spec, &before.spec);
    // Only a deployment ends the trust in a CA, so that scaling does not try a failed rotation again.
    backend_cas::pin_backend_cas(&draft.state, &mut spec, &before.spec.backend_cas);
    conflicts::check_service(&draft.state, &spec)?;
    let needs_recreate = before.spec.needs_recreate(&spec);
    let is_changed = !before.spec.has_same_settings(&spec);
    let unscaled = ServiceSpec {
        mode: before.spec.mode,
        autoscale: before.spec.autoscale,
        labels: before.spec.labels.clone(),
        volume_policies: before.spec.volume_policies.clone(),
        ..spec.clone()
    };
    let is_same_release = before.spec.has_same_settings(&unscaled);
    let stays_paused = is_changed && is_same_release && !needs_recreate && before.is_paused();
    let recreate = if needs_recreate { Recreate::Changed } else { Recreate::Never };
    let paused = before.update.clone().filter(|_| stays_paused);

    // As in Swarm, an update of the job itself runs it again.
    if needs_recreate && spec.job_digest().is_some() {
        jobs::forget_completed_tasks(draft, &before);
    }

    let mut after = revisions::with_new_spec(draft, before, spec, recreate);
    // Scaling, labels and volume policies do not try a failed release again.
    after.update = paused.filter(|_| after.has_new_target()).or(after.update);
    // As in Swarm, the result of an earlier update must not be mistaken for the result of this change.
    after.update.take_if(|update| is_changed && update.state == UpdateState::Completed);

    let earlier = draft.state.clone();
    let name = after.spec.name.clone();
    submit_service(draft, after)?;
    super::replica_volumes::check_service(&earlier, &draft.state, &name)?;
    canary::check_keeps_traffic(&draft.state, &earlier, &name)?;
    checks::check_keeps_auth_route(&draft.state, &earlier, &name)
}

/// Abandons an unfinished target, or else deploys the previous spec. `failed` is the reason of the managers.
pub(crate) fn rollback_service(
    draft: &mut Draft,
    id: ServiceId,
    failed: Option<&ErrorText>,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let before = draft.service_at_version(id, expected_version)?;
    let name = before.spec.name.clone();
    let Some(mut spec) = before.previous_spec().filter(|_| !before.removing).cloned() else {
        // A script or a second operator may react just after the automatic rollback.
        if before.update.as_ref().is_some_and(|update| update.state.is_rollback()) {
            let reason = "it was already rolled back. To try the rejected version again, deploy it again".into();
            return Err(ApplyError::Invalid { kind: "service", name, reason });
        }
        return Err(ApplyError::NoPreviousSpec { service: name });
    };
    if draft.state.is_release_step(&before) {
        let reason = "it is a job, and a rollback would run its older version. Deploy the one that you want".into();
        return Err(ApplyError::Invalid { kind: "service", name, reason });
    }
    if !before.has_new_target() && failed.is_none() {
        traffic::check_keeps_moved_traffic(&draft.state, &before.spec, &spec)?;
    }

    keep_protection_of_volumes(&mut spec, &before);
    let backup = draft.state.clone();
    let checked = conflicts::check_service(&draft.state, &spec);
    let after = rolled_back(draft, before.clone(), spec, failed);

    match (checked.and_then(|()| submit_service(draft, after)), failed) {
        (Ok(()), _) => Ok(()),
        (Err(error), None) => Err(error),
        // An automatic rollback has no caller to return the error to. Pause the update and record the reason.
        (Err(error), Some(reason)) => {
            draft.state = backup;
            let message = with_rollback_error(reason, &error);
            let begun = before.update.clone();
            let begun = begun.unwrap_or_else(|| UpdateStatus::started(UpdateState::Updating, draft.now));
            let canary = super::canary::rolled_back(&before, failed).or(begun.canary);

            let reason = Some(reason.clone());
            let update = Some(UpdateStatus { state: UpdateState::Paused, message, reason, canary, ..begun });
            service_writes::put_service(draft, Service { update, ..before });
            Ok(())
        }
    }
}

/// Returns the service after a rollback to `spec`, which is its [previous one](Service::previous_spec).
fn rolled_back(draft: &mut Draft, mut before: Service, mut spec: ServiceSpec, failed: Option<&ErrorText>) -> Service {
    let mut after = if before.has_new_target() {
        keep_autoscaled_count(&mut spec, Some(&before));
        autoscale::wake_for_change(draft, &mut before, &spec);

        let slots = slots_after(&draft.state, &before, &spec);
        let mut after = Service { spec, slots, former: Some(Box::new(before.spec.clone())), ..before.clone() };
        return_to_stable(&before, &mut after);
        revisions::keep_placed_tasks(draft, &before, &mut after);
        after
    } else {
        // Tasks keep a CA that they have gained without an update. Only a deployment ends that trust.
        if !spec.needs_recreate(&before.spec) {
            backend_cas::pin_backend_cas(&draft.state, &mut spec, &before.spec.backend_cas);
        }

        let recreate = before.spec.needs_recreate(&spec);
        let mut after = revisions::with_new_spec(draft, before.clone(), spec, recreation(recreate, false));
        after.previous.take_if(|_| failed.is_some());
        after
    };

    after.update = (!after.spec.mode.is_job()).then(|| start_rollback(draft, &before, failed));
    after
}

/// Returns the status of a rollback that starts now. It runs no canary, but keeps the evidence of a rejected one.
pub(crate) fn start_rollback(draft: &Draft, before: &Service, failed: Option<&ErrorText>) -> UpdateStatus {
    let mut update = revisions::start_update(draft, before.id, UpdateState::RollbackStarted);
    update.canary = super::canary::rolled_back(before, failed);
    match failed {
        Some(reason) => update.with_reason(reason.clone()),
        None => update,
    }
}

pub(crate) fn withdraw_service(draft: &mut Draft, id: ServiceId, expected_version: u64) -> Result<(), ApplyError> {
    let service = draft.service_at_version(id, expected_version)?;
    if !service.removing {
        if let Some(member) = service.spec.stack.as_ref().filter(|_| !service.retiring) {
            stack_label::release_labelled(draft, &member.stack);
        }
        service_writes::put_service(draft, Service { removing: true, ..service });
    }
    Ok(())
}

pub(crate) fn set_update(
    draft: &mut Draft,
    id: ServiceId,
    status: &UpdateStatus,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let mut service = draft.service_at_version(id, expected_version)?;
    if status.state.is_finished() {
        service.is_new &= !service.has_new_target();
        revisions::succeed(draft, &mut service);
    }

    service_writes::put_service(draft, Service { update: Some(status.clone()), ..service });
    Ok(())
}

pub(crate) fn set_quarantine(
    draft: &mut Draft,
    id: ServiceId,
    quarantine: Option<model::Quarantine>,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let service = draft.service_at_version(id, expected_version)?;
    service_writes::put_service(draft, Service { quarantine, ..service });
    Ok(())
}

pub(crate) fn set_rebalance(
    draft: &mut Draft,
    id: ServiceId,
    on: bool,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let service = draft.service_at_version(id, expected_version)?;
    if let Some(reason) = service.rebalance_blocker().filter(|_| on) {
        return Err(ApplyError::CannotRebalance { service: service.spec.name, reason });
    }
    if service.rebalances != on {
        service_writes::put_service(draft, Service { rebalances: on, ..service });
    }
    Ok(())
}

/// Starts rebalancing all movable services because a node has become available, if the cluster has automatic
/// rebalancing enabled.
pub(crate) fn trigger_auto_rebalance(draft: &mut Draft) {
    if !draft.state.cluster.as_ref().is_some_and(|cluster| cluster.spec.rebalance) {
        return;
    }
    let may_move = |service: &&Service| !service.rebalances && service.rebalance_blocker().is_none();
    let services: Vec<Service> = draft.state.services.values().filter(may_move).cloned().collect();
    services
        .into_iter()
        .for_each(|service| service_writes::put_service(draft, Service { rebalances: true, ..service }));
}

/// Gives the `spec` of a rollback today's backups and standby copies, which belong to the service.
pub(crate) fn keep_protection_of_volumes(spec: &mut ServiceSpec, service: &Service) {
    spec.volume_policies.retain(|name, _| !service.spec.mounts_volume(name));
    let current = Vec::from_iter(service.volume_policies().filter(|(name, _)| spec.mounts_volume(name)));
    spec.volume_policies.extend(current.into_iter().map(|(name, policy)| (name.clone(), policy.clone())));
}

/// Adds to a `failure` why its rollback is impossible. The error may quote a value that viewers must not see.
pub(crate) fn with_rollback_error(failure: &ErrorText, error: &ApplyError) -> ErrorText {
    let (full, public) = failure.quote(|failure| format!("{failure}; the service cannot be rolled back")).into_parts();
    ErrorText::summarized(&public, format!("{full}: {error}"))
}

pub(crate) fn promote_service(draft: &mut Draft, id: ServiceId, expected_version: u64) -> Result<(), ApplyError> {
    let mut service = draft.service_at_version(id, expected_version)?;
    if service.is_scheduled() {
        revisions::record_start(draft, id, service.spec_version);
        return Ok(());
    }

    match service.unfinished_canary().filter(|_| !service.removing).map(|canary| canary.phase) {
        Some(phase) if phase.is_observed() => {}
        Some(CanaryPhase::Promoted) => return Ok(()),
        Some(CanaryPhase::Starting) => {
            let reason = format!("the canary is not ready yet: run `orca service wait {}`", service.spec.name);
            return Err(refusal(&service.spec, reason));
        }
        _ => return Err(refusal(&service.spec, "there is no canary to promote")),
    }
    service.update = service.update.map(|it| it.with_canary_phase(CanaryPhase::Promoted, "requested by a user"));
    service_writes::put_service(draft, service);
    Ok(())
}

pub(crate) fn remove_service(draft: &mut Draft, id: ServiceId, expected_version: u64) -> Result<(), ApplyError> {
    let service = draft.service_at_version(id, expected_version)?;
    if let Some(task) = draft.state.tasks_of(id).next() {
        return Err(ApplyError::AlreadyExists { kind: "task", name: task.name.clone() });
    }
    draft.events.insert(Event::Service(id));
    draft.state.drop_service(id);
    bindings::release_volumes(draft, &service.spec.name);
    if service.spec.is_derived() {
        one_off::unbind_one_off(draft, &service.spec.name);
    }
    if let Some(member) = &service.spec.stack {
        delete_releases_if_empty(draft, &member.stack);
    }
    Ok(())
}

/// Deletes a stack's releases, and its record as a preview, once it has no services left.
pub(super) fn delete_releases_if_empty(draft: &mut Draft, stack: &str) {
    if draft.state.services_of_stack(stack).next().is_none() {
        draft.state.releases.remove(stack);
        super::previews::forget_preview(draft, stack);
    }
}
