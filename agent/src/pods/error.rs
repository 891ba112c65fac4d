//! The errors of operations on pods.

use std::path::PathBuf;

/// The result of an operation on a pod.
pub type Result<T> = std::result::Result<T, Error>;

/// Why an operation on a pod has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no such {kind}: {id:.80}")]
    NotFound { kind: &'static str, id: String },
    #[error("the ID prefix {prefix} matches more than one {kind}; use a longer prefix")]
    Ambiguous { kind: &'static str, prefix: String },
    #[error("pod {name} already has sandbox {holder} for this attempt; remove it, or use the next attempt")]
    NameInUse { name: String, holder: String },
    #[error("invalid {field} {value:?}: {reason}")]
    Invalid { field: &'static str, value: String, reason: &'static str },
    #[error("pod sandbox {0} has stopped; create a new one")]
    SandboxStopped(String),
    #[error("container {0} has been started before, and a pod's container runs only once; create a new one")]
    AlreadyStarted(String),
    #[error("{} has no CNI configuration; install a network plugin, or set --cni-conf-dir", .0.display())]
    NoNetwork(PathBuf),
    #[error("invalid CNI configuration {}: {reason}", path.display())]
    NetworkConfig { path: PathBuf, reason: String },
    #[error("CNI plugin {name} is not in {directories}; install it there, or set --cni-bin-dir")]
    NoPlugin { name: String, directories: String },
    #[error("CNI plugin {name} failed in {command}: {reason}")]
    Plugin { name: String, command: &'static str, reason: String },
    #[error(transparent)]
    Agent(#[from] crate::Error),
}

impl Error {
    /// Returns the error for a field of a request whose value cannot be used.
    pub fn invalid(field: &'static str, value: impl ToString, reason: &'static str) -> Self {
        Self::Invalid { field, value: value.to_string().chars().take(80).collect(), reason }
    }
}
