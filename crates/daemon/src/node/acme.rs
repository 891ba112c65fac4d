//! The HTTPS client with which the manager reaches an ACME server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use manager::certificates::Transport;
use registry::{Proxies, WebClient};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

struct AcmeTransport(WebClient);

#[tonic::async_trait]
impl Transport for AcmeTransport {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        self.0.send(request, REQUEST_TIMEOUT).await.map_err(|error| format!("{host}: {error}"))
    }
}

/// Creates a client that uses the daemon's proxy settings. See [`manager::certificates::Connect`].
pub fn connect(ca: &str) -> Result<Arc<dyn Transport>, String> {
    let client = WebClient::new(ca, Proxies::from_environment()).map_err(|error| error.to_string())?;
    Ok(Arc::new(AcmeTransport(client)))
}
