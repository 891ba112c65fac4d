//! HTTP routes and their certificates: lookups, the checks of a change, what nodes are told, and warnings. Pure.
//!
//! Services call these checks when they change, so this module knows only the state. Certificates are ordered by
//! `leader::certificates`.

pub(crate) mod assignment;
pub(crate) mod certificates;
pub(crate) mod checks;
mod lookup;
pub(crate) mod public_paths;
#[cfg(test)]
mod tests;
pub(crate) mod traffic;
pub(crate) mod warnings;
