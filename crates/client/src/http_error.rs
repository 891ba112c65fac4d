//! HTTP errors in Docker's format, for the Engine API and the dashboard.

use std::fmt::Display;

use api::missing::Missing;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use docker_types::filters::InvalidFilter;
use docker_types::json::InvalidField;
use docker_types::select::LookupError;
use tonic::{Code, Status};

use crate::error::Error;

/// The result of a handler.
pub type Result<T, E = ApiError> = std::result::Result<T, E>;

/// A failed request. The response body is `{"message": "..."}`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
}

impl ApiError {
    /// Creates an error with any status.
    pub fn new(status: StatusCode, message: impl Display) -> Self {
        Self { status, message: with_go_errnos(message.to_string()) }
    }

    /// Creates an error with status 400, for an invalid parameter.
    pub fn bad_request(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates an error with status 403, for an operation that is never allowed on the object.
    pub fn forbidden(message: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    /// Creates an error with status 404.
    pub fn not_found(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// Creates an error with status 409, for a name that is taken or an object in the wrong state.
    pub fn conflict(message: impl Display) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    /// Creates an error with status 500.
    pub fn internal(message: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// Creates an error with status 501, for a feature that Orca does not have.
    pub fn not_implemented(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }

    /// Creates an error with status 503, which Docker also uses on a node that is not a manager.
    pub fn unavailable(message: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

/// Rewrites `No such file or directory (os error 2)` as Go prints it, in lower case and without the number. The Docker
/// CLI derives its exit code from that text.
fn with_go_errnos(message: String) -> String {
    let code = message.split_once(" (os error ").and_then(|(_, rest)| rest.split_once(')')?.0.parse().ok());
    let Some(rust) = code.map(|code| std::io::Error::from_raw_os_error(code).to_string()) else { return message };
    message.replace(&rust, &rust.split(" (").next().unwrap_or_default().to_lowercase())
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = format!("{}\n", serde_json::json!({ "message": self.message }));
        (self.status, [(CONTENT_TYPE, "application/json")], body).into_response()
    }
}

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            _ if Missing::Manager.is_cause_of(&status) => StatusCode::SERVICE_UNAVAILABLE,
            Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::FailedPrecondition => StatusCode::CONFLICT,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable | Code::ResourceExhausted => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(code, api::client::status_message(&status))
    }
}

/// A handler gets this error only if a gRPC response is invalid.
impl From<api::Error> for ApiError {
    fn from(error: api::Error) -> Self {
        Self::internal(error)
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        match error {
            Error::Request(status) => status.into(),
            Error::Lookup(error) => error.into(),
            Error::Filter(error) => error.into(),
            Error::ProjectService(_) | Error::GroupMember { .. } => Self::not_found(error),
            other => Self::internal(other),
        }
    }
}

impl From<LookupError> for ApiError {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::NotFound { .. } => Self::not_found(error),
            LookupError::Ambiguous { .. } => Self::bad_request(error),
        }
    }
}

impl From<InvalidFilter> for ApiError {
    fn from(error: InvalidFilter) -> Self {
        Self::bad_request(error)
    }
}

impl From<InvalidField> for ApiError {
    fn from(error: InvalidField) -> Self {
        Self::bad_request(format!("invalid JSON: {error}"))
    }
}

impl From<docker_types::parse::ValueError> for ApiError {
    fn from(error: docker_types::parse::ValueError) -> Self {
        Self::bad_request(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_manager_is_unavailable() {
        let mut status = Status::failed_precondition("any text");
        Missing::Manager.add_to(&mut status);
        assert_eq!(ApiError::from(status).status, StatusCode::SERVICE_UNAVAILABLE);
    }

    #[test]
    fn system_errors_are_worded_as_in_go() {
        let error = ApiError::internal(format!("cannot open A: {}; retry", std::io::Error::from_raw_os_error(2)));
        assert_eq!(error.message, "cannot open A: no such file or directory; retry");
    }
}
