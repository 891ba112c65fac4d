//! Remote sources of `ADD`: URLs and Git repositories. The client downloads a source only if the step is not cached.

use std::sync::Arc;

use oci::Digest;
use sys::redact::redact_url;

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::session::Origin;
use super::sources::Source;
use crate::layer::FileTree;

/// A URL or Git repository used as a source of `ADD`.
#[derive(Clone)]
pub struct RemoteSource {
    origin: Origin,
    /// The expected digest of the file, from `--checksum`.
    checksum: Option<Digest>,
    /// An identifier of the current content, such as a commit hash.
    version: Option<String>,
}

/// Returns whether `source` is a URL or Git repository that `ADD` fetches.
pub fn is_remote(source: &str) -> bool {
    ["http://", "https://", "git://", "git@", "ssh://"].iter().any(|scheme| source.starts_with(scheme))
}

/// Returns whether a remote source is a Git repository rather than a file served over HTTP.
fn is_repository(source: &str) -> bool {
    let path = source.split(['#', '?']).next().unwrap_or_default();
    !source.starts_with("http") || path.ends_with(".git")
}

impl RemoteSource {
    /// Returns the fields that this source contributes to a step's cache key.
    pub fn key_fields(&self) -> impl Iterator<Item = String> {
        let kept = self.origin.keep_git_dir.then(|| "keep-git-dir".to_owned());
        let checksum = self.checksum.map(|digest| digest.to_string());
        ["remote".to_owned()].into_iter().chain(checksum).chain(self.version.clone()).chain(kept)
    }
}

impl Builder {
    /// Determines the current version of a remote source. A file with a `--checksum` needs no request.
    pub(super) async fn resolve_remote(
        &self,
        source: &str,
        checksum: Option<&str>,
        keep_git_dir: bool,
    ) -> Result<RemoteSource> {
        let origin = Origin::remote(source, keep_git_dir && is_repository(source));
        let shown = redact_url(source);
        if is_repository(source) {
            let version = self.client.version(&origin).await?;
            if let Some(wanted) = checksum
                && !(wanted.len() >= 7 && version.as_ref().is_some_and(|commit| commit.starts_with(wanted)))
            {
                let commit = version.unwrap_or_default();
                return Err(BuildError::invalid(format!(
                    "{shown} is at commit {commit}, not at {wanted} as required by --checksum"
                )));
            }
            return Ok(RemoteSource { origin, checksum: None, version });
        }

        let checksum = checksum.map(str::parse::<Digest>).transpose()?;
        if checksum.is_some() {
            return Ok(RemoteSource { origin, checksum, version: None });
        }

        let version = match self.client.version(&origin).await? {
            Some(version) => version,
            // The server provides no version identifier, so fetch the file and use its digest.
            None => self.remote_file(&origin).await?.1.to_string(),
        };
        Ok(RemoteSource { origin, checksum: None, version: Some(version) })
    }

    /// Asks the client to fetch a remote source. Returns the file tree and the path in it to copy.
    pub(super) async fn fetch_remote(self: &Arc<Builder>, remote: &RemoteSource) -> Result<(Source, String)> {
        if is_repository(&remote.origin.name) {
            return Ok((self.context_source(remote.origin.clone()).await?, "/".to_owned()));
        }
        let (name, digest) = self.remote_file(&remote.origin).await?;
        if let Some(expected) = remote.checksum.filter(|expected| *expected != digest) {
            let what = redact_url(&remote.origin.name);
            return Err(image::Error::Oci(oci::Error::DigestMismatch { what, expected, actual: digest }).into());
        }
        // Escape glob characters so that the name is matched literally.
        let escaped = name.chars().flat_map(|c| "\\*?[".contains(c).then_some('\\').into_iter().chain([c])).collect();
        Ok((self.context_source(remote.origin.clone()).await?, escaped))
    }

    /// Returns the name and digest of a file that the client fetched. Content that the client sends later must match
    /// this digest.
    async fn remote_file(&self, origin: &Origin) -> Result<(String, Digest)> {
        let context = self.context(origin).await?;
        let names = context.read_dir(b"")?;
        let name = names.first().ok_or_else(|| {
            BuildError::invalid(format!("{}: the download produced no file", redact_url(&origin.name)))
        })?;
        self.client.digests(origin, &context, context.without_digest([name])).await?;
        Ok((String::from_utf8_lossy(name).into_owned(), context.digest(name)?))
    }
}
