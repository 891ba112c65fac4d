//! Returns a stack to an earlier release, for a user or after a failure. Neither runs a job.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{
    ErrorText, Mount, Node, Release, ReleaseStatus, RollbackSecrets, Secret, Service, ServiceId, ServiceSpec,
    SlotVolume, Timestamp, UpdateState, UpdateStatus, global_volumes,
};

use super::deploy::{self, keep_replicas};
use super::needs::Cause;
use super::orphans::{check_not_migrating, is_in_the_way};
use super::releases::{self, Origin, announce_release};
use super::{needs, validate};
use crate::routes::certificates::backend_cas;
use crate::routes::checks;
use crate::services::commands::changed_objects::ChangedObjects;
use crate::services::commands::lifecycle::{self, keep_protection_of_volumes, with_rollback_error};
use crate::services::commands::revisions::{self, recreation};
use crate::services::commands::{conflicts, removed_replicas, secrets, service_writes, stack_label};
use crate::services::networks;
use crate::state::{ApplyError, Draft, IdSource, Recreate, State, Verdict, check_owner, is_same_revision};

/// One rollback of a stack.
struct Rollback<'a> {
    release: &'a Release,
    /// Why the managers roll back, or `None` if a user has asked for it.
    failure: Option<&'a ErrorText>,
    /// The services that it leaves on their targets.
    kept: &'a [ServiceId],
}

pub(crate) fn rollback_stack(
    draft: &mut Draft,
    stack: &str,
    number: u64,
    secrets: RollbackSecrets,
    ids: IdSource,
) -> Result<(), ApplyError> {
    let before = draft.state.clone();
    let release = before.releases_of(stack).find(|release| release.number == number);
    let release = release.ok_or_else(|| ApplyError::NoRelease { stack: stack.to_owned(), release: number })?;

    // After a rollback, the release before the restored one is a second step back.
    let is_rolled_back = before.newest_release(stack).is_some_and(|newest| newest.rollback_of > 0);
    let previous = if is_rolled_back { before.last_good_release(stack) } else { before.rollback_target(stack) };
    if secrets == RollbackSecrets::Auto && previous.is_none_or(|it| it.number > number) {
        check_keeps_secrets(&before, release)?;
    }
    restore_secrets(draft, release, secrets);

    restore_release(draft, &Rollback { release, failure: None, kept: &[] }, ids)?;
    let scaled = before.newest_release(stack).map_or(&[][..], |newest| &newest.keep_replicas);
    releases::record_release(draft, &before, stack, Origin::Rollback(number), scaled);
    Ok(())
}

/// Returns the stack to the last release that succeeded, except for the `kept` services.
pub(super) fn undo_release(
    draft: &mut Draft,
    stack: &str,
    failure: &ErrorText,
    kept: &[ServiceId],
    ids: IdSource,
) -> Result<(), ApplyError> {
    let before = draft.state.clone();
    let release = before.last_good_release(stack);
    let release = release.ok_or_else(|| ApplyError::NoRelease { stack: stack.to_owned(), release: 0 })?;

    restore_secrets(draft, release, RollbackSecrets::Restore);
    restore_release(draft, &Rollback { release, failure: Some(failure), kept }, ids)
}

/// Gives each name the secret that it had in `release`, if that is still stored. A project's bind-mounted
/// files return with every `policy`.
fn restore_secrets(draft: &mut Draft, release: &Release, policy: RollbackSecrets) {
    let returns = |secret: &&Secret| policy != RollbackSecrets::Keep || secret.spec.is_project_file();
    for restored in Vec::from_iter(changed_secrets(&draft.state, release).filter(returns).cloned()) {
        if let Some(current) = draft.state.secret_named(&restored.spec.name).cloned() {
            secrets::put_secret(draft, Secret { meta: draft.updated_meta(current.meta), superseded: true, ..current });
        }
        secrets::put_secret(draft, Secret { meta: draft.updated_meta(restored.meta), superseded: false, ..restored });
    }
}

