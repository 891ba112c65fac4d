//! The routes for containers.

mod create;
mod files;
mod lifecycle;
mod read;
mod remove;

use crate::http::{ApiError, Result, Routes};

pub fn routes(routes: Routes) -> Routes {
    routes
        .route("GET /containers/json", read::list)
        .route("GET /containers/{name}/json", read::inspect)
        .route("GET /containers/{name}/top", read::top)
        .route("POST /containers/create", create::create)
        .route("POST /containers/{name}/rename", create::rename)
        .route("POST /containers/{name}/update", create::update)
        .route("POST /containers/{name}/start", lifecycle::start)
        .route("POST /containers/{name}/stop", lifecycle::stop)
        .route("POST /containers/{name}/restart", lifecycle::restart)
        .route("POST /containers/{name}/kill", lifecycle::kill)
        .route("POST /containers/{name}/pause", lifecycle::pause)
        .route("POST /containers/{name}/unpause", lifecycle::unpause)
        .route("DELETE /containers/{name}", remove::remove)
        .route("POST /containers/prune", remove::prune)
        .route("GET /containers/{name}/changes", files::changes)
        .route("GET /containers/{name}/export", files::export)
        .route("HEAD /containers/{name}/archive", files::stat)
        .route("GET /containers/{name}/archive", files::download)
        .route("PUT /containers/{name}/archive", files::extract)
        .route("POST /commit", files::commit)
}

/// Completes a change of several steps even if the client disconnects.
async fn uninterrupted<T: Send + 'static>(change: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    tokio::spawn(change).await.map_err(ApiError::internal)?
}
