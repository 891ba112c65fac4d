//! Lists and inspects containers.

use api::node::{InspectContainerRequest, TopContainerRequest};
use client::clock;
use client::containers::{self, FILTER_KEYS, Selection};
use docker_types::container::{ContainerInspect, container_summaries};
use docker_types::types::{ContainerSummary, ContainerTopResponse};

use crate::http::{ApiVersion, Engine, Json, Name, Query, Result};

pub async fn list(mut engine: Engine, version: ApiVersion, query: Query) -> Result<Json<Vec<ContainerSummary>>> {
    let last = query.number::<i64>("limit")?.and_then(|limit| usize::try_from(limit).ok()).filter(|limit| *limit > 0);
    let selection = Selection { all: query.flag("all"), last, filters: query.filters(FILTER_KEYS)? };
    selection.check()?;
    let mut found = containers::list(&mut engine, &selection, query.flag("size")).await?;
    containers::replace_moved_images(&mut engine, &mut found, true).await;
    let mut entries = container_summaries(found, clock::now());
    if version < ApiVersion(46) {
        entries.iter_mut().for_each(|entry| entry.host_config.annotations.clear());
    }
    if version < ApiVersion::HEALTH_IN_LIST {
        entries.iter_mut().for_each(|entry| entry.health = None);
    }
    Ok(Json(entries))
}

pub async fn inspect(
    engine: Engine,
    version: ApiVersion,
    Name(name): Name,
    query: Query,
) -> Result<Json<ContainerInspect>> {
    let (mut engine, mut container) = engine.locate(&name).await?;
    if query.flag("size") {
        let request = InspectContainerRequest { container: container.id, size: true };
        container = engine.node.inspect_container(request).await?.into_inner();
    }

    let mut inspect = containers::describe(&mut engine, &container).await?;
    if version < ApiVersion(45) {
        add_implicit_aliases(&mut inspect);
    }
    Ok(Json(inspect))
}

/// Lists the short ID and the hostname as aliases on each network that has DNS, as Docker did before version 1.45.
fn add_implicit_aliases(inspect: &mut ContainerInspect) {
    for endpoint in inspect.network_settings.networks.0.values_mut().filter(|endpoint| endpoint.dns_names.is_some()) {
        let aliases = endpoint.aliases.get_or_insert_default();
        for name in [inspect.id.chars().take(12).collect(), inspect.config.hostname.clone()] {
            if !aliases.contains(&name) {
                aliases.push(name);
            }
        }
    }
}

pub async fn top(engine: Engine, Name(name): Name, query: Query) -> Result<Json<ContainerTopResponse>> {
    let (mut engine, container) = engine.locate(&name).await?;
    let ps_args = query.get("ps_args").unwrap_or_default().split_whitespace().map(str::to_owned).collect();
    let listing =
        engine.node.top_container(TopContainerRequest { container: container.id, ps_args }).await?.into_inner();
    let processes = listing.processes.into_iter().map(|process| process.cells).collect();
    Ok(Json(ContainerTopResponse { processes, titles: listing.titles }))
}
