//! Sentences for TLS errors, many of which rustls prints as debug output.

use std::sync::Arc;

use rustls::{AlertDescription, CertificateError, Error, OtherError};

/// A fault of the server's own certificate.
#[derive(Debug, thiserror::Error)]
pub enum Rejection {
    #[error("the certificate has expired or is not yet valid (it is valid from {from} until {until})")]
    Validity { from: String, until: String },
    #[error("the certificate relies on the legacy Common Name field, and must be issued again with a subjectAltName")]
    NoNames,
    #[error("the certificate is valid for {names}, not {wanted}")]
    Name { names: String, wanted: String },
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        CertificateError::Other(OtherError(Arc::new(rejection))).into()
    }
}

/// Describes the error of a TLS client for the user.
pub fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(CertificateError::Other(other)) if other.0.is::<Rejection>() => {
            return other.0.to_string();
        }
        Error::InvalidCertificate(reason) => describe_certificate(reason),
        Error::AlertReceived(alert) => return format!("{} (TLS alert {})", describe_alert(*alert), u8::from(*alert)),
        Error::InvalidMessage(_) => "the server did not respond with TLS",
        Error::PeerIncompatible(_) => "the server supports neither TLS 1.3 nor TLS 1.2 with ECDHE and an AEAD cipher",
        Error::PeerMisbehaved(_) | Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "the server violated the TLS protocol"
        }
        other => return other.to_string(),
    };
    text.to_owned()
}

fn describe_certificate(reason: &CertificateError) -> &'static str {
    match reason {
        CertificateError::UnknownIssuer => "certificate signed by unknown authority, or by one that has expired",
        CertificateError::BadSignature => "a signature does not match its certificate, or an RSA key is too short",
        CertificateError::BadEncoding => "the certificate is malformed",
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "a certificate in the chain has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "a certificate in the chain is not yet valid"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the certificate is for another name"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the certificate's extended key usage does not include serverAuth"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the certificate is signed with an unsupported algorithm, such as SHA-1"
        }
        CertificateError::Other(other) => match other.0.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::CaUsedAsEndEntity) => "the certificate is marked as a CA",
            Some(webpki::Error::EndEntityUsedAsCa) => "the certificate's issuer is not a CA",
            Some(webpki::Error::NameConstraintViolation) => "the CA may not issue certificates for this name",
            Some(webpki::Error::UnsupportedCertVersion) => "a certificate in the chain is not X.509 version 3",
            Some(webpki::Error::UnsupportedCriticalExtension) => "a certificate has an unknown critical extension",
            _ => "the certificate chain is invalid",
        },
        _ => "the certificate is invalid",
    }
}

fn describe_alert(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::CertificateRequired => "the server requires a client certificate from a CA that it trusts",
        AlertDescription::CertificateExpired => "the server reports that the client certificate has expired",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnknownCA => "the server requires another client certificate",
        AlertDescription::ProtocolVersion => "the server supports neither TLS 1.2 nor TLS 1.3",
        AlertDescription::HandshakeFailure => "the server requires a client certificate, or another cipher or curve",
        AlertDescription::UnrecognisedName => "the server has no certificate for this name",
        _ => "the server ended the connection",
    }
}
