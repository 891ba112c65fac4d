//! The cluster's certificate authority (CA). Its key is in the replicated state, so every manager can issue
//! certificates. [`external`] supports a CA whose key is outside the cluster. [`users`] is a separate CA for clients.
//! [`local`] is a separate CA for routes.

pub mod external;
pub mod local;
pub mod users;

use std::time::Duration;

use api::identity::{NodeKey, certificate, names, peer};
use model::{ClusterId, NodeId, NodeRole, RootCa, RootRotation, SECRET_LEN, SecretData, Timestamp};
use rcgen::string::PrintableString;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SerialNumber, SignatureAlgorithm, date_time_ymd,
};
use ring::rand::{SecureRandom, SystemRandom};

use crate::error::Error;

/// Validity period of the CA certificate: 20 years.
const CA_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
/// How far the start of a certificate's validity is set in the past, to tolerate machines with slow clocks.
const BACKDATED: Duration = Duration::from_secs(2 * 24 * 3600);
/// Minimum validity period of a certificate, the same as in Swarm.
pub const EXPIRY_MIN: Duration = Duration::from_secs(3600);
/// Length of an uncompressed P-256 point, in bytes.
const POINT_LEN: usize = 65;

fn ca_error(error: impl std::fmt::Display) -> Error {
    Error::Ca { reason: error.to_string() }
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::Random)?;
    Ok(bytes)
}

fn serial_number() -> Result<SerialNumber, Error> {
    // Clear the top bit, because the serial number must be positive (RFC 5280, 4.1.2.2).
    let mut serial = random::<16>()?;
    serial[0] &= 0x7f;
    Ok(SerialNumber::from_slice(&serial))
}

/// Generates a random secret for a join token.
///
/// # Errors
/// Returns [`Error::Random`] if the kernel provides no random bytes.
pub fn new_secret() -> Result<SecretData, Error> {
    Ok(SecretData::new(random::<SECRET_LEN>()?.to_vec()))
}

/// The common name of the cluster's built-in CA.
pub const CA_NAME: &str = "orca-ca";

/// Returns the parameters of the CA's root certificate.
fn ca_params(cluster: ClusterId, now: Timestamp) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, cluster.to_string());
    params.distinguished_name.push(DnType::CommonName, CA_NAME);
    set_validity(&mut params, now, CA_VALIDITY);
    params
}

fn set_validity(params: &mut CertificateParams, now: Timestamp, validity: Duration) {
    let since = Duration::from_nanos(u64::try_from(now.0).unwrap_or(0));
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + since.saturating_sub(BACKDATED);
    params.not_after = epoch + since.saturating_add(validity);
}

/// Generates the root CA and the join token secrets for a new cluster.
///
/// # Errors
/// Returns [`Error::Ca`] or [`Error::Random`] if generation fails.
pub fn new_identity(cluster: ClusterId, now: Timestamp) -> Result<RootCa, Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(ca_error)?;
    let certificate = ca_params(cluster, now).self_signed(&key).map_err(ca_error)?;
    Ok(RootCa {
        ca: certificate.pem(),
        ca_key: SecretData::new(key.serialize_pem().into_bytes()),
        signer: String::new(),
        worker_secret: new_secret()?,
        manager_secret: new_secret()?,
        unlock_key: SecretData::default(),
        next: None,
    })
}

/// Generates a new built-in CA for a rotation, and cross-signs it with the current built-in CA.
///
/// # Errors
/// Returns [`Error::Ca`] if generation or signing fails.
pub fn new_cross_signed_ca(identity: &RootCa, cluster: ClusterId, now: Timestamp) -> Result<RootRotation, Error> {
    let next = new_self_signed_ca(&ca_params(cluster, now))?;
    Ok(RootRotation { cross: cross_sign(identity, &next.ca)?, ..next })
}

/// Generates a built-in CA to replace an external CA. The caller must still have the external CA cross-sign the result.
///
/// The subject is encoded as Go encodes it, because CFSSL-compatible servers are written in Go and the subject must
/// match that of the cross-signed certificate.
///
/// # Errors
/// Returns [`Error::Ca`] if generation fails.
pub fn new_ca_replacing_external(cluster: ClusterId, now: Timestamp) -> Result<RootRotation, Error> {
    let printable = |text: &str| PrintableString::try_from(text).map(DnValue::PrintableString).map_err(ca_error);
    let mut params = ca_params(cluster, now);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, printable(&cluster.to_string())?);
    params.distinguished_name.push(DnType::CommonName, printable(CA_NAME)?);
    new_self_signed_ca(&params)
}

