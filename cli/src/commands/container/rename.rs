//! `orca container rename`.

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
    let client = Client::connect(host).await?;
    Ok(client::containers::rename(&client, args.container, args.name).await?)
}
