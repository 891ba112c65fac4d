//! Lists and prunes the build cache.

use agent::Node;
use agent::offload::blocking;
use api::image as wire;
use build_client::CacheFilter;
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
    let rules = CacheFilter::parse_all(&request.filters)?;
    let store = node.images.clone();
    let pruned = blocking("pruning the build cache", move || {
        let max_used = (request.max_used > 0).then_some(request.max_used);
        let fitting = (request.min_free > 0).then(|| store.cache_size_leaving(request.min_free)).transpose()?;
        let keep = max_used.into_iter().chain(fitting).min().max(request.keep);

        let kept = keep.map(|keep| store.recent_cache(keep)).transpose()?.unwrap_or_default();
        Ok(store.prune_cache(|own| !kept.contains(&own.key) && rules.iter().all(|rule| rule.matches(&entry(own))))?)
    });
    Ok(wire::ListBuildCacheResponse { entries: pruned.await?.iter().map(entry).collect() })
}
