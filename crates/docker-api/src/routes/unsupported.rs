//! The routes for features that Orca does not have.

use crate::http::{ApiError, Routes};

const PLUGINS: [&str; 11] = [
    "GET /plugins",
    "GET /plugins/privileges",
    "GET /plugins/{name}/json",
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
    let routes = PLUGINS.into_iter().fold(routes, |routes, route| routes.route(route, plugins));
    CHECKPOINTS.into_iter().fold(routes, |routes, route| routes.route(route, checkpoints))
}

/// `docker inspect NAME` tries every kind of object, and skips a kind only if its error contains "not supported".
async fn plugins() -> ApiError {
    ApiError::not_implemented("plugins are not supported: use Orca's built-in volume, network and logging drivers")
}

async fn checkpoints() -> ApiError {
    ApiError::not_implemented("checkpoints are not supported: Orca cannot save and restore the memory of a process")
}
