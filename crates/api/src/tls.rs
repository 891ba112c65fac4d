//! Mutual TLS between the CLI and a remote daemon. Both sides present a certificate.

mod node_verifier;

use std::io;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore,
    SignatureScheme, WantsVerifier,
};

pub use rustls::ServerConfig;
pub use rustls::pki_types::CertificateDer;

use crate::Error;

/// The ALPN identifier of HTTP/2, which gRPC uses.
pub(crate) const ALPN_H2: &[u8] = b"h2";
/// The ALPN name of HTTP/2 connections that carry only Raft messages. It lets a server recognize them by their
/// ClientHello.
pub(crate) const ALPN_RAFT: &[u8] = b"orca-raft/1";
/// The ALPN identifier of the protocol that copies volumes between nodes.
pub(crate) const ALPN_VOLUME: &[u8] = b"orca-volume/1";

/// A TLS identity: the trusted CAs, a certificate chain and its private key, all in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The trusted CA certificates.
    pub ca: String,
    /// The certificate, followed by any intermediate certificates.
    pub cert: String,
    /// The certificate's private key.
    pub key: String,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Identity")
    }
}

/// Whether a server requires client certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// Clients must present a certificate issued by the CA.
    Required,
    /// Clients may connect without a certificate. A certificate that is presented must be issued by the CA.
    Optional,
}

/// Returns the client configuration for a node that knows only the digest of the cluster's CA. It presents no
/// certificate and is only used to connect to a manager.
#[expect(clippy::disallowed_methods, reason = "the CA is known only by its digest")]
pub fn pinned_client(digest: [u8; 32]) -> Result<ClientConfig, Error> {
    let builder = client_builder()?;
    let verifier = Arc::new(PinnedCaVerifier { digest, provider: sys::tls::provider() });
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    Ok(config)
}

/// Returns a client configuration that trusts `ca` (PEM) and presents no certificate.
///
/// # Errors
/// Returns [`Error::Identity`] if `ca` is invalid.
pub fn anonymous_client(ca: &str) -> Result<ClientConfig, Error> {
    let builder = client_builder()?;
    let mut config = builder.with_root_certificates(roots(ca)?).with_no_client_auth();
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    Ok(config)
}

/// A verifier that trusts the CA with a pinned digest. The server must include that CA in its certificate chain.
#[derive(Debug)]
struct PinnedCaVerifier {
    digest: [u8; 32],
    provider: Arc<rustls::crypto::CryptoProvider>,
}

impl PinnedCaVerifier {
    fn verifier_for(&self, chain: &[CertificateDer<'_>]) -> Result<Arc<WebPkiServerVerifier>, rustls::Error> {
        let ca = chain.iter().find(|certificate| crate::identity::digest_of(certificate) == self.digest);
        let ca = ca.ok_or(rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure))?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone().into_owned())?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider));
        verifier.build().map_err(|error| rustls::Error::General(error.to_string()))
    }
}

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verifier_for(intermediates)?.verify_server_cert(end_entity, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn client_builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, Error> {
    let builder = ClientConfig::builder_with_provider(sys::tls::provider());
    builder.with_safe_default_protocol_versions().map_err(|error| identity_error("TLS")(error.to_string()))
}

fn identity_error(what: &'static str) -> impl FnOnce(String) -> Error {
    move |reason| Error::Identity { what, reason }
}

fn certificates(what: &'static str, text: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    sys::tls::check_pem(text.as_bytes()).map_err(|error| identity_error(what)(error.to_string()))?;

    let found = sys::tls::parse_certificates(text.as_bytes());
    if found.is_empty() { Err(identity_error(what)("no PEM certificate found".into())) } else { Ok(found) }
}

fn roots(ca: &str) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates("CA", ca)? {
        roots.add(certificate).map_err(|error| identity_error("CA")(error.to_string()))?;
    }
    Ok(roots)
}

