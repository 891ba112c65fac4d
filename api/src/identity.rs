//! Node identity: the names in a node's certificate, its key pair, and the digest of its CA.
//!
//! A node certificate is issued for `NODE.ROLE.CLUSTER.orca`. A manager's certificate also includes `manager.orca`,
//! which nodes verify regardless of the address they connect to.

mod der;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::{ClusterId, NodeId, NodeRole, Timestamp};
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair, UnparsedPublicKey,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use webpki::EndEntityCert;

use crate::Error;

/// The DNS name that every manager's certificate contains.
pub const MANAGER_NAME: &str = "manager.orca";
const SUFFIX: &str = "orca";

/// Returns the DNS names for a node's certificate.
pub fn names(node: NodeId, role: NodeRole, cluster: ClusterId) -> Vec<String> {
    let own = format!("{node}.{role}.{cluster}.{SUFFIX}");
    let manager = (role == NodeRole::Manager).then(|| MANAGER_NAME.to_owned());
    std::iter::once(own).chain(manager).collect()
}

/// The identity of a node, as stated in its certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    /// The node's role when the certificate was issued.
    pub role: NodeRole,
    pub cluster: ClusterId,
    /// The node's public key (`SubjectPublicKeyInfo`). The node has proved that it holds the private key.
    pub key: Vec<u8>,
}

/// Extracts the node identity from a certificate. Returns `None` if it is not a node certificate.
pub fn peer(certificate: &CertificateDer<'_>) -> Option<Peer> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let key = certificate.subject_public_key_info().as_ref().to_vec();
    certificate.valid_dns_names().find_map(|name| {
        let mut labels = name.split('.');
        let mut next = || labels.next();
        let (node, role, cluster) = (next()?, next()?, next()?);
        if next() != Some(SUFFIX) || next().is_some() {
            return None;
        }
        let (node, role) = (node.parse().ok()?, role.parse().ok()?);
        Some(Peer { node, role, cluster: cluster.parse().ok()?, key: key.clone() })
    })
}

/// Returns the common name (CN) of the certificate's subject.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    // The attribute is OID 2.5.4.3 followed by a string, encoded as tag, length and bytes (X.690).
    const COMMON_NAME: &[u8] = &[6, 3, 0x55, 4, 3];
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let subject = certificate.subject();
    let at = subject.windows(COMMON_NAME.len()).position(|bytes| bytes == COMMON_NAME)? + COMMON_NAME.len();
    let (&[_, length @ 0..128], rest) = subject.get(at..)?.split_first_chunk()? else { return None };
    let name = std::str::from_utf8(rest.get(..usize::from(length))?).ok()?;
    Some(name.to_owned()).filter(|name| !name.is_empty())
}

/// Indexes of the `TBSCertificate` fields that follow the version and the serial number (RFC 5280, 4.1).
const ALGORITHM: usize = 2;
const ISSUER: usize = 3;
const VALIDITY: usize = 4;
const SUBJECT: usize = 5;

fn tbs_fields<'a>(certificate: &'a CertificateDer<'_>) -> Option<Vec<&'a [u8]>> {
    let (_, content, _) = der::split(certificate)?;
    let (_, tbs, _) = der::split(content)?;
    // Reject version 1 certificates, which have no version field and no key usage extensions.
    der::values(tbs).filter(|tbs| tbs.len() > SUBJECT + 2)
}

/// Returns the certificate's expiry time, or `None` if it is not encoded as RFC 5280 requires.
pub fn not_after(certificate: &CertificateDer<'_>) -> Option<Timestamp> {
    let tbs = tbs_fields(certificate)?;
    let (_, validity, _) = der::split(tbs.get(VALIDITY)?)?;
    let times = der::values(validity)?;
    let (_, end, _) = der::split(times.get(1)?)?;
    let text = std::str::from_utf8(end).ok()?.strip_suffix('Z')?;
    // A two-digit year is in the range 1950 to 2049 (4.1.2.5.1).
    let century = if text.len() > 12 {
        ""
    } else if text < "50" {
        "20"
    } else {
        "19"
    };
    let text = format!("{century}{text}");
    let number = |from: usize, to: usize| text.get(from..to)?.parse::<i64>().ok();
    let seconds = (number(8, 10)? * 60 + number(10, 12)?) * 60 + number(12, 14)?;
    Some(Timestamp::from_date(number(0, 4)?, number(4, 6)?, number(6, 8)?, seconds))
}

