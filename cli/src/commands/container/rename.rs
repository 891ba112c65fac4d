//! `orca container rename`.

use api::node::RenameContainerRequest;
use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;

/// Arguments of `orca rename`.
#[derive(Debug, Args)]
pub struct RenameArgs {
    /// Container name or ID
    container: String,
    /// New name for the container
    name: String,
}

/// Renames a container.
pub async fn rename(host: &DaemonTarget, args: RenameArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    client.node.rename_container(RenameContainerRequest { container: args.container, name: args.name }).await?;
    Ok(())
}
