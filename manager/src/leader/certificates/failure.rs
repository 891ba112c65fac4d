//! Classifies the errors of an ACME order.

use std::time::Duration;

use instant_acme::Problem;

use super::plan::FailureKind;

/// The reason for a server that registers no account without an external account binding.
pub const BINDING_REQUIRED: &str = "the ACME server requires an external account binding for a new account: get one \
                                    from the CA, and run \
                                    `orca swarm update --acme-eab-kid ID --acme-eab-key-file FILE`";

/// The reason why an attempt ended without a certificate.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{1}")]
    Acme(FailureKind, String),
    /// An object is gone, or a replica of the server's database does not have it yet.
    #[error("the ACME server did not find a part of the order: {0}")]
    NotFound(String),
    /// The same for the account.
    #[error("the ACME server does not know the account")]
    AccountNotFound,
    #[error("the ACME server has deactivated the account")]
    AccountDeactivated,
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

    /// Returns the delay that the server has asked for, or zero.
    pub fn retry_after(&self) -> Duration {
        match self {
            Self::Acme(FailureKind::Unavailable { retry_after }, _) => *retry_after,
            _ => Duration::ZERO,
        }
    }
}

/// Returns the server's description of a problem.
pub fn detail(problem: &Problem) -> &str {
    problem.detail.as_deref().or(problem.r#type.as_deref()).unwrap_or("no reason given")
}

/// RFC 8555, section 7.3.6 prescribes status 401. Boulder and Pebble send 403, so only their wording identifies it.
fn is_deactivated(problem: &Problem) -> bool {
    let text = detail(problem).to_lowercase();
    problem.status == Some(401)
        || text.contains("account is not valid")
        || text.contains("account") && text.contains("deactivated")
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
                // RFC 8555, section 6.7.
                match problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()) {
                    Some("accountDoesNotExist") => Self::AccountNotFound,
                    Some("unauthorized") if is_deactivated(&problem) => Self::AccountDeactivated,
                    Some("externalAccountRequired") => Self::rejected(BINDING_REQUIRED),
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

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(status: u16, kind: &str, detail: &str) -> Failure {
        let r#type = Some(format!("urn:ietf:params:acme:error:{kind}"));
        let problem = Problem { r#type, detail: Some(detail.into()), status: Some(status), subproblems: Vec::new() };
        instant_acme::Error::Api(problem).into()
    }

    #[test]
    fn only_a_deactivated_account_counts_as_one() {
        for (status, detail, expected) in [
            (401, "no", true),
            (403, r#"Unable to validate JWS :: Account is not valid, has status "deactivated""#, true),
            (403, "Account has been deactivated", true),
            (403, "Account in request did not have permission to access certificate", false),
        ] {
            let failure = classify(status, "unauthorized", detail);
            assert_eq!(matches!(failure, Failure::AccountDeactivated), expected, "{detail}");
        }
    }

    #[test]
    fn missing_binding_names_its_flags() {
        assert!(classify(403, "externalAccountRequired", "no").to_string().contains("--acme-eab-kid"));
    }
}
