//! `orca buildx build|du|inspect|ls|prune|version`. The daemon is the only builder.

mod du;
mod inspect;
mod list;
mod version;

use clap::Subcommand;

use super::args::{BuildArgs, build};
use super::prune;
use crate::client::DaemonTarget;
use crate::error::Result;

/// Subcommands of `orca buildx`.
#[derive(Debug, Subcommand)]
pub enum BuildxCommand {
    /// Build an image from a Dockerfile
    #[command(alias = "b")]
    Build(Box<BuildArgs>),
    /// Show disk usage of the build cache
    Du(du::UsageArgs),
    /// Inspect the builder
    Inspect(inspect::InspectArgs),
    /// List builders (the daemon is the only builder)
    Ls,
    /// Remove build cache
    Prune(prune::PruneArgs),
    /// Show version information
    Version,
}

/// Runs an `orca buildx` subcommand.
pub async fn buildx(host: &DaemonTarget, command: BuildxCommand) -> Result<()> {
    match command {
        BuildxCommand::Build(args) => build(host, *args).await,
        BuildxCommand::Du(args) => du::usage(host, args).await,
        BuildxCommand::Prune(args) => prune::prune(host, args).await,
        BuildxCommand::Version => version::version(),
        BuildxCommand::Inspect(args) => inspect::inspect(host, args).await,
        BuildxCommand::Ls => list::list(host).await,
    }
}
