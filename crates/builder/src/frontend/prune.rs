//! `POST /build/prune`, and the conversion of Docker's and BuildKit's cache filters.

use api::image::PruneBuildCacheRequest;
use docker_api::http::{ApiError, Engine, Json, Query, Result};
use jiff::tz::TimeZone;
use model::{Timestamp, time_spec};
use serde::Serialize;
use tonic::Status;

/// The response of `POST /build/prune`.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PruneReport {
    caches_deleted: Vec<String>,
    space_reclaimed: u64,
}

/// Prunes the build cache. `all` has no effect, because the cache has no internal records.
pub async fn prune(engine: Engine, query: Query) -> Result<Json<PruneReport>> {
    let given = query.filters(&["until", "unused-for", "id", "description", "type", "label", "label!"])?;
    let mut filters = Vec::new();
    for (key, value) in given.pairs() {
        match key {
            "until" | "unused-for" => {
                let time = time_spec::parse(value, agent::clock::wall(), &TimeZone::UTC);
                filters.push(until(
                    time.map_err(|error| ApiError::bad_request(format!("invalid filter {key}: {error}")))?,
                ));
            }
            // `docker system prune` passes label filters on. Cache entries have no labels.
            "label" => return Ok(Json(PruneReport::default())),
            "label!" => {}
            _ => filters.push(format!("{key}={value}")),
        }
    }

    let bytes = |key| query.number::<u64>(key).map(Option::unwrap_or_default);
    let reserved = bytes("keep-storage")?.max(bytes("reserved-space")?);
    let request = PruneBuildCacheRequest {
        filters,
        keep: (reserved > 0).then_some(reserved),
        max_used: bytes("max-used-space")?,
        min_free: bytes("min-free-space")?,
    };
    let entries = client::images::prune_build_cache(&engine, request).await?;
    let space_reclaimed = entries.iter().map(|entry| entry.size).sum();
    Ok(Json(PruneReport { caches_deleted: entries.into_iter().map(|entry| entry.id).collect(), space_reclaimed }))
}

/// Converts a filter in containerd's syntax, such as `id~=abc,type==regular`, and a minimum age.
pub fn from_buildkit(alternatives: &[String], unused_nanos: i64) -> Result<Vec<String>, Status> {
    if alternatives.len() > 1 {
        return Err(Status::invalid_argument("alternative filters are not supported: send one request for each"));
    }
    let conditions = alternatives.iter().flat_map(|filter| filter.split(',')).filter(|text| !text.is_empty());
    let convert = |text: &str| match text.split_once("==").or_else(|| text.split_once("~=")) {
        Some((key, value)) => Ok(format!("{key}={value}")),
        None if text.contains("!=") => Ok(text.to_owned()),
        None => Err(Status::invalid_argument(format!("invalid filter {text:?}: expected KEY=VALUE"))),
    };
    let age = (unused_nanos > 0).then(|| Ok(until(Timestamp((agent::clock::wall().0 - unused_nanos).max(0)))));
    conditions.map(convert).chain(age).collect()
}

fn until(time: Timestamp) -> String {
    format!("until={}", time_spec::format_unix(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buildkit_filters_are_converted_or_rejected() {
        assert_eq!(from_buildkit(&["id~=a,type==regular".into()], 0).unwrap(), ["id=a", "type=regular"]);
        assert!(from_buildkit(&[String::new()], 0).unwrap().is_empty());
        assert_eq!(from_buildkit(&["type!=regular".into()], 0).unwrap(), ["type!=regular"]);
        assert!(from_buildkit(&["shared".into()], 0).is_err());
    }
}
