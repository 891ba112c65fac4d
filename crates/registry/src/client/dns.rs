//! DNS resolution of registry hosts. Avoids the C library's resolver, which can load modules that crash a statically
//! linked binary (rust-lang/rust#100711).

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hickory_resolver::TokioResolver;
use hyper_util::client::legacy::connect::dns::Name;
use tokio::sync::OnceCell;
use tower_service::Service;

use super::egress::destination;

/// A DNS resolver that uses `/etc/hosts` and the servers in `/etc/resolv.conf`. Both files are read on the first
/// lookup.
#[derive(Clone, Default)]
pub struct DnsResolver {
    resolver: Arc<OnceCell<TokioResolver>>,
    /// Whether to reject hosts that resolve to a private address.
    public_only: bool,
}

/// Returns whether an address belongs to this host or to a non-public network (RFC 6890).
pub fn is_private(address: IpAddr) -> bool {
    match destination(address) {
        IpAddr::V4(ip) => {
            let is_shared = ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64;
            ip.is_loopback() || ip.is_private() || ip.is_link_local() || ip.octets()[0] == 0 || is_shared
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

impl DnsResolver {
    /// Returns a clone of this resolver that, if `public_only` is true, rejects hosts with a private address.
    pub fn with_public_only(&self, public_only: bool) -> DnsResolver {
        DnsResolver { public_only, ..self.clone() }
    }

    /// Resolves a host name to its addresses.
    pub async fn resolve(self, host: String) -> io::Result<std::vec::IntoIter<SocketAddr>> {
        let is_private = |addresses: &[SocketAddr]| addresses.iter().any(|address| is_private(address.ip()));
        let rejected =
            || io::Error::other(format!("cannot follow the redirect to {host}: it resolves to a private address"));

        // RFC 6761 reserves `localhost` for the loopback addresses, so no DNS query is needed.
        if host == "localhost" || host.ends_with(".localhost") {
            let loopback =
                vec![SocketAddr::from(([127, 0, 0, 1], 0)), SocketAddr::from(([0u16, 0, 0, 0, 0, 0, 0, 1], 0))];
            return if self.public_only { Err(rejected()) } else { Ok(loopback.into_iter()) };
        }

        let failed = |error: hickory_resolver::net::NetError| io::Error::other(format!("lookup {host}: {error}"));
        let resolver = self.resolver.get_or_try_init(|| async { TokioResolver::builder_tokio()?.build() });
        let found = resolver.await.map_err(failed)?.lookup_ip(host.as_str()).await.map_err(failed)?;
        let found: Vec<SocketAddr> = found.iter().map(|ip| SocketAddr::new(ip, 0)).collect();
        if self.public_only && is_private(&found) { Err(rejected()) } else { Ok(found.into_iter()) }
    }
}

/// Resolves a host name to its IP addresses. An IP literal is returned as is.
///
/// # Errors
/// Returns an error if the DNS lookup fails.
pub async fn lookup(host: &str) -> io::Result<Vec<IpAddr>> {
    match host.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => Ok(DnsResolver::default().resolve(host.to_owned()).await?.map(|address| address.ip()).collect()),
    }
}

impl Service<Name> for DnsResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(self.clone().resolve(name.as_str().to_owned()))
    }
}

/// A resolver that returns addresses which were already checked, so that a second lookup cannot replace them.
#[derive(Clone)]
pub struct FixedAddresses(pub Vec<SocketAddr>);

impl Service<Name> for FixedAddresses {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        std::future::ready(Ok(self.0.clone().into_iter()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn public_only_resolver_rejects_private_addresses() {
        for private in [
            "127.0.0.1",
            "10.1.2.3",
            "192.168.1.1",
            "169.254.169.254",
            "100.64.0.1",
            "0.0.0.0",
            "::1",
            "fd00::1",
            "fe80::1",
            "::ffff:10.0.0.1",
            "64:ff9b::10.0.0.1",
        ] {
            assert!(is_private(private.parse().unwrap()), "{private}");
        }

        for public in ["192.0.2.1", "8.8.8.8", "100.128.0.1", "2001:db8::1"] {
            assert!(!is_private(public.parse().unwrap()), "{public}");
        }

        let resolver = DnsResolver { public_only: true, ..DnsResolver::default() };
        assert!(resolver.resolve("localhost".into()).await.is_err());
        assert!(DnsResolver::default().resolve("localhost".into()).await.is_ok());
    }
}
