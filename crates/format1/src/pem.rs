//! Reads and writes certificates.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// Returns the certificates in PEM text, and skips everything else.
pub fn parse_certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    // Each section is parsed alone, so that a damaged one does not hide the next.
    let text = String::from_utf8_lossy(pem);
    let sections = text.split("-----BEGIN ").skip(1).map(|rest| format!("-----BEGIN {rest}"));
    sections.filter_map(|section| CertificateDer::from_pem_slice(section.as_bytes()).ok()).collect()
}

/// Returns only the certificates in PEM text, which may also contain a private key. Returns nothing if a section is
/// malformed.
pub fn certificates_only(text: &str) -> String {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    found.iter().flatten().map(to_pem).collect()
}

/// Returns the SHA-256 digest of a certificate.
pub fn digest_of(certificate: &CertificateDer<'_>) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.iter_mut().zip(digest(&SHA256, certificate).as_ref()).for_each(|(byte, from)| *byte = *from);
    bytes
}

/// Encodes a certificate as PEM.
pub fn to_pem(certificate: &CertificateDer<'_>) -> String {
    pem("CERTIFICATE", certificate)
}

/// Encodes DER data as PEM (RFC 7468).
fn pem(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let lines: Vec<&str> =
        text.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap_or_default()).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
