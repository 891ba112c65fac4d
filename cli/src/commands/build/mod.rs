//! `orca build`, `orca builder`, and image builds for Compose files.
//!
//! - [`args`]: command-line arguments
//! - [`input`]: resolves the Dockerfile and the build context
//! - [`session`]: sends the build to the daemon and serves the daemon's requests
//! - [`ssh_agent`]: SSH agent forwarding
//! - [`progress`]: progress output, with [`rawjson`] for JSON and [`layer_progress`] for layer transfers
//! - [`output`]: the destination of the result
//! - [`cache`]: the local build cache
//! - [`remote_cache`]: cache import and export

mod args;
pub mod cache;
mod input;
mod layer_progress;
mod output;
mod progress;
pub mod prune;
mod rawjson;
mod remote_cache;
mod session;
mod ssh_agent;
mod step_rows;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::error::Result;

pub use args::{BuildArgs, build, source_date_epoch};
pub use cache::{entries as cache_entries, kind as cache_kind, prune_cache};
pub use input::{NamedContexts, resolve_sources};
pub use output::Export;
pub use progress::{BuildProgress, ProgressMode, report_check};
pub use remote_cache::parse_caches;
pub use session::{BuildJob, execute};
pub use ssh_agent::SshAgent;
pub use step_rows::ShownSteps;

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
