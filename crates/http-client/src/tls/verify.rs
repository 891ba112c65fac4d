//! Verifies servers like Go's `x509.Certificate.Verify`. webpki checks all names, chains and signatures.

use std::net::IpAddr;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sys::tls::Rejection;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

use super::ecdsa::ALGORITHMS;

/// The number of a certificate's names that an error lists.
const NAMES_SHOWN: usize = 10;

/// The servers that a client accepts.
#[derive(Debug)]
pub enum Trust {
    /// Any server. The connection is encrypted, but the server is not authenticated.
    Anyone,
    /// A server whose certificate is one of these, or has a chain to a CA among them.
    Certificates(Vec<CertificateDer<'static>>),
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Self::Certificates(trusted) = self {
            check_leaf(der, name, now)?;
            if !trusted.iter().any(|other| other[..] == der[..]) {
                check_issuer(der, intermediates, trusted, now)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    // This method and the next use only the key, because webpki cannot parse an X.509 v1 certificate.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = parse(der)?;
        let scheme = ALGORITHMS.mapping.iter().find(|entry| entry.0 == signed.scheme);
        if scheme.is_some_and(|entry| has_signed(&leaf, message, signed.signature(), entry.1)) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(parse(der)?.subject_pki.raw);
        verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Parses a certificate of any X.509 version.
pub fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    x509_parser::parse_x509_certificate(der).map(|(_, parsed)| parsed).map_err(|_| CertificateError::BadEncoding)
}

/// Checks what does not depend on the issuer: validity, name, critical extensions and extended key usage.
fn check_leaf(der: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
    let leaf = parse(der)?;
    if !is_current(&leaf, now) {
        let from = leaf.validity().not_before.to_string();
        let until = leaf.validity().not_after.to_string();
        return Err(Rejection::Validity { from, until }.into());
    }

    let names = leaf.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?;
    let names = &names.ok_or(Rejection::NoNames)?.value.general_names;
    if verify_server_name(&ParsedCertificate::try_from(der)?, name).is_err() {
        let names: Vec<String> = names.iter().filter_map(host_name).take(NAMES_SHOWN).collect();
        let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
        return Err(Rejection::Name { names, wanted: name.to_str().into_owned() }.into());
    }

    let usage = leaf.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_some_and(|usage| !usage.value.server_auth && !usage.value.any) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    Ok(())
}

fn check_issuer(
    der: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'static>],
    now: UnixTime,
) -> Result<(), Error> {
    // webpki lets every trust anchor issue certificates, even an expired one or that of another server.
    let may_issue = |ca: X509Certificate<'_>| is_current(&ca, now) && (ca.is_ca() || ca.version() == X509Version::V1);
    let mut issuers = trusted.iter().filter(|ca| parse(ca).is_ok_and(may_issue));

    // `openssl req -x509` marks a server as a CA, and webpki builds no chain for such a certificate.
    let leaf = parse(der)?;
    if leaf.is_ca() {
        let is_issued = issuers.any(|ca| is_unconstrained_issuer(ca, &leaf));
        return if is_issued { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) };
    }

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(issuers.cloned());
    let parsed = ParsedCertificate::try_from(der)?;
    verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, ALGORITHMS.all)
}

/// Returns whether the CA `der` has signed `leaf`, and may do so for any name.
fn is_unconstrained_issuer(der: &CertificateDer<'_>, leaf: &X509Certificate<'_>) -> bool {
    let Ok(ca) = parse(der) else { return false };
    ca.subject().as_raw() == leaf.issuer().as_raw()
        && webpki::anchor_from_trusted_cert(der).is_ok_and(|anchor| anchor.name_constraints.is_none())
        && has_signed(&ca, leaf.tbs_certificate.as_ref(), &leaf.signature_value.data, ALGORITHMS.all)
}

fn has_signed(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let der = SubjectPublicKeyInfoDer::from(signer.subject_pki.raw);
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(&der) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

fn is_current(certificate: &X509Certificate<'_>, now: UnixTime) -> bool {
    let validity = certificate.validity();
    let period = validity.not_before.timestamp()..=validity.not_after.timestamp();
    i64::try_from(now.as_secs()).is_ok_and(|now| period.contains(&now))
}

fn host_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some(name.escape_default().to_string()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
            v4.or(v6).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
