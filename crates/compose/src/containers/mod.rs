//! The existing containers of a project: their order, their states, and starting and stopping them.

pub(crate) mod converge;
pub mod dry_run;
pub mod exits;
mod failure_logs;
pub(crate) mod graph;
pub mod lifecycle;
pub mod one_off;
pub(crate) mod progress;
pub(crate) mod selection;
pub(crate) mod startup;
