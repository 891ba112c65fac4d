//! The registry's blob upload endpoints, including cross-repository mounts.

use std::sync::{Arc, PoisonError};

use http::{HeaderMap, Method, StatusCode};
use hyper::body::Incoming;

use super::Registry;
use super::repository::Kind;
use crate::digest::Digest;
use crate::error::Result;
use crate::registry::serve::answer::{self, Answer};
use crate::registry::serve::route;
use crate::registry::serve::uploads::{at, created, digest};

impl Registry {
    /// Handles `POST`: starts an upload session, accepts a monolithic upload, or mounts a blob from another repository.
    ///
    /// # Errors
    /// Returns the error response to send to the client.
    pub(super) async fn begin_upload(
        &self,
        name: &str,
        query: Option<&str>,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<Answer, Answer> {
        let mount = route::parameter(query, "mount").map(|value| value.replace("%3A", ":"));
        if let (Some(mount), Some(from)) = (mount, source(query))
            && let Ok(digest) = mount.parse::<Digest>()
            && self.mount(name, &from, &digest).map_err(|error| failed(&error))?
        {
            return Ok(created(name, &digest));
        }
        // Without a successful mount, fall back to a normal upload.
        let whole = route::parameter(query, "digest").map(|_| digest(query)).transpose()?;
        let id = self.uploads.begin(name, &self.content)?;
        match whole {
            Some(expected) => self.finish_upload((name, &id), expected, headers, body).await,
            None => Ok(at(answer::bare(StatusCode::ACCEPTED), name, &id, 0)),
        }
    }

    fn mount(&self, name: &str, from: &str, digest: &Digest) -> Result<bool> {
        let _shared = self.sweeping.read().unwrap_or_else(PoisonError::into_inner);
        if !crate::reference::is_repository(from)
            || !self.repository(from).has(Kind::Blobs, digest)
            || !self.content.contains(digest)
        {
            return Ok(false);
        }
        self.repository(name).link(Kind::Blobs, digest).map(|()| true)
    }

    /// Handles `PATCH`, `PUT`, `GET` and `DELETE` requests for an upload session.
    ///
    /// # Errors
    /// Returns the error response to send to the client.
    pub(super) async fn upload(
        &self,
        method: &Method,
        (name, id): (&str, &str),
        query: Option<&str>,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<Answer, Answer> {
        match *method {
            Method::PUT => self.finish_upload((name, id), digest(query)?, headers, body).await,
            Method::GET => self.uploads.progress(name, id).await,
            Method::DELETE => self.uploads.cancel(name, id),
            _ => self.uploads.chunk(name, id, headers, body).await,
        }
    }

    /// Receives the final chunk, verifies the blob against `expected`, and links it into the repository.
    async fn finish_upload(
        &self,
        (name, id): (&str, &str),
        expected: Digest,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<Answer, Answer> {
        let (content, sweeping, repository) =
            (Arc::clone(&self.content), Arc::clone(&self.sweeping), self.repository(name));
        let keep = move |blob| {
            let _shared = sweeping.read().unwrap_or_else(PoisonError::into_inner);
            content.publish(blob)?;
            repository.link(Kind::Blobs, &expected)
        };
        self.uploads.finish((name, id), &expected, headers, body, keep).await
    }
}

/// Returns the source repository of a cross-repository mount, from the `from` query parameter.
pub fn source(query: Option<&str>) -> Option<String> {
    route::parameter(query, "from").map(|from| from.replace("%2F", "/"))
}

/// Logs a server-side error and returns a response that does not reveal the details.
pub fn failed(error: &crate::Error) -> Answer {
    tracing::error!(%error, "registry request failed");
    if error.is_full() {
        let message = "the registry's disk is full: remove images from the registry, or enlarge the disk";
        return answer::refusal(StatusCode::INSUFFICIENT_STORAGE, "DENIED", message);
    }
    answer::refusal(StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN", "internal registry error: see the registry's log")
}
