//! TLS client configurations that verify the server by node id or role.

use std::sync::Arc;

use model::{NodeId, NodeRole};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};

use super::{Identity, client_builder, identity_error};
use crate::Error;
use crate::identity::{Peer, names, peer};

impl Identity {
    /// Returns the TLS configuration for HTTP/1.1 requests to `node`, regardless of its address and role.
    ///
    /// # Errors
    /// Returns [`Error::Identity`] if this identity's CA, certificate or key is invalid.
    pub fn client_for_node(&self, node: NodeId) -> Result<ClientConfig, Error> {
        self.client_expecting(ExpectedPeer::Node(node))
    }

    /// Returns the TLS configuration for HTTP/1.1 requests to a manager. The handshake fails with a worker's
    /// certificate.
    ///
    /// # Errors
    /// [`Error::Identity`] if this identity's CA, certificate or key is invalid.
    pub fn client_for_manager(&self) -> Result<ClientConfig, Error> {
        self.client_expecting(ExpectedPeer::Manager)
    }

    #[expect(clippy::disallowed_methods, reason = "a node is identified by its certificate, not its address")]
    fn client_expecting(&self, expected: ExpectedPeer) -> Result<ClientConfig, Error> {
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(self.roots()?), sys::tls::provider()).build();
        let chain = verifier.map_err(|error| identity_error("CA")(error.to_string()))?;
        let verifier = Arc::new(NodeVerifier { expected, chain });

        let builder = client_builder()?.dangerous().with_custom_certificate_verifier(verifier);
        let (own, key) = self.chain_and_key()?;
        builder.with_client_auth_cert(own, key).map_err(|error| identity_error("certificate")(error.to_string()))
    }
}

/// The node that a server's certificate must name.
#[derive(Debug, Clone, Copy)]
enum ExpectedPeer {
    Node(NodeId),
    Manager,
}

impl ExpectedPeer {
    fn matches(self, presented: &Peer) -> bool {
        match self {
            Self::Node(node) => presented.node == node,
            Self::Manager => presented.role == NodeRole::Manager,
        }
    }
}

/// Accepts a certificate that the cluster's CA issued to the expected node.
#[derive(Debug)]
struct NodeVerifier {
    expected: ExpectedPeer,
    chain: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let other = || rustls::Error::InvalidCertificate(CertificateError::NotValidForName);
        let presented = peer(end_entity).filter(|presented| self.expected.matches(presented)).ok_or_else(other)?;
        // Verifying this name proves that the CA issued both the id and the role.
        let name = names(presented.node, presented.role, presented.cluster).into_iter().next().ok_or_else(other)?;
        let name = ServerName::try_from(name).map_err(|_| other())?;
        self.chain.verify_server_cert(end_entity, intermediates, &name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
