//! The routes for the swarm and its nodes, services, tasks, secrets and configs.

mod cluster;
mod image;
mod membership;
mod nodes;
mod payloads;
mod services;
mod state;
mod tasks;

use payloads::{configs, secrets};
pub(super) use state::{find_service, find_task, require_manager};

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
        .route("GET /swarm", cluster::inspect)
        .route("POST /swarm/init", membership::init)
        .route("POST /swarm/join", membership::join)
        .route("POST /swarm/leave", membership::leave)
        .route("POST /swarm/unlock", membership::unlock)
        .route("POST /swarm/update", cluster::update)
        .route("GET /swarm/unlockkey", cluster::unlock_key)
        .route("GET /nodes", nodes::list)
        .route("GET /nodes/{name}", nodes::inspect)
        .route("POST /nodes/{name}/update", nodes::update)
        .route("DELETE /nodes/{name}", nodes::remove)
        .route("GET /services", services::list)
        .route("POST /services/create", services::create)
        .route("GET /services/{name}", services::inspect)
        .route("POST /services/{name}/update", services::update)
        .route("DELETE /services/{name}", services::remove)
        .route("GET /tasks", tasks::list)
        .route("GET /tasks/{name}", tasks::inspect)
        .route("GET /secrets", secrets::list)
        .route("POST /secrets/create", secrets::create)
        .route("GET /secrets/{name}", secrets::inspect)
        .route("POST /secrets/{name}/update", secrets::update)
        .route("DELETE /secrets/{name}", secrets::remove)
        .route("GET /configs", configs::list)
        .route("POST /configs/create", configs::create)
        .route("GET /configs/{name}", configs::inspect)
        .route("POST /configs/{name}/update", configs::update)
        .route("DELETE /configs/{name}", configs::remove)
}
