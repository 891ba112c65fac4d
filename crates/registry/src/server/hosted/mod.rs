//! A registry that stores repositories on disk and implements the OCI distribution specification 1.1.
//!
//! ```text
//! lock                                 locked by the process that serves the directory
//! format                               the version of this layout; 1 if the file is missing
//! blobs/sha256/<hex>                   manifests, configs, layers
//! staging/                             incomplete uploads; emptied on open
//! repositories/<name>/                 _manifests/<hex>, _blobs/<hex>, _tags/<tag>, _referrers/<hex>/<hex>
//! ```
//!
//! A repository serves only the content that was pushed to it, even though the blob store is shared.

mod auth;
mod gc;
mod htpasswd;
mod manifests;
mod repository;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;
mod uploads;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use parking_lot::RwLock;
use serde_json::json;

pub use auth::{Authenticator, Principal};
pub use gc::{GC_GRACE_PERIOD, GcPolicy};
pub use htpasswd::{CONCURRENT_HASHES, Users};

use self::repository::{LinkKind, Repository};
use self::uploads::internal_error;
use super::response::{self, HttpResponse, with_header};
use super::route::{self, Route};
use super::uploads::Uploads;
use image::content::ContentStore;
use image::snapshot::remove_tree;
use image::{Error, Result};
use oci::manifest::DOCUMENT_LIMIT;

const VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");
/// The version of the directory's layout.
const FORMAT: u64 = 1;
/// Default and maximum number of entries in one page of a listing.
const PAGE_SIZE: usize = 1000;
/// How long a client may take to send a manifest.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Checks that this release can read the registry in `dir`.
fn check_format(dir: &Path) -> Result<()> {
    let path = dir.join("format");
    let read_error = |error| Error::io("read", path.display(), error);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        read => read.map_err(read_error)?,
    };

    match text.trim().parse().map_err(|error| read_error(std::io::Error::other(error)))? {
        FORMAT => Ok(()),
        found => Err(Error::StoreVersion { path: dir.to_owned(), found, known: FORMAT }),
    }
}

/// An OCI registry backed by a directory.
pub struct Registry {
    content: Arc<ContentStore>,
    repositories: PathBuf,
    uploads: Uploads,
    /// Read-locked while adding content that nothing references yet, and write-locked during garbage collection.
    gc_lock: Arc<RwLock<()>>,
    _lock: File,
}

impl Registry {
    /// Opens the registry in `dir`, creating it if necessary.
    ///
    /// # Errors
    /// Returns [`Error::StoreBusy`] if another process serves the directory, [`Error::StoreVersion`] if a later release
    /// has written it, or [`Error::Io`].
    pub fn open(dir: &Path) -> Result<Registry> {
        check_format(dir)?;

        let open_error = |error| Error::io("open", dir.display(), error);
        match image::permissions::ensure_dir(dir, 0o700) {
            // An unprivileged registry may be given a directory that it can write but does not own, such as a volume.
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied && dir.is_dir() => {
                tracing::warn!(path = %dir.display(), %error, "cannot hide the registry's data from other users");
            }
            result => result.map_err(open_error)?,
        }

        let repositories = dir.join("repositories");
        fs::create_dir_all(&repositories).map_err(open_error)?;
        let lock =
            File::options().create(true).truncate(false).write(true).open(dir.join("lock")).map_err(open_error)?;
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| Error::StoreBusy { path: dir.to_owned() })?;