/// A node's key pair.
#[derive(Clone)]
pub struct NodeKey {
    /// The private key (PKCS #8, PEM).
    pub pem: String,
    /// The public key, as an uncompressed P-256 point.
    pub public: Vec<u8>,
}

impl NodeKey {
    /// Generates a new P-256 key pair.
    ///
    /// # Errors
    /// Returns [`Error::Identity`] if the kernel provides no random bytes.
    pub fn generate() -> Result<Self, Error> {
        let failed = |reason: &str| Error::Identity { what: "key", reason: reason.to_owned() };
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random);
        let document = document.map_err(|_| failed("cannot get random bytes (getrandom(2) failed)"))?;
        Self::from_pkcs8(document.as_ref())
    }

    /// Parses a key created by [`generate`](Self::generate).
    ///
    /// # Errors
    /// Returns [`Error::Identity`] if `text` is not a P-256 private key in PEM.
    pub fn from_pem(text: &str) -> Result<Self, Error> {
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes());
        let key = key.map_err(|_| Error::Identity { what: "key", reason: "no PEM private key found".into() })?;
        Self::from_pkcs8(key.secret_pkcs8_der())
    }

    /// Creates a certificate signing request for an external CA (PKCS #10, PEM). The subject is empty and must be sent
    /// separately.
    ///
    /// # Errors
    /// Returns [`Error::Identity`] if signing fails.
    pub fn csr(&self) -> Result<String, Error> {
        let key = der::encode(der::SEQUENCE, &[der::P256, &der::encode(der::BIT_STRING, &[&[0], &self.public])]);
        // Version 1, an empty subject and no attributes (RFC 2986, 4.1).
        let tbs = der::encode(der::SEQUENCE, &[&[2, 1, 0], &[der::SEQUENCE, 0], &key, &[0xa0, 0]]);
        Ok(pem("CERTIFICATE REQUEST", &self.sign(&tbs)?))
    }

    /// Cross-signs the CA certificate `other` with this key, which must belong to the CA certificate `own`. Peers that
    /// trust `own` can then verify certificates issued by `other`. All certificates are PEM.
    ///
    /// # Errors
    /// Returns [`Error::Identity`] if either argument is not a CA certificate.
    pub fn cross_sign(&self, own: &str, other: &str) -> Result<String, Error> {
        let (own, other) = (certificate(own)?, certificate(other)?);
        let no_ca = || Error::Identity { what: "CA", reason: "not a CA certificate".into() };
        let issuer = tbs_fields(&own).ok_or_else(no_ca)?[SUBJECT];
        let mut tbs = tbs_fields(&other).ok_or_else(no_ca)?;
        (tbs[ALGORITHM], tbs[ISSUER]) = (der::ECDSA_SHA256, issuer);
        Ok(pem("CERTIFICATE", &self.sign(&der::encode(der::SEQUENCE, &tbs))?))
    }

    /// Signs DER data and returns it together with the signature, in the layout that certificates and CSRs share.
    fn sign(&self, tbs: &[u8]) -> Result<Vec<u8>, Error> {
        let failed = |reason: &str| Error::Identity { what: "key", reason: reason.to_owned() };
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from_pem_slice(self.pem.as_bytes());
        let key = key.map_err(|_| failed("no PEM private key found"))?;
        let signature = parse_key_pair(key.secret_pkcs8_der())?.sign(&SystemRandom::new(), tbs);
        let signature = signature.map_err(|_| failed("cannot get random bytes (getrandom(2) failed)"))?;
        let bits = der::encode(der::BIT_STRING, &[&[0], signature.as_ref()]);
        Ok(der::encode(der::SEQUENCE, &[tbs, der::ECDSA_SHA256, &bits]))
    }

    fn from_pkcs8(document: &[u8]) -> Result<Self, Error> {
        let pair = parse_key_pair(document)?;
        let public = pair.public_key().as_ref().to_vec();
        Ok(Self { pem: pem("PRIVATE KEY", document), public })
    }
}

