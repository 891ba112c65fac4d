//! Serves a node's images to CLI commands such as `orca image copy`. This is the same API as for other nodes, but it
//! also accepts blob and manifest uploads.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use tokio::io::{AsyncRead, AsyncWrite};

use super::super::client::NAMESPACE;
use super::answer::{self, Answer};
use super::connection;
use super::node::{Asker, NodeImages};
use super::route::{self, Route, Wanted};
use super::uploads::{Uploads, at, digest};
use crate::content::verify;
use crate::digest::Digest;
use crate::error::{Error, Result};
use crate::manifest::DOCUMENT_LIMIT;
use crate::reference::Reference;
use crate::store::{Lease, Store};

/// How long a client that disconnected during a blob upload has to reconnect and resume it.
const BACK: Duration = Duration::from_secs(60);

/// A registry server through which CLI commands read from and write to a node's image store.
pub struct Copies {
    store: Arc<Store>,
    images: NodeImages,
    visit: Mutex<Weak<Visit>>,
}

/// State shared by all connected clients. As long as any client is connected, leases protect the content that clients
/// have uploaded or looked up, even if it is untagged.
struct Visit {
    leases: Mutex<Vec<Lease>>,
    uploads: Uploads,
}

impl Copies {
    /// Creates a server for `store`.
    pub fn new(store: Arc<Store>) -> Copies {
        Copies { images: NodeImages::new(Arc::clone(&store)), store, visit: Mutex::default() }
    }

    /// Sets how long to wait for more data of a blob whose download has stalled.
    #[cfg(test)]
    pub(crate) fn with_pause(mut self, pause: Duration) -> Copies {
        self.images.pause = pause;
        self
    }

    /// Returns the current session, or starts a new one. Hold the result for as long as the client is connected.
    fn enter(&self) -> Arc<Visit> {
        let mut known = self.visit.lock().unwrap_or_else(PoisonError::into_inner);
        known.upgrade().unwrap_or_else(|| {
            let visit = Arc::new(Visit { leases: Mutex::default(), uploads: Uploads::new(refused) });
            *known = Arc::downgrade(&visit);
            visit
        })
    }

    /// Serves one client connection. `now` returns the Unix time in seconds. `named` is called with the reference and
    /// ID of each image that the client tags.
    pub async fn serve<I: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: I,
        now: fn() -> i64,
        named: impl Fn(&Reference, &Digest),
    ) {
        let visit = self.enter();
        connection(stream, |request| self.answer(&visit, request, now(), &named)).await;
        if visit.uploads.is_any_open() {
            tokio::time::sleep(BACK).await;
        }
    }

    async fn answer(
        &self,
        visit: &Visit,
        request: Request<Incoming>,
        now: i64,
        named: impl Fn(&Reference, &Digest),
    ) -> Answer {
        let (parts, body) = request.into_parts();
        let (path, query) = (parts.uri.path(), parts.uri.query());
        let route = match route::parse(path) {
            Ok(route) => route,
            Err(why) => return answer::unrouted(why),
        };
        let done = match (parts.method.clone(), route) {
            (Method::GET, Route::Upload { name, id }) => visit.uploads.progress(&name, &id).await,
            (Method::GET | Method::HEAD, route) => {
                if let Route::Blob { digest, .. } = route {
                    self.hold(visit, digest).await;
                }
                Ok(self.images.answer(Asker::Manager, parts.method, path, query, parts.headers).await)
            }
            (Method::POST, Route::Uploads { name }) => {
                let begun = visit.uploads.begin(&name, self.store.content());
                begun.map(|id| at(answer::bare(StatusCode::ACCEPTED), &name, &id, 0))
            }
            (Method::PUT, Route::Upload { name, id }) => match digest(query) {
                Ok(digest) => {
                    self.hold(visit, digest).await;
                    let content = Arc::clone(self.store.content());
                    let keep = move |blob| content.publish(blob);
                    visit.uploads.finish((&name, &id), &digest, &parts.headers, body, keep).await
                }
                Err(refused) => Err(refused),
            },
            (Method::PUT, Route::Manifest { name, reference }) => {
                let domain = route::parameter(query, NAMESPACE).unwrap_or_default().replace("%3A", ":");
                let taken = self.take_manifest(visit, &format!("{domain}/{name}"), reference, body, now).await;
                taken.map_err(|error| refused(&error)).map(|taken| {
                    taken.iter().for_each(|(name, id)| named(name, id));
                    answer::bare(StatusCode::CREATED)
                })
            }
            _ => Err(answer::refusal(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", "method not allowed")),
        };
        done.unwrap_or_else(|refused| refused)
    }

    /// Leases a blob for the rest of the session, whether or not the blob exists yet.
    async fn hold(&self, visit: &Visit, digest: Digest) {
        let store = Arc::clone(&self.store);
        if let Ok(lease) = tokio::task::spawn_blocking(move || store.lease([digest])).await {
            visit.leases.lock().unwrap_or_else(PoisonError::into_inner).push(lease);
        }
    }

    /// Stores a manifest of `repository`. If the manifest is pushed by tag, tags the image and returns its reference
    /// and ID.
    async fn take_manifest(
        &self,
        visit: &Visit,
        repository: &str,
        wanted: Wanted,
        body: Incoming,
        now: i64,
    ) -> Result<Option<(Reference, Digest)>> {
        let what = format!("the manifest for {repository}");
        let whole = Limited::new(body, usize::try_from(DOCUMENT_LIMIT).unwrap_or(usize::MAX)).collect().await;
        let bytes = whole.map_err(|error| Error::document(&what, error))?.to_bytes();
        let digest = Digest::of(&bytes);
        self.hold(visit, digest).await;
        let (store, repository) = (Arc::clone(&self.store), repository.to_owned());
        on_disk(move || match wanted {
            Wanted::Digest(wanted) => {
                verify(&what, &wanted, bytes.len() as u64, &digest, bytes.len() as u64)?;
                store.keep_document(&bytes).map(|_| None)
            }
            Wanted::Tag(tag) => {
                let name: Reference = format!("{repository}:{tag}").parse()?;
                let id = store.adopt(&name, store.keep_document(&bytes)?, now)?;
                Ok(Some((name, id)))
            }
        })
        .await
    }
}

/// Converts an error to a response. CLI clients get the full error message.
fn refused(error: &Error) -> Answer {
    let status = if error.is_full() { StatusCode::INSUFFICIENT_STORAGE } else { StatusCode::BAD_REQUEST };
    answer::refusal(status, "UNKNOWN", &error.to_string())
}

/// Runs disk I/O on the blocking thread pool.
async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let failed = |ended| Error::io("store", "an image", std::io::Error::other(ended));
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}
