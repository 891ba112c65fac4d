//! Starts, promotes and aborts canary releases, and stores their evidence.

use crate::model::proxy::CanaryStats;
use crate::model::{
    CanaryEvidence, CanaryPhase, CanaryStatus, ErrorText, Health, RouteSpec, Service, ServiceId, ServiceSpec, Task,
    TaskState, Timestamp,
};

use super::{ApplyError, Draft};
use crate::state::{Event, State, route_needing_fit};

pub(super) fn refusal(spec: &ServiceSpec, reason: impl Into<String>) -> ApplyError {
    ApplyError::Canary { service: spec.name.clone(), reason: reason.into() }
}

impl Draft<'_> {
    /// Starts, continues or ends a canary release. `after` is the changed service as a rolling update would leave it.
    pub(super) fn with_canary(&self, before: &Service, mut after: Service) -> Service {
        let is_new_version = after.spec_version != before.spec_version;
        let Some(update) = &mut after.update else { return after };
        if !is_new_version && before.stable().is_none() {
            // A promotion that is resumed keeps its canary tasks.
            update.canary = update.canary.take().or_else(|| before.unfinished_canary().cloned().map(Box::new));
            return after;
        }

        // If the first deployment has never served, there is nothing to compare the canary with.
        let mut replicas = self.state.tasks_of(before.id).filter(|task| task.is_live());
        let may_serve = replicas.any(|task| task.status.is_serving())
            || before.previous.is_some()
            || before.proven_version != 0
            || before.wakes_on_request() && before.has_started();
        let has_replicas = may_serve && before.wants_containers() && after.spec.mode.slots() != Some(0);
        let has_stable = after.is_candidate && (before.stable().is_some() || has_replicas);

        if after.spec.canary().is_none() || !has_stable {
            if update.canary.take().is_some() {
                update.message = "update in progress".into();
                update.reason = None;
            }
            return after;
        }

        if update.canary.is_none() || before.spec.canary() != after.spec.canary() {
            update.canary = Some(Box::new(CanaryStatus { release: self.version, ..CanaryStatus::default() }));
            update.message = "canary starting".into();
            update.reason = None;
        }
        after
    }

    /// Rejects a further version of service `name` that would hand the requests of an unfinished release back to the
    /// stable version, which that release may have been meant to repair.
    pub(super) fn check_keeps_traffic(&self, before: &State, name: &str) -> Result<(), ApplyError> {
        let Some((was, service)) = before.service_named(name).zip(self.state.service_named(name)) else {
            return Ok(());
        };
        if !service.has_candidate() || service.spec_version == was.spec_version {
            return Ok(());
        }

        let is_displaced = service.stable().is_some_and(|stable| stable.spec_version != was.spec_version);
        let is_blue_green = |it: &Service| it.spec.canary().is_some_and(|config| config.is_blue_green());
        let loses_requests = is_displaced && is_blue_green(service) && !is_blue_green(was);

        let reason = if was.is_promoting() {
            format!(
                "its canary has been promoted, and is still replacing the replicas. Run `orca service wait {name}` or \
                 `orca service rollback {name}`, and deploy again"
            )
        } else if is_displaced && candidate_has_half_of_tasks(before, was, self.now) {
            format!(
                "its last release is unfinished but has many of the requests, and a canary would return them to the \
                 version before it. Deploy this change without a canary, or first finish that release with \
                 `orca service update {name}` or undo it with `orca service rollback {name}`"
            )
        } else if loses_requests && was.stable().is_some() && depends_on_canary(before, was, self.now) {
            format!(
                "only its canary works, and a blue-green release would stop that without taking its requests. Deploy \
                 this change with a weight above 0, or first run `orca service promote {name}`"
            )
        } else {
            return Ok(());
        };
        Err(refusal(&service.spec, reason))
    }

    /// Returns whether a canary task has exited, restarted or become unhealthy.
    pub(super) fn has_canary_crashed(&self, service: &Service) -> bool {
        canaries(&self.state, service).any(|task| {
            let has_ended = task.status.state.is_terminal() && task.status.state != TaskState::Orphaned;
            has_ended || task.status.containers().any(|it| it.restart_count > 0 || it.health == Health::Unhealthy)
        })
    }

    pub(super) fn promote_service(&mut self, id: ServiceId, expected_version: u64) -> Result<(), ApplyError> {
        let mut service = self.service_at_version(id, expected_version)?;
        if service.is_scheduled() {
            self.record_start(id, service.spec_version);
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
        self.put_service(service);
        Ok(())
    }

    /// Stores newer counts of a running release. The service keeps its version, so that traffic does not invalidate a
    /// concurrent update or a saved plan.
    pub(super) fn record_canary(&mut self, stats: &CanaryStats) -> Result<(), ApplyError> {
        let Some(mut service) = self.state.services.get(&stats.service).cloned() else { return Ok(()) };
        let evidence = CanaryEvidence { stable: stats.stable, canary: stats.canary };
        if let Some(canary) = service.update.as_mut().and_then(|update| update.canary.as_mut())
            && canary.release == stats.release
            && canary.phase.is_observed()
            && evidence.requests() > canary.evidence.requests()
        {
            canary.evidence = evidence;
            self.events.insert(Event::Service(service.id));
            self.state.put_service(service);
        }
        Ok(())
    }
}

