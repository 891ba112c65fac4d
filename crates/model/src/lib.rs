//! Orca's data model: ids, specs, objects, states and validation rules. Pure: no I/O, no clock, no randomness.
//!
//! - specs that users declare: [`ServiceSpec`], [`ContainerSpec`], [`NetworkSpec`], [`Stack`]
//! - objects in the store: [`Service`], [`Task`], [`Network`], [`Node`], [`Secret`], [`Config`], [`Cluster`]
//! - [`Assignments`], which a manager sends to an agent, and [`TaskStatus`], which the agent reports back
//! - [`api_socket`]: the mounts that give a container access to the API
//! - [`cgroup`]: the cgroup hierarchies of a host
//! - [`event`]: events and their filters
//! - [`file_tree`]: the bind-mounted files and directories that a stack stores as secrets
//! - [`grants`]: what the deployers of a stack may use
//! - [`ipam`]: requests to create a network, and the choice of its subnets
//! - [`proxy`]: the protocol between the agent and the HTTP proxy
//! - [`setting_label`]: the labels that set routes, schedules, canaries and volume policies
//! - [`shim`]: the protocol between the agent and a shim
//! - [`start_failure`]: the exit codes of a container that failed to start
//! - [`user`]: resolution of user and group names to ids
//! - [`variables`]: environment variables from secrets, and `$(NAME)` references
//! - Go and Docker syntax that several crates parse: [`duration`], [`size`], [`rfc3339`], [`time_spec`], [`glob`],
//!   [`filter`], [`signal`], [`path`], [`port`], [`capability`], [`dockerignore`]
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod backoff;
mod changed_keys;
mod cluster;
mod container;
mod error_text;
mod id;
mod network;
mod node;
mod protocol;
mod secret;
mod service;
mod stack;
mod syntax;
mod time;
mod volume;

pub use cluster::*;
pub use container::*;
pub use error_text::*;
pub use id::*;
pub use network::*;
pub use node::*;
pub use protocol::*;
pub use secret::*;
pub use service::*;
pub use stack::*;
pub use syntax::*;
pub use time::*;
pub use volume::*;
