//! Parses image references, `[domain/]path[:tag][@digest]`. Pure.
//!
//! The grammar is that of the distribution project's `reference` package (<https://github.com/distribution/reference>),
//! with Docker's normalization of familiar names.

mod grammar;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use crate::digest::Digest;
use crate::error::{Error, Result};

/// The registry for names that do not specify one.
pub const DEFAULT_DOMAIN: &str = "docker.io";
/// The domain of the cluster's built-in registry, whose images are stored on the managers.
pub const CLUSTER_DOMAIN: &str = "registry.orca";
/// The tag for names that have neither a tag nor a digest.
pub const DEFAULT_TAG: &str = "latest";
const LEGACY_DEFAULT_DOMAIN: &str = "index.docker.io";
const OFFICIAL_PREFIX: &str = "library/";
/// Maximum length of a repository path (`RepositoryNameTotalLengthMax`).
const PATH_LIMIT: usize = 255;

/// A normalized image reference. It displays in canonical form, such as `docker.io/library/busybox:latest`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reference {
    domain: String,
    path: String,
    tag: Option<String>,
    digest: Option<Digest>,
}

impl Reference {
    /// Returns the registry's host and port, such as `docker.io` or `localhost:5000`.
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// Returns the repository path within the registry, such as `library/busybox`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the tag, if the reference has one.
    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// Returns the digest, if the reference has one.
    pub fn digest(&self) -> Option<&Digest> {
        self.digest.as_ref()
    }

    /// Returns the canonical `domain/path`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.domain, self.path)
    }

    /// Returns the name in familiar form, without `docker.io/` and `library/`.
    pub fn familiar_name(&self) -> String {
        if self.domain != DEFAULT_DOMAIN {
            return self.name();
        }
        match self.path.strip_prefix(OFFICIAL_PREFIX) {
            // "library/a/b" is not an official image. The prefix is only added to single-component names.
            Some(rest) if !rest.contains('/') => rest.to_owned(),
            _ => self.path.clone(),
        }
    }

    /// Returns the full reference in familiar form, such as `busybox:latest`.
    pub fn familiar(&self) -> String {
        self.with_suffix(self.familiar_name())
    }

    /// Adds the tag `latest` if the reference has neither a tag nor a digest, like Docker's `TagNameOnly`.
    #[must_use]
    pub fn with_default_tag(mut self) -> Reference {
        if self.tag.is_none() && self.digest.is_none() {
            self.tag = Some(DEFAULT_TAG.to_owned());
        }
        self
    }

    /// Returns the same repository pinned to `digest`, without a tag. Docker lists this form under `RepoDigests`.
    #[must_use]
    pub fn at_digest(&self, digest: Digest) -> Reference {
        Reference { domain: self.domain.clone(), path: self.path.clone(), tag: None, digest: Some(digest) }
    }

    fn with_suffix(&self, mut text: String) -> String {
        if let Some(tag) = &self.tag {
            text.push(':');
            text.push_str(tag);
        }
        if let Some(digest) = &self.digest {
            text.push('@');
            text.push_str(&digest.to_string());
        }
        text
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.with_suffix(self.name()))
    }
}

impl FromStr for Reference {
    type Err = Error;

    /// Parses and normalizes a reference like Docker's `ParseNormalizedNamed`: `busybox` becomes
    /// `docker.io/library/busybox`.
    fn from_str(text: &str) -> Result<Reference> {
        parse(text).map_err(|reason| Error::InvalidReference { text: text.to_owned(), reason })
    }
}

fn parse(text: &str) -> Result<Reference, &'static str> {
    if text.is_empty() {
        return Err("it is empty");
    }
    if text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
        return Err("a 64-digit hexadecimal string is an image ID and cannot be used as a name");
    }

    let (rest, digest) = match text.split_once('@') {
        Some((rest, digest)) => (rest, Some(parse_digest(digest)?)),
        None => (text, None),
    };
    let (name, tag) = split_tag(rest);

    if let Some(tag) = tag
        && !grammar::is_tag(tag)
    {
        return Err("a tag must have 1 to 128 letters, digits, '_', '.' or '-', and must not start with '.' or '-'");
    }

    let (domain, path) = split_domain(name);
    if !grammar::is_domain(&domain) {
        return Err("the registry is not a valid host[:port]");
    }
    if path.len() > PATH_LIMIT {
        return Err("repository name must not be more than 255 characters");
    }
    if path.bytes().any(|b| b.is_ascii_uppercase()) {
        return Err("repository name must be lowercase");
    }

    if !grammar::is_path(&path) {
        return Err(
            "repository name must consist of lower-case letters and digits, separated by '.', '_', '__', '-' or '/'",
        );
    }
    Ok(Reference { domain, path, tag: tag.map(str::to_owned), digest })
}

fn parse_digest(text: &str) -> Result<Digest, &'static str> {
    text.parse().map_err(|_| "the digest must be sha256:<64 lower-case hex digits>; other algorithms are not supported")
}

/// Returns whether `text` is a valid repository path within a registry.
pub fn is_repository(text: &str) -> bool {
    text.len() <= PATH_LIMIT && grammar::is_path(text)
}

/// Returns whether `text` is a valid tag.
pub fn is_tag(text: &str) -> bool {
    grammar::is_tag(text)
}

/// Splits off the `:tag` suffix. A colon before the last slash belongs to the registry's port.
fn split_tag(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
        _ => (text, None),
    }
}

/// Splits a name into registry and path like Docker's `splitDockerDomain`. The first component is a registry only if it
/// looks like a host.
fn split_domain(name: &str) -> (String, String) {
    let (domain, rest) = match name.split_once('/') {
        Some((first, rest)) if looks_like_host(first) => (first, rest),
        _ => (DEFAULT_DOMAIN, name),
    };
    let domain = if domain == LEGACY_DEFAULT_DOMAIN { DEFAULT_DOMAIN } else { domain };
    if domain == DEFAULT_DOMAIN && !rest.contains('/') {
        return (domain.to_owned(), format!("{OFFICIAL_PREFIX}{rest}"));
    }
    (domain.to_owned(), rest.to_owned())
}

fn looks_like_host(component: &str) -> bool {
    component == "localhost" || component.contains(['.', ':']) || component.bytes().any(|b| b.is_ascii_uppercase())
}

/// Converts a canonical name to its familiar (short) form.
pub fn familiar(name: &str) -> String {
    name.parse::<Reference>().map_or_else(|_| name.to_owned(), |name| name.familiar())
}

/// Host names that refer to Docker Hub.
const DOCKER_HUB: [&str; 4] = ["docker.io", "index.docker.io", "registry-1.docker.io", "hub.docker.com"];

/// Extracts `HOST[:PORT]` from the name or URL of a registry. Returns `docker.io` for an empty string and for all names
/// of Docker Hub, and `None` if the host is invalid.
pub fn registry_host(server: &str) -> Option<String> {
    let bare = server.strip_prefix("https://").or_else(|| server.strip_prefix("http://")).unwrap_or(server);
    let host = bare.split('/').next().unwrap_or_default();
    if server.is_empty() || DOCKER_HUB.contains(&host) {
        return Some(DEFAULT_DOMAIN.into());
    }
    let is_domain = |text: &str| format!("{text}/x").parse::<Reference>().is_ok_and(|name| name.domain() == text);
    // In an image reference, a host without a dot needs a port.
    (is_domain(host) || !host.contains(':') && is_domain(&format!("{host}:443"))).then(|| host.into())
}
