//! `orca system` and `orca version`: commands that apply to a whole node.

mod audit;
mod audit_sources;
#[cfg(feature = "daemon")]
mod check;
mod cluster_events;
mod df;
pub mod events;
mod info;
mod prune;
#[cfg(feature = "daemon")]
mod reset;
#[cfg(feature = "daemon")]
mod stop;
mod version;

use clap::Subcommand;

use crate::client::{self, DaemonTarget};
use crate::error::Result;

pub use info::{InfoArgs, info};
pub use version::{VersionArgs, version};

/// Manage the node
#[derive(Debug, Subcommand)]
pub enum SystemCommand {
    /// Show the audit log of changes to the cluster
    Audit(audit::AuditArgs),
    /// Check this host for problems that would affect Orca
    #[cfg(feature = "daemon")]
    Check(check::CheckArgs),
    /// Show disk usage of images, containers and volumes
    Df(df::UsageArgs),
    /// Connect standard input and output to the daemon (used for ssh:// addresses)
    DialStdio,
    /// Show a summary of the daemon and its host
    Info(info::InfoArgs),
    /// Follow the node's events
    Events(events::EventsArgs),
    /// Remove unused containers, networks and images, and with --volumes also unused volumes
    Prune(prune::PruneArgs),
    /// Remove all containers, logs, networks, volumes and images on this node, then stop the daemon
    #[cfg(feature = "daemon")]
    Reset(reset::ResetArgs),
    /// Stop all containers on this node in dependency order, then stop the daemon
    #[cfg(feature = "daemon")]
    Stop,
}

/// Runs an `orca system` subcommand.
pub async fn run_system(host: &DaemonTarget, command: SystemCommand) -> Result<()> {
    match command {
        SystemCommand::Audit(args) => audit::audit(host, args).await,
        #[cfg(feature = "daemon")]
        SystemCommand::Check(args) => check::check(host, args).await,
        SystemCommand::Df(args) => df::usage(host, args).await,
        SystemCommand::DialStdio => client::dial_stdio(host).await,
        SystemCommand::Info(args) => info::info(host, args).await,
        SystemCommand::Events(args) => events::events(host, args).await,
        SystemCommand::Prune(args) => prune::prune(host, args).await,
        #[cfg(feature = "daemon")]
        SystemCommand::Reset(args) => reset::reset(host, args).await,
        #[cfg(feature = "daemon")]
        SystemCommand::Stop => stop::stop(host).await,
    }
}