impl Identity {
    fn roots(&self) -> Result<RootCertStore, Error> {
        roots(&self.ca)
    }

    fn chain_and_key(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Error> {
        let key = sys::tls::parse_private_key(self.key.as_bytes());
        let key = key.ok_or_else(|| identity_error("key")("no PEM private key found".into()))?;
        Ok((certificates("certificate", &self.cert)?, key))
    }

    /// Returns the DNS names in this identity's certificate.
    pub fn names(&self) -> Vec<String> {
        crate::identity::certificate(&self.cert).map_or_else(|_| Vec::new(), |own| dns_names(&own))
    }

    /// Returns whether the certificate is currently valid for peers that trust the same CA, according to the local
    /// clock.
    pub fn is_valid(&self) -> bool {
        self.names().first().is_some_and(|name| verify_chain(&self.ca, &self.cert, name).is_ok())
    }

    /// Returns the TLS configuration for a client with this identity.
    ///
    /// # Errors
    /// Returns [`Error::Identity`] if the CA, certificate or key is invalid.
    pub fn client(&self) -> Result<ClientConfig, Error> {
        let builder = client_builder()?;
        let (chain, key) = self.chain_and_key()?;
        let config = builder.with_root_certificates(self.roots()?).with_client_auth_cert(chain, key);
        let mut config = config.map_err(|error| identity_error("certificate")(error.to_string()))?;
        config.alpn_protocols = vec![ALPN_H2.to_vec()];
        Ok(config)
    }

    /// Returns the TLS configuration for a server with this identity.
    ///
    /// # Errors
    /// Returns [`Error::Identity`] if the CA, certificate or key is invalid.
    pub fn server(&self, clients: ClientAuth) -> Result<ServerConfig, Error> {
        let provider = sys::tls::provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots()?), Arc::clone(&provider));
        let verifier = if clients == ClientAuth::Optional { verifier.allow_unauthenticated() } else { verifier };
        let verifier = verifier.build().map_err(|error| identity_error("CA")(error.to_string()))?;
        let builder = ServerConfig::builder_with_provider(provider);
        let builder =
            builder.with_safe_default_protocol_versions().map_err(|e| identity_error("TLS")(e.to_string()))?;
        let (chain, key) = self.chain_and_key()?;
        let config = builder.with_client_cert_verifier(verifier).with_single_cert(chain, key);
        let mut config = config.map_err(|error| identity_error("certificate")(error.to_string()))?;
        config.alpn_protocols = vec![ALPN_RAFT.to_vec(), ALPN_H2.to_vec(), ALPN_VOLUME.to_vec()];
        Ok(config)
    }
}

/// Returns the DNS names in a certificate.
pub fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let certificate = webpki::EndEntityCert::try_from(certificate);
    certificate.map_or_else(|_| Vec::new(), |own| own.valid_dns_names().map(str::to_owned).collect())
}

/// Returns whether `chain` is a valid client certificate chain from one of the CAs in `ca` (PEM).
pub fn is_client_of(ca: &str, chain: &[CertificateDer<'_>]) -> bool {
    let (Ok(roots), Some((first, rest))) = (roots(ca), chain.split_first()) else { return false };
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), sys::tls::provider());
    verifier.build().is_ok_and(|verifier| verifier.verify_client_cert(first, rest, UnixTime::now()).is_ok())
}

/// Returns only the certificates in PEM text, which may also contain a private key.
pub fn certificates_only(text: &str) -> String {
    certificates("CA", text).iter().flatten().map(crate::identity::to_pem).collect()
}

