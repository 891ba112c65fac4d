//! `orca buildx`. The daemon is the only builder, and `create` only gives it another name.

mod bake;
mod builders;
mod du;
mod list;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::commands::build::{BuildArgs, build, prune};
use crate::commands::manifest::imagetools;
use crate::error::Result;
use crate::output::format;

/// The release of buildx whose flags Orca has. Docker's GitHub actions choose their flags by the first version printed.
pub const BUILDX_VERSION: &str = "v0.20.0";

/// Subcommands of `orca buildx`.
#[derive(Debug, Subcommand)]
pub enum BuildxCommand {
    /// Build the targets of a bake file, with Docker's buildx plugin
    #[command(alias = "f")]
    Bake(bake::BakeArgs),
    /// Build a Dockerfile into an image
    #[command(alias = "b")]
    Build(Box<BuildArgs>),
    /// Create a builder, which is another name for the daemon
    Create(builders::CreateArgs),
    /// Show disk usage of the build cache
    Du(du::UsageArgs),
    /// Inspect and combine images in registries
    #[command(subcommand)]
    Imagetools(imagetools::ImagetoolsCommand),
    /// Inspect a builder
    Inspect(builders::NameArgs),
    /// Do nothing, because `orca build` is already `orca buildx build`
    #[command(alias = "uninstall")]
    Install,
    /// List builders
    Ls(list::ListArgs),
    /// Remove build cache
    Prune(prune::PruneArgs),
    /// Remove builders, but not the build cache
    Rm(builders::RemoveArgs),
    /// Check that a builder exists; the daemon keeps running
    Stop(builders::NameArgs),
    /// Set the current builder
    Use(builders::SelectArgs),
    /// Show version information
    Version,
}

/// Runs an `orca buildx` subcommand.
pub async fn buildx(host: &DaemonTarget, command: BuildxCommand) -> Result<()> {
    match command {
        BuildxCommand::Build(args) => build(host, *args).await,
        BuildxCommand::Du(args) => du::usage(host, args).await,
        BuildxCommand::Prune(args) => prune::prune(host, args).await,
        BuildxCommand::Version => version(),
        BuildxCommand::Inspect(args) => builders::inspect(host, args).await,
        BuildxCommand::Ls(args) => list::list(host, args).await,
        BuildxCommand::Bake(args) => bake::bake(host, args).await,
        BuildxCommand::Imagetools(command) => imagetools::run(host, command).await,
        BuildxCommand::Create(args) => builders::create(host, args),
        BuildxCommand::Rm(args) => builders::remove(host, args),
        BuildxCommand::Stop(args) => args.resolve(host).map(drop),
        BuildxCommand::Use(args) => builders::select(host, &args),
        BuildxCommand::Install => Ok(()),
    }
}

/// Prints the version of this binary, which has no separate build plugin.
fn version() -> Result<()> {
    format::write(&format!("orca {BUILDX_VERSION}+orca.{}\n", env!("CARGO_PKG_VERSION")))
}
