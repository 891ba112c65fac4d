//! `/tasks`.

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, Service, ServiceId, TaskState};

use super::state;
use crate::filters::Filters;
use crate::http::{ApiError, Engine, Json, Name, Query, Result};
use crate::types::Task;
use crate::{convert, select};

const FILTERS: [&str; 8] = ["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];

pub async fn list(mut engine: Engine, query: Query) -> Result<Json<Vec<Task>>> {
    let filters = query.filters(&FILTERS)?;
    let desired = filters.values("desired-state").map(task_state).collect::<Result<Vec<_>>>()?;
    let services = selected_services(state::all_services(&mut engine).await?, &filters)?;
    let nodes = selected_nodes(&mut engine, &filters).await?;
    let tasks = state::tasks_of(&mut engine, &services).await?;
    let networks = state::networks(&mut engine).await?;
    let services: BTreeMap<ServiceId, &Service> = services.iter().map(|service| (service.id, service)).collect();
    let describe = |task: &model::Task| {
        let service = *services.get(&task.service)?;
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
    Ok(Json(tasks.iter().filter_map(describe).collect()))
}

pub async fn inspect(mut engine: Engine, Name(name): Name) -> Result<Json<Task>> {
    let services = state::all_services(&mut engine).await?;
    let tasks = state::tasks_of(&mut engine, &services).await?;
    let task = select::task(&tasks, &name)?;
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
    let nodes = if filters.has("node") { state::members(engine).await?.nodes } else { Vec::new() };
    filters.values("node").map(|name| Ok(select::node(&nodes, name)?.id)).collect()
}
