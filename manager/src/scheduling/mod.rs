//! Decides where tasks run and which addresses they get. Pure.
//!
//! It also has what all reconcilers share: the objects that a change affects, and the timeouts of the cluster.

pub(crate) mod address_space;
mod affinity_rules;
pub mod allocator;
pub(crate) mod crash_site;
pub mod dirty_set;
pub(crate) mod renames;
pub mod scheduler;
mod service_changes;
pub mod timing;
