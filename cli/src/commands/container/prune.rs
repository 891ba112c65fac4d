//! The `orca container prune` command.

use clap::Args;
use client::containers::{self, PruneFilter};

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{format, prompt};
use crate::{clock, docker_config};

/// Arguments of `orca container prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Skip the confirmation
    #[arg(short, long)]
    force: bool,
    /// Provide filter values: until=TIME, label=KEY[=VALUE], label!=KEY[=VALUE]
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
}

/// Removes stopped containers.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    let filters = docker_config::prune_filters(&args.filter, true)?;
    let criteria = PruneFilter::parse(&clock::resolve_until(&filters)?)?;
    if !args.force {
        prompt::confirm_pruning("container", "all stopped containers.", &filters)?;
    }
    let mut client = Client::connect(host).await?;
    let reclaimed = run(&mut client, &criteria).await?;
    format::print_reclaimed(reclaimed)
}

/// Removes the matching containers and prints their IDs. Returns the total size of their writable layers in bytes.
pub async fn run(client: &mut Client, criteria: &PruneFilter) -> Result<u64> {
    let pruned = containers::prune(client, criteria).await?;
    pruned.warnings.iter().for_each(|warning| eprintln!("orca: {warning}"));
    format::write(&format::deleted("Containers", &pruned.removed))?;
    Ok(pruned.reclaimed)
}
