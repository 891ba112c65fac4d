//! Removes containers and links.

use axum::http::StatusCode;
use client::containers::{self, PruneFilter, compose_owned};
use docker_types::types::ContainerPruneResponse;

use super::uninterrupted;
use crate::http::{Engine, Json, Name, Query, Result};
use crate::routes::prune_filters;

pub async fn remove(mut engine: Engine, Name(name): Name, query: Query) -> Result<StatusCode> {
    if query.flag("link") {
        containers::remove_link(&engine, name).await?;
        return Ok(StatusCode::NO_CONTENT);
    }

    let force = query.flag("force");
    let volumes = query.flag("v");
    let container = containers::inspect(&mut engine, &name).await?;

    uninterrupted(async move {
        let removed = compose_owned::remove(&mut engine, vec![&container], force, volumes).await?;
        if removed.is_empty() {
            containers::remove(&engine, container.id, force, volumes).await?;
        }
        Ok(())
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn prune(mut engine: Engine, query: Query) -> Result<Json<ContainerPruneResponse>> {
    let filters = prune_filters::parse(&query, &["until", "label", "label!"])?;
    let criteria = PruneFilter::parse(&prune_filters::resolve(&filters)?)?;
    let pruned = containers::prune(&mut engine, &criteria).await?;
    for warning in &pruned.warnings {
        tracing::warn!("container prune: {warning}");
    }
    let containers_deleted = Some(pruned.removed).filter(|ids| !ids.is_empty());
    Ok(Json(ContainerPruneResponse { containers_deleted, space_reclaimed: pruned.reclaimed }))
}