fn restore_release(draft: &mut Draft, rollback: &Rollback<'_>, mut ids: IdSource) -> Result<(), ApplyError> {
    let Rollback { release, .. } = *rollback;
    let stack = release.stack.as_str();
    check_volumes_exist(draft, release)?;

    let before = draft.state.clone();
    stack_label::adopt_labelled(draft, stack);
    let mut changed = ChangedObjects::default();
    for network in &release.networks {
        networks::apply_network(draft, network, Recreate::Changed, &mut changed, &mut ids)?;
    }

    let specs = Vec::from_iter(release.services.iter().filter(|it| rollback.restores(&before, it)).cloned());
    let mut recreated = BTreeSet::new();
    for spec in &specs {
        recreated.extend(restore_service(draft, spec, rollback, &changed, &mut ids)?);
    }
    for service in before.services_of_stack(stack).filter(|it| !it.removing) {
        if specs.iter().all(|spec| spec.name != service.spec.name) {
            leave_behind(draft, &before, service.clone(), rollback)?;
        }
    }

    checks::check_size_of_routes(&draft.state)?;
    for spec in &specs {
        conflicts::check_conflicts(&draft.state, &spec.name)?;
    }
    validate::check_dependencies(&draft.state, stack)?;

    deploy::restart_dependents(draft, stack, &specs, &recreated, &mut ids);
    deploy::start_stopped(draft, &specs, &mut ids);
    needs::record_needs(draft, &before, stack, &specs, Cause::Rollback);
    mark_updates_as_rollback(draft, &before, rollback);
    Ok(())
}

/// Restores a service from a release. Returns the service's ID if its containers must be recreated.
fn restore_service(
    draft: &mut Draft,
    spec: &ServiceSpec,
    rollback: &Rollback<'_>,
    changed: &ChangedObjects,
    ids: &mut IdSource,
) -> Result<Option<ServiceId>, ApplyError> {
    let before = draft.state.service_named(&spec.name).cloned();
    let spec = adapted_to_today(&draft.state, spec, before.as_ref(), rollback);
    conflicts::check_service(&draft.state, &spec)?;

    let Some(before) = before else {
        service_writes::put_service(
            draft,
            removed_replicas::new_service(draft, removed_replicas::unused_service_id(&draft.state, ids), spec, false),
        );
        return Ok(None);
    };

    let owner = |spec: &ServiceSpec| spec.stack.as_ref().map(|member| member.stack.clone());
    check_owner("service", &spec.name, owner(&before.spec).as_deref(), owner(&spec).as_deref())?;

    let id = before.id;
    let is_forced = changed.affects(&spec);
    let recreate = is_forced || before.spec.needs_recreate(&spec);
    // Dependents restart for other containers, and not for an update that never began.
    let has_changed = recreate && (before.has_started() || !is_same_revision(before.stable_spec(), &spec));

    if recreate || before.removing || before.retiring || before.is_paused() || !before.spec.has_same_settings(&spec) {
        let is_abandoned = before.changes_only_traffic();
        let after = revisions::with_new_spec(draft, before, spec, recreation(recreate || is_abandoned, is_forced));
        service_writes::put_service(draft, Service { removing: false, retiring: false, ..after });
    }
    Ok(has_changed.then_some(id))
}

/// Returns the `spec` of an earlier release with what belongs to the `service` as it is now.
fn adapted_to_today(
    state: &State,
    spec: &ServiceSpec,
    service: Option<&Service>,
    rollback: &Rollback<'_>,
) -> ServiceSpec {
    let mut spec = spec.clone();
    secrets::pin_secrets(state, &mut spec);
    backend_cas::restore_backend_cas(state, &mut spec, service);

    let newest = state.newest_release(&rollback.release.stack);
    keep_replicas(&mut spec, service, newest.map_or(&[][..], |newest| &newest.keep_replicas));
    let Some(service) = service else { return spec };

    spec.force_update = service.stable_spec().force_update;
    keep_protection_of_volumes(&mut spec, service);

    // The data may have moved since that release.
    let stable = service.stable_spec();
    if stable.mounts().eq(spec.mounts()) {
        let excluded = state.excluded_data_nodes(service, &spec);
        for node in Vec::from_iter(excluded.filter(|node| stable.placement.unmet(node).is_none())) {
            spec.placement.constraints.retain(|constraint| constraint.is_met(node));
        }
    }
    spec
}