fn new_self_signed_ca(params: &CertificateParams) -> Result<RootRotation, Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(ca_error)?;
    Ok(RootRotation {
        ca: params.self_signed(&key).map_err(ca_error)?.pem(),
        ca_key: SecretData::new(key.serialize_pem().into_bytes()),
        cross: String::new(),
        signer: String::new(),
    })
}

/// Cross-signs another CA's certificate with the current built-in CA. Input and output are PEM.
///
/// # Errors
/// Returns [`Error::Ca`] if `other` is not a valid certificate.
pub fn cross_sign(identity: &RootCa, other: &str) -> Result<String, Error> {
    sign(&identity.ca, &identity.ca_key, other)
}

fn sign(ca: &str, key: &SecretData, certificate: &str) -> Result<String, Error> {
    let key = NodeKey::from_pem(std::str::from_utf8(key.reveal()).map_err(ca_error)?);
    key.and_then(|key| key.cross_sign(ca, certificate)).map_err(ca_error)
}

/// Returns the SHA-256 digest of the issuing CA's certificate. During a rotation, the issuing CA is the new one. Each
/// node reports the same kind of digest for the CA that issued its certificate.
///
/// # Errors
/// Returns [`Error::Ca`] if the certificate is invalid.
pub fn issuer_digest(identity: &RootCa) -> Result<Vec<u8>, Error> {
    let ca = identity.next.as_ref().map_or(&identity.ca, |next| &next.ca);
    api::identity::digest_of_pem(ca).map(Vec::from).map_err(ca_error)
}

/// A P-256 point that a node presents as its public key.
struct P256PublicKey<'a>(&'a [u8]);

impl PublicKeyData for P256PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// The parameters of a node certificate to issue.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub node: NodeId,
    pub role: NodeRole,
    pub cluster: ClusterId,
    /// The node's public key, a point on P-256.
    pub public_key: &'a [u8],
    pub validity: Duration,
}

/// An issued node certificate.
#[derive(Debug, Clone)]
pub struct IssuedCertificate {
    /// The PEM chain: the node's certificate followed by the CA certificate, or by both CA certificates during a
    /// rotation. A joining node that knows only the CA's digest gets the CA certificate from this chain.
    pub chain: String,
    /// The public key that identifies the node from now on (SubjectPublicKeyInfo).
    pub key: Vec<u8>,
    pub expires_at: Timestamp,
}

/// Converts a P-256 point to the SubjectPublicKeyInfo that identifies a node.
///
/// # Errors
/// Returns [`Error::PublicKey`] if `public_key` is not an uncompressed point.
pub fn public_key_info(public_key: &[u8]) -> Result<Vec<u8>, Error> {
    // An uncompressed point starts with the byte 4 (SEC 1, 2.3.3).
    if public_key.len() != POINT_LEN || public_key.first() != Some(&4) {
        return Err(Error::PublicKey);
    }
    Ok(P256PublicKey(public_key).subject_public_key_info())
}

