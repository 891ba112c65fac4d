//! The routes that query a registry without transferring an image.

use api::image::{ImagePlatform, InspectDistributionRequest, InspectDistributionResponse, SearchRequest, SearchResult};
use axum::http::HeaderMap;
use client::images::SearchFilter;
use docker_types::types::{AuthResponse, DistributionInspect, ImageSearchResponseItem, OciDescriptor, OciPlatform};

use crate::http::{ApiError, Engine, Json, Name, Query, Result};
use crate::registry_auth::{self, AuthConfig};

/// Docker's default and maximum number of search results.
const DEFAULT_RESULTS: u32 = 25;
const MAX_RESULTS: u32 = 100;

pub async fn search(
    mut engine: Engine,
    query: Query,
    headers: HeaderMap,
) -> Result<Json<Vec<ImageSearchResponseItem>>> {
    let filter = SearchFilter::new(&query.filters(SearchFilter::KEYS)?)?;
    let limit = query.number::<u32>("limit")?.filter(|limit| *limit != 0).unwrap_or(DEFAULT_RESULTS);
    if limit > MAX_RESULTS {
        return Err(ApiError::bad_request(format!("limit {limit} is outside the range of [1, {MAX_RESULTS}]")));
    }

    let term = query.get("term").ok_or_else(|| ApiError::bad_request("a search needs the parameter term"))?.into();
    let request = SearchRequest { term, limit, credentials: registry_auth::from_headers(&headers) };
    let mut results = engine.images.search(request).await?.into_inner().results;
    results.retain(|result| filter.matches(result.is_official, result.star_count));
    let item = |SearchResult { name, description, star_count, is_official }| ImageSearchResponseItem {
        star_count,
        is_official,
        name,
        is_automated: false,
        description,
    };
    Ok(Json(results.into_iter().map(item).collect()))
}

pub async fn inspect(
    mut engine: Engine,
    Name(reference): Name,
    headers: HeaderMap,
) -> Result<Json<DistributionInspect>> {
    let request = InspectDistributionRequest { reference, credentials: registry_auth::from_headers(&headers) };
    let InspectDistributionResponse { media_type, digest, size, platforms } =
        engine.images.inspect_distribution(request).await?.into_inner();
    let platform = |ImagePlatform { os, architecture, variant }| OciPlatform { architecture, os, variant };
    Ok(Json(DistributionInspect {
        descriptor: OciDescriptor { media_type, digest, size },
        platforms: platforms.into_iter().map(platform).collect(),
    }))
}

pub async fn login(engine: Engine, Json(auth): Json<AuthConfig>) -> Result<Json<AuthResponse>> {
    let registry = oci::reference::registry_host(auth.server_address())
        .ok_or_else(|| ApiError::bad_request("invalid serveraddress: expected HOST[:PORT] or the URL of a registry"))?;
    let identity_token = client::images::login(&engine, registry, auth.credentials()).await?.unwrap_or_default();
    Ok(Json(AuthResponse { identity_token, status: "Login Succeeded".into() }))
}
