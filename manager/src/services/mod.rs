//! Services and their tasks, with the networks, secrets and configs that they use. Pure.
//!
//! [`reconcile`] plans the tasks of one service, and `commands` applies a change to one. What concerns several services
//! at once is in [`crate::stacks`].

pub mod autoscaler;
pub(crate) mod commands;
pub(crate) mod networks;
pub mod reconcile;
pub(crate) mod warnings;
