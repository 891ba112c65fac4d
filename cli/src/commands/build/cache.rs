//! Lists, prunes and formats the entries of the local build cache, for the commands that work with it.

use api::image::{BuildCacheEntry, ListBuildCacheRequest};
pub use docker_types::convert::build_cache_kind as kind;
use model::Timestamp;

use crate::client::Client;
use crate::clock;
use crate::error::Result;
use crate::output::table::Table;
use crate::output::{format, human};

/// Removes the build cache entries that match `filters`, prints their IDs, and returns the number of bytes reclaimed.
pub async fn prune_cache(client: &mut Client, filters: Vec<String>) -> Result<u64> {
    let entries = client::images::prune_build_cache(client, filters, Some(0)).await?;
    let ids: Vec<String> = entries.iter().map(|entry| entry.id.clone()).collect();
    format::write(&format::deleted("build cache objects", &ids))?;
    Ok(entries.iter().map(|entry| entry.size).sum())
}

/// Fetches all build cache entries from the daemon.
pub async fn entries(client: &mut Client) -> Result<Vec<BuildCacheEntry>> {
    Ok(client.builder.list_build_cache(ListBuildCacheRequest {}).await?.into_inner().entries)
}

/// Converts one of an entry's times to a timestamp, saturating on overflow.
pub fn from_unix_seconds(seconds: i64) -> Timestamp {
    Timestamp(seconds.saturating_mul(1_000_000_000))
}

/// Returns a table with one row for each entry.
pub fn table(entries: &[BuildCacheEntry]) -> Table {
    let mut table = Table::new(&["ID", "RECLAIMABLE", "SIZE", "LAST ACCESSED"]);
    let now = clock::now();
    for entry in entries {
        let id = entry.id.chars().take(25).collect();
        table.row([id, "true".to_owned(), human::size(entry.size), human::ago(from_unix_seconds(entry.used_at), now)]);
    }
    table
}
