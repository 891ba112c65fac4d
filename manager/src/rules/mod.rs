//! The entry points to the leader's decisions, which combine the rules of all kinds of objects. Pure.
//!
//! [`apply`] passes each command to its function, and [`plan`] runs the reconcilers and the scheduler. A rule
//! itself belongs in the module of its object.

pub mod admit;
pub mod apply;
pub mod dry_run;
pub mod plan;
pub mod reconcile;
#[cfg(test)]
mod tests;
pub(crate) mod warnings;
