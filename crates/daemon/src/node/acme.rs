//! The HTTPS client with which the manager reaches an ACME server.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use manager::certificates::Transport;
use registry::{Proxies, WebClient};

struct AcmeTransport(WebClient);

#[tonic::async_trait]
impl Transport for AcmeTransport {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        self.0.send(request).await
    }
}

/// Creates a client that uses the daemon's proxy settings. See [`manager::certificates::Connect`].
pub fn connect(ca: &str) -> Result<Arc<dyn Transport>, String> {
    let client = WebClient::new(ca, Proxies::from_environment()).map_err(|error| error.to_string())?;
    Ok(Arc::new(AcmeTransport(client)))
}
