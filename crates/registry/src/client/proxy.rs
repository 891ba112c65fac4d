//! HTTP proxies for registry requests, configured by `HTTP_PROXY`, `HTTPS_PROXY`, `NO_PROXY` and their lower-case
//! forms.
//!
//! HTTPS registries are reached through a CONNECT tunnel, and plain HTTP requests are forwarded by the proxy.
//! Connections to another node may use a cluster tunnel instead.

use std::error::Error as StdError;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{HeaderValue, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tower_service::Service;
use url::Url;

use super::dns::{DnsResolver, FixedAddresses};
use super::egress::{Guard, MAX_ADDRESSES, Refusal};
use crate::body::Body;

/// Timeout for looking up a name that a proxy resolves too. A host behind a proxy may have no working DNS.
const PROXIED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The rules that select a proxy for a URL.
#[derive(Clone, Default)]
pub struct Proxies(Option<Arc<Matcher>>);

/// Omits the details, because a proxy URL may contain a password.
impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Proxies(environment)" } else { "Proxies(none)" })
    }
}

/// Returns the value of a proxy environment variable, in upper or lower case, with the username and password masked.
pub fn masked_proxy_env(variable: &str) -> String {
    let value = [variable.to_owned(), variable.to_lowercase()].into_iter().find_map(|name| std::env::var(name).ok());
    masked(&value.unwrap_or_default())
}

fn masked(text: &str) -> String {
    match text.rsplit_once('@') {
        None => text.to_owned(),
        Some((before, host)) => {
            let scheme = before.split_once("://").map_or(String::new(), |(scheme, _)| format!("{scheme}://"));
            format!("{scheme}xxxxx:xxxxx@{host}")
        }
    }
}

impl Proxies {
    /// Reads the proxy settings from this process's environment.
    pub fn from_environment() -> Self {
        Self(Some(Arc::new(Matcher::from_env())))
    }

    /// Returns the proxy for `uri`. Loopback hosts never use a proxy.
    fn proxy_for(&self, uri: &Uri) -> Option<Intercept> {
        let host = uri.host()?.trim_start_matches('[').trim_end_matches(']');
        let is_local = host == "localhost"
            || host.ends_with(".localhost")
            || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        self.0.as_ref().filter(|_| !is_local)?.intercept(uri)
    }

    /// Returns whether requests to `url` go through a proxy, which then resolves the host name.
    pub fn applies_to(&self, url: &Url) -> bool {
        url.as_str().parse().is_ok_and(|uri| self.proxy_for(&uri).is_some())
    }

    /// Returns the `Proxy-Authorization` value for a plain HTTP request that the proxy forwards.
    pub fn authorization(&self, uri: &Uri) -> Option<HeaderValue> {
        let plain = uri.scheme_str() == Some("http");
        self.proxy_for(uri).filter(|_| plain)?.basic_auth().cloned()
    }
}

/// Opens connections to a node through a tunnel via other nodes.
pub type TunnelDialer = Arc<dyn Fn() -> BoxFuture<'static, io::Result<DuplexStream>> + Send + Sync>;

/// Opens connections, through a proxy if one applies.
#[derive(Clone)]
pub struct Connector {
    pub proxies: Proxies,
    pub resolver: DnsResolver,
    pub timeout: Duration,
    /// The rules for the server's addresses, or `None` if only admins and managers can choose the server.
    pub guard: Option<Guard>,
    /// If set, all connections use this dialer instead of TCP.
    pub dialer: Option<TunnelDialer>,
}

/// An HTTP/1.1 client that reuses its connections.
pub type PooledClient = Client<HttpsConnector<Connector>, Body>;

impl Connector {
    /// Creates a connector whose TCP connection attempts fail after `timeout`.
    pub fn new(resolver: DnsResolver, proxies: Proxies, timeout: Duration) -> Connector {
        Connector { proxies, resolver, timeout, guard: None, dialer: None }
    }

    fn tcp<R>(&self, resolver: R) -> HttpConnector<R> {
        let mut tcp = HttpConnector::new_with_resolver(resolver);
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(self.timeout));
        tcp
    }

    async fn addresses(&self, uri: &Uri) -> io::Result<Vec<SocketAddr>> {
        let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
        let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
        let port = uri.port_u16().unwrap_or(default_port);
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }

        let found = self.resolver.clone().resolve(host.to_owned()).await?;
        Ok(found.map(|address| SocketAddr::new(address.ip(), port)).collect())
    }

    async fn connect_directly(self, uri: Uri) -> Result<Stream, BoxError> {
        let mut addresses = self.addresses(&uri).await?;
        if let Some(guard) = &self.guard {
            addresses = guard.admit(addresses).await?;
        }

        let connecting = self.tcp(FixedAddresses(addresses)).call(uri);
        Ok(Stream::new(connecting.await?.into_inner(), false))
    }

    /// Checks a server that a proxy connects to. The proxy may resolve the name to other addresses than this host does,
    /// and then only the server's certificate keeps the request from an internal service.
    async fn check_proxied(&self, uri: &Uri) -> io::Result<()> {
        let Some(guard) = &self.guard else { return Ok(()) };
        match (guard.is_confined, guard.is_unverified) {
            (true, true) => return Err(io::Error::other(Refusal::PlainProxy)),
            (false, false) => return Ok(()),
            _ => {}
        }

        let found = tokio::time::timeout(PROXIED_LOOKUP_TIMEOUT, self.addresses(uri)).await;
        let Ok(Ok(addresses)) = found else { return Ok(()) };
        // The proxy may choose any of the addresses.
        for address in addresses.into_iter().take(MAX_ADDRESSES) {
            guard.admit(vec![address]).await?;
        }
        Ok(())
    }

    /// Builds a client for `http` and `https` URLs. Ignores the ALPN protocols of `tls`.
    #[expect(clippy::disallowed_methods, reason = "this is the wrapper that other code must use")]
    pub fn into_client(self, mut tls: rustls::ClientConfig) -> PooledClient {
        tls.alpn_protocols.clear();
        let https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
        Client::builder(TokioExecutor::new()).build(https.wrap_connector(self))
    }
}

