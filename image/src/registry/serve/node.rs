//! Serves a node's images to the other nodes of its cluster.
//!
//! Any node may fetch manifests and blobs by digest, because only nodes that are meant to have an image know its
//! digests. Resolving tags is limited to managers, which have access to everything anyway, except for tags in the
//! cluster registry.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, StatusCode, header};
use tokio::sync::Semaphore;

use super::super::client::{EVERY, NAMED_AT, NAMESPACE, PLATFORM, PULLED};
use super::answer::{self, Answer, with};
use super::route::{self, Part, Route, Unrouted, Wanted};
use crate::digest::Digest;
use crate::reference::{CLUSTER_DOMAIN, Reference};
use crate::store::Store;

/// Maximum number of requests that access the disk concurrently.
const AT_ONCE: usize = 64;

/// How long a request waits for a range of a blob that this node is still downloading.
const SOON: Duration = Duration::from_secs(20);
/// How long this node's download may stall before requests stop waiting for it. The value is generous because, on a
/// slow link, data arrives in bursts of whole ranges.
const PAUSE: Duration = Duration::from_secs(10);

/// A read-only registry server for a node's image store.
pub struct NodeImages {
    store: Arc<Store>,
    turns: Semaphore,
    /// How long the download of a blob may stall before requests stop waiting for it.
    pub(super) pause: Duration,
}

/// The role of the node that sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker {
    Worker,
    Manager,
}

impl NodeImages {
    /// Creates a server for `store`.
    pub fn new(store: Arc<Store>) -> NodeImages {
        NodeImages { store, turns: Semaphore::new(AT_ONCE), pause: PAUSE }
    }

    /// Handles a `GET` or `HEAD` request. Other methods are rejected.
    pub async fn answer(
        &self,
        asker: Asker,
        method: Method,
        path: &str,
        query: Option<&str>,
        headers: HeaderMap,
    ) -> Answer {
        if method != Method::GET && method != Method::HEAD {
            let message = "a node's images are read-only for other nodes";
            return answer::refusal(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", message);
        }
        let route = match route::parse(path) {
            Ok(route) => route,
            Err(why) => return answer::unrouted(why),
        };
        // Any node may resolve tags in the cluster registry. Only managers may resolve other tags.
        let domain = route::parameter(query, NAMESPACE).unwrap_or_default();
        let is_list = matches!(route, Route::Catalog) && asker == Asker::Manager && domain == CLUSTER_DOMAIN;
        if !is_list && !matches!(route, Route::Base | Route::Manifest { .. } | Route::Blob { .. }) {
            return answer::unrouted(Unrouted::Unknown);
        }
        let named = match &route {
            Route::Manifest { name, reference: Wanted::Tag(tag) }
                if asker == Asker::Manager || domain == CLUSTER_DOMAIN =>
            {
                format!("{}/{name}:{tag}", domain.replace("%3A", ":")).parse::<Reference>().ok()
            }
            Route::Manifest { reference: Wanted::Tag(_), .. } => {
                let message = "only managers may resolve tags on other nodes";
                return answer::refusal(StatusCode::FORBIDDEN, "DENIED", message);
            }
            _ => None,
        };
        if let Route::Blob { digest, .. } = &route
            && let Some(answer) = self.coming(digest, &method, &headers).await
        {
            return answer;
        }
        // The semaphore is never closed.
        let _turn = self.turns.acquire().await;
        let (store, platform) = (Arc::clone(&self.store), route::parameter(query, PLATFORM).map(str::to_owned));
        let work = tokio::task::spawn_blocking(move || {
            let is_here = |digest: &Digest| platform.as_ref().is_none_or(|platform| has_for(&store, digest, platform));
            match &route {
                Route::Manifest { reference: Wanted::Digest(digest), .. } if !is_here(digest) => answer::no_manifest(),
                _ => look(&store, route, named, &method, &headers),
            }
        });
        work.await.unwrap_or_else(|_| answer::bare(StatusCode::INTERNAL_SERVER_ERROR))
    }

    /// Serves a range of a blob that is still being downloaded, waiting briefly for the range to arrive. Returns `None`
    /// if it does not arrive in time.
    async fn coming(&self, digest: &Digest, method: &Method, headers: &HeaderMap) -> Option<Answer> {
        let coming = self.store.content().coming(digest)?;
        let range = headers.get(header::RANGE)?.to_str().ok();
        let Part::From(first, length) = route::part(range, coming.size) else { return None };
        tokio::time::timeout(SOON, coming.reach(first + length, self.pause)).await.ok()??;
        Some(answer::blob(method, headers, coming.file.try_clone().ok()?, coming.size, digest))
    }
}

/// Returns whether the store has an index's image for `platform`, or all of its images if `platform` is [`EVERY`].
fn has_for(store: &Store, digest: &Digest, platform: &str) -> bool {
    match platform.replace("%2F", "/").as_str() {
        EVERY => store.is_whole(digest),
        platform => platform.parse().is_ok_and(|platform| store.has_for(digest, &platform)),
    }
}

fn look(store: &Store, route: Route, named: Option<Reference>, method: &Method, headers: &HeaderMap) -> Answer {
    match route {
        Route::Base => answer::bare(StatusCode::OK),
        Route::Catalog => answer::document(StatusCode::OK, &serde_json::json!(store.published())),
        Route::Blob { digest, .. } => match store.served_blob(&digest) {
            Some((file, size)) => answer::blob(method, headers, file, size, &digest),
            None => answer::no_blob(),
        },
        Route::Manifest { reference: Wanted::Digest(digest), .. } => match store.served_manifest(&digest) {
            Some(bytes) => answer::manifest(method, bytes, &digest),
            None => answer::no_manifest(),
        },
        _ => {
            let Some(known) = named.and_then(|name| store.known(&name)) else { return answer::no_manifest() };
            let Some(bytes) = store.served_manifest(&known.digest) else { return answer::no_manifest() };
            let answer = answer::manifest(method, bytes, &known.digest);
            let answer = with(answer, NAMED_AT, &known.named_at.to_string());
            if known.pulled { with(answer, PULLED, "true") } else { answer }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use http::HeaderValue;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_part_is_waited_for_while_bytes_come() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(dir.path()).unwrap());
        let digest = Digest::of(b"four");
        let mut coming = store.content().writer_of(&digest, 4).unwrap();
        let slowly = std::thread::spawn(move || {
            for byte in b"four" {
                std::thread::sleep(Duration::from_millis(600));
                coming.write_all(&[*byte]).unwrap();
            }
            coming
        });
        let headers = HeaderMap::from_iter([(header::RANGE, HeaderValue::from_static("bytes=0-3"))]);
        let path = format!("/v2/app/blobs/{digest}");
        let answer = NodeImages::new(store).answer(Asker::Worker, Method::GET, &path, None, headers).await;
        assert_eq!(answer.status(), StatusCode::PARTIAL_CONTENT);
        drop(slowly.join());
    }
}
