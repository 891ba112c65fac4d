//! The HTTPS client with which the manager reaches an ACME server.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_client::{Proxies, WebClient};
use manager::leader::certificates::{Connect, Transport};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

struct AcmeTransport(WebClient);

#[tonic::async_trait]
impl Transport for AcmeTransport {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        self.0.send(request, REQUEST_TIMEOUT).await.map_err(|error| format!("{host}: {error}"))
    }
}

/// Creates clients that use the daemon's proxy settings.
#[derive(Debug)]
pub struct Connector(pub Proxies);

#[tonic::async_trait]
impl Connect for Connector {
    fn connect(&self, ca: &str) -> Result<Arc<dyn Transport>, String> {
        let client = WebClient::new(ca, self.0.clone()).map_err(|error| error.to_string())?;
        Ok(Arc::new(AcmeTransport(client)))
    }

    async fn lookup(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        http_client::dns::lookup(host).await.map_err(|error| error.to_string())
    }

    async fn resolvers(&self) -> Vec<IpAddr> {
        http_client::resolvers().await
    }
}