/// A connection to a server or to its proxy.
pub struct Stream {
    inner: TokioIo<Box<dyn Transport>>,
    via_proxy: bool,
}

/// A bidirectional byte stream.
trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

impl Stream {
    fn new(transport: impl Transport + 'static, via_proxy: bool) -> Stream {
        Stream { inner: TokioIo::new(Box::new(transport)), via_proxy }
    }
}

type BoxError = Box<dyn StdError + Send + Sync>;

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        if let Some(dialer) = &self.dialer {
            let opening = dialer();
            return Box::pin(async { Ok(Stream::new(opening.await?, false)) });
        }

        let connector = self.clone();
        let Some(proxy) = self.proxies.proxy_for(&uri) else {
            return Box::pin(connector.connect_directly(uri));
        };

        let mut tcp = self.tcp(self.resolver.clone());
        Box::pin(async move {
            connector.check_proxied(&uri).await?;

            let address = proxy.uri().clone();
            let proxy_name =
                format!("the proxy {}:{}", address.host().unwrap_or_default(), address.port_u16().unwrap_or(80));
            if address.scheme_str() != Some("http") {
                let scheme = address.scheme_str().unwrap_or_default();
                return Err(format!("{proxy_name} uses {scheme}://, but only http:// proxies are supported").into());
            }

            let failed = |error: BoxError| -> BoxError { io::Error::other(format!("{proxy_name}: {error}")).into() };
            if uri.scheme_str() != Some("https") {
                let inner = tcp.call(address).await.map_err(|error| failed(error.into()))?;
                return Ok(Stream::new(inner.into_inner(), true));
            }

            let mut tunnel = Tunnel::new(address, tcp);
            if let Some(authorization) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(authorization.clone());
            }

            let inner = tunnel.call(uri).await.map_err(|error| failed(error.into()))?;
            Ok(Stream::new(inner.into_inner(), false))
        })
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.via_proxy)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::egress::{Egress, Requester};

    #[test]
    fn proxy_credentials_are_masked() {
        assert_eq!(masked("http://me:secret@proxy:3128/"), "http://xxxxx:xxxxx@proxy:3128/");
        assert_eq!(masked("me:s3:@cret@proxy"), "xxxxx:xxxxx@proxy");
        assert_eq!((masked("http://proxy:3128").as_str(), masked("").as_str()), ("http://proxy:3128", ""));
    }

    fn proxies(no: &str) -> Proxies {
        let matcher = Matcher::builder().http("plain:3128").https("http://user:secret@tls:8080").no(no).build();
        Proxies(Some(Arc::new(matcher)))
    }

    #[tokio::test]
    async fn proxy_gives_a_deployer_no_other_addresses() {
        let egress = Egress { requester: Requester::Confined(Default::default()), ..Egress::default() };
        for (url, expected) in [
            ("http://r.test/", Refusal::PlainProxy),
            ("https://169.254.169.254/", Refusal::Metadata),
            ("https://0.0.0.0/", Refusal::Internal),
        ] {
            let mut connector = Connector::new(DnsResolver::default(), proxies(""), Duration::from_secs(1));
            connector.guard = Some(egress.guard(&Url::parse(url).unwrap(), false));

            let error = connector.call(url.parse::<Uri>().unwrap()).await.err().unwrap();
            assert_eq!(error.to_string(), expected.to_string());
        }
    }

    #[test]
    fn proxy_selection_honors_scheme_and_no_proxy() {
        let all = proxies("corp.test,10.0.0.0/8");
        let to =
            |uri: &str| all.proxy_for(&uri.parse().unwrap()).map(|proxy| proxy.uri().to_string()).unwrap_or_default();
        assert!(to("http://r.test/v2/").contains("plain:3128"));
        assert!(to("https://r.test/v2/").contains("tls:8080"));

        for direct in [
            "https://corp.test/",
            "https://a.corp.test/",
            "https://10.1.2.3:5000/",
            "http://localhost:5000/",
            "http://127.0.0.1:5000/",
            "http://[::1]:5000/",
        ] {
            assert_eq!(to(direct), "", "{direct}");
        }

        assert_eq!(
            all.authorization(&"https://r.test/".parse().unwrap()),
            None,
            "HTTPS credentials belong in the CONNECT request"
        );
        assert!(!format!("{all:?}").contains("secret"));
        assert!(Proxies::default().proxy_for(&"http://r.test/".parse().unwrap()).is_none());
    }
}
