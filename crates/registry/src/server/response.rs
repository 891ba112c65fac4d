//! HTTP responses shared by all registry servers.

use std::fs::File;

use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_client::body::{Body, empty, file_range_body, full};
use oci::Digest;
use serde_json::json;

use super::route::{self, ByteRange, RouteError};
use crate::client::repository::DIGEST_HEADER;

/// An HTTP response of a registry server.
pub type HttpResponse = Response<Body>;

/// Builds a response with the given status and no body.
pub fn from_status(status: StatusCode) -> HttpResponse {
    let mut response = Response::new(empty());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    response
}

/// Adds a header to a response. The header is omitted if `value` contains control characters.
pub fn with_header(mut response: HttpResponse, name: HeaderName, value: &str) -> HttpResponse {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

/// Builds an error response in the JSON format of the OCI distribution specification.
pub fn error(status: StatusCode, code: &str, message: &str) -> HttpResponse {
    json_document(status, &json!({ "errors": [{ "code": code, "message": message }] }))
}

/// Builds a JSON response.
pub fn json_document(status: StatusCode, value: &serde_json::Value) -> HttpResponse {
    let text = value.to_string();
    let length = text.len().to_string();
    let mut response = Response::new(full(text));
    *response.status_mut() = status;
    with_header(with_header(response, CONTENT_TYPE, "application/json"), CONTENT_LENGTH, &length)
}

/// Builds the error response for a path that matches no route.
pub fn route_error(reason: RouteError) -> HttpResponse {
    match reason {
        RouteError::UnknownPath => error(StatusCode::NOT_FOUND, "UNSUPPORTED", "unknown API path"),
        RouteError::InvalidName => error(StatusCode::BAD_REQUEST, "NAME_INVALID", "invalid repository name"),
        RouteError::InvalidDigest => {
            let message = "invalid digest: only sha256:<64 lower-case hex digits> is supported";
            error(StatusCode::BAD_REQUEST, "DIGEST_INVALID", message)
        }
        RouteError::InvalidTag => error(StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN", "invalid tag"),
    }
}

/// Builds the 404 `MANIFEST_UNKNOWN` response.
pub fn manifest_unknown() -> HttpResponse {
    error(StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN", "manifest unknown")
}

/// Builds the 404 `BLOB_UNKNOWN` response.
pub fn blob_unknown() -> HttpResponse {
    error(StatusCode::NOT_FOUND, "BLOB_UNKNOWN", "blob unknown to registry")
}

/// Builds the response to a `GET` or `HEAD` request for a manifest.
pub fn manifest(method: &Method, bytes: Vec<u8>, digest: &Digest) -> HttpResponse {
    let media_type = oci::manifest::declared_media_type(&bytes);
    let length = bytes.len().to_string();
    let response = Response::new(if method == Method::HEAD { empty() } else { full(bytes) });
    let response = with_header(response, CONTENT_TYPE, &media_type);
    with_header(with_header(response, CONTENT_LENGTH, &length), DIGEST_HEADER, &digest.to_string())
}

/// Builds the response to a `GET` or `HEAD` request for a blob, honouring the `Range` header.
pub fn blob(method: &Method, headers: &HeaderMap, file: File, size: u64, digest: &Digest) -> HttpResponse {
    let range = headers.get(header::RANGE).and_then(|range| range.to_str().ok());
    let response = match route::parse_range(range, size) {
        ByteRange::Unsatisfiable => {
            let response =
                error(StatusCode::RANGE_NOT_SATISFIABLE, "SIZE_INVALID", "the requested range is outside the blob");
            return with_header(response, CONTENT_RANGE, &format!("bytes */{size}"));
        }
        ByteRange::Full => with_header(body(method, file, 0, size), CONTENT_LENGTH, &size.to_string()),
        ByteRange::Partial(first, length) => {
            let mut response = body(method, file, first, length);
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            let response = with_header(response, CONTENT_LENGTH, &length.to_string());
            with_header(response, CONTENT_RANGE, &format!("bytes {first}-{}/{size}", first + length - 1))
        }
    };

    let response = with_header(response, CONTENT_TYPE, "application/octet-stream");
    with_header(with_header(response, ACCEPT_RANGES, "bytes"), DIGEST_HEADER, &digest.to_string())
}

fn body(method: &Method, file: File, first: u64, length: u64) -> HttpResponse {
    Response::new(if method == Method::HEAD { empty() } else { file_range_body(file, first, length) })
}
