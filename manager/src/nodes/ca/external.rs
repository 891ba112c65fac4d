//! Support for an external CA (`--external-ca`), whose key is held by a signing server outside the cluster. Managers
//! request each certificate from that server, and verify that it matches the request before returning it.

use std::sync::Arc;

use api::identity::{
    MANAGER_NAME, NodeKey, ca_certificate, certificate, common_name, digest_of_pem, names, not_after, peer, to_pem,
};
use api::tls::{Identity, dns_names, verify_chain};
use model::{ClusterId, NodeId, NodeRole, RootCa, RootRotation, SecretData, Timestamp};

use super::{EXPIRY_MIN, IssuedCertificate, Request};
use crate::error::Error;
use crate::nodes::ca;

/// The signing profile for CA certificates, the same as in Docker Swarm.
const CA_PROFILE: &str = "CA";

/// A certificate signing request for an external CA.
#[derive(Debug, Clone)]
pub struct SigningRequest {
    /// The URL of the signing server.
    pub url: String,
    /// The CA certificate in PEM. The signing server's TLS certificate must also be issued by this CA.
    pub ca: String,
    /// The PKCS #10 request in PEM.
    pub csr: String,
    /// The subject alternative names.
    pub names: Vec<String>,
    /// The subject: common name, organizational unit and organization.
    pub subject: [String; 3],
    /// The server's signing profile to use, or empty for the default.
    pub profile: &'static str,
}

/// The error returned when the signing server of an external CA does not provide a certificate.
#[derive(Debug, thiserror::Error)]
pub enum SignerError {
    #[error("no response within {seconds} s")]
    Timeout { seconds: u64 },
    /// The request could not be sent, or the response could not be received.
    #[error(transparent)]
    Transport(Box<dyn std::error::Error + Send + Sync>),
    /// The server refused the request, or its response is invalid.
    #[error("{reason}")]
    NoCertificate { reason: String },
}

/// The client for external CAs, or `None` if this manager has none.
pub type OptionalSigner = Option<Arc<dyn Signer>>;

/// A client for the signing server of an external CA.
#[tonic::async_trait]
pub trait Signer: std::fmt::Debug + Send + Sync {
    /// Requests a certificate. Returns it with its intermediate certificates in PEM.
    async fn sign(&self, signing_request: SigningRequest) -> Result<String, SignerError>;

    /// Returns the TLS client identity presented to the server. Backups include it, so that another machine can call
    /// the server after a restore.
    fn client_identity(&self) -> Option<Arc<Identity>>;
}

fn external_ca_error(url: &str, reason: impl std::fmt::Display) -> Error {
    Error::Ca { reason: format!("external CA at {url}: {reason}") }
}

/// Issues a node certificate with the currently issuing CA, whether built-in or external. An external CA needs a
/// certificate signing request (CSR) signed with the node's key.
///
/// # Errors
/// Fails like [`super::issue`]. Also returns [`Error::Ca`] if the external CA does not respond or returns a certificate
/// that does not match.
pub async fn issue(
    signers: &OptionalSigner,
    identity: &RootCa,
    requested: Request<'_>,
    csr: &str,
    now: Timestamp,
) -> Result<IssuedCertificate, Error> {
    let (ca, url, cross) = match &identity.next {
        Some(next) => (&next.ca, &next.signer, next.cross.as_str()),
        None => (&identity.ca, &identity.signer, ""),
    };
    if url.is_empty() {
        return ca::issue(identity, requested, now);
    }

    if csr.is_empty() {
        return Err(external_ca_error(
            url,
            "this node's release does not support external CAs: upgrade the node first",
        ));
    }

    let Request { node, role, cluster, public_key, .. } = requested;
    let subject = [node.to_string(), format!("orca-{role}"), cluster.to_string()];
    let signing_request = SigningRequest {
        url: url.clone(),
        ca: ca.clone(),
        csr: csr.to_owned(),
        names: names(node, role, cluster),
        subject,
        profile: "",
    };

    let chain = request_signature(signers, signing_request).await?;
    let key = ca::public_key_info(public_key)?;
    let expires_at =
        verify_issued(ca, &chain, (node, role, cluster), &key).map_err(|reason| external_ca_error(url, reason))?;
    let chain = chain + cross + &identity.trust_bundle();
    Ok(IssuedCertificate { chain, key, expires_at })
}

/// Verifies that an issued certificate matches the request, and returns its expiry time. The names must match exactly,
/// because an extra name could turn a worker into a manager.
fn verify_issued(
    ca: &str,
    chain: &str,
    subject_ids: (NodeId, NodeRole, ClusterId),
    key: &[u8],
) -> Result<Timestamp, String> {
    let (node, role, cluster) = subject_ids;
    let own = certificate(chain).map_err(|error| format!("the response contains no valid certificate: {error}"))?;
    let subject_peer = peer(&own)
        .ok_or("the issued certificate does not identify a node: does the server copy the requested hosts into it?")?;
    if subject_peer.key != key {
        return Err("the issued certificate is for another key".into());
    }

    let requested = names(node, role, cluster);
    let found = dns_names(&own);
    if found != requested || common_name(&own).is_some_and(|name| name != node.to_string()) {
        return Err(format!(
            "the issued certificate is for {}, and not for {}",
            found.join(", "),
            requested.join(", ")
        ));
    }

    verify_chain(ca, chain, &requested[0])
        .map_err(|error| format!("the issued certificate is not valid for a node: {error}"))?;
    not_after(&own).ok_or_else(|| "cannot read the expiry time of the issued certificate".into())
}

