//! `orca backup`: manages backups of volumes, and their targets.

pub mod credentials;
mod list;
mod operations;
mod rebuild;
mod target;

use api::backup::Selector;
use clap::builder::NonEmptyStringValueParser;

use super::node;
use crate::client::{Client, DaemonTarget};
use crate::context::ConnectionOptions;
use crate::error::Result;

/// Subcommands of `orca backup`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Manage the places that store backups
    #[command(subcommand)]
    Target(target::Command),
    /// Back up a volume or the cluster now
    Create(operations::CreateArgs),
    /// List backups and failed attempts
    #[command(alias = "list")]
    Ls(list::ListArgs),
    /// Restore volumes from a backup, and keep their current files as snapshots
    Restore(operations::RestoreArgs),
    /// Confirm that a volume was replaced or emptied on purpose, and let its earlier backups expire
    Accept(operations::AcceptArgs),
    /// Rebuild a lost cluster on blank servers, from a target and its password
    Rebuild(Box<rebuild::RebuildArgs>),
    /// Read all data of backups, and check that they can be restored
    Verify(operations::VerifyArgs),
    /// Remove backups
    #[command(alias = "remove")]
    Rm(operations::RemoveArgs),
}

impl Command {
    /// Returns whether the command means the same on every manager.
    pub fn works_on_any_manager(&self) -> bool {
        let node = match self {
            Self::Target(command) => command.node(),
            Self::Create(args) => args.node.as_deref(),
            Self::Restore(args) => args.node.as_deref(),
            Self::Rebuild(_) => return false,
            Self::Ls(_) | Self::Accept(_) | Self::Verify(_) | Self::Rm(_) => None,
        };
        node != Some("self")
    }
}

/// The flags that choose among the repositories of a volume.
#[derive(Debug, clap::Args)]
struct RepositoryArgs {
    /// Only backups in this target
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    target: Option<String>,
    /// Only backups of this copy of the volume: a replica such as shop_db.2, or a node
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    copy: Option<String>,
}

impl RepositoryArgs {
    /// Returns the selector. An empty field matches everything, so the arguments reject an empty shell variable.
    fn select(&self, volume: Option<String>, backup: Option<String>) -> Selector {
        Selector {
            volume: volume.unwrap_or_default(),
            target: self.target.clone().unwrap_or_default(),
            copy: self.copy.clone().unwrap_or_default(),
            backup: backup.unwrap_or_default(),
        }
    }
}

/// Runs an `orca backup` subcommand.
pub async fn run(choice: &ConnectionOptions, host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Target(command) => target::run(host, command).await,
        Command::Create(args) => operations::create(host, args).await,
        Command::Ls(args) => list::list(host, args).await,
        Command::Restore(args) => operations::restore(host, args).await,
        Command::Accept(args) => operations::accept(host, args).await,
        Command::Rebuild(args) => Box::pin(rebuild::rebuild(choice, host, *args)).await,
        Command::Verify(args) => operations::verify(host, args).await,
        Command::Rm(args) => operations::remove(host, args).await,
    }
}

/// Resolves the value of `--node` to an ID, also on a standalone node.
async fn node_id(client: &mut Client, name: Option<&str>) -> Result<Option<String>> {
    let Some(name) = name else { return Ok(None) };

    let own = client.node.get_node(api::node::GetNodeRequest {}).await?.into_inner().id;
    if name == "self" {
        return Ok(Some(own));
    }
    Ok(Some(node::find(&client.control.nodes().await?, &own, name)?.id.to_string()))
}
