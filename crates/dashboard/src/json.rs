//! JSON in request bodies, query strings and responses.

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{ApiError, Result};

/// The maximum size of a request body, in bytes.
const BODY_MAX: usize = 64 << 10;

/// The body of a request or a response.
pub struct Json<T>(pub T);

/// The JSON value of the query parameter `params`, for requests that cannot have a body.
pub struct Params<T>(pub T);

/// Parses JSON from a browser. Fails with status 400.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).map_err(|error| ApiError::bad_request(format!("invalid request: {error}")))
}

/// Serializes a value for a browser. Fails with status 500.
pub fn encode(value: &impl Serialize) -> Result<String> {
    serde_json::to_string(value).map_err(|error| ApiError::internal(format!("cannot encode the response: {error}")))
}

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        let body = axum::body::to_bytes(request.into_body(), BODY_MAX).await.map_err(|error| {
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("cannot read the request body: {error}"))
        })?;
        decode(&body).map(Self)
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        encode(&self.0).map(|body| ([(CONTENT_TYPE, "application/json")], body)).into_response()
    }
}

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let mut pairs = url::form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
        let params = pairs.find_map(|(name, value)| (name == "params").then_some(value));
        decode(params.as_deref().unwrap_or("{}").as_bytes()).map(Self)
    }
}