/// Returns whether a CSR ([`NodeKey::csr`]) is signed by the private key that matches `public`.
pub fn is_signed_by(request: &str, public: &[u8]) -> bool {
    let parts = |request: &[u8]| {
        let (_, content, _) = der::split(request)?;
        let &[tbs, _, signature] = der::values(content)?.as_slice() else { return None };
        let (_, bits, _) = der::split(signature)?;
        Some((tbs.to_vec(), bits.get(1..)?.to_vec()))
    };
    let request = CertificateSigningRequestDer::from_pem_slice(request.as_bytes()).ok();
    request.and_then(|request| parts(&request)).is_some_and(|(tbs, signature)| {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, public).verify(&tbs, &signature).is_ok()
    })
}

fn parse_key_pair(document: &[u8]) -> Result<EcdsaKeyPair, Error> {
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, document, &SystemRandom::new());
    pair.map_err(|error| Error::Identity { what: "key", reason: error.to_string() })
}

/// Encodes DER data as PEM (RFC 7468).
fn pem(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let lines: Vec<&str> =
        text.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap_or_default()).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// Encodes a certificate as a single line of base64.
pub fn to_base64(certificate: &CertificateDer<'_>) -> String {
    STANDARD.encode(certificate)
}

/// Decodes a certificate encoded by [`to_base64`].
pub fn from_base64(text: &str) -> Option<CertificateDer<'static>> {
    STANDARD.decode(text).ok().map(CertificateDer::from)
}

/// Returns the SHA-256 digest of a certificate.
pub fn digest_of(certificate: &CertificateDer<'_>) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.iter_mut().zip(digest(&SHA256, certificate).as_ref()).for_each(|(byte, from)| *byte = *from);
    bytes
}

/// Returns the SHA-256 digest of a PEM certificate, as used in join tokens.
///
/// # Errors
/// Returns [`Error::Identity`] if `text` contains no certificate.
pub fn digest_of_pem(text: &str) -> Result<[u8; 32], Error> {
    certificate(text).map(|certificate| digest_of(&certificate))
}

/// Encodes a certificate as PEM.
pub fn to_pem(certificate: &CertificateDer<'_>) -> String {
    pem("CERTIFICATE", certificate)
}

/// Parses the first certificate in PEM text.
///
/// # Errors
/// Returns [`Error::Identity`] if `text` contains no certificate.
pub fn certificate(text: &str) -> Result<CertificateDer<'static>, Error> {
    let certificate = CertificateDer::from_pem_slice(text.as_bytes());
    certificate.map_err(|_| Error::Identity { what: "CA", reason: "no PEM certificate found".into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_through_pem() {
        let key = NodeKey::generate().unwrap();
        assert_eq!(NodeKey::from_pem(&key.pem).unwrap().public, key.public);
        assert_eq!(key.public.len(), 65);
        assert!(NodeKey::from_pem("x").is_err());
        assert!(peer(&CertificateDer::from(vec![1, 2, 3])).is_none());
    }

    #[test]
    fn csr_verifies_only_with_its_own_key() {
        let (own, other) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
        let request = own.csr().unwrap();
        assert!(is_signed_by(&request, &own.public));
        assert!(!is_signed_by(&request, &other.public) && !is_signed_by(&request, b"x"));
        for bad in ["", "x", &pem("CERTIFICATE REQUEST", b"x"), &pem("CERTIFICATE REQUEST", &[der::SEQUENCE, 0])] {
            assert!(!is_signed_by(bad, &own.public), "{bad}");
        }
    }
}
