//! Checks that a certificate and a key can serve a host.

use model::Timestamp;
use model::proxy::KeyedCertificate;
use rustls::sign::CertifiedKey;
use sys::tls::{DamagedPem, parse_certificates, parse_private_key};

/// The largest chain or key, in bytes. Every node receives both.
const PEM_MAX: usize = 64 << 10;
/// How far the clock of a certificate's issuer may be ahead.
const CLOCK_SKEW_SECONDS: i64 = 60;

/// The reason why a certificate is unusable. The messages never quote the input, which may be any secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("secret {0} does not exist")]
    MissingSecret(String),
    #[error("the certificate chain or the key is larger than 64 KiB")]
    TooLarge,
    #[error("the certificate is not an X.509 version 3 certificate in PEM format")]
    Certificate,
    #[error(transparent)]
    Damaged(#[from] DamagedPem),
    #[error("the key is not an unencrypted RSA (2048 to 4096 bits), P-256, P-384 or Ed25519 key in PEM format")]
    Key,
    #[error("the key does not match the first certificate of the chain")]
    KeyMismatch,
    #[error(
        "the certificate has expired or is not valid yet, and would replace a valid one; use a current certificate, or remove the route first"
    )]
    NotCurrent,
    #[error("the certificate is not valid for {host}: its subject alternative names are [{names}]")]
    WrongName { host: String, names: String },
}

/// Returns the name of the certificate's issuer and its expiry time.
///
/// # Errors
/// Fails if a proxy could not serve `host` with `pair`. The validity period and the signatures are not checked.
pub fn inspect(pair: &KeyedCertificate, host: &str) -> Result<(String, Timestamp), CertificateError> {
    if pair.chain.len().max(pair.key.reveal().len()) > PEM_MAX {
        return Err(CertificateError::TooLarge);
    }

    let leaf = parse_certificates(pair.chain.as_bytes()).into_iter().next().ok_or(CertificateError::Certificate)?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&leaf).map_err(|_| CertificateError::Certificate)?;
    let key = parse_private_key(pair.key.reveal()).ok_or(CertificateError::Key)?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| CertificateError::Key)?;
    CertifiedKey::new(vec![leaf.clone()], key).keys_match().map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => CertificateError::KeyMismatch,
        _ => CertificateError::Certificate,
    })?;

    let mut names = api::tls::dns_names(&leaf);
    if !names.iter().any(|name| model::host_covers(&name.to_ascii_lowercase(), host)) {
        names.truncate(10);
        return Err(CertificateError::WrongName { host: host.to_owned(), names: names.join(", ") });
    }

    let issuer = parsed.issuer().iter_organization().chain(parsed.issuer().iter_common_name());
    let issuer = Vec::from_iter(issuer.filter_map(|part| part.as_str().ok())).join(" ");
    let issuer = issuer.chars().filter(|character| !character.is_control()).take(100).collect();
    Ok((issuer, api::identity::not_after(&leaf).ok_or(CertificateError::Certificate)?))
}

/// Checks that `next` can take over from the certificate that serves `host`.
///
/// # Errors
/// Fails like [`inspect`], or if only `serving` is within its validity period.
pub fn check_replacement(
    serving: Option<&KeyedCertificate>,
    next: &KeyedCertificate,
    host: &str,
    now: Timestamp,
) -> Result<(), CertificateError> {
    inspect(next, host)?;

    if !is_current(next, now) && serving.is_some_and(|serving| is_current(serving, now)) {
        return Err(CertificateError::NotCurrent);
    }
    Ok(())
}

fn is_current(pair: &KeyedCertificate, now: Timestamp) -> bool {
    let Some(leaf) = parse_certificates(pair.chain.as_bytes()).into_iter().next() else { return false };
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(&leaf) else { return false };

    let validity = parsed.validity();
    let seconds = validity.not_before.timestamp() - CLOCK_SKEW_SECONDS..=validity.not_after.timestamp();
    seconds.contains(&(now.0 / 1_000_000_000))
}
