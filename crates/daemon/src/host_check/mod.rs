//! `orca system check`: finds what would go wrong if a daemon ran on this host.
//!
//! - `facts`: reads the host, and changes nothing
//! - `judge`: turns the facts into findings with remedies

mod facts;
mod judge;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use agent::network::Finding;
pub use agent::network::firewall_remedy;
use model::{AddressPool, IpSubnet, NodeId};

/// The settings of the daemon that runs, or will run, on this host.
#[derive(Debug)]
pub struct Settings {
    pub daemon: DaemonState,
    /// An absolute path, which need not exist.
    pub data_dir: PathBuf,
    /// The pools of local networks. Empty selects the default ones.
    pub pools: Vec<AddressPool>,
    /// The names and subnets of the container networks that the host routes.
    pub networks: Vec<(String, IpSubnet)>,
    pub proxy_ports: Vec<u16>,
    /// Whether the node is known to be in a cluster, which has its own ports and address pools.
    pub is_in_cluster: bool,
    /// The user who runs the daemon, unless that is root.
    pub rootless: Option<model::Rootless>,
}

/// The result of asking the local daemon for its settings.
#[derive(Debug)]
pub enum DaemonState {
    /// The daemon responded, with this local node ID.
    Running(NodeId),
    Stopped,
    /// The user may not open the socket.
    Denied,
    /// The request failed for this reason.
    Failing(String),
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Ok,
    /// The check could not be made.
    Skipped,
    /// Containers run, but a feature would fail.
    Warning,
    /// The daemon or ordinary containers would fail.
    Error,
}

/// A finding with its severity. It has advice unless the level is [`Level::Ok`].
#[derive(Debug)]
pub struct Check {
    pub level: Level,
    pub finding: Finding,
}

/// Checks this host without changing it. Blocks while it reads files.
pub fn run(settings: &Settings) -> Vec<Check> {
    judge::judge(settings, &facts::gather(settings))
}
