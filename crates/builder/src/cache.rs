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
    let rules = Filter::parse_all(&request.filters)?;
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

/// A condition on build cache entries.
pub enum Filter {
    Until(i64),
    Id(String),
    Description(String),
    Kind(String),
    OtherKind(String),
}

impl Filter {
    /// Parses `KEY=VALUE` conditions.
    pub fn parse_all(filters: &[String]) -> Result<Vec<Filter>, Status> {
        let parse = |filter: &String| match filter.split_once('=').unwrap_or((filter, "")) {
            ("until", value) => match model::time_spec::parse_unix(value) {
                Ok(time) => Ok(Filter::Until(time.unix_seconds())),
                Err(error) => Err(format!("invalid filter {filter:?}: {error}")),
            },
            ("id", value) => Ok(Filter::Id(value.to_owned())),
            ("description", value) => Ok(Filter::Description(value.to_owned())),
            ("type", value) => Ok(Filter::Kind(value.to_owned())),
            ("type!", value) => Ok(Filter::OtherKind(value.to_owned())),
            (key, _) => Err(format!("invalid filter {key:?}: use until, id, description or type")),
        };
        filters.iter().map(parse).collect::<Result<_, String>>().map_err(Status::invalid_argument)
    }

    /// Returns whether `entry` satisfies the condition.
    pub fn matches(&self, entry: &wire::BuildCacheEntry) -> bool {
        match self {
            Filter::Until(time) => entry.used_at < *time,
            Filter::Id(id) => entry.id.starts_with(id.as_str()),
            Filter::Description(text) => entry.description.contains(text.as_str()),
            Filter::Kind(kind) => docker_types::convert::build_cache_kind(entry) == kind,
            Filter::OtherKind(kind) => docker_types::convert::build_cache_kind(entry) != kind,
        }
    }
}
