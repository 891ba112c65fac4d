//! An HTTPS client for small requests to servers other than registries. It shares their DNS and proxy support.

use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::dns::DnsResolver;
use super::http::{CONNECT_TIMEOUT, error_chain};
use super::proxy::{Connector, Proxies};
use super::tls;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_MAX: usize = 256 << 10;

/// A client that follows no redirects and refuses plain HTTP.
pub struct WebClient(Client<HttpsConnector<Connector>, Full<Bytes>>);

impl WebClient {
    /// Creates a client that trusts the system's CAs, which it reads from disk, and those in `extra_cas` (PEM).
    ///
    /// # Errors
    /// Fails if the TLS library rejects the configuration.
    pub fn new(extra_cas: &str, proxies: Proxies) -> Result<Self, rustls::Error> {
        let roots = tls::roots(CertificateDer::pem_slice_iter(extra_cas.as_bytes()).map_while(Result::ok).collect());
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = config.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
        let mut tcp = HttpConnector::new_with_resolver(DnsResolver::default());
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = HttpsConnectorBuilder::new().with_tls_config(config).https_only().enable_http1();
        let connector = connector.wrap_connector(Connector { proxies, tcp, dialer: None });
        Ok(Self(Client::builder(TokioExecutor::new()).build(connector)))
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// Returns the host and the reason if the request fails, takes more than 30 s or returns more than 256 KiB.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(request)).await;
        let response = response.unwrap_or_else(|_| Err(format!("no response within {} s", REQUEST_TIMEOUT.as_secs())));
        response.map_err(|reason| format!("{host}: {reason}"))
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let response = self.0.request(request.map(Full::new)).await;
        let (parts, body) = response.map_err(|error| error_chain(error.source().unwrap_or(&error)))?.into_parts();
        let body = Limited::new(body, RESPONSE_MAX).collect().await.map_err(|error| error_chain(&*error))?;
        Ok(Response::from_parts(parts, body.to_bytes()))
    }
}
