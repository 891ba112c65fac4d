//! The routes for the swarm and its nodes, services, tasks, secrets and configs.

mod cluster;
mod image;
mod membership;
mod nodes;
mod payloads;
mod services;
mod state;
mod tasks;

use client::secrets::Kind;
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
        .route("GET /secrets", |engine, query| payloads::list(Kind::Secret, engine, query))
        .route("POST /secrets/create", |engine, body| payloads::create(Kind::Secret, engine, body))
        .route("GET /secrets/{name}", |engine, name| payloads::inspect(Kind::Secret, engine, name))
        .route("POST /secrets/{name}/update", payloads::update_secret)
        .route("DELETE /secrets/{name}", |engine, name| payloads::remove(Kind::Secret, engine, name))
        .route("GET /configs", |engine, query| payloads::list(Kind::Config, engine, query))
        .route("POST /configs/create", |engine, body| payloads::create(Kind::Config, engine, body))
        .route("GET /configs/{name}", |engine, name| payloads::inspect(Kind::Config, engine, name))
        .route("POST /configs/{name}/update", payloads::update_config)
        .route("DELETE /configs/{name}", |engine, name| payloads::remove(Kind::Config, engine, name))
}
