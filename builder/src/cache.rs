//! Lists and prunes the build cache.

use agent::Node;
use agent::offload::blocking;
use api::image as wire;
use image::store::CacheEntry;
use tonic::Status;

fn entry(entry: &CacheEntry) -> wire::BuildCacheEntry {
    wire::BuildCacheEntry {
        id: entry.key.hex(),
        description: entry.record.description.clone(),
        size: entry.size,
        created_at: entry.record.created,
        used_at: entry.last_used,
        mount: entry.record.is_mount(),
    }
}

pub async fn list_build_cache(
    node: &Node,
    _request: wire::ListBuildCacheRequest,
) -> Result<wire::ListBuildCacheResponse, Status> {
    let store = node.images.clone();
    let entries = blocking("listing the build cache", move || Ok(store.cache_entries()?)).await?;
    Ok(wire::ListBuildCacheResponse { entries: entries.iter().map(entry).collect() })
}

pub async fn prune_build_cache(
    node: &Node,
    request: wire::PruneBuildCacheRequest,
) -> Result<wire::ListBuildCacheResponse, Status> {
    let mut rules = Vec::new();
    for filter in &request.filters {
        let (key, value) = filter.split_once('=').unwrap_or((filter, ""));
        rules.push(match key {
            "until" => {
                let time = model::time_spec::parse_unix(value)
                    .map_err(|error| Status::invalid_argument(format!("invalid filter {filter:?}: {error}")))?;
                PruneFilter::Until(time.unix_seconds())
            }
            "id" => PruneFilter::Id(value.to_owned()),
            "description" => PruneFilter::Description(value.to_owned()),
            _ => {
                return Err(Status::invalid_argument(format!("invalid filter {key:?}: use until, id or description")));
            }
        });
    }
    let store = node.images.clone();
    let pruned = blocking("pruning the build cache", move || {
        let kept = request.keep.map(|keep| store.recent_cache(keep)).transpose()?.unwrap_or_default();
        Ok(store.prune_cache(|entry| !kept.contains(&entry.key) && rules.iter().all(|rule| rule.matches(entry)))?)
    });
    Ok(wire::ListBuildCacheResponse { entries: pruned.await?.iter().map(entry).collect() })
}

/// A filter for pruning the build cache.
enum PruneFilter {
    Until(i64),
    Id(String),
    Description(String),
}

impl PruneFilter {
    fn matches(&self, entry: &CacheEntry) -> bool {
        match self {
            PruneFilter::Until(time) => entry.last_used < *time,
            PruneFilter::Id(id) => entry.key.hex().starts_with(id.as_str()),
            PruneFilter::Description(text) => entry.record.description.contains(text.as_str()),
        }
    }
}
