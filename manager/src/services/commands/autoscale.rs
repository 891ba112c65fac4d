//! Changes the replica count of autoscaled services, and keeps it across deployments.

use model::{Scaling, ScalingChange, Service, ServiceMode, ServiceSpec};

use super::scale_down::slots_after;
use super::service_writes;
use crate::state::{Draft, Event, ScaleService};

/// Gives an autoscaled `spec` the current replica count, within its bounds. The submitted count applies only to a new
/// service. The result is at least one, so that a release has to prove itself.
pub(crate) fn keep_autoscaled_count(spec: &mut ServiceSpec, before: Option<&Service>) {
    let (Some(autoscale), ServiceMode::Replicated { replicas }) = (spec.autoscale, spec.mode) else { return };
    let current = before.and_then(|before| before.spec.mode.slots()).unwrap_or(replicas);
    spec.mode = ServiceMode::Replicated { replicas: current.max(spec.min_slots()).max(1).min(autoscale.max) };
}

/// Applies a decision of the autoscaler, unless the service has changed since. The service keeps its version, so
/// that load does not invalidate a concurrent update or a saved plan.
pub(crate) fn scale_service(draft: &mut Draft, change: &ScaleService) {
    let is_current = |service: &&Service| {
        service.meta.version == change.expected_version
            && service.spec.mode.slots() == Some(change.from)
            && service.spec.autoscale.is_some_and(|it| (it.min..=it.max).contains(&change.to))
    };
    let Some(mut service) = draft.state.services.get(&change.service).filter(is_current).cloned() else { return };

    set_replicas(draft, &mut service, change.to, &change.reason);
    draft.events.insert(Event::Service(service.id));
    draft.state.put_service(service);
}

/// Gives an idle service a replica before it changes to `next`. Its revision would otherwise count as stopped, and
/// not serve during the update.
pub(super) fn wake_for_change(draft: &Draft, service: &mut Service, next: &ServiceSpec) {
    if service.spec.autoscale.is_some() && service.spec.mode.slots() == Some(0) && next.mode.slots() != Some(0) {
        set_replicas(draft, service, 1, "the service was deployed");
    }
}

/// Stops or starts an autoscaled service that has no replicas. Otherwise, its tasks record whether it is stopped.
pub(super) fn set_idle_stopped(draft: &mut Draft, mut service: Service, is_stopped: bool) {
    if service.spec.mode.slots() == Some(0) && service.scaling.is_stopped != is_stopped {
        service.scaling.is_stopped = is_stopped;
        service_writes::put_service(draft, service);
    }
}

fn set_replicas(draft: &Draft, service: &mut Service, to: u32, reason: &str) {
    let from = service.spec.mode.slots().unwrap_or(0);
    let spec = ServiceSpec { mode: ServiceMode::Replicated { replicas: to }, ..service.spec.clone() };
    // A project's slots do not count as added, or each new container would leave its anonymous volumes behind.
    service.slots = slots_after(&draft.state, service, &spec);
    service.spec = spec;

    let changes = &mut service.scaling.changes;
    changes.push(ScalingChange { at: draft.now, from, to, reason: reason.to_owned() });
    changes.drain(..changes.len().saturating_sub(Scaling::CHANGES_MAX));
}
