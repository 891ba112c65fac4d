//! `orca container restart`.

use client::containers::lifecycle::{self, StopOptions};

use super::batch::for_each_container;
use super::stop::StopArgs;
use crate::client::DaemonTarget;
use crate::error::Result;

/// Runs `orca restart`.
pub async fn restart(host: &DaemonTarget, args: StopArgs) -> Result<()> {
    let options = StopOptions { timeout: args.timeout, signal: args.signal };
    for_each_container(host, &args.containers, "restart", 1, async |client, container| {
        Ok(lifecycle::restart(client, &container, &options).await?)
    })
    .await
}
