//! `orca volume`: manages volumes.

mod backup;
mod cluster;
mod create;
mod inspect;
mod list;
mod promote;
mod prune;
mod relocate;
mod remove;
mod snapshot;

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
    /// Show the details of volumes
    Inspect(inspect::InspectArgs),
    /// Remove volumes
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Remove unused local volumes
    Prune(prune::PruneArgs),
    /// Move a volume and its tasks to another node
    #[command(alias = "mv")]
    Move(relocate::MoveArgs),
    /// Switch a volume and its tasks to the standby copy
    Promote(promote::PromoteArgs),
    /// Manage snapshots of volumes
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Write the files of a volume to a tar archive
    Export(backup::ExportArgs),
    /// Create a volume from a tar archive, or replace its files
    Import(backup::ImportArgs),
}

impl VolumeCommand {
    /// Returns whether the command concerns the cluster rather than the connected node.
    pub fn works_on_any_manager(&self) -> bool {
        match self {
            Self::Ls(args) => args.cluster,
            Self::Rm(args) => args.cluster,
            Self::Move(_) | Self::Promote(_) => true,
            _ => false,
        }
    }
}

/// Runs an `orca volume` subcommand.
pub async fn run_volume(host: &DaemonTarget, command: VolumeCommand) -> Result<()> {
    match command {
        VolumeCommand::Ls(args) => list::list(host, args).await,
        VolumeCommand::Create(args) => create::create(host, args).await,
        VolumeCommand::Inspect(args) => inspect::inspect(host, args).await,
        VolumeCommand::Rm(args) => remove::remove(host, args).await,
        VolumeCommand::Prune(args) => prune::prune(host, args).await,
        VolumeCommand::Move(args) => relocate::run(host, args).await,
        VolumeCommand::Promote(args) => promote::run(host, args).await,
        VolumeCommand::Snapshot(command) => snapshot::run(host, command).await,
        VolumeCommand::Export(args) => backup::export(host, args).await,
        VolumeCommand::Import(args) => backup::import(host, args).await,
    }
}