        let staging = dir.join("staging");
        remove_tree(&staging)?;
        let content = Arc::new(ContentStore::open(dir, &staging)?);
        let uploads = Uploads::new(internal_error);
        Ok(Registry { content, repositories, uploads, gc_lock: Arc::default(), _lock: lock })
    }

    fn repository(&self, name: &str) -> Repository {
        Repository::new(&self.repositories, name)
    }

    /// Handles a request. The caller must have authorized it.
    pub async fn handle(self: Arc<Self>, request: Request<Incoming>) -> HttpResponse {
        let (parts, body) = request.into_parts();
        let response = match route::parse(parts.uri.path()) {
            Err(reason) => response::route_error(reason),
            Ok(Route::Uploads { name }) if parts.method == Method::POST => {
                let started = self.start_upload(&name, parts.uri.query(), &parts.headers, body).await;
                started.unwrap_or_else(|rejection| rejection)
            }
            Ok(Route::Upload { name, id })
                if [Method::GET, Method::PATCH, Method::PUT, Method::DELETE].contains(&parts.method) =>
            {
                let result =
                    self.handle_upload(&parts.method, (&name, &id), parts.uri.query(), &parts.headers, body).await;
                result.unwrap_or_else(|rejection| rejection)
            }
            Ok(route) => self.handle_buffered(route, parts, body).await,
        };
        with_header(response, VERSION, "registry/2.0")
    }

    async fn handle_buffered(
        self: Arc<Self>,
        route: Route,
        parts: http::request::Parts,
        body: Incoming,
    ) -> HttpResponse {
        let mut document = Vec::new();
        if parts.method == Method::PUT {
            let collected = Limited::new(body, usize::try_from(DOCUMENT_LIMIT).unwrap_or(usize::MAX)).collect();
            let Ok(collected) = tokio::time::timeout(MANIFEST_TIMEOUT, collected).await else {
                let message = format!("the manifest did not arrive within {} s", MANIFEST_TIMEOUT.as_secs());
                return response::error(StatusCode::REQUEST_TIMEOUT, "MANIFEST_INVALID", &message);
            };

            match collected {
                Ok(collected) => document = collected.to_bytes().to_vec(),
                Err(_) => {
                    let message = format!("the manifest exceeds the size limit of {} MiB", DOCUMENT_LIMIT >> 20);
                    return response::error(StatusCode::PAYLOAD_TOO_LARGE, "SIZE_INVALID", &message);
                }
            }
        }

        let result = tokio::task::spawn_blocking(move || {
            let query = parts.uri.query().map(str::to_owned);
            self.dispatch(&parts.method, route, query.as_deref(), &parts.headers, &document)
        });
        match result.await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => internal_error(&error),
            Err(_) => response::from_status(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }

    fn dispatch(
        &self,
        method: &Method,
        route: Route,
        query: Option<&str>,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<HttpResponse> {
        let is_read = method == Method::GET || method == Method::HEAD;
        match route {
            Route::Base if is_read => Ok(response::json_document(StatusCode::OK, &json!({}))),
            Route::Catalog if is_read => {
                let names = repository::list_repositories(&self.repositories)?;
                Ok(page("/v2/_catalog", "repositories", json!({}), names, query))
            }
            Route::Tags { name } if is_read => {
                let repository = self.repository(&name);
                if !repository.exists() {
                    let message = "repository name not known to registry";
                    return Ok(response::error(StatusCode::NOT_FOUND, "NAME_UNKNOWN", message));
                }
                let path = format!("/v2/{name}/tags/list");
                Ok(page(&path, "tags", json!({ "name": name }), repository.tags()?, query))
            }
            Route::Referrers { name, digest } if is_read => {
                self.referrers(&name, &digest, route::query_param(query, "artifactType"))
            }
            Route::Manifest { name, reference } if is_read => self.get_manifest(method, &name, &reference),
            Route::Manifest { name, reference } if method == Method::PUT => {
                let content_type =
                    headers.get(header::CONTENT_TYPE).and_then(|content_type| content_type.to_str().ok());
                self.put_manifest(&name, &reference, content_type, body)
            }
            Route::Manifest { name, reference } if method == Method::DELETE => self.delete_manifest(&name, &reference),
            Route::Blob { name, digest } if is_read => {
                let repository = self.repository(&name);
                if method == Method::HEAD {
                    // Restart the blob's grace period. A client that finds the blob skips uploading it, so the blob
                    // must survive garbage collection until the client's manifest arrives.
                    let _shared = self.gc_lock.read();
                    repository.renew(LinkKind::Blobs, &digest);
                }

                if !repository.has(LinkKind::Blobs, &digest) {
                    return Ok(response::blob_unknown());
                }

                match self.content.file(&digest) {
                    Ok((file, size)) => Ok(response::blob(method, headers, file, size, &digest)),
                    Err(Error::NoSuchBlob(_)) => Ok(response::blob_unknown()),
                    Err(error) => Err(error),
                }
            }
            Route::Blob { name, digest } if method == Method::DELETE => {
                let was_there = self.repository(&name).unlink(LinkKind::Blobs, &digest)?;
                Ok(if was_there { response::from_status(StatusCode::ACCEPTED) } else { response::blob_unknown() })
            }
            _ => Ok(response::error(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", "method not allowed")),
        }
    }
}

/// Builds one page of a sorted listing, with a `Link` header if there is a next page.
fn page(path: &str, key: &str, mut value: serde_json::Value, names: Vec<String>, query: Option<&str>) -> HttpResponse {
    let limit = route::query_param(query, "n")
        .and_then(|number| number.parse::<usize>().ok())
        .unwrap_or(PAGE_SIZE)
        .min(PAGE_SIZE);
    let last = route::query_param(query, "last").map(|last| last.replace("%2F", "/").replace("%2f", "/"));
    let mut rest = names.into_iter().filter(|name| last.as_ref().is_none_or(|last| name > last));
    let shown: Vec<String> = rest.by_ref().take(limit).collect();
    let next = shown.last().filter(|_| rest.next().is_some());
    let link = next.map(|last| format!("<{path}?last={last}&n={limit}>; rel=\"next\""));
    value[key] = json!(shown);

    let mut response = response::json_document(StatusCode::OK, &value);
    if let Some(link) = link.and_then(|link| HeaderValue::from_str(&link).ok()) {
        response.headers_mut().insert(header::LINK, link);
    }
    response
}
