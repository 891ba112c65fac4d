//! The rules by which a manager decides while it leads. Tests give each manager its own, as different releases have.

use crate::rules::apply;
use crate::state::{ApplyError, Command, Entry, Event, State};

/// A manager's decision code.
#[derive(Debug, Clone)]
pub enum Rules {
    Release,
    /// Rules that differ on purpose. They refuse a config whose name ends with this text, and give every other new
    /// config the label `decided-by=TEXT`.
    Variant(String),
}

impl Rules {
    /// Returns the rules of this release. A debug build uses the variant that `ORCA_RULES_VARIANT` names.
    pub fn of_this_process() -> Self {
        std::env::var("ORCA_RULES_VARIANT").ok().filter(|_| cfg!(debug_assertions)).map_or(Self::Release, Self::Variant)
    }

    /// Computes the state after a request.
    ///
    /// # Errors
    /// Same as [`state::next_state`](crate::rules::apply::next_state).
    pub fn next_state(&self, before: &State, request: &Entry) -> Result<Option<(State, Vec<Event>)>, ApplyError> {
        let Self::Variant(variant) = self else { return apply::next_state(before, request) };

        let mut request = request.clone();
        for command in &mut request.commands {
            let Command::CreateConfig { spec, .. } = command else { continue };
            if spec.name.ends_with(variant) {
                return Err(ApplyError::AlreadyExists { kind: "config", name: spec.name.clone() });
            }
            spec.labels.insert("decided-by".into(), variant.clone());
        }
        apply::next_state(before, &request)
    }
}
