//! Support for an external CA (`--external-ca`), whose key is held by a signing server outside the cluster. Managers
//! request each certificate from that server, and verify that it matches the request before returning it.

use std::sync::Arc;

use api::identity::{MANAGER_NAME, NodeKey, certificate, common_name, digest_of_pem, ends_at, names, peer, to_pem};
use api::tls::{Identity, certifies, names_of};
use model::{ClusterId, ClusterIdentity, NextAuthority, NodeId, NodeRole, SecretData, Timestamp};

use crate::ca::{self, EXPIRY_MIN, Issued, Request};
use crate::error::Error;

/// The signing profile for CA certificates, the same as in Docker Swarm.
const CA_PROFILE: &str = "CA";

/// A certificate signing request for an external CA.
#[derive(Debug, Clone)]
pub struct Order {
    /// The URL of the signing server.
    pub url: String,
    /// The CA certificate in PEM. It must also have issued the server's TLS certificate.
    pub ca: String,
    /// The PKCS #10 request in PEM.
    pub request: String,
    /// The subject alternative names.
    pub names: Vec<String>,
    /// The subject: common name, organizational unit and organization.
    pub subject: [String; 3],
    /// The server's signing profile to use, or empty for the default.
    pub profile: &'static str,
}

/// The client for external CAs, or `None` if this manager has none.
pub type Signers = Option<Arc<dyn Signer>>;

/// A client for the signing server of an external CA.
#[tonic::async_trait]
pub trait Signer: std::fmt::Debug + Send + Sync {
    /// Requests a certificate. Returns it with its intermediate certificates in PEM, or an error message.
    async fn sign(&self, order: Order) -> Result<String, String>;

    /// Returns the TLS client identity presented to the server. Backups include it, so that another machine can call
    /// the server after a restore.
    fn shown(&self) -> Option<Arc<Identity>>;
}

fn failed(url: &str, reason: impl std::fmt::Display) -> Error {
    Error::Authority { reason: format!("external CA at {url}: {reason}") }
}

/// Issues a node certificate with the currently issuing CA, whether built-in or external. An external CA needs a
/// certificate signing request (CSR) signed with the node's key.
///
/// # Errors
/// Fails like [`ca::issue`]. Also returns [`Error::Authority`] if the external CA does not respond or returns a
/// certificate that does not match.
pub async fn issue(
    signers: &Signers,
    identity: &ClusterIdentity,
    wanted: Request<'_>,
    request: &str,
    now: Timestamp,
) -> Result<Issued, Error> {
    let (ca, url, cross) = match &identity.next {
        Some(next) => (&next.ca, &next.signer, next.cross.as_str()),
        None => (&identity.ca, &identity.signer, ""),
    };
    if url.is_empty() {
        return ca::issue(identity, wanted, now);
    }
    if request.is_empty() {
        return Err(failed(url, "this node's release does not support external CAs: upgrade the node first"));
    }
    let Request { node, role, cluster, public_key, .. } = wanted;
    let subject = [node.to_string(), format!("orca-{role}"), cluster.to_string()];
    let order = Order {
        url: url.clone(),
        ca: ca.clone(),
        request: request.to_owned(),
        names: names(node, role, cluster),
        subject,
        profile: "",
    };
    let chain = ask(signers, order).await?;
    let key = ca::key_of(public_key)?;
    let expires_at = check(ca, &chain, (node, role, cluster), &key).map_err(|reason| failed(url, reason))?;
    let chain = chain + cross + &identity.trusted();
    Ok(Issued { chain, key, expires_at })
}

/// Verifies that a certificate matches the request and returns its expiry time. An extra name could turn a worker into
/// a manager.
fn check(ca: &str, chain: &str, whose: (NodeId, NodeRole, ClusterId), key: &[u8]) -> Result<Timestamp, String> {
    let (node, role, cluster) = whose;
    let own = certificate(chain).map_err(|error| format!("the response contains no valid certificate: {error}"))?;
    let shown = peer(&own)
        .ok_or("the issued certificate does not identify a node: does the server copy the requested hosts into it?")?;
    if shown.key != key {
        return Err("the issued certificate is for another key".into());
    }
    let wanted = names(node, role, cluster);
    let found = names_of(&own);
    if found != wanted || common_name(&own).is_some_and(|name| name != node.to_string()) {
        return Err(format!("the issued certificate is for {}, and not for {}", found.join(", "), wanted.join(", ")));
    }
    certifies(ca, chain, &wanted[0])
        .map_err(|error| format!("the issued certificate is not valid for a node: {error}"))?;
    ends_at(&own).ok_or_else(|| "cannot read the expiry time of the issued certificate".into())
}

