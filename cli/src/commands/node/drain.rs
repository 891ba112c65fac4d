//! `orca node drain`.

use std::time::Duration;

use client::drain::{self, Volumes};

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::opts::flags;
use crate::output::reporter::Lines;
use crate::output::{format, progress};

/// Arguments of `orca node drain`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// First move all volumes that services use to other nodes, not only those with a standby copy
    #[arg(long)]
    move_volumes: bool,
    /// Stop waiting after this long, such as 90s or 10m (default: no limit)
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    timeout: Option<Duration>,
    /// Node ID, hostname, or self
    node: String,
}

/// Drains a node and waits for its tasks to run elsewhere.
pub async fn drain(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let node = super::fetch_one(&mut client, &args.node).await?;
    let volumes = if args.move_volumes { Volumes::All } else { Volumes::WithStandby };
    let timeout = args.timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(Duration::MAX);
    drain::drain(&client, &node, volumes, timeout, &Lines).await?;

    progress::done("Node", &node.name(), "Drained");
    format::write(&format!("{}\n", args.node))
}
