//! Blob upload sessions. Supports monolithic, chunked and resumed uploads.

use std::collections::HashMap;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use http::{HeaderMap, HeaderName, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use image::content::{BlobWriter, ContentStore, StagedBlob};
use image::{Error, Result};
use oci::Digest;
use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::mpsc;

use super::response::{self, HttpResponse, with_header};
use super::route;
use crate::client::repository::DIGEST_HEADER;

const UPLOAD_UUID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// Maximum number of concurrent upload sessions.
const UPLOADS_MAX: usize = 256;
/// How long an upload session may be idle before it expires.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long to wait for the next bytes of a request body.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of chunks buffered between the network and the disk.
const BUFFERED_CHUNKS: usize = 16;

/// The open upload sessions of a registry server.
pub struct Uploads {
    by_id: Mutex<HashMap<String, UploadSession>>,
    /// Converts a server-side error into a response.
    error_response: fn(&Error) -> HttpResponse,
}

/// An open upload session.
struct UploadSession {
    /// The repository name.
    name: String,
    started_at: SystemTime,
    upload: Arc<tokio::sync::Mutex<Upload>>,
}

/// The data that an upload session has received so far. `writer` is `None` while a chunk is being received, and after a
/// disk error.
struct Upload {
    writer: Option<BlobWriter>,
    last_active: Instant,
}

impl Uploads {
    /// Creates an empty set of sessions. `error_response` converts server-side errors into responses.
    pub fn new(error_response: fn(&Error) -> HttpResponse) -> Uploads {
        Uploads { by_id: Mutex::default(), error_response }
    }

    /// Starts an upload to the repository `name` and returns its ID. At the session limit, evicts the session that has
    /// been idle longest.
    ///
    /// # Errors
    /// Returns a 429 response if the limit is reached and no session is idle.
    pub fn start(&self, name: &str, content: &ContentStore) -> Result<String, HttpResponse> {
        self.remove_expired();
        let writer = content.writer().map_err(|error| (self.error_response)(&error))?;
        let mut bytes = [0; 16];
        let random = SystemRandom::new().fill(&mut bytes);
        let mut sessions = self.by_id.lock();
        if sessions.len() >= UPLOADS_MAX {
            // Clients often abandon uploads without cancelling them.
            let idle_since = |session: &UploadSession| session.upload.try_lock().map(|upload| upload.last_active).ok();
            let longest = sessions.iter().filter_map(|(id, session)| Some((idle_since(session)?, id.clone()))).min();
            if let Some((_, id)) = longest {
                sessions.remove(&id);
            }
        }

        if random.is_err() || sessions.len() >= UPLOADS_MAX {
            let message = "there are too many uploads in progress: try again later";
            return Err(response::error(StatusCode::TOO_MANY_REQUESTS, "TOOMANYREQUESTS", message));
        }

        let id = hex::encode(bytes);
        let upload = Arc::new(tokio::sync::Mutex::new(Upload { writer: Some(writer), last_active: Instant::now() }));
        sessions.insert(id.clone(), UploadSession { name: name.to_owned(), started_at: SystemTime::now(), upload });
        Ok(id)
    }

    fn find(&self, name: &str, id: &str) -> Result<Arc<tokio::sync::Mutex<Upload>>, HttpResponse> {
        let found =
            self.by_id.lock().get(id).filter(|session| session.name == name).map(|session| Arc::clone(&session.upload));
        found.ok_or_else(upload_unknown)
    }

    fn remove(&self, id: &str) {
        self.by_id.lock().remove(id);
    }

    /// Returns whether any upload session is open.
    pub fn is_any_open(&self) -> bool {
        !self.by_id.lock().is_empty()
    }

    /// Returns the start time of the oldest open upload to the repository `name`.
    pub fn oldest_start(&self, name: &str) -> Option<SystemTime> {
        self.by_id.lock().values().filter(|session| session.name == name).map(|session| session.started_at).min()
    }

    /// Removes the sessions that have been idle for longer than [`IDLE_TIMEOUT`].
    pub fn remove_expired(&self) {
        self.by_id.lock().retain(|_, session| {
            session.upload.try_lock().map_or(true, |upload| upload.last_active.elapsed() < IDLE_TIMEOUT)
        });
    }

    /// Responds with the number of bytes that an upload has received.
    ///
    /// # Errors
    /// Returns a 404 response if the upload does not exist.
    pub async fn progress(&self, name: &str, id: &str) -> Result<HttpResponse, HttpResponse> {
        let upload = self.find(name, id)?;
        let size = upload.lock().await.size();
        Ok(with_upload_headers(response::from_status(StatusCode::NO_CONTENT), name, id, size))
    }

    /// Cancels an upload.
    ///
    /// # Errors
    /// Returns a 404 response if the upload does not exist.
    pub fn cancel(&self, name: &str, id: &str) -> Result<HttpResponse, HttpResponse> {
        self.find(name, id)?;
        self.remove(id);
        Ok(response::from_status(StatusCode::NO_CONTENT))
    }

    /// Appends a chunk to an upload.
    ///
    /// # Errors
    /// Returns an error response if the chunk starts at the wrong offset or its transfer is interrupted.
    pub async fn put_chunk(
        &self,
        name: &str,
        id: &str,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<HttpResponse, HttpResponse> {
        let upload = self.find(name, id)?;
        let mut upload = upload.lock().await;
        self.append(&mut upload, (name, id), headers, body).await?;
        Ok(with_upload_headers(response::from_status(StatusCode::ACCEPTED), name, id, upload.size()))
    }

    /// Receives the final chunk, verifies the blob against `digest`, and stores it by calling `commit` on a blocking
    /// thread.
    ///
    /// # Errors
    /// Returns an error response if the digest does not match or the transfer is interrupted.
    pub async fn finish(
        &self,
        (name, id): (&str, &str),
        digest: &Digest,
        headers: &HeaderMap,
        body: Incoming,
        commit: impl FnOnce(StagedBlob) -> Result<()> + Send + 'static,
    ) -> Result<HttpResponse, HttpResponse> {
        let upload = self.find(name, id)?;
        let mut upload = upload.lock().await;
        self.append(&mut upload, (name, id), headers, body).await?;
        let writer = upload.writer.take().ok_or_else(upload_unknown)?;
        let expected = *digest;
        let committed = tokio::task::spawn_blocking(move || {
            let blob = writer.finish()?;
            let actual = blob.digest;
            if actual == expected { commit(blob).map(|()| actual) } else { Ok(actual) }
        });

        let committed = committed.await;
        // Close the session only after the commit. An open session protects the other blobs of the same push from
        // garbage collection.
        self.remove(id);
        match committed {
            Ok(Ok(actual)) if actual == expected => Ok(created(name, &expected)),
            Ok(Ok(actual)) => {
                let message = format!("digest mismatch: expected {expected}, got {actual}");
                Err(response::error(StatusCode::BAD_REQUEST, "DIGEST_INVALID", &message))
            }
            Ok(Err(error)) => Err((self.error_response)(&error)),
            Err(_) => Err(response::from_status(StatusCode::INTERNAL_SERVER_ERROR)),
        }
    }

    /// Appends the request body to an upload. The chunk must start at the upload's current offset. If the transfer is
    /// interrupted, the bytes received so far are retained.
    async fn append(
        &self,
        upload: &mut Upload,
        (name, id): (&str, &str),
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<(), HttpResponse> {
        let start = headers.get(header::CONTENT_RANGE).and_then(|range| range.to_str().ok());
        let start = start.map(|range| range.trim_start_matches("bytes ").split('-').next().unwrap_or_default().parse());
        if start.is_some_and(|start| start != Ok(upload.size())) {
            let message = "the chunk does not start at the end of the previous chunk";
            let rejection = response::error(StatusCode::RANGE_NOT_SATISFIABLE, "BLOB_UPLOAD_INVALID", message);
            return Err(with_upload_headers(rejection, name, id, upload.size()));
        }

        let writer = upload.writer.take().ok_or_else(upload_unknown)?;
        let received = receive(body, writer).await;
        upload.last_active = Instant::now();
        let (writer, transfer) = received.map_err(|error| {
            // Dropping the writer has deleted the staged file, so the session cannot be resumed.
            self.remove(id);
            (self.error_response)(&error)
        })?;

        upload.writer = Some(writer);
        transfer.map_err(|reason| response::error(StatusCode::BAD_REQUEST, "BLOB_UPLOAD_INVALID", &reason))
    }
}

impl Upload {
    fn size(&self) -> u64 {
        self.writer.as_ref().map_or(0, BlobWriter::size)
    }
}

/// Writes a request body to `writer`. If the transfer is interrupted, the bytes received so far are still written, and
/// the inner result holds the reason.
async fn receive(body: Incoming, mut writer: BlobWriter) -> Result<(BlobWriter, Result<(), String>)> {
    let (sender, mut chunks) = mpsc::channel::<Bytes>(BUFFERED_CHUNKS);
    let writing = tokio::task::spawn_blocking(move || {
        while let Some(chunk) = chunks.blocking_recv() {
            writer.write_all(&chunk)?;
        }
        Ok::<_, std::io::Error>(writer)
    });
    let transfer = forward_body(body, sender).await;
    let written = writing.await.unwrap_or_else(|join_error| Err(std::io::Error::other(join_error)));
    Ok((written.map_err(|error| Error::io("store", "an upload", error))?, transfer))
}

async fn forward_body(mut body: Incoming, chunks: mpsc::Sender<Bytes>) -> Result<(), String> {
    loop {
        match tokio::time::timeout(READ_TIMEOUT, body.frame()).await {
            Err(_) => return Err(format!("no data received for {} s", READ_TIMEOUT.as_secs())),
            Ok(None) => return Ok(()),
            Ok(Some(Err(error))) => return Err(format!("the upload was interrupted: {error}")),
            Ok(Some(Ok(frame))) => {
                let Ok(chunk) = frame.into_data() else { continue };
                // The channel is closed only if the disk write failed. The writer task reports that error.
                if chunks.send(chunk).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}

/// Adds the headers that give an upload's URL and the range received so far.
pub fn with_upload_headers(response: HttpResponse, name: &str, id: &str, size: u64) -> HttpResponse {
    let response = with_header(response, header::LOCATION, &format!("/v2/{name}/blobs/uploads/{id}"));
    with_header(with_header(response, header::RANGE, &format!("0-{}", size.saturating_sub(1))), UPLOAD_UUID, id)
}

/// Builds the 201 response for a completed blob upload.
pub fn created(name: &str, digest: &Digest) -> HttpResponse {
    let response = with_header(response::from_status(StatusCode::CREATED), DIGEST_HEADER, &digest.to_string());
    with_header(response, header::LOCATION, &format!("/v2/{name}/blobs/{digest}"))
}

fn upload_unknown() -> HttpResponse {
    response::error(StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN", "unknown upload session: start a new upload")
}

/// Parses the `digest` query parameter.
///
/// # Errors
/// Returns a 400 response if the parameter is missing or invalid.
pub fn digest_param(query: Option<&str>) -> Result<Digest, HttpResponse> {
    let Some(text) = route::query_param(query, "digest") else {
        return Err(response::error(
            StatusCode::BAD_REQUEST,
            "DIGEST_INVALID",
            "the digest parameter is required to complete an upload",
        ));
    };
    let text = text.replace("%3A", ":").replace("%3a", ":");
    text.parse().map_err(|_| response::route_error(route::RouteError::InvalidDigest))
}
