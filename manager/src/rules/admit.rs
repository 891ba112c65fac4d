//! Decides whether a deployer may make a change, by trying it on a copy of the state. Pure.

use model::Timestamp;
use model::access::Scope;

use super::apply::next_state;
use crate::stacks::previews;
use crate::state::{Command, Entry, State};
use crate::users::deployer::{Refusal, ScopeChecks, admit_command, check_outcome};

/// Applies [`admit`] to the request of a deployer with `scope`. In a preview, it applies to an admin too.
///
/// # Errors
/// Same as [`admit`].
pub fn admit_request(
    state: &State,
    scope: Option<&Scope>,
    commands: &mut [Command],
    now: Timestamp,
) -> Result<(), Refusal> {
    let preview = commands.iter().find_map(|command| previews::target(state, command));
    let of_parent = preview.map(|stack| Scope([model::preview::root(stack).to_owned()].into()));
    scope.or(of_parent.as_ref()).map_or(Ok(()), |scope| admit(state, scope, commands, now))
}

/// Checks that a deployer may apply `commands` to `state`, and marks the services that they declare as confined. The
/// deployment of a preview is adapted first, and may change no other stack.
///
/// # Errors
/// Returns the first violation, or [`Refusal::Invalid`] if the state machine rejects the commands.
pub fn admit(state: &State, scope: &Scope, commands: &mut [Command], now: Timestamp) -> Result<(), Refusal> {
    let invalid = |error| Refusal::Invalid(Box::new(error));
    let mut changeable = scope.clone();
    for command in commands.iter_mut() {
        if let Some(stack) = previews::target(state, command).map(str::to_owned) {
            scope.check_stack(&stack)?;
            previews::admit(state, &stack, command).map_err(invalid)?;
            changeable = Scope([stack].into());
        }
        admit_command(state, scope, command)?;
    }

    let outcome = next_state(state, &Entry::new(now, commands.to_vec()));
    let Some((after, events)) = outcome.map_err(invalid)? else { return Ok(()) };
    check_outcome(state, &changeable, commands, &after, events)
}
