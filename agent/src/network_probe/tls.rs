//! TLS handshakes with a container.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use http_client::tls::Trust;
use model::{TlsChecks, TlsTarget};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{AlertDescription, Error};

use super::{Failure, Target, bounded, failed, not_run};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a server that keeps the connection open has to reject the client.
const ALERT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest reason for a failure, which may quote the names in a certificate.
const REASON_CHARS_MAX: usize = 200;

impl Target<'_> {
    /// Connects to each target as a proxy would, but sends no request. Describes the first handshake that fails.
    pub async fn check_tls(&self, checks: &TlsChecks) -> Option<String> {
        for target in &checks.targets {
            let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.handshake(target, trust(checks, target)));
            let result = handshake.await.unwrap_or_else(|_| Err(failed("no response")));
            let Err(Failure::Container(reason) | Failure::Node(reason)) = result else { continue };

            let reason = String::from_iter(reason.chars().filter(|it| !it.is_control()).take(REASON_CHARS_MAX));
            let setting = target.ca.as_ref().map_or("protocol https".to_owned(), |ca| format!("backend_ca {ca}"));
            return Some(format!("port {} fails the TLS handshake for {setting}: {reason}", target.port));
        }
        None
    }

    async fn handshake(&self, target: &TlsTarget, trust: Trust) -> Result<(), Failure> {
        // No server name is sent for an address.
        let unnamed = ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let name = target.name.clone().map_or(Ok(unnamed), ServerName::try_from).map_err(failed)?;
        let mut config = http_client::tls::client_config(trust, Vec::new()).map_err(not_run)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

        let stream = bounded(self.connect(None, target.port).await?, self.read_limit);
        let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let mut stream = connected.map_err(|error| failed(describe(&error)))?;

        // In TLS 1.3, a server rejects a missing client certificate only after the client's part of the handshake.
        // Other errors mean nothing, because servers close a connection in many ways.
        let _ = stream.shutdown().await;
        match tokio::time::timeout(ALERT_TIMEOUT, stream.read_u8()).await {
            Ok(Err(error)) if rejects_client(&error) => Err(failed(describe(&error))),
            _ => Ok(()),
        }
    }
}

fn trust(checks: &TlsChecks, target: &TlsTarget) -> Trust {
    let Some(ca) = &target.ca else { return Trust::Anyone };
    let pem = checks.cas.get(ca).map_or("", String::as_str);
    Trust::Certificates(sys::tls::parse_certificates(pem.as_bytes()))
}

fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn rejects_client(error: &io::Error) -> bool {
    use AlertDescription::{BadCertificate, CertificateRequired, HandshakeFailure};

    matches!(cause(error), Some(Error::AlertReceived(BadCertificate | CertificateRequired | HandshakeFailure)))
}

fn describe(error: &io::Error) -> String {
    cause(error).map_or_else(|| error.to_string(), sys::tls::describe)
}