/// Issues a node certificate with the built-in CA.
///
/// # Errors
/// Returns [`Error::PublicKey`] for an invalid key, and [`Error::Ca`] or [`Error::Random`] if signing fails.
pub fn issue(identity: &RootCa, request: Request<'_>, now: Timestamp) -> Result<IssuedCertificate, Error> {
    let Request { node, role, cluster, public_key, validity } = request;
    let key = public_key_info(public_key)?;
    let (ca, ca_key) = identity.next.as_ref().map_or((&identity.ca, &identity.ca_key), |next| (&next.ca, &next.ca_key));
    let mut params = CertificateParams::new(names(node, role, cluster)).map_err(ca_error)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, cluster.to_string());
    params.distinguished_name.push(DnType::OrganizationalUnitName, format!("orca-{role}"));
    params.distinguished_name.push(DnType::CommonName, node.to_string());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.serial_number = Some(serial_number()?);

    let validity = validity.max(EXPIRY_MIN);
    set_validity(&mut params, now, validity);
    // Sign with a throwaway issuer first. `sign` then replaces the issuer and signature, copying the name exactly from
    // the CA's certificate.
    let draft =
        Issuer::new(CertificateParams::default(), KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(ca_error)?);
    let draft = params.signed_by(&P256PublicKey(public_key), &draft).map_err(ca_error)?;
    let issued = sign(ca, ca_key, &draft.pem())?;

    // Never return a certificate that does not parse back to the same node, role and key.
    if peer(&certificate(&issued).map_err(ca_error)?)
        .is_none_or(|peer| (peer.node, peer.role, &peer.key) != (node, role, &key))
    {
        return Err(Error::PublicKey);
    }

    // During a CA rotation, append the cross-signed certificate for peers that trust only the old CA, and both roots
    // for peers that only have a digest.
    let cross = identity.next.as_ref().map_or("", |next| &next.cross);
    Ok(IssuedCertificate { chain: issued + cross + &identity.trust_bundle(), key, expires_at: now.plus(validity) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::identity::{MANAGER_NAME, NodeKey};
    use api::tls::{ClientAuth, Identity};

    #[test]
    fn certificate_identifies_node_and_is_trusted() {
        let cluster = ClusterId::from_random(1);
        let node = NodeId::from_random(2);
        let now = Timestamp(1_800_000_000_000_000_000);
        let identity = new_identity(cluster, now).unwrap();
        let key = NodeKey::generate().unwrap();

        for role in [NodeRole::Worker, NodeRole::Manager] {
            let validity = Duration::from_secs(7200);
            let request = Request { node, role, cluster, public_key: &key.public, validity };
            let issued = issue(&identity, request, now).unwrap();
            assert_eq!(issued.expires_at, now.plus(validity));
            let tls = Identity { ca: identity.ca.clone(), cert: issued.chain, key: key.pem.clone() };
            assert!(tls.client().is_ok());
            assert!(tls.server(ClientAuth::Optional).is_ok());
            assert_eq!(tls.names(), names(node, role, cluster));
        }

        let request = |public_key| Request { node, role: NodeRole::Worker, cluster, public_key, validity: EXPIRY_MIN };
        assert!(matches!(issue(&identity, request(b"x"), now), Err(Error::PublicKey)));
        assert!(!format!("{identity:?}").contains("PRIVATE"));
    }

    #[test]
    fn certificates_tolerate_one_day_of_clock_skew() {
        const DAY: i64 = 86_400_000_000_000;
        let cluster = ClusterId::from_random(1);
        let node = NodeId::from_random(2);
        let here = crate::raft::store::now();
        for there in [Timestamp(here.0 - DAY), Timestamp(here.0 + DAY)] {
            // The issuing manager's clock is off by a day, both for the CA and for the node certificate.
            let identity = new_identity(cluster, there).unwrap();
            let key = NodeKey::generate().unwrap();
            let validity = model::ClusterSpec::default().certificate_expiry;
            let request = Request { node, role: NodeRole::Manager, cluster, public_key: &key.public, validity };
            let chain = issue(&identity, request, there).unwrap().chain;
            let own = Identity { ca: identity.ca.clone(), cert: chain, key: key.pem.clone() };
            assert!(own.is_valid());
        }
    }

    #[test]
    fn old_and_new_certificates_interoperate_during_rotation() {
        let cluster = ClusterId::from_random(1);
        let node = NodeId::from_random(2);
        let now = crate::raft::store::now();
        let mut identity = new_identity(cluster, now).unwrap();
        let key = NodeKey::generate().unwrap();
        let certificate = |identity: &RootCa| {
            let role = NodeRole::Manager;
            let validity = EXPIRY_MIN;
            let request = Request { node, role, cluster, public_key: &key.public, validity };
            let chain = issue(identity, request, now).unwrap().chain;
            Identity { ca: identity.trust_bundle(), cert: chain, key: key.pem.clone() }
        };

        let before = certificate(&identity);
        let next = new_cross_signed_ca(&identity, cluster, now).unwrap();
        identity.next = Some(next.clone());
        let between = certificate(&identity);
        let done = RootCa { ca: next.ca, ca_key: next.ca_key, next: None, ..identity.clone() };
        let after = certificate(&done);
        assert_ne!(issuer_digest(&done).unwrap(), issuer_digest(&RootCa { next: None, ..identity }).unwrap());

        let trusts =
            |one: &Identity, other: &Identity| api::tls::verify_chain(&one.ca, &other.cert, MANAGER_NAME).is_ok();
        for (one, other) in [(&before, &between), (&between, &before), (&between, &after), (&after, &between)] {
            assert!(trusts(one, other), "{} {}", one.cert, other.cert);
        }

        assert!(!trusts(&before, &after));
        assert!(!trusts(&after, &before));
    }
}
