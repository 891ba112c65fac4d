//! `orca container kill`.

use clap::Args;

use super::batch::{MAX_CONCURRENT, for_each_container};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Arguments of `orca kill`.
#[derive(Debug, Args)]
pub struct KillArgs {
    /// Name or number of the signal
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// Runs `orca kill`.
pub async fn kill(host: &DaemonTarget, args: KillArgs) -> Result<()> {
    for_each_container(host, &args.containers, "kill", MAX_CONCURRENT, async |client, container| {
        Ok(client::containers::kill(client, container.id, args.signal.clone()).await?)
    })
    .await
}
