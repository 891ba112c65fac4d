//! Orca's data model: ids, specs, objects, states and validation rules. Pure: no I/O, no clock, no randomness.
//!
//! The root exports everything. The source is grouped by noun, and each group uses only those before it:
//!
//! - `syntax`: text formats that several crates parse, such as [`duration`], [`size`], [`glob`] and [`filter`]
//! - `network`: [`NetworkSpec`], [`Network`], addresses, [`port`]s, DNS settings and [`ipam`]
//! - `container`: [`ContainerSpec`] and its validation, mounts, probes, logging and [`variables`]
//! - `volume`: [`ClusterVolume`], backups, standby copies and moves
//! - `node`: [`Node`] and its conditions
//! - `service`: [`ServiceSpec`], [`Service`], [`Task`], routes, updates, placement and [`setting_label`]s
//! - `stack`: [`Stack`], its releases, its [`file_tree`] and its [`grants`]
//! - `cluster`: [`Cluster`], users and their [`access`], tokens and alerts
//! - `protocol`: [`Assignments`] for agents, the protocols of the [`shim`] and the [`proxy`], and [`event`]s
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod backoff;
mod changed_keys;
mod cluster;
mod container;
mod error_text;
mod id;
mod meta;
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
pub use meta::*;
pub use network::*;
pub use node::*;
pub use protocol::*;
pub use secret::*;
pub use service::*;
pub use stack::*;
pub use syntax::*;
pub use time::*;
pub use volume::*;
