//! `orca builder` and `orca buildx`. The daemon is the only builder.

use clap::{Args, Subcommand};

use super::args::{BuildArgs, build};
use super::cache;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;
use crate::output::table::Table;

/// Subcommands of `orca builder`.
#[derive(Debug, Subcommand)]
pub enum BuilderCommand {
    /// Build an image from a Dockerfile
    Build(Box<BuildArgs>),
    /// Remove build cache
    Prune(cache::PruneArgs),
}

/// Subcommands of `orca buildx`.
#[derive(Debug, Subcommand)]
pub enum BuildxCommand {
    /// Build an image from a Dockerfile
    #[command(alias = "b")]
    Build(Box<BuildArgs>),
    /// Show disk usage of the build cache
    Du(cache::UsageArgs),
    /// Inspect the builder
    Inspect(InspectArgs),
    /// List builders (the daemon is the only builder)
    Ls,
    /// Remove build cache
    Prune(cache::PruneArgs),
    /// Show version information
    Version,
}

/// Arguments of `orca buildx inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Builder name (only "default" exists)
    name: Option<String>,
}

/// Runs an `orca builder` subcommand.
pub async fn builder(host: &DaemonTarget, command: BuilderCommand) -> Result<()> {
    match command {
        BuilderCommand::Build(args) => build(host, *args).await,
        BuilderCommand::Prune(args) => cache::prune(host, args).await,
    }
}

/// Runs an `orca buildx` subcommand.
pub async fn buildx(host: &DaemonTarget, command: BuildxCommand) -> Result<()> {
    let platform = image::manifest::Platform::host();
    match command {
        BuildxCommand::Build(args) => build(host, *args).await,
        BuildxCommand::Du(args) => cache::usage(host, args).await,
        BuildxCommand::Prune(args) => cache::prune(host, args).await,
        BuildxCommand::Version => format::write(&format!("orca {}\n", env!("CARGO_PKG_VERSION"))),
        BuildxCommand::Inspect(InspectArgs { name: Some(name) }) if name != "default" => {
            Err(crate::error::Error::NotFound { kind: "builder", name })
        }
        BuildxCommand::Inspect(_) => {
            Client::connect(host).await?;
            format::write(&format!(
                "Name:   default\nDriver: orca\n\nNodes:\nName:      default\nEndpoint:  {}\nStatus:    running\nPlatforms: {platform}\n",
                host.address
            ))
        }
        BuildxCommand::Ls => {
            let status = if Client::connect(host).await.is_ok() { "running" } else { "inactive" };
            let mut table = Table::new(&["NAME/NODE", "DRIVER/ENDPOINT", "STATUS", "PLATFORMS"]);
            table.row(["default*".to_owned(), "orca".to_owned(), String::new(), String::new()]);
            table.row([" \\_ default".to_owned(), host.address.clone(), status.to_owned(), platform.to_string()]);
            format::write(&table.render())
        }
    }
}
