//! `orca builder build|prune`.

use clap::Subcommand;

use super::args::{BuildArgs, build};
use super::prune;
use crate::client::DaemonTarget;
use crate::error::Result;

/// Subcommands of `orca builder`.
#[derive(Debug, Subcommand)]
pub enum BuilderCommand {
    /// Build a Dockerfile into an image
    Build(Box<BuildArgs>),
    /// Remove build cache
    Prune(prune::PruneArgs),
}

/// Runs an `orca builder` subcommand.
pub async fn builder(host: &DaemonTarget, command: BuilderCommand) -> Result<()> {
    match command {
        BuilderCommand::Build(args) => build(host, *args).await,
        BuilderCommand::Prune(args) => prune::prune(host, args).await,
    }
}
