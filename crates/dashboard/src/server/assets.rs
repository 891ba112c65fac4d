//! The files of the web UI. They contain no cluster data, so they are served without a session.

use std::io::Read;
use std::path::PathBuf;

use axum::http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};

use crate::error::Error;

/// The path and the gzip-compressed content of each file, from `build.rs`.
static EMBEDDED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/bundle.rs"));

const INDEX: &str = "index.html";
/// The directory of the files whose names contain a hash of their content.
const HASHED: &str = "assets/";

/// A bundle of the web UI.
pub struct Assets {
    /// `None` for the bundle in the binary.
    directory: Option<PathBuf>,
}

impl Assets {
    /// Opens the bundle in the binary or, for UI development, the one in `directory`, which is read on each request.
    ///
    /// # Errors
    /// Returns [`Error::NoBundle`] or [`Error::NoIndex`] if there is no bundle.
    pub fn open(directory: Option<PathBuf>) -> Result<Self, Error> {
        let assets = Self { directory };
        match assets.index() {
            Some(_) => Ok(assets),
            None => Err(assets.directory.map_or(Error::NoBundle, Error::NoIndex)),
        }
    }

    /// Returns the HTML of the page.
    pub(super) fn index(&self) -> Option<String> {
        std::io::read_to_string(GzDecoder::new(&self.compressed(INDEX)?[..])).ok()
    }

    /// Responds to a request for a file. Returns `None` if the response should be the page instead.
    pub(super) fn file(&self, path: &str, request: &HeaderMap) -> Option<Response> {
        let name = path.strip_prefix('/').filter(|name| *name != INDEX)?;
        let is_hashed = name.starts_with(HASHED);
        let Some(compressed) = self.compressed(name) else {
            return is_hashed.then(|| StatusCode::NOT_FOUND.into_response());
        };
        let cache = if is_hashed { "max-age=31536000, immutable" } else { "no-cache" };
        let headers = [(CONTENT_TYPE, content_type(name)), (CACHE_CONTROL, cache), (VARY, "accept-encoding")];
        if accepts_gzip(request) {
            return Some((headers, [(CONTENT_ENCODING, "gzip")], compressed).into_response());
        }
        Some((headers, read_all(GzDecoder::new(&compressed[..]))?).into_response())
    }

    fn compressed(&self, name: &str) -> Option<Bytes> {
        let Some(directory) = &self.directory else {
            return EMBEDDED.iter().find(|(path, _)| *path == name).map(|(_, content)| Bytes::from_static(content));
        };
        if name.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
            return None;
        }
        read_all(GzEncoder::new(std::fs::File::open(directory.join(name)).ok()?, Compression::default()))
    }
}

fn read_all(mut reader: impl Read) -> Option<Bytes> {
    let mut content = Vec::new();
    reader.read_to_end(&mut content).ok()?;
    Some(content.into())
}

fn accepts_gzip(request: &HeaderMap) -> bool {
    let accepted = request.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.split(',').any(|coding| coding.trim() == "gzip"))
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("txt") => "text/plain; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}
