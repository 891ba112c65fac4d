//! `orca network disconnect`.

use crate::client::{Client, DaemonTarget};
use crate::error::Result;

/// Arguments of `orca network disconnect`.
#[derive(Debug, clap::Args)]
pub struct DisconnectArgs {
    /// Do not fail if the container is not connected
    #[arg(short, long)]
    force: bool,
    /// Network to disconnect from
    network: String,
    /// Container to disconnect
    container: String,
}

/// Disconnects a container from a network. For a running container, this takes effect immediately.
pub async fn disconnect(host: &DaemonTarget, args: DisconnectArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    Ok(client::networks::disconnect(&mut client, &args.container, &args.network, args.force).await?)
}
