//! Opens connections, directly or through an HTTP, HTTPS or SOCKS5 proxy.
//!
//! An HTTP or HTTPS proxy opens a CONNECT tunnel to HTTPS servers, and forwards plain HTTP requests.
//! Connections to another node may use a cluster tunnel instead.

use std::error::Error as StdError;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tower_service::Service;

use crate::body::Body;
use crate::dns::{DnsResolver, FixedAddresses};
use crate::error_chain::error_chain;
use crate::guard::{Guard, MAX_ADDRESSES, Refusal};
use crate::proxies::{Proxies, Proxy, port_of};

/// Timeout for connecting to a server.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for looking up a name that a proxy resolves too. A host behind a proxy may have no working DNS.
const PROXIED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The idle time before a TCP keepalive probe, and between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Opens connections to a node through a tunnel via other nodes.
pub type TunnelDialer = Arc<dyn Fn() -> BoxFuture<'static, io::Result<DuplexStream>> + Send + Sync>;

/// Opens connections, through a proxy if one applies.
#[derive(Clone)]
pub struct Connector {
    pub proxies: Proxies,
    pub resolver: DnsResolver,
    pub timeout: Duration,
    /// The TLS configuration for the server and, as in Go, for an HTTPS proxy.
    pub tls: Arc<ClientConfig>,
    /// The rules for the server's addresses, or `None` if only admins and managers can choose the server.
    pub guard: Option<Guard>,
    /// If set, all connections use this dialer instead of TCP.
    pub dialer: Option<TunnelDialer>,
    /// If set, a connection fails once the server's machine has acknowledged nothing for this long.
    pub silence_timeout: Option<Duration>,
}

/// An HTTP/1.1 client that reuses its connections.
pub type PooledClient = Client<HttpsConnector<Connector>, Body>;

impl Connector {
    /// Creates a connector whose TCP connection attempts fail after `timeout`. Ignores the ALPN protocols of `tls`.
    pub fn new(resolver: DnsResolver, proxies: Proxies, timeout: Duration, mut tls: ClientConfig) -> Connector {
        tls.alpn_protocols.clear();
        Connector { proxies, resolver, timeout, tls: Arc::new(tls), guard: None, dialer: None, silence_timeout: None }
    }

    fn tcp<R>(&self, resolver: R) -> HttpConnector<R> {
        let mut tcp = HttpConnector::new_with_resolver(resolver);
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(self.timeout));

        let probe_interval = self.silence_timeout.map(|_| KEEPALIVE_INTERVAL);
        tcp.set_keepalive(probe_interval);
        tcp.set_keepalive_interval(probe_interval);
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(self.silence_timeout);
        tcp
    }

    async fn addresses(&self, uri: &Uri) -> io::Result<Vec<SocketAddr>> {
        let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
        let port = port_of(uri);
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

    async fn connect_through(self, proxy: Proxy, uri: Uri) -> Result<Stream, BoxError> {
        let tcp = self.tcp(self.resolver.clone());
        if proxy.is_socks() {
            let mut socks = SocksV5::new(proxy.address, tcp);
            if let Some((user, password)) = proxy.login {
                socks = socks.with_auth(user, password);
            }
            // Without an explicit port, the library assumes 443.
            let server: Uri = format!("{}:{}", uri.host().unwrap_or_default(), port_of(&uri)).parse()?;
            return Ok(Stream::new(socks.call(server).await?.into_inner(), false));
        }

        if !matches!(proxy.address.scheme_str(), Some("http" | "https")) {
            return Err("the scheme must be http, https, socks5 or socks5h".into());
        }

        let mut transport = HttpsConnector::from((tcp, self.tls));
        if uri.scheme_str() != Some("https") {
            return Ok(Stream::new(TokioIo::new(transport.call(proxy.address).await?), true));
        }

        let mut tunnel = Tunnel::new(proxy.address.clone(), transport);
        if let Some(authorization) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(authorization);
        }
        Ok(Stream::new(TokioIo::new(tunnel.call(uri).await?), false))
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

    /// Builds a client for `http` and `https` URLs.
    #[expect(clippy::disallowed_methods, reason = "this is the wrapper that other code must use")]
    pub fn into_client(self) -> PooledClient {
        let tls = Arc::clone(&self.tls);
        Client::builder(TokioExecutor::new()).build(HttpsConnector::from((self, tls)))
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

        Box::pin(async move {
            connector.check_proxied(&uri).await?;

            // Only the text is kept, so that the proxy's TLS errors are not taken for the server's.
            let address = proxy.address.clone();
            let result = connector.connect_through(proxy, uri).await;
            result.map_err(|error| BoxError::from(format!("the proxy {address}: {}", error_chain(&*error))))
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
