//! The error type of the operations.

use api::client::retry::RetryError;
use docker_types::filters::InvalidFilter;
use docker_types::select::LookupError;
use tonic::Status;

/// A failed operation, with a message for the user.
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
    /// A name does not identify one object.
    #[error(transparent)]
    Lookup(#[from] LookupError),
    /// A filter has an invalid value.
    #[error(transparent)]
    Filter(#[from] InvalidFilter),
    /// A command for swarm services was given a service of a Compose project.
    #[error(
        "service {0} not found: it belongs to a Compose project; use `orca compose scale SERVICE=NUMBER` or `orca up`"
    )]
    ProjectService(String),
    /// A command for services was given a sidecar or an init step.
    #[error(
        "service {name} not found: it runs in the tasks of {service}; change it with `orca service update --member \
         {member} {service}`, or edit the stack file"
    )]
    GroupMember { name: String, service: String, member: String },
    /// A new swarm could not rotate to its external CA, for this reason.
    #[error("the swarm was initialized, but still uses its internal CA: {0}")]
    InternalCaKept(String),
    /// The node could not start a task's container, and recorded this error for it.
    #[error("{0}")]
    StartFailed(String),
    /// A task's container did not start in time.
    #[error("the container did not start within {seconds} s; see `orca inspect {container}`")]
    StartTimedOut { container: String, seconds: u64 },
    /// The node did not remove the containers with these names in time.
    #[error("containers {} have stopped but are not removed yet; see the daemon's log", .0.join(", "))]
    RemovalTimedOut(Vec<String>),
    /// A volume move has failed. `location` says where the files are.
    #[error("cannot move volume {volumes} to {target}: {reason}. {location}")]
    MoveFailed { volumes: String, target: String, reason: String, location: String },
    /// The progress of a volume move could not be read.
    #[error("{error}\nThe move of {volumes} continues: see `orca volume ls --cluster`")]
    MoveDetached { volumes: String, error: Box<Error> },
    /// A task did not start in time on the node to which its volume has moved. `reason` is empty or in parentheses.
    #[error("volume {volumes} has moved, but task {task} is not running yet{reason}: see `orca why {id}`")]
    MovedTaskLate { volumes: String, task: String, id: model::TaskId, reason: String },
    /// A drain has ended before these objects were settled. `waiting` has one line for each.
    #[error("node {node} {problem}:\n{waiting}{hint}")]
    DrainIncomplete { node: String, problem: &'static str, waiting: String, hint: String },
    /// A node did not join or leave the Raft group in time.
    #[error("node {node} has not become a {role} within {seconds} s; the managers keep trying: see `orca node ls`")]
    RolePending { node: String, role: model::NodeRole, seconds: u64 },
    /// A watch was read after it had failed.
    #[error("the stream of state updates from the managers has ended")]
    WatchEnded,
}

/// The notice printed when the client stops waiting. The managers complete an `up`, but not a
/// `start` or `restart`.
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

/// The result of an operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;
