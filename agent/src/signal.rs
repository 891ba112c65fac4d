//! Adapts [`model::signal`] to the agent's error type. Pure.

pub use model::signal::{INT, KILL, TERM};

use crate::Error;

/// Parses a signal name or number.
///
/// # Errors
/// Returns [`Error::Signal`] if `text` is not a valid signal.
pub fn parse(text: &str) -> Result<i32, Error> {
    model::signal::parse(text).ok_or_else(|| Error::Signal { text: text.chars().take(40).collect() })
}
