//! Decides whether a deployer may make a change, by trying it on a copy of the state. Pure.

use model::Timestamp;
use model::access::Scope;

use super::apply::next_state;
use crate::state::{Command, Entry, State};
use crate::users::deployer::{Refusal, admit_command, check_outcome};

/// Checks that a deployer may apply `commands` to `state`, and marks the services that they declare as confined.
///
/// # Errors
/// Returns the first violation, or [`Refusal::Invalid`] if the state machine rejects the commands.
pub fn admit(state: &State, scope: &Scope, commands: &mut [Command], now: Timestamp) -> Result<(), Refusal> {
    commands.iter_mut().try_for_each(|command| admit_command(state, scope, command))?;

    let outcome = next_state(state, &Entry::new(now, commands.to_vec()));
    let Some((after, events)) = outcome.map_err(|error| Refusal::Invalid(Box::new(error)))? else { return Ok(()) };
    check_outcome(state, scope, commands, &after, events)
}
