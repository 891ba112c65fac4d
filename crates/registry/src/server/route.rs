//! Parses the paths, query parameters and `Range` headers of distribution API requests. Pure.

use oci::Digest;
use oci::reference::is_repository;

/// An endpoint of the distribution API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// `/v2/`: the API version check, which clients also use to test their credentials.
    Base,
    /// `/v2/NAME/manifests/TAG` or `/v2/NAME/manifests/DIGEST`.
    Manifest { name: String, reference: TagOrDigest },
    /// `/v2/NAME/blobs/DIGEST`.
    Blob { name: String, digest: Digest },
    /// `/v2/_catalog`: the list of repositories.
    Catalog,
    /// `/v2/NAME/tags/list`.
    Tags { name: String },
    /// `/v2/NAME/referrers/DIGEST`: the manifests that refer to another manifest.
    Referrers {
        name: String,
        /// The digest of the subject manifest.
        digest: Digest,
    },
    /// `/v2/NAME/blobs/uploads/`: starts an upload session.
    Uploads { name: String },
    /// `/v2/NAME/blobs/uploads/ID`: an existing upload session.
    Upload { name: String, id: String },
}

/// The reference that identifies a manifest in a request path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagOrDigest {
    /// A tag, which may point to a different manifest later.
    Tag(String),
    /// The manifest's digest, which is immutable.
    Digest(Digest),
}

/// The reason why a path matches no route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteError {
    /// The path is not an endpoint of the distribution API.
    UnknownPath,
    /// The repository name is invalid.
    InvalidName,
    InvalidDigest,
    InvalidTag,
}

/// Parses a request path into a route.
pub fn parse(path: &str) -> Result<Route, RouteError> {
    let rest = path.strip_prefix("/v2").ok_or(RouteError::UnknownPath)?;
    if rest.is_empty() || rest == "/" {
        return Ok(Route::Base);
    }

    let rest = rest.strip_prefix('/').ok_or(RouteError::UnknownPath)?;
    if rest == "_catalog" {
        return Ok(Route::Catalog);
    }

    if let Some((name, id)) = split_upload_path(rest) {
        let name = if is_repository(name) { name.to_owned() } else { return Err(RouteError::InvalidName) };
        return Ok(if id.is_empty() { Route::Uploads { name } } else { Route::Upload { name, id: id.to_owned() } });
    }

    let (front, last) = rest.rsplit_once('/').ok_or(RouteError::UnknownPath)?;
    let (name, kind) = front.rsplit_once('/').ok_or(RouteError::UnknownPath)?;
    // Some clients percent-encode the colon in a digest.
    let last = last.replace("%3A", ":").replace("%3a", ":");
    let name = || if is_repository(name) { Ok(name.to_owned()) } else { Err(RouteError::InvalidName) };

    match kind {
        "manifests" => Ok(Route::Manifest { name: name()?, reference: parse_reference(&last)? }),
        "blobs" => Ok(Route::Blob { name: name()?, digest: last.parse().map_err(|_| RouteError::InvalidDigest)? }),
        "referrers" => {
            Ok(Route::Referrers { name: name()?, digest: last.parse().map_err(|_| RouteError::InvalidDigest)? })
        }
        "tags" if last == "list" => Ok(Route::Tags { name: name()? }),
        _ => Err(RouteError::UnknownPath),
    }
}

/// Splits `NAME/blobs/uploads/ID` into the repository name and the upload ID. The ID is empty in a request that starts
/// an upload.
fn split_upload_path(path: &str) -> Option<(&str, &str)> {
    const UPLOADS: &str = "/blobs/uploads";
    match path.rsplit_once('/') {
        Some((front, id)) if front.ends_with(UPLOADS) => Some((front.strip_suffix(UPLOADS)?, id)),
        _ => Some((path.strip_suffix(UPLOADS)?, "")),
    }
}

fn parse_reference(text: &str) -> Result<TagOrDigest, RouteError> {
    if text.contains(':') {
        return text.parse().map(TagOrDigest::Digest).map_err(|_| RouteError::InvalidDigest);
    }
    if oci::reference::is_tag(text) { Ok(TagOrDigest::Tag(text.to_owned())) } else { Err(RouteError::InvalidTag) }
}

/// Returns the value of a query parameter if it occurs exactly once. The value is not percent-decoded.
pub fn query_param<'q>(query: Option<&'q str>, name: &str) -> Option<&'q str> {
    let mut values = query?.split('&').filter_map(|pair| pair.split_once('=')).filter(|(key, _)| *key == name);
    let (_, value) = values.next()?;
    values.next().is_none().then_some(value)
}

/// The bytes of a blob that a `Range` header selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteRange {
    /// The whole blob: there is no `Range` header, or it has a form that a server may ignore.
    Full,
    /// Part of the blob, given as the first offset and the length.
    Partial(u64, u64),
    /// The range lies outside the blob.
    Unsatisfiable,
}

