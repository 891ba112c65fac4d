//! `orca volume`: manages volumes.

mod cluster;
mod create;
mod inspect;
mod list;
mod prune;
mod remove;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::error::Result;

pub use inspect::find;
pub use list::{print, row};
pub use prune::{prune_now, prune_request};

/// Manage volumes
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List volumes
    #[command(alias = "list")]
    Ls(list::ListArgs),
    /// Create a volume
    Create(create::CreateArgs),
    /// Display detailed information on one or more volumes
    Inspect(inspect::InspectArgs),
    /// Remove one or more volumes
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Remove unused local volumes
    Prune(prune::PruneArgs),
}

/// Runs an `orca volume` subcommand.
pub async fn run_volume(host: &DaemonTarget, command: VolumeCommand) -> Result<()> {
    match command {
        VolumeCommand::Ls(args) => list::list(host, args).await,
        VolumeCommand::Create(args) => create::create(host, args).await,
        VolumeCommand::Inspect(args) => inspect::inspect(host, args).await,
        VolumeCommand::Rm(args) => remove::remove(host, args).await,
        VolumeCommand::Prune(args) => prune::prune(host, args).await,
    }
}
