//! The configuration that an agent sends to the HTTP proxy, and the statistics that the proxy returns.

mod config;
mod stats;

pub use config::*;
pub use stats::*;
