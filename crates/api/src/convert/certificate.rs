//! Conversions for the status of a route's certificate.

use model::Timestamp;

use super::parse_field;
use crate::{Error, types};

impl From<model::CertificateStatus> for types::CertificateStatus {
    fn from(status: model::CertificateStatus) -> Self {
        let model::CertificateStatus { source, issuer, expires_at, error, next_attempt } = status;
        Self { source: source.to_string(), issuer, expires_at: expires_at.0, error, next_attempt: next_attempt.0 }
    }
}

impl TryFrom<types::CertificateStatus> for model::CertificateStatus {
    type Error = Error;

    fn try_from(status: types::CertificateStatus) -> Result<Self, Error> {
        let types::CertificateStatus { source, issuer, expires_at, error, next_attempt } = status;
        let source = parse_field("certificate.source", source)?;
        Ok(Self { source, issuer, expires_at: Timestamp(expires_at), error, next_attempt: Timestamp(next_attempt) })
    }
}
