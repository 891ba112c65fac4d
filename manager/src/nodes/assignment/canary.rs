//! Decides which version receives traffic during a canary release.

use model::{Backend, Service};

use crate::state::State;

/// Takes the canary tasks out of the VIPs, DNS records and published ports, unless they are promoted.
pub(super) fn isolate(state: &State, service: &Service, backends: &mut Vec<Backend>) {
    backends.retain_mut(|backend| {
        let Some(task) = state.tasks.get(&backend.task).filter(|task| task.is_canary()) else { return true };
        let is_ready = backend.is_serving && task.spec_version == service.spec_version;
        backend.is_canary = is_ready && service.is_in_canary();
        backend.is_serving = is_ready && !service.is_in_canary();
        // `tasks.SERVICE` would list a backend that is still starting.
        task.status.is_serving()
    });
}

/// Returns whether the backend runs the old version of a promoted blue-green release.
pub(super) fn is_switched_off(state: &State, service: &Service, backend: &Backend) -> bool {
    service.has_switched()
        && state.tasks.get(&backend.task).is_some_and(|task| task.spec_version != service.spec_version)
}
