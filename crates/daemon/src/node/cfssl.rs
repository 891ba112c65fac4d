//! A client for the CFSSL API, which an external CA (`--external-ca`) implements to sign the cluster's certificates, as
//! in Docker Swarm.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::managers::ManagerEndpoints;
use api::tls::Identity;
use manager::ca::external::{Signer, SignerError, SigningRequest};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use url::Url;

/// The timeout for a signing request. The node that requested the certificate is blocked until the request ends.
const SIGN_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum response size in bytes.
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

/// A CFSSL client that authenticates as this node.
#[derive(Debug)]
pub struct Cfssl {
    /// The source of this node's current TLS identity.
    pub managers: watch::Receiver<ManagerEndpoints>,
    /// The identity to present while the node has none. A node that is restoring a backup has no certificate yet.
    pub backup_identity: Option<Arc<Identity>>,
}

#[tonic::async_trait]
impl Signer for Cfssl {
    async fn sign(&self, order: SigningRequest) -> Result<String, SignerError> {
        let response = tokio::time::timeout(SIGN_TIMEOUT, post(self.client_identity().as_deref(), &order)).await;
        let response = response.map_err(|_| SignerError::Timeout { seconds: SIGN_TIMEOUT.as_secs() })?;
        let response = response.map_err(|reason| SignerError::Transport(reason.into()))?;
        parse_response(&response).map_err(|reason| SignerError::NoCertificate { reason })
    }

    fn client_identity(&self) -> Option<Arc<Identity>> {
        self.managers.borrow().identity.clone().or_else(|| self.backup_identity.clone())
    }
}

fn request_body(order: &SigningRequest) -> String {
    let SigningRequest { csr, names, subject: [name, unit, organisation], profile, .. } = order;
    let subject = json!({ "CN": name, "names": [{ "OU": unit, "O": organisation }] });
    json!({ "certificate_request": csr, "hosts": names, "subject": subject, "profile": profile }).to_string()
}

/// Sends one HTTP/1.0 request on a new connection, and reads the response until the connection closes.
async fn post(identity: Option<&Identity>, order: &SigningRequest) -> Result<String, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let url = Url::parse(&order.url).map_err(|error| text(&error))?;
    let host = url.host_str().ok_or("the URL has no host")?.trim_matches(['[', ']']);
    let port = url.port_or_known_default().unwrap_or(443);
    let found = registry::lookup(host).await.map_err(|error| text(&error))?;
    let found: Vec<SocketAddr> = found.into_iter().map(|address| SocketAddr::new(address, port)).collect();
    let stream = TcpStream::connect(&found[..]).await.map_err(|error| text(&error))?;
    let config = match identity {
        Some(identity) => Identity { ca: order.ca.clone(), ..identity.clone() }.client(),
        None => api::tls::anonymous_client(&order.ca),
    };
    let mut config = config.map_err(|error| text(&error))?;
    config.alpn_protocols.clear();
    let name = ServerName::try_from(host.to_owned()).map_err(|error| text(&error))?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    let mut stream = stream.map_err(|error| text(&error))?;
    let (body, path) = (request_body(order), &url[url::Position::BeforePath..url::Position::AfterQuery]);
    let head = format!(
        "POST {path} HTTP/1.0\r\nHost: {host}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(format!("{head}{body}").as_bytes()).await.map_err(|error| text(&error))?;
    let mut response = Vec::new();
    match stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response).await {
        // Some servers close the connection without a TLS close_notify. A truncated response fails to parse later.
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error.to_string()),
        _ => {}
    }
    String::from_utf8(response).map_err(|_| "the response is not valid UTF-8".into())
}

/// Extracts the certificate from a CFSSL response, or returns the reason why there is none.
fn parse_response(response: &str) -> Result<String, String> {
    let (head, body) =
        response.split_once("\r\n\r\n").ok_or("the server closed the connection: does it trust this cluster's CA?")?;
    let status = head.lines().next().unwrap_or_default();
    let body: Value =
        serde_json::from_str(body).map_err(|_| format!("the server does not implement the CFSSL API ({status})"))?;
    match body["result"]["certificate"].as_str().filter(|_| body["success"] == true) {
        Some(certificate) => Ok(format!("{}\n", certificate.trim())),
        None => Err(body["errors"][0]["message"].as_str().map_or_else(|| status.to_owned(), str::to_owned)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_success_and_error_responses() {
        let parse = |body: &str| parse_response(&format!("HTTP/1.0 200 OK\r\nA: b\r\n\r\n{body}"));
        assert_eq!(parse(r#"{"success":true,"result":{"certificate":"PEM\n"},"errors":[]}"#), Ok("PEM\n".into()));
        let refused = parse(r#"{"success":false,"result":null,"errors":[{"code":1,"message":"no such profile"}]}"#);
        assert_eq!(refused, Err("no such profile".into()));
        assert!(parse("<html>").unwrap_err().contains("200 OK"));
        assert!(parse_response("").is_err());
    }
}
