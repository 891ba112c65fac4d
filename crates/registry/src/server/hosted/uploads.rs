//! The registry's blob upload endpoints, including cross-repository mounts.

use std::sync::Arc;

use http::{HeaderMap, Method, StatusCode};
use hyper::body::Incoming;
use image::Result;
use oci::Digest;

use super::Registry;
use super::repository::LinkKind;
use crate::server::response::{self, HttpResponse};
use crate::server::route;
use crate::server::uploads::{created, digest_param, with_upload_headers};

impl Registry {
    /// Handles `POST`: starts an upload session, accepts a monolithic upload, or mounts a blob from another repository.
    ///
    /// # Errors
    /// Returns the error response to send to the client.
    pub(super) async fn start_upload(
        &self,
        name: &str,
        query: Option<&str>,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<HttpResponse, HttpResponse> {
        let mount = route::query_param(query, "mount").map(|value| value.replace("%3A", ":"));
        if let (Some(mount), Some(from)) = (mount, mount_source(query))
            && let Ok(digest) = mount.parse::<Digest>()
            && self.mount(name, &from, &digest).map_err(|error| internal_error(&error))?
        {
            return Ok(created(name, &digest));
        }

        // Without a successful mount, fall back to a normal upload.
        let monolithic = route::query_param(query, "digest").map(|_| digest_param(query)).transpose()?;
        let id = self.uploads.start(name, &self.content)?;
        match monolithic {
            Some(expected) => self.finish_upload((name, &id), expected, headers, body).await,
            None => Ok(with_upload_headers(response::from_status(StatusCode::ACCEPTED), name, &id, 0)),
        }
    }

    fn mount(&self, name: &str, from: &str, digest: &Digest) -> Result<bool> {
        let _shared = self.gc_lock.read();
        if !oci::reference::is_repository(from)
            || !self.repository(from).has(LinkKind::Blobs, digest)
            || !self.content.contains(digest)
        {
            return Ok(false);
        }
        self.repository(name).link(LinkKind::Blobs, digest).map(|()| true)
    }

    /// Handles `PATCH`, `PUT`, `GET` and `DELETE` requests for an upload session.
    ///
    /// # Errors
    /// Returns the error response to send to the client.
    pub(super) async fn handle_upload(
        &self,
        method: &Method,
        (name, id): (&str, &str),
        query: Option<&str>,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<HttpResponse, HttpResponse> {
        match *method {
            Method::PUT => self.finish_upload((name, id), digest_param(query)?, headers, body).await,
            Method::GET => self.uploads.progress(name, id).await,
            Method::DELETE => self.uploads.cancel(name, id),
            _ => self.uploads.put_chunk(name, id, headers, body).await,
        }
    }

    /// Receives the final chunk, verifies the blob against `expected`, and links it into the repository.
    async fn finish_upload(
        &self,
        (name, id): (&str, &str),
        expected: Digest,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<HttpResponse, HttpResponse> {
        let content = Arc::clone(&self.content);
        let gc_lock = Arc::clone(&self.gc_lock);
        let repository = self.repository(name);
        let commit = move |blob| {
            let _shared = gc_lock.read();
            content.publish(blob)?;
            repository.link(LinkKind::Blobs, &expected)
        };
        self.uploads.finish((name, id), &expected, headers, body, commit).await
    }
}

/// Returns the source repository of a cross-repository mount, from the `from` query parameter.
pub fn mount_source(query: Option<&str>) -> Option<String> {
    route::query_param(query, "from").map(|from| from.replace("%2F", "/"))
}

/// Logs a server-side error and returns a response that does not reveal the details.
pub fn internal_error(error: &image::Error) -> HttpResponse {
    tracing::error!(%error, "registry request failed");
    if error.is_disk_full() {
        let message = "the registry's disk is full: remove images from the registry, or enlarge the disk";
        return response::error(StatusCode::INSUFFICIENT_STORAGE, "DENIED", message);
    }
    response::error(StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN", "internal registry error: see the registry's log")
}
