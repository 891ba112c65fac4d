//! Validates the filters of prunes before anything is deleted.

use client::clock;
use docker_types::filters::Filters;
use model::time_spec::TimeZone;

use crate::http::{ApiError, Query, Result};

/// Parses the filters. Only labels may have several values: for other keys, it is unclear which value the client meant.
pub fn parse(query: &Query, keys: &[&str]) -> Result<Filters> {
    let filters = query.filters(keys)?;
    match keys.iter().find(|key| !key.starts_with("label") && filters.values(key).count() > 1) {
        Some(key) => Err(ApiError::bad_request(format!("more than one {key} filter specified"))),
        None => Ok(filters),
    }
}

/// Returns the filters as `KEY=VALUE`, with `until` in Unix seconds.
pub fn resolve(filters: &Filters) -> Result<Vec<String>> {
    let now = clock::now();
    let zone = TimeZone::system();
    let resolve = |text: String| {
        model::filter::resolve_until(&text, now, &zone)
            .map_err(|error| ApiError::bad_request(format!("invalid filter '{text}': {error}")))
    };
    filters.pairs().map(|(key, value)| resolve(format!("{key}={value}"))).collect()
}
