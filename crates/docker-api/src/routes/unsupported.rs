//! The routes for features that Orca does not have.

use crate::http::{ApiError, Json, Name, Query, Result, Routes};

const PLUGINS: [&str; 9] = [
    "GET /plugins/privileges",
    "POST /plugins/create",
    "POST /plugins/pull",
    "POST /plugins/{name}/enable",
    "POST /plugins/{name}/disable",
    "POST /plugins/{name}/upgrade",
    "POST /plugins/{name}/push",
    "POST /plugins/{name}/set",
    "DELETE /plugins/{name}",
];
const CHECKPOINTS: [&str; 3] = [
    "GET /containers/{name}/checkpoints",
    "POST /containers/{name}/checkpoints",
    "DELETE /containers/{name}/checkpoints/{name}",
];

pub fn routes(routes: Routes) -> Routes {
    let routes = routes.route("GET /plugins", list_plugins).route("GET /plugins/{name}/json", inspect_plugin);
    let routes = PLUGINS.into_iter().fold(routes, |routes, route| routes.route(route, plugins));
    CHECKPOINTS.into_iter().fold(routes, |routes, route| routes.route(route, checkpoints))
}

async fn list_plugins(query: Query) -> Result<Json<Vec<()>>> {
    query.filters(&["capability", "enabled"])?;
    Ok(Json(Vec::new()))
}

async fn inspect_plugin(Name(name): Name) -> ApiError {
    ApiError::not_found(format!("plugin {name:?} not found: Orca does not support managed plugins"))
}

async fn plugins() -> ApiError {
    ApiError::not_implemented(format!("managed plugins are not supported: for volumes, {}", model::PLUGIN_ADVICE))
}

async fn checkpoints() -> ApiError {
    ApiError::not_implemented("checkpoints are not supported: Orca cannot save and restore the memory of a process")
}
