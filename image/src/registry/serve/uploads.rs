//! Blob upload sessions. Supports monolithic, chunked and resumed uploads.

use std::collections::HashMap;
use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use http::{HeaderMap, HeaderName, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::mpsc;

use super::answer::{self, Answer, with};
use super::route;
use crate::content::{BlobWriter, ContentStore, StagedBlob};
use crate::digest::Digest;
use crate::error::{Error, Result};
use crate::registry::client::DIGEST;

const ID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// Maximum number of concurrent upload sessions.
const UPLOADS_MAX: usize = 256;
/// How long an upload session may be idle before it expires.
const REST: Duration = Duration::from_secs(3600);
/// How long to wait for the next bytes of a request body.
const PATIENCE: Duration = Duration::from_secs(60);
/// Maximum number of chunks buffered between the network and the disk.
const AHEAD: usize = 16;

/// The open upload sessions of a registry server.
pub struct Uploads {
    by_id: Mutex<HashMap<String, Begun>>,
    /// Converts a server-side error into a response.
    failed: fn(&Error) -> Answer,
}

/// An open upload session.
struct Begun {
    /// The repository name.
    name: String,
    at: SystemTime,
    upload: Arc<tokio::sync::Mutex<Upload>>,
}

/// The data received so far. `writer` is `None` while a chunk is being received, and after a disk error.
struct Upload {
    writer: Option<BlobWriter>,
    touched: Instant,
}

impl Uploads {
    /// Creates an empty set of sessions. `failed` converts server-side errors into responses.
    pub fn new(failed: fn(&Error) -> Answer) -> Uploads {
        Uploads { by_id: Mutex::default(), failed }
    }

    fn open(&self) -> MutexGuard<'_, HashMap<String, Begun>> {
        self.by_id.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts an upload to the repository `name` and returns its ID. At the session limit, evicts the session that has
    /// been idle longest.
    ///
    /// # Errors
    /// Returns a 429 response if the limit is reached and no session is idle.
    pub fn begin(&self, name: &str, content: &ContentStore) -> Result<String, Answer> {
        self.forget_old();
        let writer = content.writer().map_err(|error| (self.failed)(&error))?;
        let mut bytes = [0; 16];
        let random = SystemRandom::new().fill(&mut bytes);
        let mut open = self.open();
        if open.len() >= UPLOADS_MAX {
            // Clients often abandon uploads without cancelling them.
            let rests_since = |begun: &Begun| begun.upload.try_lock().map(|upload| upload.touched).ok();
            let longest = open.iter().filter_map(|(id, begun)| Some((rests_since(begun)?, id.clone()))).min();
            if let Some((_, id)) = longest {
                open.remove(&id);
            }
        }
        if random.is_err() || open.len() >= UPLOADS_MAX {
            let message = "there are too many uploads: try again later";
            return Err(answer::refusal(StatusCode::TOO_MANY_REQUESTS, "TOOMANYREQUESTS", message));
        }
        let id: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let upload = Arc::new(tokio::sync::Mutex::new(Upload { writer: Some(writer), touched: Instant::now() }));
        open.insert(id.clone(), Begun { name: name.to_owned(), at: SystemTime::now(), upload });
        Ok(id)
    }

    fn find(&self, name: &str, id: &str) -> Result<Arc<tokio::sync::Mutex<Upload>>, Answer> {
        let found = self.open().get(id).filter(|begun| begun.name == name).map(|begun| Arc::clone(&begun.upload));
        found.ok_or_else(unknown)
    }

    fn end(&self, id: &str) {
        self.open().remove(id);
    }

    /// Returns whether any upload session is open.
    pub fn is_any_open(&self) -> bool {
        !self.open().is_empty()
    }

    /// Returns the start time of the oldest open upload to the repository `name`.
    pub fn since(&self, name: &str) -> Option<SystemTime> {
        self.open().values().filter(|begun| begun.name == name).map(|begun| begun.at).min()
    }

    /// Removes the sessions that have been idle for longer than [`REST`].
    pub fn forget_old(&self) {
        self.open().retain(|_, begun| begun.upload.try_lock().map_or(true, |upload| upload.touched.elapsed() < REST));
    }

    /// Responds with the number of bytes that an upload has received.
    ///
    /// # Errors
    /// Returns a 404 response if the upload does not exist.
    pub async fn progress(&self, name: &str, id: &str) -> Result<Answer, Answer> {
        let upload = self.find(name, id)?;
        let size = upload.lock().await.size();
        Ok(at(answer::bare(StatusCode::NO_CONTENT), name, id, size))
    }

    /// Cancels an upload.
    ///
    /// # Errors
    /// Returns a 404 response if the upload does not exist.
    pub fn cancel(&self, name: &str, id: &str) -> Result<Answer, Answer> {
        self.find(name, id)?;
        self.end(id);
        Ok(answer::bare(StatusCode::NO_CONTENT))
    }

    /// Appends a chunk to an upload.
    ///
    /// # Errors
    /// Returns an error response if the chunk starts at the wrong offset or its transfer is interrupted.
    pub async fn chunk(&self, name: &str, id: &str, headers: &HeaderMap, body: Incoming) -> Result<Answer, Answer> {
        let upload = self.find(name, id)?;
        let mut upload = upload.lock().await;
        self.take(&mut upload, (name, id), headers, body).await?;
        Ok(at(answer::bare(StatusCode::ACCEPTED), name, id, upload.size()))
    }

    /// Receives the final chunk, verifies the blob against `digest`, and stores it by calling `keep` on a blocking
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
        keep: impl FnOnce(StagedBlob) -> Result<()> + Send + 'static,
    ) -> Result<Answer, Answer> {
        let upload = self.find(name, id)?;
        let mut upload = upload.lock().await;
        self.take(&mut upload, (name, id), headers, body).await?;
        let writer = upload.writer.take().ok_or_else(unknown)?;
        let expected = *digest;
        let kept = tokio::task::spawn_blocking(move || {
            let blob = writer.finish()?;
            let actual = blob.digest;
            if actual == expected { keep(blob).map(|()| actual) } else { Ok(actual) }
        });
        let kept = kept.await;
        // Close the session only after the commit: while open, it protects the other blobs of the same push from
        // garbage collection.
        self.end(id);
        match kept {
            Ok(Ok(actual)) if actual == expected => Ok(created(name, &expected)),
            Ok(Ok(actual)) => {
                let message = format!("digest mismatch: expected {expected}, got {actual}");
                Err(answer::refusal(StatusCode::BAD_REQUEST, "DIGEST_INVALID", &message))
            }
            Ok(Err(error)) => Err((self.failed)(&error)),
            Err(_) => Err(answer::bare(StatusCode::INTERNAL_SERVER_ERROR)),
        }
    }

    /// Appends the request body to an upload. The chunk must start at the upload's current offset. If the transfer is
    /// interrupted, the bytes received so far are retained.
    async fn take(
        &self,
        upload: &mut Upload,
        (name, id): (&str, &str),
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<(), Answer> {
        let begins = headers.get(header::CONTENT_RANGE).and_then(|range| range.to_str().ok());
        let begins =
            begins.map(|range| range.trim_start_matches("bytes ").split('-').next().unwrap_or_default().parse());
        if begins.is_some_and(|begins| begins != Ok(upload.size())) {
            let message = "the chunk does not start at the end of the previous chunk";
            let refused = answer::refusal(StatusCode::RANGE_NOT_SATISFIABLE, "BLOB_UPLOAD_INVALID", message);
            return Err(at(refused, name, id, upload.size()));
        }
        let writer = upload.writer.take().ok_or_else(unknown)?;
        let received = receive(body, writer).await;
        upload.touched = Instant::now();
        let (writer, came) = received.map_err(|error| {
            // Dropping the writer has deleted the staged file, so the session cannot be resumed.
            self.end(id);
            (self.failed)(&error)
        })?;
        upload.writer = Some(writer);
        came.map_err(|reason| answer::refusal(StatusCode::BAD_REQUEST, "BLOB_UPLOAD_INVALID", &reason))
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
    let (sender, mut pieces) = mpsc::channel::<Bytes>(AHEAD);
    let writing = tokio::task::spawn_blocking(move || {
        while let Some(piece) = pieces.blocking_recv() {
            writer.write_all(&piece)?;
        }
        Ok::<_, std::io::Error>(writer)
    });
    let came = pass_on(body, sender).await;
    let written = writing.await.unwrap_or_else(|ended| Err(std::io::Error::other(ended)));
    Ok((written.map_err(|error| Error::io("store", "an upload", error))?, came))
}

async fn pass_on(mut body: Incoming, pieces: mpsc::Sender<Bytes>) -> Result<(), String> {
    loop {
        match tokio::time::timeout(PATIENCE, body.frame()).await {
            Err(_) => return Err(format!("no data received for {} s", PATIENCE.as_secs())),
            Ok(None) => return Ok(()),
            Ok(Some(Err(error))) => return Err(format!("the upload was interrupted: {error}")),
            Ok(Some(Ok(frame))) => {
                let Ok(piece) = frame.into_data() else { continue };
                // The channel is closed only if the disk write failed. The writer task reports that error.
                if pieces.send(piece).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}

/// Adds the headers that give an upload's URL and the range received so far.
pub fn at(answer: Answer, name: &str, id: &str, size: u64) -> Answer {
    let answer = with(answer, header::LOCATION, &format!("/v2/{name}/blobs/uploads/{id}"));
    with(with(answer, header::RANGE, &format!("0-{}", size.saturating_sub(1))), ID, id)
}

/// Builds the 201 response for a completed blob upload.
pub fn created(name: &str, digest: &Digest) -> Answer {
    let answer = with(answer::bare(StatusCode::CREATED), DIGEST, &digest.to_string());
    with(answer, header::LOCATION, &format!("/v2/{name}/blobs/{digest}"))
}

fn unknown() -> Answer {
    answer::refusal(StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN", "unknown upload: start a new one")
}

/// Parses the `digest` query parameter.
///
/// # Errors
/// Returns a 400 response if the parameter is missing or invalid.
pub fn digest(query: Option<&str>) -> Result<Digest, Answer> {
    let Some(text) = route::parameter(query, "digest") else {
        return Err(answer::refusal(
            StatusCode::BAD_REQUEST,
            "DIGEST_INVALID",
            "the digest parameter is required to complete an upload",
        ));
    };
    let text = text.replace("%3A", ":").replace("%3a", ":");
    text.parse().map_err(|_| answer::unrouted(route::Unrouted::Digest))
}
