//! `/tasks`.

use std::collections::BTreeMap;

use api::control::ListTasksRequest;
use axum::response::Response;
use client::tasks::TaskFilter;
use docker_types::round_trip::TaskTemplates;
use docker_types::{convert, select};
use model::{Service, ServiceId};
use serde_json::Value;

use super::state;
use crate::http::{Engine, Json, Name, Query, Result, json_array};

pub async fn list(mut engine: Engine, query: Query) -> Result<Response> {
    let filters = query.filters(TaskFilter::KEYS)?;
    let names = filters.values("service").map(str::to_owned).collect();
    let mut services = state::services_named(&mut engine, names).await?;
    let filter = TaskFilter::resolve(&mut engine, filters, &services).await?;
    services.retain(|service| filter.matches_service(service));
    let request = ListTasksRequest {
        services: services.iter().map(|service| service.id.to_string()).collect(),
        nodes: filter.nodes.iter().map(ToString::to_string).collect(),
        ..Default::default()
    };

    // An empty list would select every task.
    let tasks = if services.is_empty() { Vec::new() } else { state::tasks(&mut engine, request).await? };
    let networks = state::networks(&mut engine).await?;
    let services: BTreeMap<ServiceId, Service> = services.into_iter().map(|service| (service.id, service)).collect();
    let now = client::clock::now();
    let mut templates = TaskTemplates::new(engine.caller().role);
    let mut describe = move |task: &model::Task| {
        let service = services.get(&task.service)?;
        // `docker stack rm` waits forever if it has counted a terminated task that then disappears.
        let is_gone = service.removing && task.status.state.is_terminal();
        let desired = convert::TaskProjection::new(task, service, now).desired;
        (filter.matches_as(task, service, desired) && !is_gone).then(|| templates.show(task, service, &networks, now))
    };
    Ok(json_array(futures::stream::iter(tasks.into_iter().filter_map(move |task| describe(&task)).map(Ok))))
}

pub async fn inspect(mut engine: Engine, Name(name): Name) -> Result<Json<Value>> {
    let task = &state::find_task(&mut engine, &name).await?;
    let services = state::services_named(&mut engine, vec![task.service.to_string()]).await?;
    let service = select::service(&services, &task.service.to_string())?;
    let networks = state::networks(&mut engine).await?;
    Ok(Json(TaskTemplates::new(engine.caller().role).show(task, service, &networks, client::clock::now())))
}
