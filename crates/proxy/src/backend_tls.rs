//! Encrypts the connections to the tasks of a route with `protocol: https`.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use http_client::tls::Trust;
use model::{BackendProtocol, RouteSpec};
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::fingerprint::short_fingerprint;
use crate::liveness::TaskStream;
use crate::rejection::Rejection;

/// The TLS client of one route.
#[derive(Clone)]
pub struct BackendTls {
    /// Identifies the CA and the name, so that a route never reuses a connection that was verified differently.
    pub id: u64,
    name: ServerName<'static>,
    any_version: TlsConnector,
    http1_only: TlsConnector,
}

impl BackendTls {
    /// Returns `None` if the route does not use HTTPS, or its CA or name is unusable.
    pub fn new(spec: &RouteSpec, ca: Option<&[u8]>) -> Option<Self> {
        if spec.protocol != BackendProtocol::Https {
            return None;
        }

        let trust = if spec.options.backend_insecure {
            Trust::Anyone
        } else {
            Trust::Certificates(sys::tls::parse_certificates(ca?))
        };
        let name = match &spec.options.backend_name {
            Some(name) => ServerName::try_from(name.clone()).ok()?,
            // No server name is sent for an address.
            None => ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        };
        let id = short_fingerprint(&[name.to_str().as_bytes(), ca.unwrap_or_default()]);

        let mut config = http_client::tls::client_config(trust, Vec::new()).ok()?;
        // The tasks share a name, but not their sessions.
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let http1_only = TlsConnector::from(Arc::new(config.clone()));

        config.alpn_protocols.insert(0, b"h2".to_vec());
        Some(Self { id, name, any_version: TlsConnector::from(Arc::new(config)), http1_only })
    }

    /// Performs the handshake. Also returns whether the task has selected HTTP/2.
    pub async fn connect(
        &self,
        stream: TaskStream,
        offers_http2: bool,
    ) -> Result<(TlsStream<TaskStream>, bool), Rejection> {
        let connector = if offers_http2 { &self.any_version } else { &self.http1_only };
        let stream = connector.connect(self.name.clone(), stream).await.map_err(classify)?;

        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2".as_slice());
        Ok((stream, is_http2))
    }
}

fn classify(error: io::Error) -> Rejection {
    use rustls::Error::{AlertReceived, InvalidCertificate};

    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(InvalidCertificate(_)) => Rejection::BackendCertificate,
        Some(AlertReceived(rustls::AlertDescription::NoApplicationProtocol)) => Rejection::BackendVersion,
        _ => Rejection::BackendHandshake,
    }
}
