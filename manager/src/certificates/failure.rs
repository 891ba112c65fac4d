//! Classifies the errors of an ACME order.

use std::time::Duration;

use instant_acme::Problem;

use super::plan::FailureKind;

/// The reason why an attempt ended without a certificate.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{1}")]
    Acme(FailureKind, String),
    #[error("the ACME server no longer accepts the account; the next attempt registers a new one")]
    AccountLost,
    #[error(transparent)]
    Store(Box<crate::error::Error>),
}

impl Failure {
    pub fn unavailable(reason: impl Into<String>) -> Self {
        Self::Acme(FailureKind::Unavailable { retry_after: Duration::ZERO }, reason.into())
    }

    pub fn rejected(reason: impl Into<String>) -> Self {
        Self::Acme(FailureKind::Rejected, reason.into())
    }
}

/// Returns the server's description of a problem.
pub fn detail(problem: &Problem) -> &str {
    problem.detail.as_deref().or(problem.r#type.as_deref()).unwrap_or("no reason given")
}

impl From<crate::error::Error> for Failure {
    fn from(error: crate::error::Error) -> Self {
        Self::Store(Box::new(error))
    }
}

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Self {
        Self::rejected(format!("cannot create the certificate request: {error}"))
    }
}

impl From<instant_acme::Error> for Failure {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => {
                let reason = format!("the ACME server rejected the request: {}", detail(&problem));
                // RFC 8555, section 6.7. A deactivated account gets status 401 (section 7.3.6).
                match problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()) {
                    Some("accountDoesNotExist") => Self::AccountLost,
                    Some("unauthorized") if problem.status == Some(401) => Self::AccountLost,
                    // `orderNotReady` means that the previous leader finalized the order just now.
                    Some("badNonce" | "rateLimited" | "orderNotReady") => Self::unavailable(reason),
                    _ => Self::rejected(reason),
                }
            }
            instant_acme::Error::Other(error) => {
                error.downcast::<Self>().map_or_else(|other| Self::unavailable(other.to_string()), |own| *own)
            }
            instant_acme::Error::Timeout(_) => Self::unavailable("the ACME server did not complete the order in time"),
            error => Self::unavailable(format!("invalid response from the ACME server: {error}")),
        }
    }
}
