//! The error type of the workflows.

use api::client::retry::RetryError;
use tonic::Status;

/// A failed workflow, with a message for the user.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The daemon rejected or failed a request.
    #[error("{}", api::client::status_message(.0))]
    Request(#[from] Status),
    /// The connection to the daemon was lost, or a response could not be decoded.
    #[error(transparent)]
    Api(#[from] api::Error),
    /// The connection was lost during a wait. The managers continue the operation.
    #[error("{0}. {notice}", notice = DETACHED_NOTICE)]
    Detached(#[source] api::Error),
    /// The daemon reported a malformed ID for its own node.
    #[error("the daemon cannot report its node ID: {0}")]
    NodeId(#[source] model::ParseIdError),
    /// The project's name belongs to a stack.
    #[error(
        "{0} is a stack, not a Compose project: choose another name with -p NAME, or remove it with `orca stack rm {0}`"
    )]
    Stack(String),
    /// The node's preflight checks found these problems.
    #[error("{}", .0.join("\n"))]
    Preflight(Vec<String>),
    /// The application did not reach the requested state.
    #[error("{0}")]
    NotConverged(String),
}

/// The notice printed when the client stops waiting. The managers keep starting new containers in dependency order, but
/// do not restart existing stopped containers.
pub const DETACHED_NOTICE: &str = "The operation is continuing in background: run `orca ps -a` to see its progress, and `orca up -d` to start any containers that are still stopped";

impl Error {
    /// Adds a notice to a connection error, saying that the operation continues in the background. Other errors are
    /// returned unchanged.
    pub fn with_detached_notice(self) -> Self {
        match self {
            Self::Api(error) => Self::Detached(error),
            other => other,
        }
    }
}

impl From<RetryError> for Error {
    fn from(error: RetryError) -> Self {
        match error {
            RetryError::Permanent(status) => Self::Request(status),
            RetryError::TimedOut(error) => Self::Api(error),
        }
    }
}

/// The result of a workflow.
pub type Result<T, E = Error> = std::result::Result<T, E>;
