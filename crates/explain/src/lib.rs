//! Describes the state of services, tasks and nodes in plain English, for the CLI and the dashboard.
//!
//! The texts quote names and errors from untrusted sources. The caller escapes them for its medium.
//!
//! - [`ClusterState`]: a client's indexed copy of the cluster state
//! - [`Snapshot`]: that state and the rest of what `WatchCluster` sends
//! - [`health`], [`findings`]: how objects are doing, and what needs attention
//! - [`node_health`], [`route_health`], [`container_health`]: the health of objects other than services and tasks
//! - [`changes`]: what a service would run after a restart, a rollback or scaling
//! - [`failure`]: why a release has failed, and what to do next
//! - [`alerts`]: the findings that are sent to operators
//! - [`protection`]: which data would survive the loss of a disk, a node or all nodes
//! - [`causes`]: what a viewer learns about a failed backup or standby
//! - [`why`]: the explanations of `orca why`
//! - [`canary`], [`schedule`]: the progress of canary releases and scheduled jobs
//! - [`group`]: the sidecars and init steps of a task
//! - [`pulls`]: the progress of image pulls
//! - [`volumes`]: the copies of volumes, and the progress of their moves
//! - [`node_audit`]: the audit log of a node
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod alerts;
pub mod canary;
pub mod causes;
pub mod changes;
mod conflicts;
pub mod container_health;
pub mod failure;
mod finding;
pub mod findings;
pub mod group;
pub mod health;
pub mod names;
pub mod node_audit;
pub mod node_health;
pub mod protection;
pub mod pulls;
pub mod route_health;
pub mod schedule;
mod snapshot;
mod state;
#[cfg(test)]
mod test_fixture;
mod text;
pub mod volumes;
pub mod why;

pub use conflicts::{DUPLICATE_ADDRESS_HINT, find_duplicate_address, nodes_sharing_an_address, port_conflicts};
pub use snapshot::Snapshot;
pub use state::ClusterState;
pub use text::{audit_changes, short_name};
