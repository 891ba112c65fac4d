//! `orca swarm leave`.

use api::swarm::LeaveRequest;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca swarm leave`.
#[derive(Debug, clap::Args)]
pub struct LeaveArgs {
    /// Leave even if this node is a manager, has local projects, or cannot reach a manager
    #[arg(short, long)]
    force: bool,
}

/// Leaves the swarm, which makes this node standalone again.
pub async fn leave(host: &DaemonTarget, args: LeaveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let request = LeaveRequest { force: args.force, protect_backups: !args.force };
    if let Some(warning) = client::swarm::leave(&mut client, request).await? {
        eprintln!("WARNING: {warning}");
    }
    format::write("Node left the swarm.\n")
}
