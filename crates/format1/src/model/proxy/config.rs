//! Everything that the proxy needs to answer requests.

use std::collections::BTreeMap;

use crate::model::SecretData;

/// The TCP ports on which the proxy listens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ProxyPorts {
    pub http: u16,
    pub https: u16,
}

impl Default for ProxyPorts {
    fn default() -> Self {
        Self { http: 80, https: 443 }
    }
}

/// The division of a service's requests between its stable tasks and its canary tasks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TrafficSplit {
    /// Identifies the canary release. The proxy restarts its counts when this value changes.
    pub release: u64,
    /// The percentage of requests that the canary tasks receive, from 0 to 100.
    pub weight: u8,
    /// The header value that selects the canary whatever the weight.
    pub preview: Option<crate::model::PreviewValue>,
}

/// The secret material that the proxy needs for one host.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct HostCredentials {
    /// `None` until a certificate has been issued, and on a node that does not terminate TLS.
    pub certificate: Option<KeyedCertificate>,
    pub challenge: Option<AcmeChallenge>,
    /// The htpasswd files, keyed by [`RouteSpec::basic_auth`]. A route whose file is missing denies every request.
    pub htpasswd: BTreeMap<String, SecretData>,
    /// The content of the routes' [public files](crate::model::RouteOptions::public_files), keyed by name.
    pub public_files: BTreeMap<String, SecretData>,
}

/// A certificate chain, leaf first, and its private key, both in PEM format.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyedCertificate {
    pub chain: String,
    pub key: SecretData,
}

/// The response to a pending ACME challenge.
#[derive(Clone, PartialEq, Eq)]
pub enum AcmeChallenge {
    /// The body of `/.well-known/acme-challenge/TOKEN` (RFC 8555, section 8.3).
    Http { token: String, key_authorization: String },
    /// The certificate for handshakes that negotiate `acme-tls/1` (RFC 8737).
    TlsAlpn(KeyedCertificate),
}