fn canaries<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(service.id);
    tasks.filter(|task| task.is_canary() && task.is_live() && task.spec_version == service.spec_version)
}

/// Returns whether the canary works, and the stable version does not.
pub(super) fn depends_on_canary(state: &State, service: &Service, now: Timestamp) -> bool {
    state.serving_down_since(service, now).is_some() && canaries(state, service).any(|task| state.is_steady(task, now))
}

/// Returns whether a candidate that gets requests like any replica has as many working tasks as the serving revision.
fn candidate_has_half_of_tasks(state: &State, service: &Service, now: Timestamp) -> bool {
    let working = |version| {
        let own = state.tasks_of(service.id).filter(|task| task.is_live() && task.spec_version == version);
        own.filter(|task| state.is_steady(task, now)).count()
    };
    let is_rolling = service.has_candidate() && service.stable().is_none();
    is_rolling && working(service.spec_version) >= working(service.serving_version()).max(1)
}

/// Returns the status of the service's canary after a rollback. `failed` is the reason of an automatic rollback.
pub(super) fn rolled_back(service: &Service, failed: Option<&ErrorText>) -> Option<Box<CanaryStatus>> {
    let canary = service.stable().and(service.canary())?.clone();
    let phase = if failed.is_some() { CanaryPhase::Failed } else { CanaryPhase::Aborted };
    let reason = failed.cloned().unwrap_or_else(|| "requested by a user".into());
    Some(Box::new(CanaryStatus { phase, reason, ..canary }))
}

/// Checks that the stable tasks keep working during the service's canary release, and that their routes fit the canary.
pub(super) fn check_compatible(service: &Service) -> Result<(), ApplyError> {
    let Some(reason) = service.stable().and_then(|stable| conflict(&stable.spec, service)) else { return Ok(()) };
    Err(refusal(&service.spec, format!("{reason}. Deploy this change without a canary")))
}

fn conflict(stable: &ServiceSpec, service: &Service) -> Option<String> {
    let new = &service.spec;
    if let Some(reason) = stable.canary_blocker() {
        return Some(reason.into());
    }

    let is_attached = |name: &str| new.network.attachments().iter().any(|on| on.network == name);
    if let Some(on) = stable.network.attachments().iter().find(|on| !is_attached(&on.network)) {
        return Some(format!("the stable tasks still need network {}", on.network));
    }
    if let Some(port) = stable.ports.iter().find(|port| !new.ports.contains(port)) {
        return Some(format!("the stable tasks still need the published port with target {}", port.target));
    }
    if let Some(check) = stable.auth_check().filter(|check| Some(check) != new.auth_check().as_ref()) {
        return Some(format!("the stable tasks still answer forward_auth on port {} at {}", check.port, check.path));
    }

    new.canary().filter(|config| !config.is_blue_green() || config.preview.is_some())?;
    let is_served = |old: &RouteSpec| old.redirect.is_some() || new.routes.iter().any(|it| it.has_same_target(old));
    let what = match stable.routes.iter().find(|old| !is_served(old)) {
        Some(route) => format!("{} on port {}, which its routes no longer use", route.name(), route.target),
        None => {
            format!("{}, which its routes no longer serve in the same way", route_needing_fit(service, new)?.name())
        }
    };
    Some(format!("the canary would receive requests for {what}"))
}
