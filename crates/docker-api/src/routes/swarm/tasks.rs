//! `/tasks`.

use std::collections::{BTreeMap, BTreeSet};

use api::control::ListTasksRequest;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use docker_types::filters::Filters;
use docker_types::types::Task;
use docker_types::{convert, select};
use futures::StreamExt;
use model::{NodeId, Service, ServiceId, TaskState};

use super::state;
use crate::http::{ApiError, Engine, Json, Name, Query, Result};

const FILTERS: [&str; 8] = ["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];

pub async fn list(mut engine: Engine, query: Query) -> Result<Response> {
    let filters = query.filters(&FILTERS)?;
    let desired = filters.values("desired-state").map(task_state).collect::<Result<Vec<_>>>()?;
    let names = filters.values("service").map(str::to_owned).collect();
    let services = selected_services(state::services_named(&mut engine, names).await?, &filters)?;
    let nodes = selected_nodes(&mut engine, &filters).await?;
    let request = ListTasksRequest {
        services: services.iter().map(|service| service.id.to_string()).collect(),
        nodes: nodes.iter().map(ToString::to_string).collect(),
        ..Default::default()
    };

    // An empty list would select every task.
    let tasks = if services.is_empty() { Vec::new() } else { state::tasks(&mut engine, request).await? };
    let networks = state::networks(&mut engine).await?;
    let services: BTreeMap<ServiceId, Service> = services.into_iter().map(|service| (service.id, service)).collect();
    let describe = move |task: &model::Task| {
        let service = services.get(&task.service)?;
        // `docker stack rm` waits forever if it has counted a terminated task that then disappears.
        let is_gone = service.removing && task.status.state.is_terminal();
        let matches = filters.any("id", |wanted| task.id.to_string().starts_with(wanted))
            && filters.any("name", |wanted| task.name.starts_with(wanted) || service.spec.name.starts_with(wanted))
            && filters.any("runtime", |wanted| matches!(wanted, "" | "container"))
            && filters.any("_up-to-date", |_| task.spec_version == service.spec_version)
            && (desired.is_empty() || desired.contains(&convert::desired_state(task, service)))
            && (nodes.is_empty() || task.node.or(task.pinned_node).is_some_and(|node| nodes.contains(&node)));
        (matches && !is_gone).then(|| convert::swarm_task(task, service, &networks))
    };
    Ok(json_array(tasks.into_iter().filter_map(move |task| describe(&task))))
}

/// Encodes `tasks` while the client reads them, because the array can have hundreds of megabytes.
fn json_array(tasks: impl Iterator<Item = Task> + Send + 'static) -> Response {
    let batches = futures::stream::iter(tasks.enumerate()).chunks(128).then(|batch| async move {
        tokio::task::yield_now().await;
        let mut bytes = Vec::new();
        for (index, task) in batch {
            bytes.extend((index > 0).then_some(b','));
            serde_json::to_writer(&mut bytes, &task)?;
        }
        Ok::<_, serde_json::Error>(bytes)
    });

    let text = |text: &str| futures::stream::iter([Ok(text.as_bytes().to_vec())]);
    let body = Body::from_stream(text("[").chain(batches).chain(text("]\n")));
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

pub async fn inspect(mut engine: Engine, Name(name): Name) -> Result<Json<Task>> {
    let task = &state::find_task(&mut engine, &name).await?;
    let services = state::services_named(&mut engine, vec![task.service.to_string()]).await?;
    let service = select::service(&services, &task.service.to_string())?;
    Ok(Json(convert::swarm_task(task, service, &state::networks(&mut engine).await?)))
}

fn task_state(name: &str) -> Result<TaskState> {
    let found = TaskState::ALL.into_iter().find(|state| state.to_string().eq_ignore_ascii_case(name));
    found.ok_or_else(|| ApiError::bad_request(format!("Invalid desired-state filter: '{name}'")))
}

/// Applies the filters `service` and `label`. As in Swarm, a task matches by the labels of its service.
fn selected_services(mut services: Vec<Service>, filters: &Filters) -> Result<Vec<Service>> {
    let named = filters.values("service").map(|name| Ok(select::service(&services, name)?.id));
    let named = named.collect::<Result<BTreeSet<_>>>()?;
    services.retain(|it| (named.is_empty() || named.contains(&it.id)) && filters.matches_labels(&it.spec.labels));
    Ok(services)
}

async fn selected_nodes(engine: &mut Engine, filters: &Filters) -> Result<BTreeSet<NodeId>> {
    let names = filters.values("node").map(str::to_owned).collect();
    let nodes = if filters.has("node") { state::members_named(engine, names).await?.nodes } else { Vec::new() };
    filters.values("node").map(|name| Ok(select::node(&nodes, name)?.id)).collect()
}
