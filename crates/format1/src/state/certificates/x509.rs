//! The error for a certificate that cannot serve a host.

/// The reason why a certificate is unusable. The messages never quote the input, which may be any secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("secret {0} does not exist")]
    MissingSecret(String),
}