/// Verifies `chain` against the CAs in `ca` (both PEM), as a client certificate and as a server certificate for `name`.
///
/// # Errors
/// Returns [`Error::Identity`] with the reason if verification fails.
pub fn verify_chain(ca: &str, chain: &str, name: &str) -> Result<(), Error> {
    let chain = certificates("certificate", chain)?;
    let (first, rest) =
        chain.split_first().ok_or_else(|| identity_error("certificate")("the chain is empty".into()))?;
    let roots = Arc::new(roots(ca)?);
    let provider = sys::tls::provider();
    let now = UnixTime::now();
    let refused = |error: rustls::Error| identity_error("certificate")(error.to_string());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider)).build();
    let clients = clients.map_err(|error| identity_error("CA")(error.to_string()))?;
    clients.verify_client_cert(first, rest, now).map_err(refused)?;

    let servers = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
    let servers = servers.map_err(|error| identity_error("CA")(error.to_string()))?;
    let name = ServerName::try_from(name).map_err(|error| identity_error("certificate")(error.to_string()))?;
    servers.verify_server_cert(first, rest, &name, &[], now).map(drop).map_err(refused)
}

/// Converts a TLS handshake error on the client side into a message for the user.
pub(crate) fn explain(error: &io::Error) -> String {
    let Some(error) = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()) else {
        return match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                "the server closed the connection: is it an Orca daemon started with --tlsverify? Users can only connect to an unlocked manager".into()
            }
            _ => error.to_string(),
        };
    };

    match error {
        rustls::Error::InvalidCertificate(reason) => match reason {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                format!("the daemon's certificate has expired ({reason}): renew it on the daemon's machine")
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                format!("the daemon's certificate is not valid yet ({reason}): check the clocks of both machines")
            }
            CertificateError::ApplicationVerificationFailure => {
                "the server is not a manager of the cluster that issued the join token: check the address, and that the token is from the same cluster"
                    .into()
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                "the daemon's certificate was not issued by the trusted CA: check that this client uses the daemon's CA".into()
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                format!("the daemon's certificate is for another name ({reason}): connect with a name that the certificate lists")
            }
            _ => format!("the daemon's certificate was rejected: {}", sys::tls::describe(error)),
        },
        rustls::Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateExpired => {
                "the daemon reports that this client's certificate has expired: get a new one".into()
            }
            AlertDescription::UnknownCA => {
                "the daemon does not trust this client's certificate: it was not issued by the daemon's CA".into()
            }
            AlertDescription::CertificateRequired => "the daemon requires a client certificate".into(),
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::AccessDenied
            | AlertDescription::DecryptError => format!("the daemon rejected this client's certificate: {alert:?}"),
            other => {
                format!(
                    "the server aborted the TLS handshake ({other:?}): is it an Orca daemon of a compatible version?"
                )
            }
        },
        rustls::Error::InvalidMessage(_) => "the server does not support TLS".into(),
        other => sys::tls::describe(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_pem_error_names_the_key_or_ca() {
        let identity = Identity { ca: "x".into(), cert: String::new(), key: String::new() };
        assert!(identity.client().unwrap_err().to_string().contains("private key"));
        assert!(identity.server(ClientAuth::Required).unwrap_err().to_string().contains("the CA"));
        assert_eq!(format!("{identity:?}"), "Identity", "Debug must not reveal the key");
    }

    #[test]
    fn handshake_errors_have_helpful_messages() {
        let explain = |error| explain(&io::Error::other(error));
        let bad = |error| explain(rustls::Error::InvalidCertificate(error));
        assert!(bad(CertificateError::Expired).contains("has expired"));
        assert!(bad(CertificateError::UnknownIssuer).contains("was not issued by the trusted CA"));
        assert!(bad(CertificateError::NotValidForName).contains("another name"));
        assert!(
            explain(rustls::Error::AlertReceived(AlertDescription::UnknownCA)).contains("does not trust this client")
        );
    }

    #[test]
    fn malformed_pem_error_has_no_debug_output() {
        let error = certificates("CA", "-----BEGIN CERTIFICATE-----\n").unwrap_err().to_string();
        assert!(error.contains("damaged or incomplete"), "{error}");
        assert!(!error.contains(['{', '[']), "{error}");
    }
}
