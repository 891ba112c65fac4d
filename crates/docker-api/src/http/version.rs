//! API versions.

use std::fmt;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use client::http_error::{ApiError, Result};

/// The minor API version of a request: `ApiVersion(41)` for a path that starts with `/v1.41`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion(pub u32);

/// The versions after 1.47 that add to a response. New parameters work in every version. The fields that Docker has
/// removed since then stay, because scripts read them and other clients ignore them.
///
/// Source: `api/docs/CHANGELOG.md` in moby.
impl ApiVersion {
    pub(crate) const VOLUME_DRIVER_WARNING: Self = Self(48);
    pub(crate) const DISCOVERED_DEVICES: Self = Self(50);
    pub(crate) const DISK_USAGE_TOTALS: Self = Self(52);
    pub(crate) const EVENT_MEDIA_TYPES: Self = Self(52);
    pub(crate) const HEALTH_IN_LIST: Self = Self(52);
    pub(crate) const NETWORK_STATUS: Self = Self(52);
    pub(crate) const SERVICE_SWAP: Self = Self(52);
    pub(crate) const STATS_OS_TYPE: Self = Self(52);
}

impl ApiVersion {
    /// The newest version, which also applies to paths without a version.
    pub const CURRENT: Self = Self(docker_types::API_MINOR);
    /// The oldest version that is accepted.
    pub const MIN: Self = Self(docker_types::MIN_API_MINOR);

    /// Splits the version prefix from a path. Clients parse the error messages to negotiate a version.
    pub(super) fn split(path: &str) -> Result<(Self, &str)> {
        let prefixed = path.strip_prefix("/v").and_then(|rest| Some(rest.split_at(rest.find('/')?)));
        let is_version = |text: &str| !text.is_empty() && text.bytes().all(|b| b == b'.' || b.is_ascii_digit());
        let Some((text, rest)) = prefixed.filter(|(text, _)| is_version(text)) else {
            return Ok((Self::CURRENT, path));
        };
        let mut numbers = text.split('.').map(|number| number.parse().unwrap_or(0));
        let version: (u32, u32) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        let problem = if version < (1, Self::MIN.0) {
            format!(
                "old. Minimum supported API version is {}, please upgrade your client to a newer version",
                Self::MIN
            )
        } else if version > (1, Self::CURRENT.0) {
            format!("new. Maximum supported API version is {}", Self::CURRENT)
        } else {
            return Ok((Self(version.1), rest));
        };
        Err(ApiError::bad_request(format!("client version {text} is too {problem}")))
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "1.{}", self.0)
    }
}

impl<S: Sync> FromRequestParts<S> for ApiVersion {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        Ok(Self::split(parts.uri.path())?.0)
    }
}
