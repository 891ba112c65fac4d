//! The mutants that break host ownership and maintenance.

use manager::state::{Command, Entry, State};

/// Restores the previous routes of a service whose automatic rollback `entry` has paused because of a conflict.
pub fn reclaim(entry: &Entry, state: &mut State) {
    let [Command::RollbackService { service, .. }] = entry.commands.as_slice() else { return };
    let Some(service) = state.services.get_mut(service) else { return };
    if let Some(routes) = service.previous_spec().map(|it| it.routes.clone())
        && service.update.as_ref().is_some_and(|it| it.state.is_paused())
    {
        service.spec.routes = routes;
    }
}

/// Ends the maintenance of the service that `entry` has updated.
pub fn end_maintenance(entry: &Entry, state: &mut State) {
    let [Command::UpdateService { service, .. }] = entry.commands.as_slice() else { return };
    if let Some(service) = state.services.get_mut(service) {
        service.maintenance = None;
    }
}
