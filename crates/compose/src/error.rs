//! The error type of the workflows.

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
    /// A client operation failed for another reason.
    #[error(transparent)]
    Client(client::Error),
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

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        match error {
            client::Error::Request(status) => Self::Request(status),
            client::Error::Api(error) => Self::Api(error),
            other => Self::Client(other),
        }
    }
}

/// The result of a workflow.
pub type Result<T, E = Error> = std::result::Result<T, E>;
