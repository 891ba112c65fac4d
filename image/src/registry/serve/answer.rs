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

use super::super::client::DIGEST;
use super::super::http::{Body, empty, full};
use super::route::{self, Part, Unrouted};
use crate::digest::Digest;

/// An HTTP response of a registry server.
pub type Answer = Response<Body>;

/// Size in bytes of each file read. Up to `AHEAD` chunks are buffered for a slow client.
const PIECE: u64 = 128 << 10;
const AHEAD: usize = 2;

/// Builds a response with the given status and no body.
pub fn bare(status: StatusCode) -> Answer {
    let mut answer = Response::new(empty());
    *answer.status_mut() = status;
    answer.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    answer
}

/// Adds a header to a response. The header is omitted if `value` contains control characters.
pub fn with(mut answer: Answer, name: HeaderName, value: &str) -> Answer {
    if let Ok(value) = HeaderValue::from_str(value) {
        answer.headers_mut().insert(name, value);
    }
    answer
}

/// Builds an error response in the JSON format of the OCI distribution specification.
pub fn refusal(status: StatusCode, code: &str, message: &str) -> Answer {
    document(status, &json!({ "errors": [{ "code": code, "message": message }] }))
}

/// Builds a JSON response.
pub fn document(status: StatusCode, value: &serde_json::Value) -> Answer {
    let text = value.to_string();
    let length = text.len().to_string();
    let mut answer = Response::new(full(text));
    *answer.status_mut() = status;
    with(with(answer, CONTENT_TYPE, "application/json"), CONTENT_LENGTH, &length)
}

/// Builds the error response for a path that matches no route.
pub fn unrouted(why: Unrouted) -> Answer {
    match why {
        Unrouted::Unknown => refusal(StatusCode::NOT_FOUND, "UNSUPPORTED", "unknown API path"),
        Unrouted::Name => refusal(StatusCode::BAD_REQUEST, "NAME_INVALID", "invalid repository name"),
        Unrouted::Digest => {
            let message = "invalid digest: only sha256:<64 lower-case hex digits> is supported";
            refusal(StatusCode::BAD_REQUEST, "DIGEST_INVALID", message)
        }
        Unrouted::Tag => refusal(StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN", "invalid tag"),
    }
}

/// Builds the 404 `MANIFEST_UNKNOWN` response.
pub fn no_manifest() -> Answer {
    refusal(StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN", "manifest unknown")
}

/// Builds the 404 `BLOB_UNKNOWN` response.
pub fn no_blob() -> Answer {
    refusal(StatusCode::NOT_FOUND, "BLOB_UNKNOWN", "blob unknown to registry")
}

/// Builds the response to a `GET` or `HEAD` request for a manifest.
pub fn manifest(method: &Method, bytes: Vec<u8>, digest: &Digest) -> Answer {
    let media_type = media_type(&bytes);
    let length = bytes.len().to_string();
    let answer = Response::new(if method == Method::HEAD { empty() } else { full(bytes) });
    let answer = with(answer, CONTENT_TYPE, &media_type);
    with(with(answer, CONTENT_LENGTH, &length), DIGEST, &digest.to_string())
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
    let own = typed.and_then(|typed| typed.media_type).filter(|own| !own.is_empty() && own.len() < 256);
    let usual = if is_index { crate::manifest::MEDIA_INDEX } else { crate::manifest::MEDIA_MANIFEST };
    own.unwrap_or_else(|| usual.to_owned())
}

/// Builds the response to a `GET` or `HEAD` request for a blob, honouring the `Range` header.
pub fn blob(method: &Method, headers: &HeaderMap, file: File, size: u64, digest: &Digest) -> Answer {
    let range = headers.get(header::RANGE).and_then(|range| range.to_str().ok());
    let answer = match route::part(range, size) {
        Part::Unsatisfiable => {
            let answer =
                refusal(StatusCode::RANGE_NOT_SATISFIABLE, "SIZE_INVALID", "the requested range is outside the blob");
            return with(answer, CONTENT_RANGE, &format!("bytes */{size}"));
        }
        Part::Whole => with(body(method, file, 0, size), CONTENT_LENGTH, &size.to_string()),
        Part::From(first, length) => {
            let mut answer = body(method, file, first, length);
            *answer.status_mut() = StatusCode::PARTIAL_CONTENT;
            let answer = with(answer, CONTENT_LENGTH, &length.to_string());
            with(answer, CONTENT_RANGE, &format!("bytes {first}-{}/{size}", first + length - 1))
        }
    };
    let answer = with(answer, CONTENT_TYPE, "application/octet-stream");
    with(with(answer, ACCEPT_RANGES, "bytes"), DIGEST, &digest.to_string())
}

fn body(method: &Method, file: File, first: u64, length: u64) -> Answer {
    Response::new(if method == Method::HEAD { empty() } else { part_of(file, first, length) })
}

/// Returns a body that streams `length` bytes of a file from offset `first`, reading on demand.
pub fn part_of(file: File, first: u64, length: u64) -> Body {
    let (file, end) = (Arc::new(file), first + length);
    // A thread is used per read and not per response: slow readers would otherwise exhaust the blocking pool.
    let reads = futures::stream::iter((first..end).step_by(PIECE as usize)).map(move |at| {
        let file = file.clone();
        tokio::task::spawn_blocking(move || read(&file, at, (end - at).min(PIECE)))
    });
    let pieces = reads.buffered(AHEAD).map(|piece| piece.map_err(io::Error::other)?.map(Frame::data));
    BodyExt::boxed_unsync(StreamBody::new(pieces))
}

fn read(file: &File, at: u64, length: u64) -> io::Result<Bytes> {
    let mut piece = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut piece, at)?;
    Ok(piece.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_stalled_download_does_not_hold_a_thread() {
        let mut file = tempfile::tempfile().unwrap();
        let content: Vec<u8> = (0..20 * PIECE).map(|at| (at % 251) as u8).collect();
        file.write_all(&content).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
        runtime.unwrap().block_on(async {
            let mut stalled = part_of(file.try_clone().unwrap(), 0, 20 * PIECE);
            stalled.frame().await.unwrap().unwrap();
            let other = BodyExt::collect(part_of(file, 7, 3 * PIECE + 1));
            let other = tokio::time::timeout(std::time::Duration::from_secs(60), other).await.unwrap();
            assert!(other.unwrap().to_bytes() == content[7..][..3 * PIECE as usize + 1]);
        });
    }
}
