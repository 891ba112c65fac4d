//! Checks the addresses of a server that a user or another server has chosen.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use model::confinement::metadata_prefixes;

/// The number of a server's addresses that are considered. Each check may query the kernel.
pub const MAX_ADDRESSES: usize = 64;
const REMEDY: &str =
    "an admin can allow a registry for deployers with the daemon's --deployer-registry HOST[:PORT] on each node";

/// The current addresses and ports of the node that makes the requests. The methods may block.
pub trait NodeNetwork: Send + Sync {
    /// Returns whether `address` belongs to the node or to one of its container networks.
    ///
    /// # Errors
    /// Fails if the node's addresses cannot be read.
    fn is_internal(&self, address: IpAddr) -> io::Result<bool>;

    /// Returns whether a confined service receives the requests to this loopback address and TCP port.
    fn is_confined_port(&self, address: SocketAddr) -> bool;
}

/// The reason why a connection is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("it has a link-local or cloud metadata address; use a server at another address")]
    Metadata,
    #[error("a deployer cannot use an address of the node or of a container; {REMEDY}")]
    Internal,
    #[error("a deployer cannot use the node's client certificate; {REMEDY}")]
    ClientCertificate,
    #[error("a deployer cannot use plain HTTP through the node's proxy; use HTTPS")]
    PlainProxy,
    #[error(
        "a deployer's service answers on that port, so it is not trusted as a local server; find the service with `orca service ls`, and remove its port or route"
    )]
    ConfinedPort,
}

/// The rules for connections to one server.
#[derive(Clone)]
pub struct Guard {
    pub network: Option<Arc<dyn NodeNetwork>>,
    /// Whether the server may have a link-local or cloud metadata address.
    pub allows_metadata: bool,
    /// Whether the requester is confined, and the admin has not allowed the server.
    pub is_confined: bool,
    /// Whether the server has no certificate to verify, and the admin has not listed it as insecure.
    pub is_unverified: bool,
}

impl Guard {
    /// Returns those of a server's `addresses` that are allowed.
    ///
    /// # Errors
    /// Returns an error that wraps a [`Refusal`] if all addresses are refused.
    pub async fn admit(&self, addresses: Vec<SocketAddr>) -> io::Result<Vec<SocketAddr>> {
        let guard = self.clone();
        tokio::task::spawn_blocking(move || guard.filter(addresses)).await.map_err(io::Error::other)?
    }

    fn filter(&self, addresses: Vec<SocketAddr>) -> io::Result<Vec<SocketAddr>> {
        let mut allowed = Vec::new();
        let mut refused = None;
        for address in addresses.into_iter().take(MAX_ADDRESSES) {
            match self.refusal(address)? {
                Some(refusal) => refused = Some(refusal),
                None => allowed.push(address),
            }
        }

        match refused {
            Some(refusal) if allowed.is_empty() => Err(io::Error::other(refusal)),
            _ => Ok(allowed),
        }
    }

    fn refusal(&self, address: SocketAddr) -> io::Result<Option<Refusal>> {
        let ip = destination(address.ip());
        if is_metadata(ip) && !self.allows_metadata {
            return Ok(Some(Refusal::Metadata));
        }

        let network = self.network.as_deref();
        if self.is_confined && (ip.is_loopback() || network.map_or(Ok(false), |network| network.is_internal(ip))?) {
            return Ok(Some(Refusal::Internal));
        }

        let port = SocketAddr::new(ip, address.port());
        let is_taken = ip.is_loopback() && network.is_some_and(|network| network.is_confined_port(port));
        Ok(is_taken.then_some(Refusal::ConfinedPort))
    }
}

/// Returns the address at which a connection to `address` arrives. An unspecified address leads to loopback, and
/// IPv4-mapped and NAT64 addresses (RFC 6052, RFC 8215) lead to the IPv4 address that they contain.
pub fn destination(address: IpAddr) -> IpAddr {
    let address = match address {
        IpAddr::V6(ip) if matches!(ip.segments(), [0x64, 0xff9b, 0 | 1, ..]) => {
            let [.., a, b, c, d] = ip.octets();
            IpAddr::V4(Ipv4Addr::new(a, b, c, d))
        }
        other => other.to_canonical(),
    };

    match address {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        other => other,
    }
}

/// Returns whether `address` leads to a cloud provider's metadata service.
pub fn is_metadata(address: IpAddr) -> bool {
    let address = destination(address);
    metadata_prefixes(address.is_ipv4()).any(|prefix| prefix.contains(address))
}