/// Parses a `Range` header (RFC 9110, section 14.2) for a blob of `size` bytes. Only a single range is supported.
pub fn parse_range(range: Option<&str>, size: u64) -> ByteRange {
    let Some(range) = range.and_then(|range| range.trim().strip_prefix("bytes=")) else { return ByteRange::Full };
    let Some((first, last)) = range.split_once('-').filter(|_| !range.contains(',')) else { return ByteRange::Full };
    let number =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse::<u64>().ok()).flatten();
    let (first, last) = match (number(first), number(last)) {
        (None, Some(count)) if first.is_empty() && count > 0 && size > 0 => (size.saturating_sub(count), size - 1),
        (None, Some(_)) if first.is_empty() => return ByteRange::Unsatisfiable,
        (Some(first), None) if last.is_empty() => (first, size.saturating_sub(1)),
        (Some(first), Some(last)) if first <= last => (first, last.min(size.saturating_sub(1))),
        _ => return ByteRange::Full,
    };
    if first >= size { ByteRange::Unsatisfiable } else { ByteRange::Partial(first, last - first + 1) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_valid_paths_and_rejects_invalid_ones() {
        let digest = Digest::sha256(b"x");
        let manifest = |name: &str, reference| Ok(Route::Manifest { name: name.into(), reference });
        assert_eq!((parse("/v2"), parse("/v2/")), (Ok(Route::Base), Ok(Route::Base)));
        assert_eq!(parse("/v2/a/b/manifests/1.0"), manifest("a/b", TagOrDigest::Tag("1.0".into())));
        assert_eq!(parse("/v2/manifests/manifests/latest"), manifest("manifests", TagOrDigest::Tag("latest".into())));
        assert_eq!(parse(&format!("/v2/a/manifests/{digest}")), manifest("a", TagOrDigest::Digest(digest)));

        let escaped = format!("/v2/a/blobs/sha256%3A{}", digest.hex());
        assert_eq!(parse(&escaped), Ok(Route::Blob { name: "a".into(), digest }));
        let name = || "a/b".to_owned();
        assert_eq!(parse("/v2/a/b/tags/list"), Ok(Route::Tags { name: name() }));
        assert_eq!(parse("/v2/a/b/blobs/uploads/"), Ok(Route::Uploads { name: name() }));
        assert_eq!(parse("/v2/a/b/blobs/uploads"), Ok(Route::Uploads { name: name() }));
        assert_eq!(parse("/v2/a/b/blobs/uploads/7"), Ok(Route::Upload { name: name(), id: "7".into() }));
        assert_eq!(parse(&format!("/v2/a/b/referrers/{digest}")), Ok(Route::Referrers { name: name(), digest }));
        assert_eq!(parse("/v2/_catalog"), Ok(Route::Catalog));

        for (path, why) in [
            ("/", RouteError::UnknownPath),
            ("/v22/", RouteError::UnknownPath),
            ("/v2/a", RouteError::UnknownPath),
            ("/v2/manifests/x", RouteError::UnknownPath),
            ("/v2/A/manifests/x", RouteError::InvalidName),
            ("/v2/../../etc/manifests/x", RouteError::InvalidName),
            ("/v2/a/manifests/-x", RouteError::InvalidTag),
            ("/v2/a/blobs/x", RouteError::InvalidDigest),
            ("/v2/a/blobs/sha256:12", RouteError::InvalidDigest),
        ] {
            assert_eq!(parse(path), Err(why), "{path}");
        }
    }

    #[test]
    fn parses_range_headers() {
        for (range, expected) in [
            (None, ByteRange::Full),
            (Some("bytes=3-"), ByteRange::Partial(3, 7)),
            (Some("bytes=3-4"), ByteRange::Partial(3, 2)),
            (Some("bytes=3-99"), ByteRange::Partial(3, 7)),
            (Some("bytes=-4"), ByteRange::Partial(6, 4)),
            (Some("bytes=-40"), ByteRange::Partial(0, 10)),
            (Some("bytes=10-"), ByteRange::Unsatisfiable),
            (Some("bytes=-0"), ByteRange::Unsatisfiable),
            (Some("bytes=4-3"), ByteRange::Full),
            (Some("bytes=0-1,3-4"), ByteRange::Full),
            (Some("lines=1-"), ByteRange::Full),
        ] {
            assert_eq!(parse_range(range, 10), expected, "{range:?}");
        }

        assert_eq!(parse_range(Some("bytes=0-"), 0), ByteRange::Unsatisfiable);
        assert_eq!((query_param(Some("a=1&b=2"), "b"), query_param(Some("a=1&a=2"), "a")), (Some("2"), None));
    }

    proptest! {
        #[test]
        fn parsed_range_is_within_blob(range in "bytes=[0-9]{0,20}-[0-9]{0,20}|.{0,20}", size in 0u64..5000) {
            if let ByteRange::Partial(first, length) = parse_range(Some(&range), size) {
                prop_assert!(length > 0 && first + length <= size);
            }
        }

        #[test]
        fn parse_never_panics(path in "/v2/[a-zA-Z0-9./:%-]{0,40}|.{0,40}") {
            let _ = parse(&path);
        }
    }
}
