//! Errors in the communication between the agent and a shim.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use model::shim::Failure;
use model::shim::frame::FrameError;

/// The reason a request to a shim failed.
#[derive(Debug, thiserror::Error)]
pub enum ShimClientError {
    /// No shim is listening. The container has exited (see its exit record) or was never created.
    #[error("the container is not running: no shim is listening in {}", bundle.display())]
    NotRunning {
        /// The container's bundle directory.
        bundle: PathBuf,
    },
    /// The shim rejected the request with this error.
    #[error("{}", .0.message)]
    Refused(Failure),
    /// The shim did not respond in time.
    #[error("the shim in {} did not respond to `{request}` within {} s; check `shim.out` in that directory", bundle.display(), after.as_secs())]
    Timeout {
        /// The container's bundle directory.
        bundle: PathBuf,
        /// The name of the request.
        request: &'static str,
        /// The timeout that elapsed.
        after: Duration,
    },
    /// The shim closed the connection before responding.
    #[error("the shim in {} closed the connection before responding to `{request}`", bundle.display())]
    Lost {
        /// The container's bundle directory.
        bundle: PathBuf,
        /// The name of the request.
        request: &'static str,
    },
    /// The shim's reply does not match the request.
    #[error("the shim in {} sent an unexpected reply to `{request}`: {reply}", bundle.display())]
    Unexpected {
        /// The container's bundle directory.
        bundle: PathBuf,
        /// The name of the request.
        request: &'static str,
        /// The reply, truncated.
        reply: String,
    },
    /// An I/O error on the socket.
    #[error("cannot {action} the shim in {}: {source}", bundle.display())]
    Io {
        /// The failed operation: `connect to`, `read from` or `write to`.
        action: &'static str,
        /// The container's bundle directory.
        bundle: PathBuf,
        source: io::Error,
    },
    /// A received frame is malformed, or an outgoing payload is too large for a frame.
    #[error("invalid frame on the connection to the shim in {}: {source}", bundle.display())]
    Frame {
        /// The container's bundle directory.
        bundle: PathBuf,
        source: FrameError,
    },
    /// A received control frame is not a valid protocol message.
    #[error("the shim in {} sent a message that this version does not support: {source}", bundle.display())]
    Message {
        /// The container's bundle directory.
        bundle: PathBuf,
        source: serde_json::Error,
    },
}

impl ShimClientError {
    /// Returns whether the shim exited before or during the request.
    pub fn is_gone(&self) -> bool {
        match self {
            Self::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
            }
            other => matches!(other, Self::NotRunning { .. } | Self::Lost { .. }),
        }
    }
}

/// The result of a request to a shim.
pub type Result<T, E = ShimClientError> = std::result::Result<T, E>;