async fn ask(signers: &Signers, order: Order) -> Result<String, Error> {
    let url = order.url.clone();
    let signer = signers.as_ref().ok_or_else(|| failed(&url, "this manager has no client for external CAs"))?;
    signer.sign(order).await.map_err(|reason| failed(&url, reason))
}

/// Prepares the new CA of a rotation, cross-signed by the current CA.
///
/// If `url` is set, the new CA is the external one at that address, with the PEM certificate `other`. Otherwise it is a
/// new built-in CA. Before returning, this issues a test certificate and verifies that nodes of the current CA would
/// trust it.
///
/// # Errors
/// Returns [`Error::Authority`] if the new CA cannot be set up or fails the test.
pub async fn next(
    signers: &Signers,
    identity: &ClusterIdentity,
    (url, other): (&str, &str),
    (node, cluster): (NodeId, ClusterId),
    now: Timestamp,
) -> Result<NextAuthority, Error> {
    let wrong = |error: api::Error| Error::Authority { reason: error.to_string() };
    let is_elsewhere = !identity.signer.is_empty();
    let next = match (is_elsewhere, url) {
        (false, "") => ca::next_authority(identity, cluster, now)?,
        (true, "") => own_again(signers, identity, cluster, now).await?,
        _ => outside(identity, url, other)?,
    };
    // Issue a test certificate now, so that nodes do not wait for certificates that the new CA cannot issue.
    let key = NodeKey::generate().map_err(wrong)?;
    let between = ClusterIdentity { next: Some(next.clone()), ..identity.clone() };
    let wanted = Request { node, role: NodeRole::Manager, cluster, public_key: &key.public, validity: EXPIRY_MIN };
    let issued = issue(signers, &between, wanted, &key.request().map_err(wrong)?, now).await?;
    let tried = certifies(&identity.ca, &issued.chain, MANAGER_NAME);
    tried.map_err(|error| match is_elsewhere && url.is_empty() {
        true => failed(
            &identity.signer,
            format!("the server did not issue a CA certificate: it needs the profile {CA_PROFILE:?} ({error})"),
        ),
        false => wrong(error),
    })?;
    Ok(next)
}

/// Generates a built-in CA and has the current external CA cross-sign it.
async fn own_again(
    signers: &Signers,
    identity: &ClusterIdentity,
    cluster: ClusterId,
    now: Timestamp,
) -> Result<NextAuthority, Error> {
    let next = ca::authority_after_external(cluster, now)?;
    let key = NodeKey::from_pem(std::str::from_utf8(next.ca_key.reveal()).unwrap_or_default());
    let request = key.and_then(|key| key.request()).map_err(|error| failed(&identity.signer, error))?;
    let subject = [ca::CA_NAME.to_owned(), String::new(), cluster.to_string()];
    let (url, ca) = (identity.signer.clone(), identity.ca.clone());
    let order = Order { url, ca, request, names: Vec::new(), subject, profile: CA_PROFILE };
    Ok(NextAuthority { cross: ask(signers, order).await?, ..next })
}

