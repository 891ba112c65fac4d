//! Build cache commands: `orca builder prune` and `orca buildx du`.

use api::image::{BuildCacheEntry, ListBuildCacheRequest, PruneBuildCacheRequest};
use clap::Args;
use model::Timestamp;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::opts::flags;
use crate::output::table::Table;
use crate::output::{format, human, terminal};
use crate::{clock, docker_config};

/// Arguments of `orca builder prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Provide filter values: until=TIME, id=ID or description=TEXT
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Amount of disk space to keep for the most recently used cache
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    keep_storage: Option<u64>,
}

/// Arguments of `orca buildx du`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// Show the details of each cache record
    #[arg(long)]
    verbose: bool,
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
    let mut client = Client::connect(host).await?;
    let request = PruneBuildCacheRequest { filters: resolved, keep: args.keep_storage };
    let entries = client.builder.prune_build_cache(request).await?.into_inner().entries;
    let total: u64 = entries.iter().map(|entry| entry.size).sum();
    let mut text = table(&entries).render();
    text.push_str(&format!("Total:\t{}\n", human::total_size(total)));
    format::write(&text)
}

/// Removes the build cache entries that match `filters`, prints their IDs, and returns the number of bytes reclaimed.
pub async fn prune_cache(client: &mut Client, filters: Vec<String>) -> Result<u64> {
    let request = PruneBuildCacheRequest { filters, keep: Some(0) };
    let entries = client.builder.prune_build_cache(request).await?.into_inner().entries;
    let ids: Vec<String> = entries.iter().map(|entry| entry.id.clone()).collect();
    format::write(&format::deleted("build cache objects", &ids))?;
    Ok(entries.iter().map(|entry| entry.size).sum())
}

/// Prints the disk usage of the build cache.
pub async fn usage(host: &DaemonTarget, args: UsageArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let entries = entries(&mut client).await?;
    let total: u64 = entries.iter().map(|entry| entry.size).sum();
    let mut text = match args.verbose {
        false => table(&entries).render(),
        true => entries.iter().map(format_verbose).collect(),
    };
    text.push_str(&format!("Reclaimable:\t{0}\nTotal:\t\t{0}\n", human::total_size(total)));
    format::write(&text)
}

/// Fetches all build cache entries from the daemon.
pub async fn entries(client: &mut Client) -> Result<Vec<BuildCacheEntry>> {
    Ok(client.builder.list_build_cache(ListBuildCacheRequest {}).await?.into_inner().entries)
}

/// Returns BuildKit's type name for a cache entry.
pub fn kind(entry: &BuildCacheEntry) -> &'static str {
    if entry.mount { "exec.cachemount" } else { "regular" }
}

fn from_unix_seconds(seconds: i64) -> Timestamp {
    Timestamp(seconds.saturating_mul(1_000_000_000))
}

fn table(entries: &[BuildCacheEntry]) -> Table {
    let mut table = Table::new(&["ID", "RECLAIMABLE", "SIZE", "LAST ACCESSED"]);
    let now = clock::now();
    for entry in entries {
        let id = entry.id.chars().take(25).collect();
        table.row([id, "true".to_owned(), human::size(entry.size), human::ago(from_unix_seconds(entry.used_at), now)]);
    }
    table
}

fn format_verbose(entry: &BuildCacheEntry) -> String {
    let BuildCacheEntry { id, description, size, created_at, used_at, mount } = entry;
    let kind = kind(entry);
    format!(
        "ID:\t\t{id}\nCreated at:\t{}\nMutable:\t{mount}\nReclaimable:\ttrue\nShared:\t\tfalse\nSize:\t\t{}\nDescription:\t{description}\nLast used:\t{}\nType:\t\t{kind}\n\n",
        from_unix_seconds(*created_at).to_rfc3339(),
        human::size(*size),
        from_unix_seconds(*used_at).to_rfc3339()
    )
}
