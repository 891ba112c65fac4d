//! A client for the CFSSL API, which an external CA (`--external-ca`) implements to sign the cluster's certificates, as
//! in Docker Swarm.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::managers::ManagerEndpoints;
use api::tls::Identity;
use http::{Request, StatusCode, header};
use http_body_util::BodyExt;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use manager::ca::external::{Signer, SignerError, SigningRequest};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use url::{Position, Url};

/// The timeout for a signing request. The node that requested the certificate is blocked until the request ends.
const SIGN_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum response size in bytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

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
        let (status, body) = response.map_err(|reason| SignerError::Transport(reason.into()))?;
        parse_response(status, &body).map_err(|reason| SignerError::NoCertificate { reason })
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

/// Sends one request on a new connection, and returns the status and body of the response.
async fn post(identity: Option<&Identity>, order: &SigningRequest) -> Result<(StatusCode, Vec<u8>), String> {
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
    let stream = stream.map_err(|error| text(&error))?;

    let handshake = http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| text(&error))?;
    // Dropping the set closes the connection, also after a timeout.
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);

    let request = http_request(&url, request_body(order)).map_err(|error| text(&error))?;
    let response = sender.send_request(request).await.map_err(|error| {
        let cause = std::error::Error::source(&error).unwrap_or(&error);
        format!("{cause}: does the server trust this cluster's CA?")
    })?;

    let status = response.status();
    let mut frames = response.into_body();
    let mut body = Vec::new();
    // Some servers close the connection without a TLS close_notify. A truncated response fails to parse later.
    while let Some(Ok(frame)) = frames.frame().await {
        body.extend_from_slice(&frame.into_data().unwrap_or_default());
        if body.len() > MAX_RESPONSE_BYTES {
            return Err(format!("the response is larger than {MAX_RESPONSE_BYTES} bytes"));
        }
    }

    Ok((status, body))
}

fn http_request(url: &Url, body: String) -> http::Result<Request<String>> {
    Request::post(&url[Position::BeforePath..Position::AfterQuery])
        .header(header::HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::CONNECTION, "close")
        .body(body)
}

/// Extracts the certificate from a CFSSL response, or returns the reason why there is none.
fn parse_response(status: StatusCode, body: &[u8]) -> Result<String, String> {
    let body: Value =
        serde_json::from_slice(body).map_err(|_| format!("the server does not implement the CFSSL API ({status})"))?;
    match body["result"]["certificate"].as_str().filter(|_| body["success"] == true) {
        Some(certificate) => Ok(format!("{}\n", certificate.trim())),
        None => Err(body["errors"][0]["message"].as_str().map_or_else(|| status.to_string(), str::to_owned)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_success_and_error_responses() {
        let parse = |body: &str| parse_response(StatusCode::OK, body.as_bytes());
        assert_eq!(parse(r#"{"success":true,"result":{"certificate":"PEM\n"},"errors":[]}"#), Ok("PEM\n".into()));
        let refused = parse(r#"{"success":false,"result":null,"errors":[{"code":1,"message":"no such profile"}]}"#);
        assert_eq!(refused, Err("no such profile".into()));
        assert!(parse("<html>").unwrap_err().contains("200 OK"));
        assert!(parse("").is_err());
    }

    #[test]
    fn host_header_has_the_port_and_ipv6_brackets() {
        let url = Url::parse("https://[fd00::1]:8888/sign?a=b").unwrap();
        let request = http_request(&url, String::new()).unwrap();

        assert_eq!(request.headers()[header::HOST], "[fd00::1]:8888");
        assert_eq!(request.uri(), "/sign?a=b");
    }
}