/// Prepares a rotation to an external CA. This may also be the current external CA at a new URL.
fn outside(identity: &ClusterIdentity, url: &str, other: &str) -> Result<NextAuthority, Error> {
    let wrong = |error: api::Error| Error::Authority { reason: error.to_string() };
    let (ca, cross) = if identity.signer.is_empty() {
        // Trust only the first certificate in the file.
        (to_pem(&certificate(other).map_err(wrong)?), ca::vouch(identity, other)?)
    } else if other.is_empty() || digest_of_pem(other).map_err(wrong)? == digest_of_pem(&identity.ca).map_err(wrong)? {
        // The CA is unchanged, so it needs no cross-signed certificate.
        (identity.ca.clone(), String::new())
    } else {
        let reason = "cannot cross-sign another external CA, because the current CA's key is not in the cluster: rotate to a built-in CA first with `orca swarm ca --rotate`";
        return Err(failed(&identity.signer, reason));
    };
    Ok(NextAuthority { ca, ca_key: SecretData::default(), cross, signer: url.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The certificate fields that the fake server signs, which a test may tamper with.
    struct Said {
        node: NodeId,
        role: NodeRole,
        key: Vec<u8>,
    }

    type Lie = fn(&mut Said);

    /// A fake signing server for an external CA, which can tamper with the certificates that it issues.
    #[derive(Debug)]
    struct Server {
        outside: ClusterIdentity,
        cluster: ClusterId,
        lie: Lie,
    }

    #[tonic::async_trait]
    impl Signer for Server {
        async fn sign(&self, order: Order) -> Result<String, String> {
            if order.profile == CA_PROFILE {
                // Behave like a server without this profile, and issue a leaf certificate.
                let (node, key) = (NodeId::from_random(9), NodeKey::generate().unwrap());
                let (role, validity) = (NodeRole::Worker, EXPIRY_MIN);
                let wanted = Request { node, role, cluster: self.cluster, public_key: &key.public, validity };
                return Ok(ca::issue(&self.outside, wanted, crate::store::now()).unwrap().chain);
            }
            let lines = order.request.lines().filter(|line| !line.starts_with('-'));
            let request = api::identity::from_text(&lines.collect::<String>()).unwrap();
            // The public key is a BIT STRING of 65 bytes with no unused bits (X.690, 8.6).
            let at = request.windows(4).position(|bytes| bytes == [3, 0x42, 0, 4]).unwrap() + 3;
            let mut labels = order.names[0].split('.');
            let (node, role) = (labels.next().unwrap().parse().unwrap(), labels.next().unwrap().parse().unwrap());
            let mut said = Said { node, role, key: request[at..at + 65].to_vec() };
            (self.lie)(&mut said);
            let Said { node, role, key } = said;
            let wanted = Request { node, role, cluster: self.cluster, public_key: &key, validity: 2 * EXPIRY_MIN };
            let issued = ca::issue(&self.outside, wanted, crate::store::now()).map_err(|error| error.to_string())?;
            Ok(issued.chain)
        }

        fn shown(&self) -> Option<Arc<Identity>> {
            None
        }
    }

    #[tokio::test]
    async fn only_what_was_asked_for_is_taken_from_an_external_ca() {
        let (cluster, node, now) = (ClusterId::from_random(1), NodeId::from_random(2), crate::store::now());
        let (identity, outside) = (ca::new_identity(cluster, now).unwrap(), ca::new_identity(cluster, now).unwrap());
        let server = |lie: Lie| Some(Arc::new(Server { outside: outside.clone(), cluster, lie }) as Arc<dyn Signer>);
        let at = ("https://ca/sign", outside.ca.as_str());
        let next = next(&server(|_| ()), &identity, at, (node, cluster), now).await.unwrap();
        assert!(next.ca_key.reveal().is_empty() && next.signer == at.0);
        let between = ClusterIdentity { next: Some(next), ..identity.clone() };
        let key = NodeKey::generate().unwrap();
        let ask = async |lie: Lie, role, request: &str| {
            let wanted = Request { node, role, cluster, public_key: &key.public, validity: EXPIRY_MIN };
            issue(&server(lie), &between, wanted, request, now).await.map_err(|error| error.to_string())
        };
        let request = key.request().unwrap();
        let issued = ask(|_| (), NodeRole::Worker, &request).await.unwrap();
        // The server decides the validity period.
        let life = issued.expires_at.since(now);
        assert!(life > Duration::from_secs(7100) && life <= Duration::from_secs(7201), "{life:?}");
        let lies: [(Lie, &str); 3] = [
            (|said| said.key = NodeKey::generate().unwrap().public, "is for another key"),
            (|said| said.role = NodeRole::Manager, "manager.orca, and not for"),
            (|said| said.node = NodeId::from_random(3), "and not for"),
        ];
        for (lie, expected) in lies {
            let error = ask(lie, NodeRole::Worker, &request).await.unwrap_err();
            assert!(error.contains(expected) && error.contains("https://ca/sign"), "{error}");
        }
        assert!(ask(|_| (), NodeRole::Worker, "").await.unwrap_err().contains("upgrade the node"));
        // The server signs with a different CA than the one specified.
        let other = ca::new_identity(cluster, now).unwrap();
        let at = (at.0, other.ca.as_str());
        let error = super::next(&server(|_| ()), &identity, at, (node, cluster), now).await.unwrap_err();
        assert!(error.to_string().contains("not valid for a node"), "{error}");
        // An external CA cannot cross-sign another external CA, and cross-signs a built-in CA only through its server.
        let moved = ClusterIdentity { ca: outside.ca.clone(), signer: at.0.into(), next: None, ..identity };
        let refused =
            async |at| super::next(&server(|_| ()), &moved, at, (node, cluster), now).await.unwrap_err().to_string();
        assert!(refused(at).await.contains("cannot cross-sign"));
        assert!(refused(("", "")).await.contains("needs the profile \"CA\""));
        let same = super::next(&server(|_| ()), &moved, ("https://new/sign", ""), (node, cluster), now).await.unwrap();
        assert_eq!((same.ca, same.signer.as_str()), (outside.ca.clone(), "https://new/sign"));
    }
}
