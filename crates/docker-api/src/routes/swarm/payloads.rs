//! `/secrets` and `/configs`, which differ only in their types.

use axum::http::StatusCode;
use axum::response::Response;
use client::secrets::{self, Kind, SecretOrConfig};
use docker_types::parse::swarm::{config_spec, secret_spec};
use docker_types::types::{SecretRequest, SwarmObjectCreated};
use futures::StreamExt;
use serde_json::Value;

use super::state::{self, rejected};
use crate::http::{Engine, Json, Name, Query, Result, json_array};

async fn all(engine: &mut Engine, kind: Kind) -> Result<Vec<SecretOrConfig>> {
    state::require_manager(engine).await?;
    Ok(secrets::list_all(engine, kind).await?)
}

pub async fn list(kind: Kind, mut engine: Engine, query: Query) -> Result<Response> {
    let filters = query.filters(secrets::FILTER_KEYS)?;
    let mut found = all(&mut engine, kind).await?;
    found.retain(|it| it.matches(&filters));
    Ok(json_array(futures::stream::iter(found).filter_map(move |listed| describe(engine.clone(), kind, listed))))
}

/// Returns the object of a list, which in Docker includes a config's data, or `None` if it was removed meanwhile.
async fn describe(mut engine: Engine, kind: Kind, listed: SecretOrConfig) -> Option<Result<Value>> {
    let found = secrets::with_data(&mut engine, kind, listed).await.transpose()?;
    Some(found.map(|it| it.inspect).map_err(Into::into))
}

pub async fn inspect(kind: Kind, mut engine: Engine, Name(name): Name) -> Result<Json<Value>> {
    state::require_manager(&mut engine).await?;
    let found = secrets::list_named(&mut engine, kind, std::slice::from_ref(&name)).await?;
    Ok(Json(secrets::find(kind, &found, &name)?.inspect.clone()))
}

pub async fn create(
    kind: Kind,
    mut engine: Engine,
    Json(given): Json<SecretRequest>,
) -> Result<(StatusCode, Json<SwarmObjectCreated>)> {
    state::require_manager(&mut engine).await?;
    let id = match kind {
        Kind::Secret => secrets::create_secret(&mut engine, secret_spec(given)?).await.map_err(rejected)?,
        Kind::Config => secrets::create_config(&mut engine, config_spec(given)?).await.map_err(rejected)?,
    };
    Ok((StatusCode::CREATED, Json(SwarmObjectCreated { id, warnings: Vec::new() })))
}

pub async fn update_secret(
    mut engine: Engine,
    Name(name): Name,
    query: Query,
    body: Json<SecretRequest>,
) -> Result<()> {
    let secret = secrets::find(Kind::Secret, &all(&mut engine, Kind::Secret).await?, &name)?.id.clone();
    let spec = secret_spec(body.0)?;
    let version = state::expected_version(&query, "secret")?;
    secrets::update_secret(&mut engine, secret, version, spec).await.map_err(rejected)
}

pub async fn update_config(
    mut engine: Engine,
    Name(name): Name,
    query: Query,
    body: Json<SecretRequest>,
) -> Result<()> {
    let config = secrets::find(Kind::Config, &all(&mut engine, Kind::Config).await?, &name)?.id.clone();
    let spec = config_spec(body.0)?;
    let version = state::expected_version(&query, "config")?;
    secrets::update_config(&mut engine, config, version, spec).await.map_err(rejected)
}

pub async fn remove(kind: Kind, mut engine: Engine, Name(name): Name) -> Result<StatusCode> {
    let all = all(&mut engine, kind).await?;
    secrets::remove(&mut engine, kind, &all, &name).await.map_err(rejected)?;
    Ok(StatusCode::NO_CONTENT)
}
