//! Resolves a container's ID to its name for the audit log. Only the node that serves the request knows the name, and
//! only until it has removed or renamed the container, so it returns the name in a response header.

use std::sync::{Arc, OnceLock};

use agent::containers::ContainerManager;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use http::HeaderValue;
use tonic::body::Body;
use tonic::service::Routes;

use super::file::Record;
use super::{describe, tap};

/// The response header with the container's name. The recording node removes it.
pub const NAME_HEADER: &str = "orca-container-name";

/// Makes `routes` add [`NAME_HEADER`] to their responses.
pub fn name_containers(routes: Routes, containers: &ContainerManager) -> Routes {
    routes.into_axum_router().layer(middleware::from_fn_with_state(containers.clone(), serve)).into()
}

async fn serve(State(containers): State<ContainerManager>, request: Request, next: Next) -> Response {
    let described = describe::call(request.uri().path()).and_then(|call| {
        let mut record = Record::new("", call.kind, call.action);
        record.container()?;
        Some((record, call.read_request?))
    });
    let Some((mut record, read)) = described else { return next.run(request).await };

    let name = Arc::new(OnceLock::new());
    let found = Arc::clone(&name);
    let look_up = move |message: &[u8]| {
        read(message, &mut record);
        found.get_or_init(|| name_of_id(&containers, record.container()?));
    };
    let request = request.map(|body| axum::body::Body::new(tap::first_message(Body::new(body), look_up)));

    let mut response = next.run(request).await;
    if let Some(Some(name)) = name.get() {
        response.headers_mut().insert(NAME_HEADER, name.clone());
    }
    response
}

/// Returns the name of a container if `reference` is its ID, or the start of it.
fn name_of_id(containers: &ContainerManager, reference: &str) -> Option<HeaderValue> {
    let id = containers.resolve(reference).ok().filter(|id| id.to_string().starts_with(reference))?;
    HeaderValue::from_str(&containers.get(id).ok()?.name).ok()
}