/// Handles a service that the rollback does not restore. It leaves if the release lacks it, and a job that has not
/// completed is paused, so that it does not start later.
fn leave_behind(draft: &mut Draft, before: &State, old: Service, rollback: &Rollback<'_>) -> Result<(), ApplyError> {
    let is_job = before.is_release_step(&old);
    let is_unfinished = is_job && !before.is_completed_one_off(&old);
    let is_dropped = rollback.release.service(&old.spec.name).is_none() && !rollback.kept.contains(&old.id);
    let mut service = old.clone();

    if is_dropped {
        let is_needed_room = rollback.release.services.iter().any(|spec| is_in_the_way(before, &old, spec));
        // What a failed release has added stays for its logs, or serves until its predecessor is back.
        let has_failed = rollback.failure.is_some() && (is_job || old.is_new && !old.spec.mode.is_global());
        let serves = !old.is_new && !before.is_one_off(&old);

        service.retiring = old.spec.is_swarm() && !is_needed_room && (has_failed || serves);
        service.removing = !service.retiring;
        if service.removing {
            check_not_migrating(before, &old)?;
        } else if has_failed && !is_job {
            service = stopped(service);
        }
    }

    let must_pause = is_unfinished || service.is_new && (service.retiring || rollback.kept.contains(&old.id));
    if must_pause && !service.removing && !service.is_paused() {
        let reason = rollback.failure.cloned().unwrap_or_else(|| "a rollback of its stack".into());

        service.update = Some(UpdateStatus {
            state: UpdateState::Paused,
            message: reason.quote(|reason| format!("update paused due to {reason}")),
            reason: rollback.failure.cloned(),
            ..revisions::start_update(draft, service.id, UpdateState::Updating)
        });
    }

    if service != old {
        service_writes::put_service(draft, service);
    }
    Ok(())
}

/// Marks the updates that the rollback has started as such.
fn mark_updates_as_rollback(draft: &mut Draft, before: &State, rollback: &Rollback<'_>) {
    for old in before.services_of_stack(&rollback.release.stack) {
        let Some(service) = draft.state.services.get(&old.id) else { continue };
        let is_begun = |it: &UpdateStatus| it.state == UpdateState::Updating && old.update.as_ref() != Some(it);
        if service.update.as_ref().is_some_and(is_begun) {
            let update = Some(lifecycle::start_rollback(draft, old, rollback.failure));
            service_writes::put_service(draft, Service { update, ..service.clone() });
        }
    }
}

/// Checks that a rollback does not start a service on an empty volume in place of one that was pruned. The
/// scheduler guards the volumes that are still bound.
fn check_volumes_exist(draft: &Draft, release: &Release) -> Result<(), ApplyError> {
    // A failed release, or a job whose time had not come, may never have created its volumes.
    for spec in release.services.iter().filter(|spec| release.has_succeeded() && spec.schedule.is_none()) {
        let current = draft.state.service_named(&spec.name);
        let id = current.map_or(ServiceId::from_random(0), |current| current.id);

        let mut regained = spec.clone();
        let kept = current.iter().flat_map(|current| current.stable_spec().mounts());
        let kept = BTreeSet::from_iter(kept.filter_map(Mount::writable_volume));
        for container in regained.containers_mut() {
            container.mounts.retain(|mount| mount.writable_volume().is_some_and(|name| !kept.contains(name)));
        }

        if let Some(volume) = draft.state.missing_volume(&Service::new(id, draft.new_meta(), regained, false)) {
            return Err(ApplyError::ReleaseVolumeGone { service: spec.name.clone(), volume });
        }
    }
    Ok(())
}

impl Rollback<'_> {
    /// Returns whether the service of `spec` gets that spec again.
    fn restores(&self, state: &State, spec: &ServiceSpec) -> bool {
        let service = state.service_named(&spec.name);
        let is_job = spec.mode.is_job() || spec.is_awaited(self.release.services.iter());
        if is_job && spec.schedule.is_none() && spec.step_of.is_none() {
            return false;
        }

        // After a rename, the service that is kept has the data of this one.
        let has_its_data = |kept: &Service| match service.filter(|it| !it.removing) {
            Some(service) => kept.id == service.id,
            None => kept.spec.exclusive_storage().any(|own| spec.exclusive_storage().any(|it| it == own)),
        };
        !self.kept.iter().filter_map(|id| state.services.get(id)).any(has_its_data)
    }
}

/// Returns the service without replicas or traffic. Its tasks stay in its history.
fn stopped(service: Service) -> Service {
    let mode = service.spec.mode.scaled(0).unwrap_or(service.spec.mode);
    let mut spec = ServiceSpec { mode, autoscale: None, routes: Vec::new(), ports: Vec::new(), ..service.spec };
    spec.volume_policies.clear();
    spec.drop_stale_route_labels();

    Service { spec, stable: None, started_on: Default::default(), slots: Default::default(), ..service }
}

