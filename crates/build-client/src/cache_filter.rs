//! Selects entries of the build cache.

use api::image as wire;
use tonic::Status;

/// A condition on build cache entries.
pub enum CacheFilter {
    Until(i64),
    Id(String),
    Description(String),
    Kind(String),
    OtherKind(String),
}

impl CacheFilter {
    /// Parses `KEY=VALUE` conditions.
    pub fn parse_all(filters: &[String]) -> Result<Vec<CacheFilter>, Status> {
        let parse = |filter: &String| match filter.split_once('=').unwrap_or((filter, "")) {
            ("until", value) => match model::time_spec::parse_unix(value) {
                Ok(time) => Ok(CacheFilter::Until(time.unix_seconds())),
                Err(error) => Err(format!("invalid filter {filter:?}: {error}")),
            },
            ("id", value) => Ok(CacheFilter::Id(value.to_owned())),
            ("description", value) => Ok(CacheFilter::Description(value.to_owned())),
            ("type", value) => Ok(CacheFilter::Kind(value.to_owned())),
            ("type!", value) => Ok(CacheFilter::OtherKind(value.to_owned())),
            (key, _) => Err(format!("invalid filter {key:?}: use until, id, description or type")),
        };
        filters.iter().map(parse).collect::<Result<_, String>>().map_err(Status::invalid_argument)
    }

    /// Returns whether `entry` satisfies the condition.
    pub fn matches(&self, entry: &wire::BuildCacheEntry) -> bool {
        match self {
            CacheFilter::Until(time) => entry.used_at < *time,
            CacheFilter::Id(id) => entry.id.starts_with(id.as_str()),
            CacheFilter::Description(text) => entry.description.contains(text.as_str()),
            CacheFilter::Kind(kind) => docker_types::convert::build_cache_kind(entry) == kind,
            CacheFilter::OtherKind(kind) => docker_types::convert::build_cache_kind(entry) != kind,
        }
    }
}
