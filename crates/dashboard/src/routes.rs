//! The paths of the API. Only requests from a signed-in browser reach them.

use std::collections::BTreeSet;

use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use serde::Serialize;

use crate::actions;
use crate::app::App;
use crate::error::ApiError;
use crate::json::Json;
use crate::{live, logs, shell};

/// Returns the router of the API.
pub fn router(app: App) -> Router {
    Router::new()
        .route("/api/actions/preview", post(actions::preview))
        .route("/api/actions/confirm", post(actions::confirm))
        .route("/api/session", get(session))
        .route("/api/live", get(live::connect))
        .route("/api/logs", get(logs::stream))
        .route("/api/shell", get(shell::open))
        .fallback(async || ApiError::not_found("no such API path: reload the page"))
        .with_state(app)
}

/// The context of `orca dashboard`, and the identity that it has.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Session {
    context: String,
    address: String,
    user: String,
    #[cfg_attr(test, ts(type = "'viewer' | 'deployer' | 'admin'"))]
    role: String,
    /// The stacks that a deployer may change.
    stacks: BTreeSet<String>,
    version: &'static str,
}

async fn session(State(app): State<App>) -> Json<Session> {
    Json(Session {
        context: app.context.name.clone(),
        address: app.context.address.clone(),
        user: app.principal.name.clone(),
        role: app.principal.role.to_string(),
        stacks: app.principal.stacks.clone(),
        version: env!("CARGO_PKG_VERSION"),
    })
}
