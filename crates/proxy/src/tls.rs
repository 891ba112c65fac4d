//! TLS termination. Each handshake takes its certificate from the current routing table.

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::crypto::ring::{Ticketer, default_provider};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;

use crate::table::Table;

/// The ALPN protocol of the TLS-ALPN-01 challenge (RFC 8737).
pub const ALPN_ACME: &[u8] = b"acme-tls/1";
pub const ALPN_HTTP2: &[u8] = b"h2";

pub fn acceptor(table: Arc<RwLock<Table>>) -> Result<TlsAcceptor, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Resolver(table)));
    config.alpn_protocols = [ALPN_HTTP2, b"http/1.1", b"http/1.0", ALPN_ACME].map(<[u8]>::to_vec).into();
    config.ticketer = Ticketer::new()?;
    Ok(Arc::new(config).into())
}

struct Resolver(Arc<RwLock<Table>>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let table = self.0.read();
        let host = table.host(hello.server_name()?.trim_end_matches('.'))?;
        let is_challenge = hello.alpn().is_some_and(|protocols| protocols.eq([ALPN_ACME]));
        if is_challenge { host.alpn_challenge.clone() } else { host.certificate.clone() }
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Resolver").finish_non_exhaustive()
    }
}
