//! Resolves host names. Avoids the C library's resolver, which can load modules that crash a statically linked binary
//! (rust-lang/rust#100711).

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::dns::Name;
use model::IpSubnet;
use tokio::sync::OnceCell;
use tower_service::Service;

use crate::guard::destination;
use crate::name_service::{NameServers, local_addresses};

/// A resolver for one operation. It reads `/etc/hosts` for each lookup, and `/etc/resolv.conf` for the first query.
#[derive(Clone, Default)]
pub struct DnsResolver {
    servers: Arc<OnceCell<NameServers>>,
    /// A name that is insecure because of its addresses, and those addresses.
    insecure: Arc<OnceLock<(String, Vec<IpAddr>)>>,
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
        let found = self.addresses(&host).await?;
        if self.public_only && found.iter().copied().any(is_private) {
            let reason = format!("cannot follow the redirect to {host}: it resolves to a private address");
            return Err(io::Error::other(reason));
        }

        let found: Vec<SocketAddr> = found.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect();
        Ok(found.into_iter())
    }

    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Some((name, addresses)) = self.insecure.get()
            && name == host
        {
            return Ok(addresses.clone());
        }

        let local = local_addresses(host).await;
        if !local.is_empty() {
            return Ok(local);
        }
        if cfg!(target_os = "macos") {
            return system_lookup(host).await;
        }
        self.servers.get_or_try_init(NameServers::read).await?.lookup(host).await
    }

    /// Marks `host` as insecure if it has an address on loopback or in one of `ranges`. From then on, it resolves only
    /// to such addresses, so that a second answer cannot lead an unverified connection elsewhere.
    pub async fn mark_if_insecure(&self, host: &str, ranges: &[IpSubnet]) {
        // Unless the admin has listed a range, a name server cannot turn verification off.
        let mut found = if ranges.is_empty() {
            local_addresses(host).await
        } else {
            self.addresses(host).await.unwrap_or_default()
        };

        found.retain(|&address| address.is_loopback() || ranges.iter().any(|range| range.contains(address)));
        if !found.is_empty() {
            self.insecure.get_or_init(|| (host.to_owned(), found));
        }
    }

    /// Returns whether [`Self::mark_if_insecure`] has marked `host`.
    pub fn is_insecure(&self, host: &str) -> bool {
        self.insecure.get().is_some_and(|(name, _)| name == host)
    }
}

/// Asks the C library. On macOS, `/etc/resolv.conf` lacks the name servers of VPNs.
#[expect(clippy::disallowed_methods, reason = "this is the wrapper that other code must use")]
async fn system_lookup(host: &str) -> io::Result<Vec<IpAddr>> {
    let found = tokio::net::lookup_host((host, 0)).await;
    Ok(found.map_err(|error| io::Error::other(format!("lookup {host}: {error}")))?.map(|it| it.ip()).collect())
}

/// Resolves a host name to its IP addresses. An IP literal is returned as is.
///
/// # Errors
/// Returns an error if the DNS lookup fails.
pub async fn lookup(host: &str) -> io::Result<Vec<IpAddr>> {
    match host.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => DnsResolver::default().addresses(host).await,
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
    async fn only_the_name_with_an_insecure_address_is_marked() {
        let resolver = DnsResolver::default();
        resolver.mark_if_insecure("r.invalid", &[]).await;
        resolver.mark_if_insecure("r.localhost", &[]).await;

        assert!(resolver.is_insecure("r.localhost"));
        assert!(!resolver.is_insecure("r.invalid"));
        assert!(resolver.with_public_only(true).resolve("r.localhost".into()).await.is_err());
    }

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
