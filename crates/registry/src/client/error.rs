//! Errors of registry operations.

use std::time::Duration;

use http_client::guard::Refusal;
use oci::Digest;
use oci::reference::Reference;
use url::Url;

use super::display::authority;

/// Shorthand for results of registry operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Who has sent an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Responder {
    Registry,
    /// A CDN, firewall or proxy. Its status says nothing about the image or the user's credentials.
    Intermediary,
}

/// An error from a registry operation. The messages are written for the user.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The local store failed. Its [`oci::Error`]s become [`Error::Oci`] instead.
    #[error(transparent)]
    Image(image_io::Error),
    #[error(transparent)]
    Oci(#[from] oci::Error),
    #[error("pull access denied for {name}, repository does not exist or may require 'orca login': {message}")]
    PullDenied { name: String, message: String },
    #[error("push access denied for {name}: {message}; run 'orca login' with an account that has push access")]
    PushDenied { name: String, message: String },
    #[error("manifest for {reference} not found: {message}")]
    ManifestUnknown { reference: String, message: String },
    #[error(
        "{host} is rate-limiting requests for {image} (429: {message}){wait}; run 'orca login' or use a mirror to get a higher limit"
    )]
    RateLimited { host: String, image: String, message: String, wait: String },
    #[error("cannot pull {image}: {error}")]
    Pull { image: String, error: Box<Error> },
    #[error("login attempt to {registry} failed with status: {message}")]
    Login { registry: String, message: String },
    #[error("unexpected status from {method} request to {url}: {status}: {message}")]
    Status {
        method: &'static str,
        url: String,
        status: u16,
        message: String,
        retry_after: Option<Duration>,
        from: Responder,
    },
    #[error("cannot reach {host}: {reason}")]
    Connect { host: String, reason: String },
    #[error(
        "the certificate of {host} is not trusted: {reason}; a valid certificate is trusted if it or its CA is in /etc/orca/certs.d/{host}/ca.crt as PEM, and the daemon's --insecure-registry skips the check"
    )]
    Certificate { host: String, reason: String },
    #[error("cannot load the certificates for {host}: {reason}")]
    CertificateFiles { host: String, reason: String },
    #[error(
        "{host} does not use TLS (server gave HTTP response to HTTPS client); to allow this, add it to the daemon's --insecure-registry"
    )]
    PlainHttp { host: String },
    #[error("{what} from {host} was interrupted: {reason}")]
    Interrupted { host: String, what: String, reason: String },
    #[error("invalid response from {host}: {reason}")]
    Protocol { host: String, reason: String },
    #[error("the transfer from the node at {host} is too slow")]
    TooSlow { host: String },
    #[error("a connection to {host} is not allowed: {reason}")]
    Forbidden { host: String, reason: Refusal },
    #[error("redirect of {url} refused: {reason}")]
    Redirect { url: String, reason: &'static str },
    #[error(
        "{host} redirected the request to {target}, which requires authentication; credentials for {host} are not sent to other hosts. If the image is private, log in to {target} and use that name"
    )]
    ForeignChallenge { host: String, target: String },
    #[error(
        "{host} uses HTTPS but its token service {realm} does not, so no token was requested; fix the registry's realm, or add the token service to the daemon's --insecure-registry"
    )]
    PlainRealm { host: String, realm: String },
    #[error("{text:?}: {reason}")]
    InvalidSetting { text: String, reason: &'static str },
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    #[error("credential helper {program}: {reason}")]
    Helper { program: String, reason: String },
    #[error("An image does not exist locally with the tag: {0}")]
    NoLocalImage(String),
    #[error(
        "no such image: {image}: none of the {nodes} other nodes has it, and pulling it from its registry failed: {reason}"
    )]
    NotFoundAnywhere { image: String, nodes: usize, reason: String },
    /// No registry or node was available to try. `what` names the image or layer.
    #[error("no available registry or node has {what}")]
    NoSource { what: String },
    #[error("internal error while {0}")]
    Internal(&'static str),
}

impl From<image_io::Error> for Error {
    fn from(error: image_io::Error) -> Self {
        match error {
            image_io::Error::Oci(error) => Self::Oci(error),
            other => Self::Image(other),
        }
    }
}

impl Error {
    pub(super) fn no_source_for_image(name: &Reference) -> Error {
        Error::NoSource { what: name.familiar() }
    }

    pub(super) fn no_source_for_layer(layer: &Digest) -> Error {
        Error::NoSource { what: format!("layer {layer}") }
    }

