//! `orca system reset`.

use api::swarm::LeaveRequest;
use clap::Args;

use crate::client::{Client, DaemonTarget, autostart};
use crate::error::{Error, Result};
use crate::output::prompt;

/// Arguments of `orca system reset`.
#[derive(Debug, Args)]
pub struct ResetArgs {
    /// Skip the confirmation
    #[arg(short, long)]
    force: bool,
}

/// Removes all of Orca's data from this node, after prompting for confirmation.
pub async fn reset(host: &DaemonTarget, args: ResetArgs) -> Result<()> {
    const PROMPT: &str =
        "This will remove this node's containers, logs, networks, volumes, images and desired state. Continue?";
    if !args.force && !prompt::confirm(PROMPT)? {
        return Err(Error::Declined("nothing was removed".into()));
    }

    autostart::start_for_reset(host).await?;
    let mut client = Client::connect(host).await?;
    // Leaving first limits the reset to this node, so the swarm's services keep running on the other nodes.
    if client.is_in_swarm().await?
        && let Some(warning) =
            client::swarm::leave(&mut client, LeaveRequest { force: true, protect_backups: false }).await?
    {
        eprintln!("WARNING: {warning}");
    }

    let left = client::system::reset(&mut client).await?;
    if left.is_empty() {
        eprintln!("All containers, services, networks, volumes and images were removed. The daemon has stopped.");
        return Ok(());
    }
    Err(Error::Multiple(format!("failed to remove:\n{}", left.join("\n"))))
}