/// Returns the secrets of `release` that are still stored, and whose names have other values now.
fn changed_secrets<'a>(state: &'a State, release: &'a Release) -> impl Iterator<Item = &'a Secret> {
    let stored = release.secrets.values().filter_map(|id| state.secret(*id));
    stored.filter(|old| {
        state.secret_named(&old.spec.name).is_none_or(|now| now.spec.stack == old.spec.stack && now.spec != old.spec)
    })
}

/// Rejects a rollback to an old `release` that would change a secret. Its value may have been revoked since.
fn check_keeps_secrets(state: &State, release: &Release) -> Result<(), ApplyError> {
    let changed = changed_secrets(state, release).filter(|secret| !secret.spec.is_project_file());
    let names = Vec::from_iter(changed.map(|secret| secret.spec.name.as_str()));
    if names.is_empty() {
        return Ok(());
    }

    let reason = format!(
        "release {} has other values of {}, which may have been revoked since. Add `--restore-secrets` to use them \
         again, or `--keep-secrets` to keep today's",
        release.number,
        names.join(", ")
    );
    Err(ApplyError::Invalid { kind: "stack", name: release.stack.clone(), reason })
}

impl State {
    /// Returns a volume in which `service` keeps data, and of which no node has a copy.
    fn missing_volume(&self, service: &Service) -> Option<String> {
        let has = |node: &Node, name: &String| {
            node.description.volumes.contains(name)
                || node.description.volume_ids.contains_key(name)
                || self.volumes.get(name, node.id).is_some_and(|copy| self.is_volume_in_use(copy))
        };

        let Some(slots) = service.spec.mode.slots() else {
            // A node that joined later never had the volumes of a global service.
            let nodes = self.nodes.values().filter(|node| service.spec.placement.unmet(node).is_none());
            let missing = nodes.map(|node| global_volumes(service, node).into_iter().find(|name| !has(node, name)));
            return missing.collect::<Option<Vec<_>>>()?.pop();
        };

        let exists = |it: &SlotVolume| self.nodes.values().any(|node| has(node, &it.name_on(node)));
        let of_slot = |slot| SlotVolume::of_slot(service, slot).filter(move |it| slot == 1 || it.is_per_slot());
        (1..=slots).flat_map(of_slot).find(|it| !exists(it)).map(|it| it.name())
    }
}

pub(crate) fn settle_release(
    draft: &mut Draft,
    stack: &str,
    number: u64,
    at: Timestamp,
    verdict: &Verdict,
) -> Result<(), ApplyError> {
    let is_open = |it: &&Release| {
        it.status == ReleaseStatus::Running || it.status == ReleaseStatus::Paused && *verdict == Verdict::Succeeded
    };
    let newest = draft.state.newest_release(stack).filter(|it| it.number == number && it.at == at).filter(is_open);
    let Some(mut release) = newest.cloned() else { return Ok(()) };

    let had_failed = release.failure.is_some();
    (release.status, release.failure) = match verdict {
        Verdict::Failing(failure) => (ReleaseStatus::Running, Some(failure.clone())),
        Verdict::Succeeded => (ReleaseStatus::Succeeded, None),
        Verdict::Replaced => (ReleaseStatus::Replaced, None),
        Verdict::Paused(failure) => (ReleaseStatus::Paused, Some(failure.clone())),
        Verdict::RollBack { failure, kept, ids } => {
            let backup = draft.state.clone();
            match undo_release(draft, stack, failure, kept, *ids) {
                Ok(()) => {
                    let kept = Vec::from_iter(kept.iter().filter_map(|id| draft.state.services.get(id)));
                    release.kept = kept.iter().map(|service| service.spec.name.clone()).collect();

                    let works = kept.iter().all(|it| !it.is_paused());
                    (if works { ReleaseStatus::RolledBack } else { ReleaseStatus::Paused }, Some(failure.clone()))
                }
                // The managers have no caller to return the error to.
                Err(error) => {
                    draft.state = backup;
                    (ReleaseStatus::Paused, Some(with_rollback_error(failure, &error)))
                }
            }
        }
    };

    if !had_failed && release.failure.is_some() {
        release.failed_at = draft.now;
    }
    if let Some(newest) = draft.state.releases.get_mut(stack).and_then(|releases| releases.back_mut()) {
        *newest = Arc::new(release);
    }
    announce_release(draft, stack);
    Ok(())
}
