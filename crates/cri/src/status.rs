//! Converts errors to the gRPC statuses that the kubelet expects.

use agent::pods::Error;
use tonic::{Code, Status};

/// The result of a call.
pub type Result<T> = std::result::Result<T, Status>;

/// Converts the error of an operation on a pod.
pub fn from_pods(error: Error) -> Status {
    let code = match error {
        Error::Agent(error) => return error.into(),
        Error::NotFound { .. } => Code::NotFound,
        Error::Ambiguous { .. } | Error::Invalid { .. } => Code::InvalidArgument,
        Error::NameInUse { .. } => Code::AlreadyExists,
        Error::SandboxStopped(_)
        | Error::AlreadyStarted(_)
        | Error::NoNetwork(_)
        | Error::NetworkConfig { .. }
        | Error::NoPlugin { .. } => Code::FailedPrecondition,
        Error::Plugin { .. } => Code::Unknown,
    };
    Status::new(code, error.to_string())
}

/// Turns the failed lookup of an object into `None`. Stopping or removing a missing object succeeds.
pub fn if_found<T>(lookup: agent::pods::Result<T>) -> Result<Option<T>> {
    match lookup {
        Err(Error::NotFound { .. }) => Ok(None),
        other => other.map(Some).map_err(from_pods),
    }
}

/// Returns the error for a field whose value cannot be used.
pub fn invalid(field: &'static str, value: impl ToString, reason: &'static str) -> Status {
    from_pods(Error::invalid(field, value, reason))
}

/// Returns the value of a field that a request must have.
pub fn required<T>(field: &str, value: Option<T>) -> Result<T> {
    value.ok_or_else(|| Status::invalid_argument(format!("the request has no {field}")))
}

/// Returns the error for a feature of Kubernetes that Orca lacks.
pub fn unsupported(feature: &str) -> Status {
    Status::unimplemented(format!("Orca does not support {feature}"))
}

/// Runs a change to its end, even if the client gives up.
pub async fn complete<T: Send + 'static>(
    change: impl Future<Output = agent::pods::Result<T>> + Send + 'static,
) -> Result<T> {
    let finished = tokio::spawn(change).await.map_err(|_| Status::unavailable("the daemon is shutting down"))?;
    finished.map_err(from_pods)
}
