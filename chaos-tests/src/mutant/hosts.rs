//! The mutant that breaks host ownership.

use manager::state::{Command, Entry, State};

/// Restores the previous routes of a service whose automatic rollback `entry` has paused because of a conflict.
pub fn reclaim(entry: &Entry, state: &mut State) {
    let [Command::RollbackService { service, .. }] = entry.commands.as_slice() else { return };
    let Some(service) = state.services.get_mut(service) else { return };
    if let Some(previous) = &service.previous
        && service.update.as_ref().is_some_and(|it| it.state.is_paused())
    {
        service.spec.routes.clone_from(&previous.spec.routes);
    }
}
