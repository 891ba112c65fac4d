//! The error type of the workflows.

use std::path::PathBuf;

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
    /// A service uses a namespace or the volumes of the service `owner`, which has no container.
    #[error("cannot share {what} with service {owner}: container missing")]
    MissingOwner { what: &'static str, owner: String },
    /// The Compose files are invalid. The message lists each error with its location.
    #[error("{}", crate::warnings::describe_errors(.0))]
    InvalidFiles(#[from] compose_spec::Errors),
    /// Kubernetes manifests cannot be converted. The message lists each error with its object.
    #[error(transparent)]
    InvalidManifests(#[from] kube::Errors),
    /// A source of manifests is empty. Deploying the others would prune its workloads.
    #[error("{0} has no manifests, so nothing was changed: check the command that should have produced them")]
    NoManifests(String),
    /// A chart has other values for these secrets than the stack has.
    #[error(
        "these Secrets differ from the stored ones, so nothing was changed:\n  {}\n\
         `helm template` generates new passwords and keys each time, which can lock an application out of its data.\n\
         Add --secrets keep to keep the stored values, --secrets replace to replace all, or --replace-secret NAME",
        .0.join("\n  ")
    )]
    ChangedSecrets(Vec<String>),
    /// The project or its settings do not allow the operation.
    #[error("{0}")]
    Compose(String),
    /// The project has no object with this name.
    #[error("No such {kind}: {name}")]
    NotFound { kind: &'static str, name: String },
    /// A `COMPOSE_*` variable is not a boolean.
    #[error("invalid value {value:?} for {name}: expected true or false")]
    NotBoolean { name: &'static str, value: String },
    /// The project needs a feature that Orca lacks.
    #[error("{what} is not supported: {instead}")]
    Unsupported { what: String, instead: String },
    /// An operation on a local file failed.
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: std::io::Error },
    /// The user did not confirm a remote file.
    #[error("{0}")]
    Declined(String),
    /// A provider or the model runner failed, or its output is invalid.
    #[error("{0}")]
    Process(String),
    /// A registry request failed, or an artifact is invalid.
    #[error("{0}")]
    Registry(String),
    /// A git repository could not be fetched.
    #[error(transparent)]
    Git(#[from] sys::git::Error),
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

impl From<registry::Error> for Error {
    fn from(error: registry::Error) -> Self {
        Self::Registry(error.to_string())
    }
}

/// The result of a workflow.
pub type Result<T, E = Error> = std::result::Result<T, E>;
