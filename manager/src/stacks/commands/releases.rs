//! Records the releases of a stack, and their results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Release, ReleaseStatus, SecretId, Service, ServiceSpec};

use crate::services::commands::pull_credentials;
use crate::state::releases::MAX_RELEASES;
use crate::state::{ApplyStack, Draft, Event, State, size};

/// A stack retains only as many releases as would fit into this size, if all were as large as the newest.
const RELEASES_MAX_BYTES: usize = 16 << 20;

/// What has made a release.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Deployment(&'a ApplyStack),
    /// A user's rollback to the release with this number.
    Rollback(u64),
}

/// Records the stack's current specs as a new release, unless the change from `before` only repeats the last one.
/// That one then gets the new commit.
/// Projects created by `orca up` have no releases, because their Compose files are the source of truth.
pub(super) fn record_release(
    draft: &mut Draft,
    before: &State,
    stack: &str,
    origin: Origin<'_>,
    keep_replicas: &[String],
) {
    let members = Vec::from_iter(draft.state.services_of_stack(stack).filter(|it| !it.removing && !it.retiring));
    if !members.iter().any(|service| service.spec.is_swarm()) {
        return;
    }

    let mut releases = draft.state.releases.get(stack).cloned().unwrap_or_default();
    let is_continued = |last: &Arc<Release>| last.is_partial && last.failure.is_none();
    let continued = releases.back().is_some_and(is_continued).then(|| releases.pop_back()).flatten();

    let declared = match origin {
        Origin::Deployment(apply) => Some(BTreeSet::from_iter(apply.stack.services.iter().map(|spec| &spec.name))),
        Origin::Rollback(_) => None,
    };
    let is_declared = |service: &Service| declared.as_ref().is_none_or(|names| names.contains(&service.spec.name));
    let services = Vec::from_iter(members.iter().filter_map(|it| snapshot(&draft.state, it, is_declared(it))));

    let networks = draft.state.networks.values().map(|network| &network.spec);
    let (source, previews) = match origin {
        Origin::Deployment(apply) => (apply.stack.source.clone(), apply.stack.previews.clone()),
        Origin::Rollback(number) => {
            let restored = before.releases_of(stack).find(|release| release.number == number);
            restored.map(|release| (release.source.clone(), release.previews.clone())).unwrap_or_default()
        }
    };
    let release = Release {
        stack: stack.to_owned(),
        number: continued.as_ref().map_or(releases.back().map_or(1, |last| last.number + 1), |it| it.number),
        at: draft.now,
        actor: draft.actor.clone(),
        rollback_of: if let Origin::Rollback(number) = origin { number } else { 0 },
        secrets: own_secrets(&draft.state, stack, &services),
        services,
        networks: networks.filter(|spec| spec.stack.as_deref() == Some(stack)).cloned().collect(),
        keep_replicas: keep_replicas.to_vec(),
        is_partial: matches!(origin, Origin::Deployment(apply) if !apply.deferred.is_empty()),
        source,
        // A preview has no previews.
        previews: previews.filter(|_| model::preview::parent_of(stack).is_none()),
        ..Release::default()
    };

    // The file of the last release can still start a rollout, if `service update` has come in between.
    let is_at_rest = |it: &&Service| before.services.get(&it.id).is_some_and(|old| old.spec_version == it.spec_version);
    let is_repeated = |last: &Arc<Release>| {
        matches!(last.status, ReleaseStatus::Running | ReleaseStatus::Succeeded)
            && last.failure.is_none()
            && last.keep_replicas == release.keep_replicas
            && last.previews == release.previews
            && with_failure_actions(last, &release).is_equivalent_to(&release)
    };
    if continued.is_none() && members.iter().all(is_at_rest) && releases.back().is_some_and(is_repeated) {
        let Some(last) = releases.back_mut() else { return };
        let source = release.source.clone().or_else(|| last.source.clone());
        let amended = Release { source, ..with_failure_actions(last, &release) };
        if amended != **last {
            *last = Arc::new(amended);
            draft.state.releases.insert(stack.to_owned(), releases);
            announce_release(draft, stack);
        }
        return;
    }

    if let Some(last) = releases.back_mut().filter(|last| last.status == ReleaseStatus::Running) {
        Arc::make_mut(last).status = ReleaseStatus::Replaced;
    }
    let retained = (RELEASES_MAX_BYTES / size::of_release(&release).max(1)).clamp(2, MAX_RELEASES);
    releases.push_back(Arc::new(release));
    while releases.len() > retained {
        // Failed releases must not push out the last one that worked.
        let is_last_good = releases.iter().rposition(|release| release.has_succeeded()) == Some(0);
        releases.remove(usize::from(is_last_good));
    }

    draft.state.releases.insert(stack.to_owned(), releases);
    announce_release(draft, stack);
    pull_credentials::sync_pull_credentials_of_stack(draft, stack);
}

/// Emits an event for one of the stack's services. Releases have no event type, and an entry needs an event.
pub(super) fn announce_release(draft: &mut Draft, stack: &str) {
    draft.events.extend(draft.state.services_of_stack(stack).next().map(|service| Event::Service(service.id)));
}

/// Returns the spec that a release records for a service. If it does not declare the service, it is not to blame for an
/// earlier failure: it omits a job, and has the stable revision of a paused update.
fn snapshot(state: &State, service: &Service, is_declared: bool) -> Option<ServiceSpec> {
    if is_declared {
        return Some(service.spec.clone());
    }

    let spec = if service.is_paused() { service.stable_spec() } else { &service.spec };
    (!state.is_release_step(service)).then(|| spec.clone())
}

/// Returns `release` with the failure actions of `other`. A change to those alone makes no release.
fn with_failure_actions(release: &Release, other: &Release) -> Release {
    let mut release = release.clone();
    for (spec, other) in release.services.iter_mut().zip(&other.services) {
        if let Some((config, other)) = spec.update_config_mut().zip(other.update_config()) {
            config.failure_action = other.failure_action;
        }
    }
    release
}

/// Computes [`Release::secrets`].
fn own_secrets(state: &State, stack: &str, services: &[ServiceSpec]) -> BTreeMap<String, SecretId> {
    let names =
        services.iter().flat_map(|spec| spec.secret_files().map(|file| &file.secret).chain(spec.route_secrets()));
    let own = names.filter_map(|name| state.secret_named(name)).filter(|it| it.spec.stack.as_deref() == Some(stack));
    own.map(|secret| (secret.spec.name.clone(), secret.id)).collect()
}
