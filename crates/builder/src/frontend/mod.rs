//! Builds over the Docker Engine API: `POST /build`, and the protocols of BuildKit without LLB.
//!
//! Both become calls of the `Build` RPC, made with the caller's identity.
//!
//! - `rest`, `query`, `classic`: `POST /build`, its parameters and its output
//! - `upgrade`, `control`, `gateway`, `status`, `llb`: BuildKit's services and their messages
//! - `session`: the services that a BuildKit client offers in return
//! - `options`, `inputs`, `job`, `export`: one build, from its options to its outputs
//! - `prune`: the build cache
//! - `state`, `table`: what separate requests share

mod classic;
mod control;
mod export;
mod gateway;
mod inputs;
mod job;
mod llb;
mod options;
mod proto;
mod prune;
mod query;
mod rest;
mod session;
mod state;
mod status;
mod table;
mod transfer;
mod upgrade;

use std::sync::Arc;

use docker_api::http::Routes;

/// Adds the Engine API's routes for builds. `registries` is the node's client, which fetches the inputs of deployers.
pub fn routes(routes: Routes, registries: registry::Registries) -> Routes {
    routes
        .with(Arc::new(state::State::new(registries)))
        .route("POST /build", rest::build)
        .route("POST /build/cancel", rest::cancel)
        .route("POST /build/prune", prune::prune)
        .route("POST /grpc", upgrade::grpc)
        .route("POST /session", upgrade::session)
}
