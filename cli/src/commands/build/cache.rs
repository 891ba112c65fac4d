//! Lists, prunes and formats the entries of the local build cache, for the commands that work with it.

use api::image::{BuildCacheEntry, ListBuildCacheRequest, PruneBuildCacheRequest};
pub use docker_types::convert::build_cache_kind as kind;
use model::Timestamp;

use crate::client::Client;
use crate::clock;
use crate::error::Result;
use crate::output::table::Table;
use crate::output::{format, human};

/// Removes the build cache entries that match `filters`, prints their IDs, and returns the number of bytes reclaimed.
pub async fn prune_cache(client: &mut Client, filters: Vec<String>) -> Result<u64> {
    let request = PruneBuildCacheRequest { filters, keep: Some(0), ..PruneBuildCacheRequest::default() };
    let entries = client::images::prune_build_cache(client, request).await?;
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

/// Converts the times in `--filter` values for the daemon. `unused-for` is buildx's older name for `until`.
pub fn resolve_filters(filters: &[String]) -> Result<Vec<String>> {
    let rename = |filter: &String| {
        filter.strip_prefix("unused-for=").map_or_else(|| filter.clone(), |age| format!("until={age}"))
    };
    clock::resolve_until(&filters.iter().map(rename).collect::<Vec<_>>())
}

/// Formats the entries as a table, or with all their details.
pub fn render(entries: &[BuildCacheEntry], verbose: bool) -> String {
    if verbose { entries.iter().map(format_verbose).collect() } else { table(entries).render() }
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
