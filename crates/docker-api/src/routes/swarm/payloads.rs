//! `/secrets` and `/configs`, which differ only in their types.

use api::control;
use axum::http::StatusCode;
use client::ConflictRetries;
use docker_types::types::{self, SecretRequest, SwarmObjectCreated};
use docker_types::{convert, parse, select};

use super::state::{self, rejected};
use crate::http::{Engine, Json, Name, Query, Result};

macro_rules! handlers {
    ($all:ident, $one:ident, $object:ident, $parse:ident, $list:ident($List:ident), $create:ident($Create:ident),
     $update:ident($Update:ident), $remove:ident($Remove:ident)) => {
        pub mod $all {
            use super::*;

            async fn all(engine: &mut Engine) -> Result<Vec<model::$object>> {
                state::require_manager(engine).await?;
                state::decode(engine.control.$list(control::$List {}).await?.into_inner().$all)
            }

            async fn find(engine: &mut Engine, name: &str) -> Result<model::$object> {
                let all = all(engine).await?;
                let found = select::object(stringify!($one), &all, name, |it| (it.id.to_string(), &it.spec.name[..]))?;
                Ok(found.clone())
            }

            pub async fn list(mut engine: Engine, query: Query) -> Result<Json<Vec<types::$object>>> {
                let filters = query.filters(&["id", "label", "name", "names"])?;
                let mut found = all(&mut engine).await?;
                found.retain(|it| {
                    filters.any("id", |wanted| it.id.to_string().starts_with(wanted))
                        && filters.any("name", |wanted| it.spec.name.starts_with(wanted))
                        && filters.any("names", |wanted| it.spec.name == wanted)
                        && filters.matches_labels(&it.spec.labels)
                });
                Ok(Json(found.iter().map(convert::$one).collect()))
            }

            pub async fn inspect(mut engine: Engine, Name(name): Name) -> Result<Json<types::$object>> {
                Ok(Json(convert::$one(&find(&mut engine, &name).await?)))
            }

            pub async fn create(
                mut engine: Engine,
                Json(given): Json<SecretRequest>,
            ) -> Result<(StatusCode, Json<SwarmObjectCreated>)> {
                state::require_manager(&mut engine).await?;
                let spec = Some(parse::swarm::$parse(given)?.into());
                let id = engine.control.$create(control::$Create { spec }).await.map_err(rejected)?.into_inner().id;
                Ok((StatusCode::CREATED, Json(SwarmObjectCreated { id, warnings: Vec::new() })))
            }

            pub async fn update(
                mut engine: Engine,
                Name(name): Name,
                query: Query,
                Json(given): Json<SecretRequest>,
            ) -> Result<()> {
                let request = control::$Update {
                    $one: find(&mut engine, &name).await?.id.to_string(),
                    spec: Some(parse::swarm::$parse(given)?.into()),
                    expected_version: state::expected_version(&query, stringify!($one))?,
                };
                engine.control.$update(request).await.map(drop).map_err(rejected)
            }

            pub async fn remove(mut engine: Engine, Name(name): Name) -> Result<StatusCode> {
                let mut retries = ConflictRetries::default();
                loop {
                    let found = find(&mut engine, &name).await?;
                    let request = control::$Remove { $one: found.id.to_string(), expected_version: found.meta.version };
                    match engine.control.$remove(request).await {
                        Err(status) if retries.should_retry(&status) => {}
                        result => return result.map(|_| StatusCode::NO_CONTENT).map_err(rejected),
                    }
                }
            }
        }
    };
}

handlers!(
    secrets,
    secret,
    Secret,
    secret_spec,
    list_secrets(ListSecretsRequest),
    create_secret(CreateSecretRequest),
    update_secret(UpdateSecretRequest),
    remove_secret(RemoveSecretRequest)
);

handlers!(
    configs,
    config,
    Config,
    config_spec,
    list_configs(ListConfigsRequest),
    create_config(CreateConfigRequest),
    update_config(UpdateConfigRequest),
    remove_config(RemoveConfigRequest)
);
