//! The operations that the CLI, the dashboard, the Docker Engine API and Compose share.
//!
//! An operation belongs here if it takes more than one RPC, or if the daemon leaves it to its clients. It takes an
//! [`api::client::Connection`] and prints nothing.
//!
//! Front ends send no RPC that changes something themselves. `tools/tidy/src/rpcs.rs` checks this.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod alerts;
pub mod backups;
pub mod binaries;
pub mod clock;
pub mod cluster_volumes;
pub mod containers;
pub mod convergence;
pub mod declared_volumes;
pub mod disk_usage;
pub mod drain;
mod error;
pub mod grants;
pub mod groups;
pub mod http_error;
pub mod images;
pub mod layers;
pub mod log_mux;
pub mod metrics;
pub mod networks;
pub mod nodes;
pub mod one_off;
pub mod pinned_image;
pub mod port_forward;
pub mod private_images;
pub mod projects;
pub mod rebuild;
pub mod releases;
mod reporter;
pub mod retire;
mod retry;
pub mod routes;
pub mod secrets;
pub mod servers;
pub mod services;
pub mod swarm;
pub mod swarm_events;
pub mod system;
pub mod tasks;
pub mod upgrade;
pub mod upload;
pub mod users;
pub mod volume_moves;
pub mod volume_sources;
pub mod volumes;
pub mod websocket;

pub use error::{DETACHED_NOTICE, Error, Result};
pub use reporter::Reporter;
pub use retry::{ConflictRetries, persistently};
pub use users::is_admin;
