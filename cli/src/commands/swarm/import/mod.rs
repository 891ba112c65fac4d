//! `orca swarm import ls|inspect|approve|rm`: reviews and approves, on a manager, the requests that nodes make with
//! `swarm join --import` (ADR 46).

mod approve;
mod inspect;
mod list;
mod remove;

use api::control::ImportSummary;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;

/// Subcommands of `orca swarm import`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List imports that are pending, or approved and not yet used
    #[command(visible_alias = "list")]
    Ls {
        /// Only display IDs
        #[arg(short, long)]
        quiet: bool,
    },
    /// Show what an import would add to the cluster
    Inspect {
        /// The import's ID, as printed by `swarm join --import`
        id: String,
    },
    /// Show what an import would add to the cluster, and approve it for one use
    Approve {
        /// Do not prompt for confirmation
        #[arg(short, long)]
        yes: bool,
        /// The import's ID, as printed by `swarm join --import`
        id: String,
    },
    /// Discard an import request and revoke its approval
    #[command(visible_alias = "remove")]
    Rm {
        /// The import's ID
        id: String,
    },
}

/// Runs an `orca swarm import` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    let mut client = Client::connect(host).await?;
    match command {
        Command::Ls { quiet } => list::list(&mut client, quiet).await,
        Command::Inspect { id } => inspect::inspect(&mut client, &id).await,
        Command::Approve { yes, id } => approve::approve(&mut client, id, yes).await,
        Command::Rm { id } => remove::remove(&mut client, id).await,
    }
}

fn status(import: &ImportSummary) -> &'static str {
    if import.approved { "approved" } else { "pending" }
}
