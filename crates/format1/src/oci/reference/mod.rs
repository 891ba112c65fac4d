//! Parses image references, `[domain/]path[:tag][@digest]`. Pure.
//!
//! The grammar is that of the distribution project's `reference` package (<https://github.com/distribution/reference>),
//! with Docker's normalization of familiar names.

mod grammar;

use std::str::FromStr;

use crate::oci::digest::Digest;
use crate::oci::error::{Error, Result};

/// The registry for names that do not specify one.
pub const DEFAULT_DOMAIN: &str = "docker.io";
const LEGACY_DEFAULT_DOMAIN: &str = "index.docker.io";
const OFFICIAL_PREFIX: &str = "library/";
/// Maximum length of a repository path (`RepositoryNameTotalLengthMax`).
const PATH_LIMIT: usize = 255;

/// A normalized image reference. It displays in canonical form, such as `docker.io/library/busybox:latest`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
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
