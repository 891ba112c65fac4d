//! An HTTP client for small requests and responses, which it holds in memory.

use std::time::Duration;

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Bytes;
use rustls::ClientConfig;
use sys::tls::{parse_certificates, system_certificates};

use crate::body::full;
use crate::connector::{CONNECT_TIMEOUT, Connector, PooledClient};
use crate::dns::DnsResolver;
use crate::error_chain::error_chain;
use crate::proxies::Proxies;
use crate::tls::{Trust, client_config};

const RESPONSE_MAX: usize = 256 << 10;

/// The reason why a request of a [`WebClient`] failed.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    #[error("the URL must start with {0}://")]
    Scheme(&'static str),
    #[error("{0}")]
    Connect(String),
    /// The server accepted the connection, but sent no complete response.
    #[error("{0}")]
    Interrupted(String),
    #[error("no response within {seconds} s")]
    Timeout { seconds: u64 },
    #[error("the response is larger than {limit} bytes")]
    TooLarge { limit: usize },
}

/// A client for either HTTPS or plain HTTP. It follows no redirects.
pub struct WebClient {
    client: PooledClient,
    scheme: &'static str,
    allows_truncation: bool,
    response_limit: usize,
}

impl WebClient {
    /// Creates an HTTPS client that trusts the system's CAs, which it reads from disk, and those in `extra_cas` (PEM).
    ///
    /// # Errors
    /// Fails if the TLS library rejects the configuration.
    pub fn new(extra_cas: &str, proxies: Proxies) -> Result<Self, rustls::Error> {
        let trusted = [parse_certificates(extra_cas.as_bytes()), system_certificates()].concat();
        Ok(Self::with_tls(client_config(Trust::Certificates(trusted), Vec::new())?, proxies))
    }

    /// Creates an HTTPS client with the CAs and the client certificate of `config`.
    pub fn with_tls(config: ClientConfig, proxies: Proxies) -> Self {
        let client = Connector::new(DnsResolver::default(), proxies, CONNECT_TIMEOUT, config).into_client();
        Self { client, scheme: "https", allows_truncation: false, response_limit: RESPONSE_MAX }
    }

    /// Creates a client for plain HTTP that uses no proxy.
    ///
    /// # Errors
    /// Fails if the TLS library rejects the configuration.
    pub fn plain() -> Result<Self, rustls::Error> {
        Ok(Self { scheme: "http", ..Self::with_tls(trusting_nobody()?, Proxies::default()) })
    }

    /// Treats a broken connection as the end of the body. The caller must be able to detect an incomplete body.
    #[must_use]
    pub fn allow_truncation(self) -> Self {
        Self { allows_truncation: true, ..self }
    }

    /// Accepts responses of up to `bytes`, instead of 256 KiB.
    #[must_use]
    pub fn with_response_limit(self, bytes: usize) -> Self {
        Self { response_limit: bytes, ..self }
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// Returns the reason if the request fails, takes longer than `timeout` or exceeds the response limit.
    pub async fn send(&self, request: Request<Bytes>, timeout: Duration) -> Result<Response<Bytes>, WebError> {
        if request.uri().scheme_str() != Some(self.scheme) {
            return Err(WebError::Scheme(self.scheme));
        }

        let response = tokio::time::timeout(timeout, self.exchange(request)).await;
        response.map_err(|_| WebError::Timeout { seconds: timeout.as_secs() })?
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, WebError> {
        let response = self.client.request(request.map(full)).await.map_err(|error| {
            let reason = error_chain(&error);
            if error.is_connect() { WebError::Connect(reason) } else { WebError::Interrupted(reason) }
        })?;

        let (parts, mut frames) = response.into_parts();
        let mut body: Vec<u8> = Vec::new();
        while let Some(frame) = frames.frame().await {
            match frame {
                Ok(frame) => body.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Err(_) if self.allows_truncation => break,
                Err(error) => return Err(WebError::Interrupted(error_chain(&error))),
            }
            if body.len() > self.response_limit {
                return Err(WebError::TooLarge { limit: self.response_limit });
            }
        }
        Ok(Response::from_parts(parts, body.into()))
    }
}

fn trusting_nobody() -> Result<ClientConfig, rustls::Error> {
    client_config(Trust::Certificates(Vec::new()), Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn https_client_refuses_plain_http() {
        let client = WebClient::with_tls(trusting_nobody().unwrap(), Proxies::default());
        let request = Request::get("http://127.0.0.1:1/").body(Bytes::new()).unwrap();

        assert!(matches!(client.send(request, CONNECT_TIMEOUT).await, Err(WebError::Scheme("https"))));
    }
}
