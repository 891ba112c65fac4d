//! Serves a node's images to CLI commands such as `orca image copy`. This is the same API as for other nodes, but it
//! also accepts blob and manifest uploads.

use std::sync::{Arc, Weak};
use std::time::Duration;

use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use image::catalog::Writer;
use image::store::{Lease, Store};
use image::{Error, Result};
use oci::Digest;
use oci::manifest::DOCUMENT_LIMIT;
use oci::reference::Reference;
use oci::verify;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

use super::peer::{CallerRole, PeerServer};
use super::response::{self, HttpResponse};
use super::route::{self, Route, TagOrDigest};
use super::serve_connection;
use super::uploads::{Uploads, digest_param, with_upload_headers};
use crate::client::repository::NAMESPACE_PARAM;

/// How long a client that disconnected during a blob upload has to reconnect and resume it.
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

/// A registry server through which CLI commands read from and write to a node's image store.
pub struct LocalServer {
    store: Arc<Store>,
    images: PeerServer,
    session: Mutex<Weak<CopySession>>,
}

/// State shared by all connected clients. Its leases protect the content that clients have uploaded or looked up from
/// garbage collection, until the last client disconnects.
struct CopySession {
    leases: Mutex<Vec<Lease>>,
    uploads: Uploads,
}

impl LocalServer {
    /// Creates a server for `store`.
    pub fn new(store: Arc<Store>) -> LocalServer {
        LocalServer { images: PeerServer::new(Arc::clone(&store)), store, session: Mutex::default() }
    }

    /// Sets how long to wait for more data of a blob whose download has stalled.
    #[cfg(test)]
    pub(crate) fn with_stall_timeout(mut self, timeout: Duration) -> LocalServer {
        self.images.stall_timeout = timeout;
        self
    }

    /// Returns the current session, or starts a new one. Hold the result for as long as the client is connected.
    fn join_session(&self) -> Arc<CopySession> {
        let mut current = self.session.lock();
        current.upgrade().unwrap_or_else(|| {
            let session = Arc::new(CopySession { leases: Mutex::default(), uploads: Uploads::new(error_response) });
            *current = Arc::downgrade(&session);
            session
        })
    }

    /// Serves one client connection. `now` returns the Unix time in seconds. `on_tag` is called with the reference and
    /// ID of each image that the client tags.
    pub async fn serve<I: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: I,
        now: fn() -> i64,
        on_tag: impl Fn(&Reference, &Digest),
    ) {
        let session = self.join_session();
        serve_connection(stream, |request| self.handle(&session, request, now(), &on_tag)).await;
        if session.uploads.is_any_open() {
            tokio::time::sleep(RESUME_TIMEOUT).await;
        }
    }

    async fn handle(
        &self,
        session: &CopySession,
        request: Request<Incoming>,
        now: i64,
        on_tag: impl Fn(&Reference, &Digest),
    ) -> HttpResponse {
        let (parts, body) = request.into_parts();
        let path = parts.uri.path();
        let query = parts.uri.query();
        let route = match route::parse(path) {
            Ok(route) => route,
            Err(reason) => return response::route_error(reason),
        };
        let result = match (parts.method.clone(), route) {
            (Method::GET, Route::Upload { name, id }) => session.uploads.progress(&name, &id).await,
            (Method::GET | Method::HEAD, route) => {
                if let Route::Blob { digest, .. } = route {
                    self.lease_blob(session, digest).await;
                }
                Ok(self.images.handle(CallerRole::Manager, parts.method, path, query, parts.headers).await)
            }
            (Method::POST, Route::Uploads { name }) => {
                let started = session.uploads.start(&name, self.store.content());
                started.map(|id| with_upload_headers(response::from_status(StatusCode::ACCEPTED), &name, &id, 0))
            }
            (Method::PUT, Route::Upload { name, id }) => match digest_param(query) {
                Ok(digest) => {
                    self.lease_blob(session, digest).await;
                    let content = Arc::clone(self.store.content());
                    let commit = move |blob| content.publish(blob);
                    session.uploads.finish((&name, &id), &digest, &parts.headers, body, commit).await
                }
                Err(response) => Err(response),
            },
            (Method::PUT, Route::Manifest { name, reference }) => {
                let domain = route::query_param(query, NAMESPACE_PARAM).unwrap_or_default().replace("%3A", ":");
                let stored = self.put_manifest(session, &format!("{domain}/{name}"), reference, body, now).await;
                stored.map_err(|error| error_response(&error)).map(|stored| {
                    stored.iter().for_each(|(name, id)| on_tag(name, id));
                    response::from_status(StatusCode::CREATED)
                })
            }
            _ => Err(response::error(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", "method not allowed")),
        };
        result.unwrap_or_else(|response| response)
    }

    /// Leases a blob for the rest of the session, whether or not the blob exists yet.
    async fn lease_blob(&self, session: &CopySession, digest: Digest) {
        let store = Arc::clone(&self.store);
        if let Ok(lease) = tokio::task::spawn_blocking(move || store.lease([digest])).await {
            session.leases.lock().push(lease);
        }
    }

    /// Stores a manifest of `repository`. If the manifest is pushed by tag, tags the image and returns its reference
    /// and ID.
    async fn put_manifest(
        &self,
        session: &CopySession,
        repository: &str,
        target: TagOrDigest,
        body: Incoming,
        now: i64,
    ) -> Result<Option<(Reference, Digest)>> {
        let what = format!("the manifest for {repository}");
        let collected = Limited::new(body, usize::try_from(DOCUMENT_LIMIT).unwrap_or(usize::MAX)).collect().await;
        let bytes = collected.map_err(|error| Error::document(&what, error))?.to_bytes();
        let digest = Digest::sha256(&bytes);
        self.lease_blob(session, digest).await;

        let store = Arc::clone(&self.store);
        let repository = repository.to_owned();
        run_blocking(move || match target {
            TagOrDigest::Digest(target) => {
                verify(&what, &target, bytes.len() as u64, &digest, bytes.len() as u64)?;
                store.put_document(&bytes).map(|_| None)
            }
            TagOrDigest::Tag(tag) => {
                let name: Reference = format!("{repository}:{tag}").parse()?;
                let id = store.tag_manifest(Writer::Admin, &name, store.put_document(&bytes)?, now)?;
                Ok(Some((name, id)))
            }
        })
        .await
    }
}

/// Converts an error to a response. CLI clients get the full error message.
fn error_response(error: &Error) -> HttpResponse {
    let status = if error.is_disk_full() { StatusCode::INSUFFICIENT_STORAGE } else { StatusCode::BAD_REQUEST };
    response::error(status, "UNKNOWN", &error.to_string())
}

/// Runs disk I/O on the blocking thread pool.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let failed = |join_error| Error::io("store", "an image", std::io::Error::other(join_error));
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}
