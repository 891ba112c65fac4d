//! `orca network ls|create|inspect|rm|prune|connect|disconnect|doctor`.

mod connect;
mod create;
mod doctor;
mod inspect;
mod list;
mod prune;
mod remove;

use api::client::status_message;
use clap::Subcommand;
use tonic::Status;

use crate::client::DaemonTarget;
use crate::error::{Error, Result};

pub use inspect::find;
pub use prune::{prune_now, prune_request};

/// Subcommands of `orca network`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List networks
    #[command(alias = "list")]
    Ls(list::Args),
    /// Create a network
    Create(Box<create::Args>),
    /// Show the details of networks
    Inspect(inspect::Args),
    /// Remove networks
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Remove the networks that no container or service uses
    Prune(prune::PruneArgs),
    /// Add a container to a network
    Connect(connect::ConnectArgs),
    /// Take a container off a network
    Disconnect(connect::DisconnectArgs),
    /// Diagnose connectivity between containers and suggest fixes
    Doctor(doctor::Args),
}

impl Command {
    /// Returns whether the command concerns the cluster rather than the connected node.
    pub fn works_on_any_manager(&self) -> bool {
        matches!(self, Self::Doctor(args) if args.name.as_deref() != Some("self"))
    }
}

/// Runs an `orca network` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Ls(args) => list::list(host, args).await,
        Command::Create(args) => create::create(host, *args).await,
        Command::Inspect(args) => inspect::inspect(host, args).await,
        Command::Rm(args) => remove::remove(host, args).await,
        Command::Prune(args) => prune::prune(host, args).await,
        Command::Connect(args) => connect::connect(host, args).await,
        Command::Disconnect(args) => connect::disconnect(host, args).await,
        Command::Doctor(args) => doctor::doctor(host, args).await,
    }
}

fn warn(status: &Status) {
    eprintln!("WARNING: failed to list cluster networks, so some may be missing: {}", status_message(status));
}

/// Builds the error for an invalid flag value.
fn flag_error(flag: &'static str, value: &str, reason: &str) -> Error {
    Error::Flag { flag, value: value.into(), reason: reason.into() }
}
