//! `orca container stop|restart`.

use clap::Args;
use client::containers::lifecycle::{self, StopOptions};

use super::batch::{MAX_CONCURRENT, for_each_container};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Arguments of `orca stop` and `orca restart`.
#[derive(Debug, Args)]
pub struct StopArgs {
    /// Seconds that the container has to stop before it is killed (-1 to wait indefinitely)
    #[arg(short, long, alias = "time", value_name = "SECONDS", allow_negative_numbers = true)]
    pub timeout: Option<i64>,
    /// Name or number of the signal
    #[arg(short, long)]
    pub signal: Option<String>,
    /// Container names or IDs
    #[arg(required = true)]
    pub containers: Vec<String>,
}

/// Runs `orca stop`.
pub async fn stop(host: &DaemonTarget, args: StopArgs) -> Result<()> {
    let options = StopOptions { timeout: args.timeout, signal: args.signal };
    for_each_container(host, &args.containers, "stop", MAX_CONCURRENT, async |client, container| {
        Ok(lifecycle::stop(client, &container, &options).await?)
    })
    .await
}

/// Runs `orca restart`.
pub async fn restart(host: &DaemonTarget, args: StopArgs) -> Result<()> {
    let options = StopOptions { timeout: args.timeout, signal: args.signal };
    for_each_container(host, &args.containers, "restart", 1, async |client, container| {
        Ok(lifecycle::restart(client, &container, &options).await?)
    })
    .await
}
