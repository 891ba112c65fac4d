//! The `orca tag` command.

use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;

/// Arguments of `orca tag`.
#[derive(Debug, Args)]
pub struct TagArgs {
    /// Source image name or ID
    source: String,
    /// New name for the image: NAME[:TAG]
    target: String,
}

/// Adds a tag that refers to an existing image.
pub async fn tag(host: &DaemonTarget, args: TagArgs) -> Result<()> {
    let client = Client::connect(host).await?;
    Ok(client::images::tag(&client, args.source, args.target).await?)
}
