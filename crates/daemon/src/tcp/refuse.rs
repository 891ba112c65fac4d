//! Responds to a client whose certificate grants no access. A TLS alert could not carry the reason.

use std::convert::Infallible;

use api::listener::{Client, Stage};
use axum::response::IntoResponse;
use docker_api::http::ApiError;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tonic::Status;

/// Responds to every request with `status`, within the time and byte limits of an anonymous connection.
pub async fn serve(client: Client, status: Status) {
    client.slot().enter(Stage::Anonymous);
    let is_grpc = client.speaks_grpc();
    let service = hyper::service::service_fn(move |_: http::Request<hyper::body::Incoming>| {
        let status = status.clone();
        let response = if is_grpc { status.into_http() } else { ApiError::from(status).into_response() };
        std::future::ready(Ok::<_, Infallible>(response))
    });

    // An error only means that the client has gone or has reached a limit.
    let _ = match is_grpc {
        true => http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(client), service).await,
        false => http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(client), service).await,
    };
}
