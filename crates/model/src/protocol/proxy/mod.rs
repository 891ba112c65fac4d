//! The configuration that an agent sends to the HTTP proxy, and the statistics that the proxy returns.

mod config;
pub mod control;
mod stats;

pub use crate::{LATENCY_BOUNDS_MICROS, ProxyPorts, ProxyStatus, RequestCounts, TrafficSplit};
pub use config::*;
pub use stats::*;

/// The user and group ID of the proxy process. Neither Debian nor systemd allocates it, and it is below 65536, so it
/// also exists on a host that is itself a container.
pub const PROXY_UID: u32 = 65529;
