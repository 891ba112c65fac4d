//! `orca builder prune`, which is also `orca buildx prune`.

use api::image::PruneBuildCacheRequest;
use clap::Args;

use super::cache::{render, resolve_filters};
use crate::client::{Client, DaemonTarget};
use crate::docker_config;
use crate::error::Result;
use crate::opts::flags;
use crate::output::{format, human, prompt};

/// Arguments of `orca builder prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Skip the confirmation
    #[arg(short, long)]
    force: bool,
    /// Provide filter values: until=TIME, id=ID, description=TEXT or type[!]=TYPE
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Keep this much of the most recently used cache
    #[arg(long, visible_alias = "reserved-space", value_name = "BYTES", value_parser = flags::bytes)]
    keep_storage: Option<u64>,
    /// Remove cache only until it is this small
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    max_used_space: Option<u64>,
    /// Remove cache only until this much disk space is free
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    min_free_space: Option<u64>,
    /// Show the details of each removed cache record
    #[arg(long)]
    verbose: bool,
}

/// Runs `orca builder prune`, which removes build cache entries.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    let mut filters = docker_config::prune_filters(&args.filter, true)?;
    // Cache entries have no labels, so `until` is the only default filter from `config.json` that applies.
    filters.retain(|filter| args.filter.contains(filter) || filter.starts_with("until="));
    let resolved = resolve_filters(&filters)?;
    if !args.force {
        prompt::confirm_pruning("build cache", "all build cache", &filters)?;
    }

    let client = Client::connect(host).await?;
    let request = PruneBuildCacheRequest {
        filters: resolved,
        keep: args.keep_storage,
        max_used: args.max_used_space.unwrap_or_default(),
        min_free: args.min_free_space.unwrap_or_default(),
    };
    let entries = client::images::prune_build_cache(&client, request).await?;

    let total: u64 = entries.iter().map(|entry| entry.size).sum();
    let mut text = render(&entries, args.verbose);
    text.push_str(&format!("Total:\t{}\n", human::total_size(total)));
    format::write(&text)
}
