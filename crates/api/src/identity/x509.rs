//! Replaces the issuer of an X.509 certificate.
//!
//! Verifiers compare names byte for byte, and an external CA may encode its name in any way. `rcgen` and `x509-cert`
//! normalize names when they encode them, so the fields are kept opaque here and are copied unchanged.

use der::asn1::{AnyRef, BitStringRef};
use der::{Decode, Encode, Sequence, Tag};
use rcgen::{KeyPair, SigningKey};
use rustls::pki_types::alg_id::ECDSA_SHA256;

use crate::Error;

/// An X.509 certificate (RFC 5280, section 4.1).
#[derive(Sequence)]
struct Certificate<'a> {
    tbs_certificate: TbsCertificate<'a>,
    signature_algorithm: AnyRef<'a>,
    signature_value: BitStringRef<'a>,
}

/// The signed part of a certificate. The version and the extensions are required, because a version 1 certificate
/// cannot state that it is a CA.
#[derive(Sequence)]
struct TbsCertificate<'a> {
    #[asn1(context_specific = "0")]
    version: u8,
    serial_number: AnyRef<'a>,
    signature: AnyRef<'a>,
    issuer: AnyRef<'a>,
    validity: AnyRef<'a>,
    subject: AnyRef<'a>,
    subject_public_key_info: AnyRef<'a>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    issuer_unique_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "2", tag_mode = "IMPLICIT", optional = "true")]
    subject_unique_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "3")]
    extensions: AnyRef<'a>,
}

/// Returns the subject and the public key of a CA certificate, or `None` if it is malformed. All values are DER.
pub fn subject_and_public_key(certificate: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let signed = Certificate::from_der(certificate).ok()?.tbs_certificate;
    Some((signed.subject.to_der().ok()?, signed.subject_public_key_info.to_der().ok()?))
}

/// Re-signs `certificate` with `ca` as its issuer. `ca_key` is the P-256 key of `ca`. Only the issuer, the signature
/// and its algorithm change. All certificates are DER.
pub fn reissue(certificate: &[u8], ca: &[u8], ca_key: &KeyPair) -> Result<Vec<u8>, Error> {
    let no_ca = |_| Error::Identity { what: "CA", reason: "not a CA certificate".into() };
    let issuer = Certificate::from_der(ca).map_err(no_ca)?.tbs_certificate.subject;
    let original = Certificate::from_der(certificate).map_err(no_ca)?.tbs_certificate;

    let unencodable = |error: der::Error| Error::Identity { what: "certificate", reason: error.to_string() };
    let signature_algorithm = AnyRef::new(Tag::Sequence, &ECDSA_SHA256).map_err(unencodable)?;
    let tbs_certificate = TbsCertificate { signature: signature_algorithm, issuer, ..original };
    let signature = ca_key.sign(&tbs_certificate.to_der().map_err(unencodable)?).map_err(super::key_error)?;
    let signature_value = BitStringRef::from_bytes(&signature).map_err(unencodable)?;
    Certificate { tbs_certificate, signature_algorithm, signature_value }.to_der().map_err(unencodable)
}
