//! Serves a node's images to the other nodes of its cluster.
//!
//! Any node may fetch manifests and blobs by digest, because only nodes that are meant to have an image know its
//! digests. Any node may also resolve tags in the cluster registry. Only managers may resolve other tags; they have
//! access to everything anyway.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, StatusCode, header};
use image::catalog::Writer;
use image::store::Store;
use oci::Digest;
use oci::reference::{CLUSTER_DOMAIN, Reference};
use tokio::sync::Semaphore;

use super::response::{self, HttpResponse, with_header};
use super::route::{self, ByteRange, Route, RouteError, TagOrDigest};
use crate::client::repository::{
    ALL_PLATFORMS, DEPLOYER_HEADER, NAMED_AT_HEADER, NAMESPACE_PARAM, PLATFORM_PARAM, PULLED_HEADER,
};

/// Maximum number of requests that access the disk concurrently.
const MAX_CONCURRENT: usize = 64;

/// How long a request waits for a range of a blob that this node is still downloading.
const RANGE_WAIT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long this node's own download of a blob may stall before requests for that blob stop waiting. The value is
/// generous because, on a slow link, data arrives in bursts of whole ranges.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A read-only registry server for a node's image store.
pub struct PeerServer {
    store: Arc<Store>,
    permits: Semaphore,
    /// How long the download of a blob may stall before requests stop waiting for it.
    pub(super) stall_timeout: Duration,
}

/// The role of the node that sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerRole {
    Worker,
    Manager,
}

impl PeerServer {
    /// Creates a server for `store`.
    pub fn new(store: Arc<Store>) -> PeerServer {
        PeerServer { store, permits: Semaphore::new(MAX_CONCURRENT), stall_timeout: STALL_TIMEOUT }
    }

    /// Handles a `GET` or `HEAD` request. Other methods are rejected.
    pub async fn handle(
        &self,
        caller: CallerRole,
        method: Method,
        path: &str,
        query: Option<&str>,
        headers: HeaderMap,
    ) -> HttpResponse {
        if method != Method::GET && method != Method::HEAD {
            let message = "a node's images are read-only for other nodes";
            return response::error(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", message);
        }

        let route = match route::parse(path) {
            Ok(route) => route,
            Err(reason) => return response::route_error(reason),
        };

        // Any node may resolve tags in the cluster registry. Only managers may resolve other tags.
        let domain = route::query_param(query, NAMESPACE_PARAM).unwrap_or_default();
        let is_list = matches!(route, Route::Catalog) && caller == CallerRole::Manager && domain == CLUSTER_DOMAIN;
        if !is_list && !matches!(route, Route::Base | Route::Manifest { .. } | Route::Blob { .. }) {
            return response::route_error(RouteError::UnknownPath);
        }

        let tagged = match &route {
            Route::Manifest { name, reference: TagOrDigest::Tag(tag) }
                if caller == CallerRole::Manager || domain == CLUSTER_DOMAIN =>
            {
                format!("{}/{name}:{tag}", domain.replace("%3A", ":")).parse::<Reference>().ok()
            }
            Route::Manifest { reference: TagOrDigest::Tag(_), .. } => {
                let message = "only managers may resolve tags on other nodes";
                return response::error(StatusCode::FORBIDDEN, "DENIED", message);
            }
            _ => None,
        };

        if let Route::Blob { digest, .. } = &route
            && let Some(response) = self.serve_in_flight(digest, &method, &headers).await
        {
            return response;
        }

        // The semaphore is never closed.
        let _turn = self.permits.acquire().await;
        let store = Arc::clone(&self.store);
        let platform = route::query_param(query, PLATFORM_PARAM).map(str::to_owned);
        let work = tokio::task::spawn_blocking(move || {
            let is_available =
                |digest: &Digest| platform.as_ref().is_none_or(|platform| has_platform(&store, digest, platform));
            match &route {
                Route::Manifest { reference: TagOrDigest::Digest(digest), .. } if !is_available(digest) => {
                    response::manifest_unknown()
                }
                _ => serve_from_store(&store, route, tagged, &method, &headers),
            }
        });
        work.await.unwrap_or_else(|_| response::from_status(StatusCode::INTERNAL_SERVER_ERROR))
    }

    /// Serves a range of a blob that is still being downloaded, waiting briefly for the range to arrive. Returns `None`
    /// if it does not arrive in time.
    async fn serve_in_flight(&self, digest: &Digest, method: &Method, headers: &HeaderMap) -> Option<HttpResponse> {
        let in_flight = self.store.content().get_in_flight(digest)?;
        let range = headers.get(header::RANGE)?.to_str().ok();
        let ByteRange::Partial(first, length) = route::parse_range(range, in_flight.size) else { return None };
        tokio::time::timeout(RANGE_WAIT_TIMEOUT, in_flight.wait_for(first + length, self.stall_timeout))
            .await
            .ok()??;
        Some(response::blob(method, headers, in_flight.file.try_clone().ok()?, in_flight.size, digest))
    }
}

/// Returns whether the store has the image for `platform` from the index `digest`. If `platform` is [`ALL_PLATFORMS`],
/// all of the index's images must be stored.
fn has_platform(store: &Store, digest: &Digest, platform: &str) -> bool {
    match platform.replace("%2F", "/").as_str() {
        ALL_PLATFORMS => store.is_complete(digest),
        platform => platform.parse().is_ok_and(|platform| store.has_platform(digest, &platform)),
    }
}

fn serve_from_store(
    store: &Store,
    route: Route,
    tagged: Option<Reference>,
    method: &Method,
    headers: &HeaderMap,
) -> HttpResponse {
    match route {
        Route::Base => response::from_status(StatusCode::OK),
        Route::Catalog => response::json_document(StatusCode::OK, &serde_json::json!(store.published())),
        Route::Blob { digest, .. } => match store.served_blob(&digest) {
            Some((file, size)) => response::blob(method, headers, file, size, &digest),
            None => response::blob_unknown(),
        },
        Route::Manifest { reference: TagOrDigest::Digest(digest), .. } => match store.served_manifest(&digest) {
            Some(bytes) => response::manifest(method, bytes, &digest),
            None => response::manifest_unknown(),
        },
        _ => {
            let Some(known) = tagged.and_then(|name| store.resolve_tag(&name)) else {
                return response::manifest_unknown();
            };
            let Some(bytes) = store.served_manifest(&known.digest) else { return response::manifest_unknown() };
            let response = response::manifest(method, bytes, &known.digest);
            let mut response = with_header(response, NAMED_AT_HEADER, &known.tagged_at.to_string());
            if known.writer == Writer::Deployer {
                response = with_header(response, DEPLOYER_HEADER, "true");
            }
            if known.pulled { with_header(response, PULLED_HEADER, "true") } else { response }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use http::HeaderValue;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn range_request_waits_while_download_progresses() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(dir.path()).unwrap());
        let digest = Digest::sha256(b"four");
        let mut in_flight = store.content().shared_writer(&digest, 4).unwrap();
        let slow_writer = std::thread::spawn(move || {
            for byte in b"four" {
                std::thread::sleep(Duration::from_millis(600));
                in_flight.write_all(&[*byte]).unwrap();
            }
            in_flight
        });

        let headers = HeaderMap::from_iter([(header::RANGE, HeaderValue::from_static("bytes=0-3"))]);
        let path = format!("/v2/app/blobs/{digest}");
        let response = PeerServer::new(store).handle(CallerRole::Worker, Method::GET, &path, None, headers).await;
        assert_eq!(response.status(), StatusCode::PARTIAL_CONTENT);
        drop(slow_writer.join());
    }
}
