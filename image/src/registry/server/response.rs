//! HTTP responses shared by all registry servers.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use futures::StreamExt;
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use serde_json::json;

use super::super::client::DIGEST_HEADER;
use super::super::http::{Body, empty, full};
use super::route::{self, ByteRange, RouteError};
use crate::digest::Digest;

/// An HTTP response of a registry server.
pub type HttpResponse = Response<Body>;

/// Size in bytes of each file read. Up to `BUFFERED_CHUNKS` chunks are buffered for a slow client.
const CHUNK_SIZE: u64 = 128 << 10;
const BUFFERED_CHUNKS: usize = 2;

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
    let media_type = media_type(&bytes);
    let length = bytes.len().to_string();
    let response = Response::new(if method == Method::HEAD { empty() } else { full(bytes) });
    let response = with_header(response, CONTENT_TYPE, &media_type);
    with_header(with_header(response, CONTENT_LENGTH, &length), DIGEST_HEADER, &digest.to_string())
}

/// Returns the media type that a manifest or index declares. Falls back to the OCI manifest or index type.
pub fn media_type(bytes: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Typed {
        media_type: Option<String>,
        manifests: Option<serde::de::IgnoredAny>,
    }
    let typed = serde_json::from_slice::<Typed>(bytes).ok();
    let is_index = typed.as_ref().is_some_and(|typed| typed.manifests.is_some());
    let declared =
        typed.and_then(|typed| typed.media_type).filter(|declared| !declared.is_empty() && declared.len() < 256);
    let default = if is_index { crate::manifest::MEDIA_INDEX } else { crate::manifest::MEDIA_MANIFEST };
    declared.unwrap_or_else(|| default.to_owned())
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

/// Returns a body that streams `length` bytes of a file from offset `first`, reading on demand.
pub fn file_range_body(file: File, first: u64, length: u64) -> Body {
    let (file, end) = (Arc::new(file), first + length);
    // A thread is used per read and not per response: slow readers would otherwise exhaust the blocking pool.
    let reads = futures::stream::iter((first..end).step_by(CHUNK_SIZE as usize)).map(move |at| {
        let file = file.clone();
        tokio::task::spawn_blocking(move || read(&file, at, (end - at).min(CHUNK_SIZE)))
    });
    let chunks = reads.buffered(BUFFERED_CHUNKS).map(|chunk| chunk.map_err(io::Error::other)?.map(Frame::data));
    BodyExt::boxed_unsync(StreamBody::new(chunks))
}

fn read(file: &File, at: u64, length: u64) -> io::Result<Bytes> {
    let mut chunk = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut chunk, at)?;
    Ok(chunk.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_stalled_download_does_not_hold_a_thread() {
        let mut file = tempfile::tempfile().unwrap();
        let content: Vec<u8> = (0..20 * CHUNK_SIZE).map(|at| (at % 251) as u8).collect();
        file.write_all(&content).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
        runtime.unwrap().block_on(async {
            let mut stalled = file_range_body(file.try_clone().unwrap(), 0, 20 * CHUNK_SIZE);
            stalled.frame().await.unwrap().unwrap();
            let other = BodyExt::collect(file_range_body(file, 7, 3 * CHUNK_SIZE + 1));
            let other = tokio::time::timeout(std::time::Duration::from_secs(60), other).await.unwrap();
            assert!(other.unwrap().to_bytes() == content[7..][..3 * CHUNK_SIZE as usize + 1]);
        });
    }
}
