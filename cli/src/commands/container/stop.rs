//! `orca container stop`.

use std::time::Duration;

use api::control::IntentAction;
use api::node::StopContainerRequest;
use clap::Args;

use super::batch::{MAX_CONCURRENT, for_each_container};
use super::intent::{set_intent, task_of};
use crate::client::DaemonTarget;
use crate::error::Result;
use crate::opts::flags;

/// Arguments of `orca stop` and `orca restart`.
#[derive(Debug, Args)]
pub struct StopArgs {
    /// Seconds to wait before killing the container (-1 to wait indefinitely)
    #[arg(short, long, alias = "time", value_name = "SECONDS", allow_negative_numbers = true)]
    pub timeout: Option<i64>,
    /// Signal to send to the container
    #[arg(short, long)]
    pub signal: Option<String>,
    /// Container names or IDs
    #[arg(required = true)]
    pub containers: Vec<String>,
}

/// Converts a `--timeout` value from seconds to nanoseconds.
pub fn timeout_nanos(seconds: Option<i64>) -> Option<u64> {
    seconds.map(|seconds| nanos(flags::grace_period(seconds)))
}

/// Runs `orca stop`.
pub async fn stop(host: &DaemonTarget, args: StopArgs) -> Result<()> {
    let timeout = timeout_nanos(args.timeout);
    let uses_defaults = timeout.is_none() && args.signal.is_none();
    for_each_container(host, &args.containers, "stop", MAX_CONCURRENT, async |client, container| {
        let stop = StopContainerRequest { container: container.id.clone(), timeout, signal: args.signal.clone() };
        match task_of(&container) {
            // A task intent cannot carry a signal or a timeout, so first stop the container through the node API, then
            // record the intent.
            Some(task) if !uses_defaults => {
                client.node.stop_container(stop).await?;
                set_intent(client, task, IntentAction::Stop).await
            }
            Some(task) => {
                set_intent(client, task, IntentAction::Stop).await?;
                client.node.stop_container(stop).await?;
                Ok(())
            }
            None => {
                client.node.stop_container(stop).await?;
                Ok(())
            }
        }
    })
    .await
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
