//! The CLI's error type and its exit codes.

use std::path::PathBuf;

/// A command failure, with a message for the user.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Several nodes have a volume with this name.
    #[error("volume {volume} exists on several nodes: {}. Select one with --node", nodes.join(", "))]
    AmbiguousVolume { volume: String, nodes: Vec<String> },
    /// A command would abandon a volume's data.
    #[error(
        "services would start without the data of volume {volume} on node {node}: add --accept-data-loss to confirm"
    )]
    DataLossNotAccepted { volume: String, node: String },
    /// The daemon rejected or failed a request.
    #[error("{message}")]
    Daemon {
        /// The daemon's error message.
        message: String,
        /// Docker's exit code for this failure, such as 127 if the command was not found.
        code: Option<u8>,
        /// Whether the requested object does not exist.
        missing: bool,
    },
    /// The connection to the daemon failed.
    #[error(transparent)]
    Connect(#[from] api::Error),
    /// The output stream of an attached process failed in a way that may pass, as when the daemon restarts.
    #[error("{0}")]
    StreamLost(String),
    /// The client-only build has no daemon to connect to.
    #[error(
        "no server is selected, and this build of Orca is only a client.\n  \
         Set up a server:         orca node add USER@HOST\n  \
         Or use an existing one:  orca context create NAME --docker host=ssh://USER@HOST && orca context use NAME"
    )]
    NoContext,
    /// The client-only build lacks this command.
    #[error("`{0}` runs on a Linux server, and this build of Orca is only a client: run it there, over SSH")]
    HostOnly(String),
    /// A daemon could not be started in the background.
    #[error("the daemon failed to start: {reason}; see its log at {}", log.display())]
    DaemonStart {
        reason: String,
        /// The path of the daemon's log file.
        log: PathBuf,
    },
    /// A flag has an invalid value.
    #[error("invalid value {value:?} for {flag}: {reason}")]
    Flag {
        /// The flag name, including its dashes.
        flag: &'static str,
        /// The value as the user gave it.
        value: String,
        /// The reason why the value is invalid, usually naming the expected form.
        reason: String,
    },
    /// The daemon's configuration file is invalid.
    #[error("{}:{line}: {reason}", path.display())]
    ConfigFile { path: PathBuf, line: usize, reason: String },
    /// The flags describe an invalid request. The Engine API gives the same message.
    #[error(transparent)]
    InvalidRequest(#[from] docker_types::parse::ValueError),
    /// A feature that Orca does not support.
    #[error("{what} is not supported: {instead}")]
    Unsupported {
        /// The unsupported flag, key or value.
        what: String,
        /// A suggested alternative.
        instead: String,
    },
    /// An operation on a local file failed.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// The operation, such as `read`, `write` or `open`.
        action: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// Transferring files failed, for example between this machine and a container.
    #[error("{0}")]
    Files(String),
    /// An operation on the terminal or a standard stream failed.
    #[error("cannot {action}: {source}")]
    Terminal {
        /// The operation that failed.
        action: &'static str,
        source: std::io::Error,
    },
    /// The Compose file is invalid. The message lists each error with its location.
    #[error("{0}")]
    Compose(String),
    /// The user declined a confirmation prompt, or no prompt was possible.
    #[error("{0}")]
    Declined(String),
    /// The arguments are incomplete or ambiguous, or name the wrong kind of object.
    #[error("{0}")]
    Usage(String),
    /// An object is not in the state that the command requires.
    #[error("{0}")]
    Precondition(String),
    /// The command requires a cluster.
    #[error(
        "this node is not a swarm manager, and not part of a cluster: use `orca swarm init` or \
         `orca swarm join --token TOKEN HOST` first"
    )]
    NotInCluster,
    /// The daemon's response is malformed or ended early.
    #[error("{0}")]
    Protocol(String),
    /// A plugin, hook or job failed, or its output is invalid.
    #[error("{0}")]
    Process(String),
    /// A diagnostic command found problems.
    #[error("{0}")]
    CheckFailed(String),
    /// The command made its change, but a later step failed. The message says how to continue.
    #[error("{0}")]
    Incomplete(String),
    /// The image of a Compose service could not be built.
    #[error("service {service}: {error}")]
    Build { service: String, error: Box<Error> },
    /// The daemon failed to pull an image. The message says so, and names the image.
    #[error("{0}")]
    Pull(String),
    /// A route's certificate could not be renewed.
    #[error("cannot renew the certificate of {host}: {reason}; next attempt at {retry}")]
    Renewal { host: String, reason: String, retry: String },
    /// The background task that waits for a container panicked or was cancelled.
    #[error("failed to wait for the container: {0}")]
    ContainerWait(tokio::task::JoinError),
    /// An event filter has an unknown key.
    #[error(transparent)]
    EventFilter(#[from] model::event::UnknownFilter),
    /// A request failed and is not retried any more.
    #[error(transparent)]
    Retry(#[from] api::client::retry::RetryError),
    /// A name matches several objects.
    #[error(transparent)]
    Lookup(docker_types::select::LookupError),
    /// A client operation failed for a reason that has no variant here.
    #[error(transparent)]
    Client(client::Error),
    /// A Compose workflow failed for a reason that has no variant here.
    #[error(transparent)]
    Workflow(compose::Error),
    /// Tasks or volumes did not reach the requested state.
    #[error("{0}")]
    NotConverged(String),
    /// Services failed to converge, or did not converge while the command was waiting.
    #[error("{reason}")]
    WaitFailed {
        /// A description of the outcome.
        reason: String,
        /// The exit code for this outcome.
        code: u8,
        /// The outcome as a machine-readable keyword. The exit code alone is ambiguous, because a job's container may
        /// exit with any code.
        outcome: &'static str,
    },
    /// Like `WaitFailed`, for a stack, with the report on what has failed or is still awaited.
    #[error("{summary}\n{report}")]
    ReleaseFailed { summary: String, report: Box<explain::failure::FailureReport>, code: u8, outcome: &'static str },
    /// A `--format` template failed to parse or execute.
    #[error("template parsing error: {source}")]
    Template {
        /// The cause, worded as in Go.
        source: template::Error,
        /// Docker's exit code, which differs between its commands.
        code: u8,
    },
    /// No object has the given name.
    #[error("No such {kind}: {name}")]
    NotFound {
        /// The kind of object, such as `service` or `container`.
        kind: &'static str,
        /// The name as the user gave it.
        name: String,
    },
    /// Some operations in a batch failed. The message lists the failures.
    #[error("{0}")]
    Multiple(String),
    /// A registry request or a credential lookup failed.
    #[error("{0}")]
    Registry(String),
    /// Another error, for which Docker has a different exit code than the command's default.
    #[error("{error}")]
    WithExitCode { error: Box<Error>, code: u8 },
    /// Exits with this code and prints no message. Used, for example, to pass on a container's exit code.
    #[error("exit code {0}")]
    Exit(u8),
    /// The user typed the detach keys in `attach` or `exec`. As in Docker, this is an error, so that a script does not
    /// take it for the success of the process.
    #[error("read escape sequence: detached, and the process keeps running")]
    Detached,
    /// The daemon or one of its helper processes failed.
    #[error("the daemon cannot {action}: {reason}")]
    Start {
        /// The operation that failed.
        action: &'static str,
        reason: String,
    },
    /// A disk that the daemon needs is not mounted yet.
    #[error("the daemon cannot start: {0}")]
    LateDisk(String),
    /// An operation that the CLI performs itself, without a daemon, failed.
    #[error("cannot {action}: {reason}")]
    Local {
        /// The operation that failed.
        action: &'static str,
        reason: String,
    },
    /// The daemon or dashboard that runs in this process failed.
    #[error(transparent)]
    Server(Box<dyn std::error::Error + Send + Sync>),
}

impl From<docker_types::filters::InvalidFilter> for Error {
    fn from(error: docker_types::filters::InvalidFilter) -> Self {
        Self::Flag { flag: "--filter", value: error.filter, reason: error.reason }
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        let code =
            status.metadata().get(api::client::EXIT_CODE_KEY).and_then(|value| value.to_str().ok()?.parse().ok());
        let message = match api::client::status_message(&status) {
            message if message.trim().is_empty() => format!("the daemon gave no reason ({:?})", status.code()),
            message => message,
        };
        Self::Daemon { message, code, missing: status.code() == tonic::Code::NotFound }
    }
}

impl From<dashboard::Error> for Error {
    fn from(error: dashboard::Error) -> Self {
        match error {
            dashboard::Error::Request(status) => status.into(),
            other => Self::Server(other.into()),
        }
    }
}

impl From<build_client::Error> for Error {
    fn from(error: build_client::Error) -> Self {
        match error {
            build_client::Error::Request(status) => status.into(),
            other => Self::Files(other.to_string()),
        }
    }
}

impl From<docker_types::select::LookupError> for Error {
    fn from(error: docker_types::select::LookupError) -> Self {
        match error {
            docker_types::select::LookupError::NotFound { kind, name } => Self::NotFound { kind, name },
            ambiguous => Self::Lookup(ambiguous),
        }
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        match error {
            client::Error::Request(status) => status.into(),
            client::Error::Api(error) => Self::Connect(error),
            client::Error::Lookup(error) => error.into(),
            client::Error::Filter(error) => error.into(),
            other => Self::Client(other),
        }
    }
}

impl From<compose_spec::Error> for Error {
    fn from(error: compose_spec::Error) -> Self {
        Self::Compose(error.to_string())
    }
}

impl From<compose::Error> for Error {
    fn from(error: compose::Error) -> Self {
        match error {
            compose::Error::Request(status) => status.into(),
            compose::Error::Client(error) => error.into(),
            compose::Error::Api(error) => Self::Connect(error),
            other => Self::Workflow(other),
        }
    }
}

impl Error {
    /// Creates a template error for a list command (exit code 1).
    pub fn template(source: template::Error) -> Self {
        Self::Template { source, code: 1 }
    }

    /// Creates a template parse error for an inspect command (exit code 64).
    pub fn inspect_template(source: template::Error) -> Self {
        Self::Template { source, code: 64 }
    }

    /// Overrides the exit code of this error.
    #[must_use]
    pub fn with_exit_code(self, code: u8) -> Self {
        Self::WithExitCode { error: Box::new(self), code }
    }

    /// Returns the exit code for this error, or `default` if it has none. `default` is 125 for commands that run a
    /// container, and 1 otherwise.
    pub fn exit_code(&self, default: u8) -> u8 {
        match self {
            Self::Exit(code) | Self::Template { code, .. } | Self::WaitFailed { code, .. } => *code,
            Self::Daemon { code: Some(code), .. } | Self::WithExitCode { code, .. } => *code,
            Self::ReleaseFailed { code, .. } => *code,
            _ => default,
        }
    }
}

/// The result of a command.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Combines the collected error messages into one error. Returns `Ok` if there are none.
pub fn combine_errors(failed: Vec<String>) -> Result<()> {
    if failed.is_empty() { Ok(()) } else { Err(Error::Multiple(failed.join("\n"))) }
}

/// Looks up each name. Returns the objects that were found, and the error messages for the other names.
pub fn find_each<T>(names: &[String], find: impl Fn(&str) -> Result<T>) -> (Vec<T>, Vec<String>) {
    let mut found = Vec::new();
    let mut failed = Vec::new();
    for name in names {
        match find(name) {
            Ok(object) => found.push(object),
            Err(error) => failed.push(error.to_string()),
        }
    }
    (found, failed)
}
