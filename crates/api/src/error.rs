//! Errors in communication between Orca's processes.

use std::path::PathBuf;

use tonic::{Code, Status};

/// An error in connecting to a daemon, calling it or decoding a message.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A required field is missing from a message.
    #[error("the message has no {0} field; the peer may be running a different version of Orca")]
    Missing(&'static str),
    /// A field has an invalid value, such as a malformed id or address, or an unknown enum number.
    #[error("invalid message: the field {field} cannot be {value:?}")]
    Invalid {
        /// The field, as `message.field`.
        field: &'static str,
        /// The field's value, truncated.
        value: String,
    },
    /// A list contains two objects with the same id.
    #[error("invalid message: the field {field} contains {id} twice")]
    Repeated {
        /// The field, as `message.field`.
        field: &'static str,
        id: String,
    },
    /// A daemon address is malformed or unsupported.
    #[error("cannot use the daemon address {address:?}: {reason}")]
    Address {
        /// The address as given, truncated.
        address: String,
        /// A description of the expected format.
        reason: &'static str,
    },
    /// The daemon's socket does not exist.
    #[error("there is no daemon socket at {}; is the daemon running? start it with `orca daemon`, or `systemctl start orca` if it is a service", path.display())]
    NoSocket { path: PathBuf },
    /// The socket exists but refuses connections, because its daemon has exited.
    #[error("no daemon is listening at {}; is it running? start it with `orca daemon`, or `systemctl start orca` if it is a service", path.display())]
    Refused { path: PathBuf },
    /// The user lacks permission to access the socket.
    #[error("permission denied for the daemon socket at {}; use sudo, or join the group that owns the socket", path.display())]
    Permission { path: PathBuf },
    /// Connecting to the socket failed for another reason, such as a path that is too long.
    #[error("cannot connect to the daemon at {}: {source}", path.display())]
    Connect { path: PathBuf, source: std::io::Error },
    /// A remote daemon is unreachable, or one side rejected the other's certificate.
    #[error("cannot connect to the daemon at {address}: {reason}")]
    Remote {
        /// The daemon's hostname or address.
        address: String,
        reason: String,
    },
    /// A certificate or key is invalid.
    #[error("the {what} is invalid: {reason}")]
    Identity {
        /// The invalid item: `CA`, `certificate` or `key`.
        what: &'static str,
        reason: String,
    },
    /// The socket accepted the connection, but the HTTP/2 handshake failed.
    #[error("cannot communicate with the daemon at {}: {}; is it an Orca daemon?", path.display(), root_cause(source))]
    Transport { path: PathBuf, source: tonic::transport::Error },
    /// The connection broke during a call.
    #[error("lost the connection to the daemon: {reason}; if it has exited, start it with `orca daemon` and try again")]
    Lost {
        /// The root cause of the transport error.
        reason: String,
    },
    /// The daemon returned an error status.
    #[error("{message}")]
    Daemon {
        code: Code,
        /// The daemon's error message for the user.
        message: String,
    },
}

impl Error {
    /// Creates an [`Error::Invalid`], truncating a long value.
    pub(crate) fn invalid(field: &'static str, value: impl ToString) -> Self {
        Self::Invalid { field, value: shorten(&value.to_string()) }
    }
}

/// Truncates `value` to 100 characters, because untrusted input can have any length.
pub(crate) fn shorten(value: &str) -> String {
    value.chars().take(100).collect()
}

impl From<Error> for Status {
    /// Converts the error to the status that a server returns for an invalid request or a failed upstream call.
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::Missing(_) | Error::Invalid { .. } | Error::Repeated { .. } | Error::Address { .. } => {
                Code::InvalidArgument
            }
            Error::Permission { .. } => Code::PermissionDenied,
            Error::NoSocket { .. }
            | Error::Refused { .. }
            | Error::Connect { .. }
            | Error::Remote { .. }
            | Error::Identity { .. }
            | Error::Transport { .. }
            | Error::Lost { .. } => Code::Unavailable,
            Error::Daemon { code, .. } => *code,
        };
        Self::new(code, error.to_string())
    }
}

impl From<Status> for Error {
    /// Converts the status of a failed call. A status with a source error was created locally, and means that the
    /// connection broke.
    fn from(status: Status) -> Self {
        if let Some(source) = std::error::Error::source(&status) {
            return Self::Lost { reason: root_cause(source) };
        }
        let message = match status.message() {
            "" => status.code().description(),
            message => message,
        };
        Self::Daemon { code: status.code(), message: message.to_owned() }
    }
}

/// Returns the innermost cause of `error`. The outer errors only say "transport error".
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }

    // The `Display` output of a status is a list of its fields.
    error.downcast_ref::<Status>().map_or_else(|| error.to_string(), |status| status.message().to_owned())
}
