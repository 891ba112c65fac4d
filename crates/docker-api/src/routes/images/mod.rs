//! The routes for images and registries.

mod archive;
mod list;
pub(super) mod reference;
mod registry;
mod store;
mod transfer;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;

use crate::http::{ApiError, Engine, Query, Result, Routes};

pub use list::summary;

pub fn routes(routes: Routes) -> Routes {
    routes
        .route("GET /images/json", list::list)
        .route("POST /images/create", create)
        .route("GET /images/{name}/json", store::inspect)
        .route("GET /images/{name}/history", store::history)
        .route("POST /images/{name}/push", transfer::push)
        .route("POST /images/{name}/tag", store::tag)
        .route("DELETE /images/{name}", store::remove)
        .route("GET /images/search", registry::search)
        .route("POST /images/prune", store::prune)
        .route("GET /images/{name}/get", archive::save_one)
        .route("GET /images/get", archive::save_many)
        .route("POST /images/load", archive::load)
        .route("GET /distribution/{name}/json", registry::inspect)
        .route("POST /auth", registry::login)
}

async fn create(engine: Engine, query: Query, headers: HeaderMap, body: Body) -> Result<Response> {
    match (query.get("fromImage"), query.get("fromSrc")) {
        (Some(name), _) => transfer::pull(engine, name, &query, &headers).await,
        (None, Some(source)) => archive::import(engine, source, &query, body).await,
        (None, None) => Err(ApiError::bad_request("set fromImage to pull an image, or fromSrc to import one")),
    }
}