    /// Returns whether a retry may succeed. Connection failures are not retried, because a server that was never
    /// reached probably does not exist.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Error::Interrupted { .. } => true,
            // CDNs report their own failures with unregistered statuses, such as 522.
            Error::Status { status, .. } => matches!(status, 408 | 425 | 429 | 500 | 502..=504 | 509..=599),
            _ => false,
        }
    }

    /// Returns whether the registry rejected the request because of its content, as opposed to authorization, timing or
    /// rate limits.
    pub fn is_rejection(&self) -> bool {
        matches!(self, Error::Status { status: 400..=499, .. })
            && !matches!(self, Error::Status { status: 401 | 403 | 408 | 425 | 429, .. })
    }

    /// Returns whether a pull may have failed because of its credentials. An OAuth 2 token service responds to an
    /// expired token with 400.
    pub fn is_denial(&self) -> bool {
        match self {
            Error::Pull { error, .. } => {
                matches!(**error, Error::Status { status: 400, from: Responder::Registry, .. })
            }
            other => matches!(other, Error::PullDenied { .. }),
        }
    }

    /// Returns whether this node's disk has no space for the image.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Error::Pull { error, .. } => error.is_disk_full(),
            Error::Image(error) => error.is_disk_full(),
            _ => false,
        }
    }

    /// Returns the delay that the registry requested with `Retry-After`.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            Error::Status { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// Converts a connection failure into a retryable error. Used during a transfer, when the server is known to have
    /// been reachable.
    pub(super) fn during_transfer(self) -> Error {
        match self {
            Error::Connect { host, reason } => Error::Interrupted { host, what: "the response".to_owned(), reason },
            other => other,
        }
    }

    /// Appends the number of attempts to the error message.
    pub(super) fn with_attempts(self, attempts: u32) -> Error {
        self.with_note((attempts > 1).then(|| format!("tried {attempts} times")))
    }

    /// Appends `note` to the message of a failed request.
    pub(super) fn with_note(self, note: Option<String>) -> Error {
        let Some(note) = note else { return self };
        let noted = |text: String| format!("{text} ({note})").trim_start().to_owned();
        match self {
            Error::Connect { host, reason } => Error::Connect { host, reason: noted(reason) },
            Error::Interrupted { host, what, reason } => Error::Interrupted { host, what, reason: noted(reason) },
            Error::Status { method, url, status, message, retry_after, from } => {
                Error::Status { method, url, status, message: noted(message), retry_after, from }
            }
            other => other,
        }
    }

    /// Converts the error into a user-facing error for a pull of `reference`.
    pub(super) fn for_pull(self, reference: &Reference) -> Error {
        match self {
            error @ Error::Status { from: Responder::Intermediary, .. } => {
                Error::Pull { image: reference.familiar(), error: Box::new(error) }
            }
            Error::Status { status: 401 | 403, message, .. } => {
                Error::PullDenied { name: reference.familiar_name(), message: message_or(message, "access denied") }
            }
            Error::Status { status: 404, message, .. } => Error::ManifestUnknown {
                reference: reference.familiar(),
                message: message_or(message, "manifest unknown"),
            },
            Error::Status { status: 429, url, message, retry_after, .. } => Error::RateLimited {
                host: Url::parse(&url).map_or(url, |url| authority(&url)),
                image: reference.familiar(),
                message: message_or(message, "too many requests"),
                wait: retry_after.map(|wait| format!("; retry in {} s", wait.as_secs())).unwrap_or_default(),
            },
            error @ (Error::Status { .. }
            | Error::Connect { .. }
            | Error::Certificate { .. }
            | Error::PlainHttp { .. }
            | Error::Interrupted { .. }
            | Error::Protocol { .. }
            | Error::ForeignChallenge { .. }
            | Error::PlainRealm { .. }
            | Error::Redirect { .. }) => Error::Pull { image: reference.familiar(), error: Box::new(error) },
            other => other,
        }
    }

    /// Converts the error into a user-facing error for a push of `reference`.
    pub(super) fn for_push(self, reference: &Reference) -> Error {
        match self {
            Error::Status { status: 401 | 403, from: Responder::Registry, message, .. } => {
                Error::PushDenied { name: reference.familiar_name(), message: message_or(message, "access denied") }
            }
            other => other,
        }
    }
}

fn message_or(message: String, otherwise: &str) -> String {
    if message.is_empty() { otherwise.to_owned() } else { message }
}