async fn request_signature(signers: &OptionalSigner, signing_request: SigningRequest) -> Result<String, Error> {
    let url = signing_request.url.clone();
    let signer =
        signers.as_ref().ok_or_else(|| external_ca_error(&url, "this manager has no client for external CAs"))?;
    signer.sign(signing_request).await.map_err(|reason| external_ca_error(&url, reason))
}

/// Prepares the new CA of a rotation, cross-signed by the current CA.
///
/// If `url` is set, the new CA is the external one at that address, with the PEM certificate `other`. Otherwise it is a
/// new built-in CA. Before returning, this issues a test certificate and verifies that nodes of the current CA would
/// trust it.
///
/// # Errors
/// Returns [`Error::Ca`] if the new CA cannot be set up or fails the test.
pub async fn prepare_rotation(
    signers: &OptionalSigner,
    identity: &RootCa,
    (url, other): (&str, &str),
    (node, cluster): (NodeId, ClusterId),
    now: Timestamp,
) -> Result<RootRotation, Error> {
    let ca_error = |error: api::Error| Error::Ca { reason: error.to_string() };
    let is_external = !identity.signer.is_empty();
    let next = match (is_external, url) {
        (false, "") => ca::new_cross_signed_ca(identity, cluster, now)?,
        (true, "") => rotate_to_builtin(signers, identity, cluster, now).await?,
        _ => rotate_to_external(identity, url, other)?,
    };

    // Issue a test certificate now, so that nodes do not wait for certificates that the new CA cannot issue.
    let key = NodeKey::generate().map_err(ca_error)?;
    let rotating = RootCa { next: Some(next.clone()), ..identity.clone() };
    let requested = Request { node, role: NodeRole::Manager, cluster, public_key: &key.public, validity: EXPIRY_MIN };
    let issued = issue(signers, &rotating, requested, &key.csr().map_err(ca_error)?, now).await?;
    let tried = verify_chain(&identity.ca, &issued.chain, MANAGER_NAME);

    tried.map_err(|error| match is_external && url.is_empty() {
        true => external_ca_error(
            &identity.signer,
            format!("the server did not issue a CA certificate: it needs the profile {CA_PROFILE:?} ({error})"),
        ),
        false => ca_error(error),
    })?;
    Ok(next)
}

/// Generates a built-in CA and has the current external CA cross-sign it.
async fn rotate_to_builtin(
    signers: &OptionalSigner,
    identity: &RootCa,
    cluster: ClusterId,
    now: Timestamp,
) -> Result<RootRotation, Error> {
    let next = ca::new_ca_replacing_external(cluster, now)?;
    let key = NodeKey::from_pem(std::str::from_utf8(next.ca_key.reveal()).unwrap_or_default());
    let csr = key.and_then(|key| key.csr()).map_err(|error| external_ca_error(&identity.signer, error))?;
    let subject = [ca::CA_NAME.to_owned(), String::new(), cluster.to_string()];
    let url = identity.signer.clone();
    let ca = identity.ca.clone();
    let signing_request = SigningRequest { url, ca, csr, names: Vec::new(), subject, profile: CA_PROFILE };
    Ok(RootRotation { cross: request_signature(signers, signing_request).await?, ..next })
}

