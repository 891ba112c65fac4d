//! `orca image`. Most of its subcommands are also top-level commands, such as `orca pull`.

mod copy;
mod history;
mod import;
mod inspect;
mod list;
mod load;
mod prune;
mod pull;
mod push;
mod remove;
mod save;
mod tag;
mod transport;
pub mod upload;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::commands::build;
use crate::error::Result;

pub use copy::with_cluster_registry;
pub use history::{HistoryArgs, history};
pub use import::{ImportArgs, import};
pub use inspect::find;
pub use list::{ListArgs, first_row, list};
pub use load::{LoadArgs, load};
pub use prune::prune_now;
pub use pull::{PullArgs, pull};
pub use push::{PushArgs, push};
pub use remove::{RemoveArgs, remove};
pub use save::{SaveArgs, save};
pub use tag::{TagArgs, tag};

/// Manage images
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Build a Dockerfile into an image
    Build(Box<build::BuildArgs>),
    /// Create an image from a tar archive of files
    Import(import::ImportArgs),
    /// Load the images of an archive that `save` wrote
    Load(load::LoadArgs),
    /// List images
    #[command(alias = "list")]
    Ls(list::ListArgs),
    /// Show the details of images
    Inspect(inspect::InspectArgs),
    /// Pull an image from a registry
    Pull(pull::PullArgs),
    /// Push an image to a registry
    Push(push::PushArgs),
    /// Copy an image with all its platforms between registries, nodes, directories and archives
    #[command(after_help = copy::COPY_EXAMPLES)]
    Copy(copy::CopyArgs),
    /// Write images to a tar archive, by default on standard output
    Save(save::SaveArgs),
    /// Create a tag that refers to an existing image
    Tag(tag::TagArgs),
    /// List the steps that built an image
    History(history::HistoryArgs),
    /// Remove images
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Remove unused images
    Prune(prune::PruneArgs),
}

/// Runs an `orca image` subcommand.
pub async fn run_image(host: &DaemonTarget, command: ImageCommand) -> Result<()> {
    match command {
        ImageCommand::Build(args) => build::build(host, *args).await,
        ImageCommand::Import(args) => import::import(host, args).await,
        ImageCommand::Load(args) => load::load(host, args).await,
        ImageCommand::Ls(args) => list::list(host, args).await,
        ImageCommand::Inspect(args) => inspect::inspect(host, args).await,
        ImageCommand::Pull(args) => pull::pull(host, args).await,
        ImageCommand::Push(args) => push::push(host, args).await,
        ImageCommand::Copy(args) => copy::copy(host, args).await,
        ImageCommand::Save(args) => save::save(host, args).await,
        ImageCommand::Tag(args) => tag::tag(host, args).await,
        ImageCommand::History(args) => history::history(host, args).await,
        ImageCommand::Rm(args) => remove::remove(host, args).await,
        ImageCommand::Prune(args) => prune::prune(host, args).await,
    }
}
