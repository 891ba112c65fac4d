//! `orca builder prune`, which is also `orca buildx prune`.

use clap::Args;

use super::cache::table;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::opts::flags;
use crate::output::{format, human, terminal};
use crate::{clock, docker_config};

/// Arguments of `orca builder prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Provide filter values: until=TIME, id=ID, description=TEXT or type=TYPE
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Amount of disk space to keep for the most recently used cache
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    keep_storage: Option<u64>,
}

/// Runs `orca builder prune`, which removes build cache entries.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    let mut filters = docker_config::prune_filters(&args.filter, true)?;
    // Cache entries have no labels, so `until` is the only default filter from `config.json` that applies.
    filters.retain(|filter| args.filter.contains(filter) || filter.starts_with("until="));
    let resolved = clock::resolve_until(&filters)?;
    if !args.force {
        terminal::confirm_pruning("build cache", "all build cache", &filters)?;
    }

    let client = Client::connect(host).await?;
    let entries = client::images::prune_build_cache(&client, resolved, args.keep_storage).await?;
    let total: u64 = entries.iter().map(|entry| entry.size).sum();
    let mut text = table(&entries).render();
    text.push_str(&format!("Total:\t{}\n", human::total_size(total)));
    format::write(&text)
}