/// Prepares a rotation to an external CA. This may also be the current external CA at a new URL.
fn rotate_to_external(identity: &RootCa, url: &str, other: &str) -> Result<RootRotation, Error> {
    let ca_error = |error: api::Error| Error::Ca { reason: error.to_string() };
    let (ca, cross) = if identity.signer.is_empty() {
        // Trust only the first certificate in the file.
        (to_pem(&ca_certificate(other).map_err(ca_error)?), ca::cross_sign(identity, other)?)
    } else if other.is_empty()
        || digest_of_pem(other).map_err(ca_error)? == digest_of_pem(&identity.ca).map_err(ca_error)?
    {
        // The CA is unchanged, so it needs no cross-signed certificate.
        (identity.ca.clone(), String::new())
    } else {
        let reason = "cannot cross-sign another external CA, because the current CA's key is not in the cluster: rotate to a built-in CA first with `orca swarm ca --rotate`";
        return Err(external_ca_error(&identity.signer, reason));
    };
    Ok(RootRotation { ca, ca_key: SecretData::default(), cross, signer: url.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The certificate fields that the fake server signs, which a test may tamper with.
    struct CertFields {
        node: NodeId,
        role: NodeRole,
        key: Vec<u8>,
    }

    type Tamper = fn(&mut CertFields);

    /// A fake signing server for an external CA, which can tamper with the certificates that it issues.
    #[derive(Debug)]
    struct Server {
        external: RootCa,
        cluster: ClusterId,
        tamper: Tamper,
    }

    #[tonic::async_trait]
    impl Signer for Server {
        async fn sign(&self, signing_request: SigningRequest) -> Result<String, SignerError> {
            if signing_request.profile == CA_PROFILE {
                // Behave like a server without this profile, and issue a leaf certificate.
                let node = NodeId::from_random(9);
                let key = NodeKey::generate().unwrap();
                let role = NodeRole::Worker;
                let validity = EXPIRY_MIN;
                let requested = Request { node, role, cluster: self.cluster, public_key: &key.public, validity };
                return Ok(ca::issue(&self.external, requested, crate::raft::store::now()).unwrap().chain);
            }

            let lines = signing_request.csr.lines().filter(|line| !line.starts_with('-'));
            let csr = api::identity::from_base64(&lines.collect::<String>()).unwrap();
            // The public key is a BIT STRING of 65 bytes with no unused bits (X.690, 8.6).
            let at = csr.windows(4).position(|bytes| bytes == [3, 0x42, 0, 4]).unwrap() + 3;
            let mut labels = signing_request.names[0].split('.');
            let node = labels.next().unwrap().parse().unwrap();
            let role = labels.next().unwrap().parse().unwrap();
            let mut fields = CertFields { node, role, key: csr[at..at + 65].to_vec() };
            (self.tamper)(&mut fields);

            let CertFields { node, role, key } = fields;
            let requested = Request { node, role, cluster: self.cluster, public_key: &key, validity: 2 * EXPIRY_MIN };
            let issued = ca::issue(&self.external, requested, crate::raft::store::now())
                .map_err(|error| SignerError::NoCertificate { reason: error.to_string() })?;
            Ok(issued.chain)
        }

        fn client_identity(&self) -> Option<Arc<Identity>> {
            None
        }
    }

    #[tokio::test]
    async fn external_ca_certificates_must_match_request() {
        let cluster = ClusterId::from_random(1);
        let node = NodeId::from_random(2);
        let now = crate::raft::store::now();
        let identity = ca::new_identity(cluster, now).unwrap();
        let external = ca::new_identity(cluster, now).unwrap();
        let server =
            |tamper: Tamper| Some(Arc::new(Server { external: external.clone(), cluster, tamper }) as Arc<dyn Signer>);
        let at = ("https://ca/sign", external.ca.as_str());
        let next = prepare_rotation(&server(|_| ()), &identity, at, (node, cluster), now).await.unwrap();
        assert!(next.ca_key.reveal().is_empty());
        assert!(next.signer == at.0);

        let rotating = RootCa { next: Some(next), ..identity.clone() };
        let key = NodeKey::generate().unwrap();
        let request_cert = async |tamper: Tamper, role, csr: &str| {
            let requested = Request { node, role, cluster, public_key: &key.public, validity: EXPIRY_MIN };
            issue(&server(tamper), &rotating, requested, csr, now).await.map_err(|error| error.to_string())
        };
        let csr = key.csr().unwrap();
        let issued = request_cert(|_| (), NodeRole::Worker, &csr).await.unwrap();

        // The server decides the validity period.
        let life = issued.expires_at.since(now);
        assert!(life > Duration::from_secs(7100), "{life:?}");
        let remaining = issued.expires_at.since(crate::raft::store::now());
        assert!(remaining <= Duration::from_secs(7201), "{remaining:?}");

        let tampers: [(Tamper, &str); 3] = [
            (|fields| fields.key = NodeKey::generate().unwrap().public, "is for another key"),
            (|fields| fields.role = NodeRole::Manager, "manager.orca, and not for"),
            (|fields| fields.node = NodeId::from_random(3), "and not for"),
        ];

        for (tamper, expected) in tampers {
            let error = request_cert(tamper, NodeRole::Worker, &csr).await.unwrap_err();
            assert!(error.contains(expected), "{error}");
            assert!(error.contains("https://ca/sign"), "{error}");
        }

        assert!(request_cert(|_| (), NodeRole::Worker, "").await.unwrap_err().contains("upgrade the node"));
        // The server signs with a different CA than the one specified.
        let other = ca::new_identity(cluster, now).unwrap();
        let at = (at.0, other.ca.as_str());
        let error = super::prepare_rotation(&server(|_| ()), &identity, at, (node, cluster), now).await.unwrap_err();
        assert!(error.to_string().contains("not valid for a node"), "{error}");

        // An external CA cannot cross-sign another external CA, and cross-signs a built-in CA only through its server.
        let moved = RootCa { ca: external.ca.clone(), signer: at.0.into(), next: None, ..identity };
        let refused = async |at| {
            super::prepare_rotation(&server(|_| ()), &moved, at, (node, cluster), now).await.unwrap_err().to_string()
        };
        assert!(refused(at).await.contains("cannot cross-sign"));
        assert!(refused(("", "")).await.contains("needs the profile \"CA\""));

        let same = super::prepare_rotation(&server(|_| ()), &moved, ("https://new/sign", ""), (node, cluster), now)
            .await
            .unwrap();
        assert_eq!((same.ca, same.signer.as_str()), (external.ca.clone(), "https://new/sign"));
    }
}
