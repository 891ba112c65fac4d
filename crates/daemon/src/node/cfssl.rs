//! A client for the CFSSL API, which an external CA (`--external-ca`) implements to sign the cluster's certificates, as
//! in Docker Swarm.

use std::sync::Arc;
use std::time::Duration;

use agent::managers::ManagerEndpoints;
use api::tls::Identity;
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_client::tls::{ClientIdentity, Trust};
use http_client::{Proxies, WebClient, WebError};
use manager::nodes::ca::external::{Signer, SignerError, SigningRequest};
use serde_json::{Value, json};
use tokio::sync::watch;

/// The timeout for a signing request. The node that requested the certificate is blocked until the request ends.
const SIGN_TIMEOUT: Duration = Duration::from_secs(10);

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
        let response = post(self.client_identity().as_deref(), &order).await?;
        parse_response(response.status(), response.body()).map_err(|reason| SignerError::NoCertificate { reason })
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

/// Sends one request on a new connection.
async fn post(identity: Option<&Identity>, order: &SigningRequest) -> Result<Response<Bytes>, SignerError> {
    let identity = identity.map(|own| ClientIdentity::parse(own.cert.as_bytes(), own.key.as_bytes())).transpose();
    let identity = identity.map_err(|error| SignerError::Transport(error.into()))?;
    let trust = Trust::Certificates(sys::tls::parse_certificates(order.ca.as_bytes()));
    let config = http_client::tls::client_config(trust, identity.into_iter().collect());
    let config = config.map_err(|error| SignerError::Transport(error.into()))?;
    // Some servers close the connection without a TLS close_notify. A truncated response fails to parse later.
    let client = WebClient::with_tls(config, Proxies::default()).allow_truncation();

    let request = Request::post(order.url.as_str())
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::CONNECTION, "close")
        .body(Bytes::from(request_body(order)))
        .map_err(|error| SignerError::Transport(error.into()))?;

    client.send(request, SIGN_TIMEOUT).await.map_err(|error| match error {
        WebError::Timeout { seconds } => SignerError::Timeout { seconds },
        WebError::Interrupted(cause) => {
            SignerError::Transport(format!("{cause}: does the server trust this cluster's CA?").into())
        }
        other => SignerError::Transport(other.into()),
    })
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
}
