//! Orca's data model: ids, specs, objects, states and validation rules. Pure: no I/O, no clock, no randomness.
//!
//! - specs that users declare: [`ServiceSpec`], [`ContainerSpec`], [`NetworkSpec`], [`Stack`]
//! - objects in the store: [`Service`], [`Task`], [`Network`], [`Node`], [`Secret`], [`Config`], [`Cluster`]
//! - [`Assignments`], which a manager sends to an agent, and [`TaskStatus`], which the agent reports back
//! - [`shim`]: the protocol between the agent and a shim
//! - [`user`]: resolution of user and group names to ids
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod address;
mod assignment;
mod claim;
mod cluster;
mod container;
pub mod csv;
mod device;
mod difference;
mod endpoint;
mod firewall;
mod health;
mod id;
mod isolation;
mod join;
mod journal;
mod kept_key;
mod link;
mod logging;
mod mesh;
mod metric;
mod mount;
mod name;
mod network;
mod object;
mod placement;
mod projects;
mod resources;
mod rollout;
mod secret;
mod service;
pub mod shim;
mod task;
mod time;
pub mod user;

pub use address::*;
pub use assignment::*;
pub use claim::*;
pub use cluster::*;
pub use container::*;
pub use device::*;
pub use difference::*;
pub use endpoint::*;
pub use firewall::*;
pub use health::*;
pub use id::*;
pub use isolation::*;
pub use join::*;
pub use journal::*;
pub use kept_key::*;
pub use link::*;
pub use logging::*;
pub use mesh::*;
pub use metric::*;
pub use mount::*;
pub use name::*;
pub use network::*;
pub use object::*;
pub use placement::*;
pub use projects::*;
pub use resources::*;
pub use rollout::*;
pub use secret::*;
pub use service::*;
pub use task::*;
pub use time::*;
