//! Starts, promotes and aborts canary releases, and stores their evidence.

use std::collections::BTreeMap;

use model::proxy::CanaryStats;
use model::route_lookup::{find_route, loses_protection};
use model::{CanaryEvidence, CanaryPhase, CanaryStatus, ErrorText, Service, ServiceSpec};

use crate::state::{ApplyError, Draft, Event, State};

pub(super) fn refusal(spec: &ServiceSpec, reason: impl Into<String>) -> ApplyError {
    ApplyError::Canary { service: spec.name.clone(), reason: reason.into() }
}

/// Starts, continues or ends a canary release. `after` is the changed service as a rolling update would leave it.
pub(super) fn with_canary(draft: &Draft, before: &Service, mut after: Service) -> Service {
    let is_new_version = after.spec_version != before.spec_version;
    let Some(update) = &mut after.update else { return after };
    if !is_new_version && !before.is_in_canary() {
        // A promotion that is resumed keeps its canary tasks.
        update.canary = update.canary.take().or_else(|| before.unfinished_canary().cloned().map(Box::new));
        return after;
    }

    // Without a stable task that is ready, there is nothing to compare the canary with.
    let is_ready =
        draft.state.replicas_of(before, before.stable_version()).any(|it| draft.state.is_steady(it, draft.now))
            || before.wakes_on_request() && !before.is_new;
    let has_replicas = is_ready && before.wants_containers() && after.spec.mode.slots() != Some(0);
    let has_stable = after.stable.is_some() && (has_replicas || before.is_in_canary() && !is_new_version);
    if after.spec.canary().is_none() || !has_stable {
        if update.canary.take().is_some() {
            update.message = "update in progress".into();
            update.reason = None;
        }
        return after;
    }

    if update.canary.is_none() || before.spec.canary() != after.spec.canary() {
        update.canary = Some(Box::new(CanaryStatus { release: draft.version, ..CanaryStatus::default() }));
        update.message = "canary starting".into();
        update.reason = None;
    }
    after
}

/// Rejects a further version of service `name` while its promoted canary is replacing the replicas. That would hand
/// the canary's requests back to a stable revision that is losing its tasks.
pub(crate) fn check_keeps_traffic(state: &State, before: &State, name: &str) -> Result<(), ApplyError> {
    let Some((was, service)) = before.service_named(name).zip(state.service_named(name)) else {
        return Ok(());
    };
    if !was.is_promoting() || !service.has_new_target() || service.spec_version == was.spec_version {
        return Ok(());
    }

    let reason = format!(
        "its canary has been promoted, and is still replacing the replicas. Run `orca service wait {name}` or \
         `orca service rollback {name}`, and deploy again"
    );
    Err(refusal(&service.spec, reason))
}

/// Stores newer counts of a running release. The service keeps its version, so that traffic does not invalidate a
/// concurrent update or a saved plan.
pub(crate) fn record_canary(draft: &mut Draft, stats: &CanaryStats) -> Result<(), ApplyError> {
    let Some(mut service) = draft.state.services.get(&stats.service).cloned() else { return Ok(()) };
    let evidence = CanaryEvidence { stable: stats.stable, canary: stats.canary };
    if let Some(canary) = service.update.as_mut().and_then(|update| update.canary.as_mut())
        && canary.release == stats.release
        && canary.phase.is_observed()
        && evidence.requests() > canary.evidence.requests()
    {
        canary.evidence = evidence;
        draft.events.insert(Event::Service(service.id));
        draft.state.put_service(service);
    }
    Ok(())
}

/// Returns the status of the service's canary after a rollback. `failed` is the reason of an automatic rollback.
pub(super) fn rolled_back(service: &Service, failed: Option<&ErrorText>) -> Option<Box<CanaryStatus>> {
    let canary = service.canary().filter(|_| service.is_in_canary())?.clone();
    let phase = if failed.is_some() { CanaryPhase::Failed } else { CanaryPhase::Aborted };
    let reason = failed.cloned().unwrap_or_else(|| "requested by a user".into());
    Some(Box::new(CanaryStatus { phase, reason, ..canary }))
}

/// Checks that the stable tasks can run next to the service's canary, and that the canary adds no access rule. Most
/// requests would pass without it for as long as the canary is judged.
pub(super) fn check_compatible(service: &Service) -> Result<(), ApplyError> {
    if !service.is_in_canary() {
        return Ok(());
    }

    let stable = service.stable_spec();
    if let Some(reason) = stable.canary_blocker() {
        return Err(refusal(&service.spec, format!("{reason}. Deploy this change without a canary")));
    }

    let served = BTreeMap::from_iter(stable.routes.iter().map(|route| (route.name(), route)));
    let mut routes = service.spec.routes.iter();
    match routes.find(|route| find_route(&served, &route.name()).is_some_and(|old| loses_protection(route, old))) {
        Some(route) => {
            let reason = format!(
                "it adds an access rule to route {}, which the stable tasks would not have during the canary. Deploy \
                 the rule first, and the new version after it",
                route.name()
            );
            Err(refusal(&service.spec, reason))
        }
        None => Ok(()),
    }
}
