//! Resumed blob downloads. Bytes that were already downloaded are skipped if the server sends them again.

use std::sync::Arc;

use http::header::CONTENT_RANGE;
use hyper::body::{Bytes, Incoming};
use oci::manifest::Descriptor;
use url::Url;

use super::range::{self, BodyAction};
use super::repository::Repository;
use super::{Error, Result};

/// The streaming response body of a resumed blob download.
pub struct ResumedBody {
    from: Arc<Repository>,
    url: Url,
    body: Incoming,
    /// Number of bytes still to discard from the start of the body.
    skip: u64,
}

impl ResumedBody {
    /// Requests a blob starting at byte offset `have`.
    pub async fn request(from: &Arc<Repository>, blob: &Descriptor, have: u64) -> Result<ResumedBody> {
        let (url, response) = from.blob(&blob.digest, have).await?;
        let content_range = response.headers().get(CONTENT_RANGE).and_then(|value| value.to_str().ok());
        let skip = match range::check_response(response.status().as_u16(), content_range, have, blob.size) {
            BodyAction::Skip(count) => count,
            BodyAction::Reject(reason) => return Err(Error::Protocol { host: from.host(), reason: reason.to_owned() }),
        };
        Ok(ResumedBody { from: Arc::clone(from), url, body: response.into_body(), skip })
    }

    /// Returns the next non-empty chunk, or `None` at the end of the body.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        while let Some(mut chunk) = self.from.http().chunk(&self.url, &mut self.body).await? {
            let skipped = self.skip.min(chunk.len() as u64);
            self.skip -= skipped;
            let chunk = chunk.split_off(usize::try_from(skipped).unwrap_or(chunk.len()));
            if !chunk.is_empty() {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }
}
