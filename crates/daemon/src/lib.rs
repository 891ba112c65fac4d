//! Assembles a node from an agent and a manager, which communicate only through the API. [`run`] is the entry point.
//!
//! - `serve`: startup, wiring and shutdown
//! - `node`: cluster membership, role changes and certificates
//! - `clients`: serves gRPC and the Docker Engine API on the same listeners
//! - `policy`, `quota`: authorize and limit each request by the role of its client
//! - `router`, `caller`: route each request to the local manager or to the node's services
//! - `socket`, `tcp`, `late_address`, `grpc`: listeners and gRPC servers
//! - `audit`: records local changes and denied requests
//! - `alerts`: notifies operators of lasting problems
//! - `conditions`: monitors the node for problems such as disk pressure
//! - `start_reserve`: disk space for starting, and for removing projects, on a full disk
//! - `stop`: stops the whole node
//! - `reload`: applies a changed configuration on SIGHUP
//! - `metrics`: the Prometheus endpoint
//! - [`backup`]: verifies backup files and previews a rebuild, without a daemon
//! - [`host_check`]: reports what would go wrong on this host
//! - [`rootless`]: the namespaces of a daemon that an ordinary user runs
//! - [`upgrade`]: replaces the binary of a running daemon
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod alerts;
mod audit;
pub mod backup;
mod call_limits;
mod caller;
mod clients;
mod conditions;
mod config;
mod demo_image;
mod error;
mod grpc;
pub mod host_check;
mod late_address;
mod long_status;
mod metrics;
mod node;
mod policy;
mod quota;
mod reexec;
mod relay;
mod reload;
pub mod rootless;
mod router;
pub mod sd_notify;
mod serve;
mod socket;
mod start_reserve;
mod stop;
mod tcp;
pub mod upgrade;

pub use agent::archive::main as files_main;
pub use agent::bundle::BUILT_IN_RUNTIME;
pub use agent::pods::CniDirs;
pub use agent::runtimes::warnings as runtime_warnings;
pub use agent::{LogRetention, Logging, UsernsConfig, check_cgroup_parent, enter_user_manager};
pub use config::Config;
pub use error::{Error, Result};
pub use node::{AddressSpec, default_route_source};
pub use reexec::NETD_LOG;
pub use reload::{ConfigSource, Reloaded};
pub use serve::run;
pub use tcp::TcpConfig;
pub use volume::late_disk;
