//! Lists of names in sentences. Pure.

use std::collections::BTreeSet;

/// The maximum number of names in a sentence.
const NAMES_MAX: usize = 12;

/// Joins the first few names, and counts the others.
pub fn list(names: BTreeSet<String>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let first = Vec::from_iter(names.into_iter().take(NAMES_MAX)).join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}
