//! The embedded DNS server, at 127.0.0.11 port 53 in each container's network namespace.
//!
//! - [`Sockets::open`] binds free ports inside a namespace and redirects port 53 to them, so a container can still run
//!   a DNS server on 0.0.0.0:53. The socket that receives a query identifies the container.
//! - [`serve`] answers queries from the tables in [`SharedState`] and forwards other queries from the container's own
//!   namespace, so that its routes and firewall apply to them.
//! - Identical concurrent queries of a container are forwarded only once. This also breaks the loop when an upstream
//!   server forwards a query back here.
//! - The number, size and duration of queries are limited, so that one container cannot exhaust the node's DNS server.

mod alias;
mod forward;
mod message;
mod quota;
mod reply;
mod server;
mod upstream_socket;

use std::net::{SocketAddr, SocketAddrV6, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::Semaphore;

pub use alias::AliasQuery;
pub use reply::{Reply, Transport, reply};
pub use server::serve;
pub use upstream_socket::SocketOpener;

use crate::resolve::Tables;
use crate::ruleset::Ruleset;
use crate::{Error, netlink::netns, nft};

pub use crate::resolve::ADDRESS;

/// Size of the node-wide pool of concurrently forwarded queries. Each container also has a few reserved queries outside
/// this pool.
const MAX_FORWARDED: usize = 1024;
/// Size of the node-wide pool of concurrent TCP connections. Each container also has a few reserved connections outside
/// this pool.
const MAX_CONNECTIONS: usize = 1024;

/// The UDP and TCP sockets of a container's DNS server.
#[derive(Debug)]
pub struct Sockets {
    pub udp: UdpSocket,
    pub tcp: TcpListener,
}

impl Sockets {
    /// Binds both sockets in a network namespace and redirects port 53 to them, replacing any earlier redirect. The
    /// sockets stay in that namespace regardless of which process holds them.
    pub fn open(netns: &Path) -> Result<Self, Error> {
        let failed = |source| Error::Netns { step: "open the DNS server sockets in", path: netns.into(), source };
        netns::within(netns, || {
            let udp = UdpSocket::bind((*ADDRESS.ip(), 0)).map_err(failed)?;
            let tcp = TcpListener::bind((*ADDRESS.ip(), 0)).map_err(failed)?;
            udp.set_nonblocking(true).map_err(failed)?;
            tcp.set_nonblocking(true).map_err(failed)?;
            let port = |address: std::io::Result<SocketAddr>| address.map(|address| address.port()).map_err(failed);
            let ports = (port(udp.local_addr())?, port(tcp.local_addr())?);

            match nft::add_or_replace(&Ruleset::name_server(ports.0, ports.1)) {
                Err(Error::KernelRejected { source, .. }) if source.kind() == std::io::ErrorKind::PermissionDenied => {
                    nft::add_or_replace(&Ruleset::translated_name_server(ports.0, ports.1))?;
                }
                result => result?,
            }
            Ok(Self { udp, tcp })
        })
    }
}

/// Returns whether port 53 in a container is still redirected to the embedded DNS server. A container that is allowed
/// to change its nftables rules may have flushed the redirect.
pub(crate) fn is_redirected(netns: &Path) -> Result<bool, Error> {
    netns::within(netns, || nft::table_exists(&Ruleset::name_server(0, 0)))
}

/// State shared by the DNS servers of all containers on a node.
#[derive(Debug)]
pub struct SharedState {
    tables: RwLock<Arc<Tables>>,
    servers: RwLock<Arc<Vec<SocketAddr>>>,
    opener: SocketOpener,
    forwarded: Arc<Semaphore>,
    connections: Arc<Semaphore>,
}

impl Default for SharedState {
    fn default() -> Self {
        Self {
            tables: RwLock::default(),
            servers: RwLock::default(),
            opener: SocketOpener::default(),
            forwarded: Arc::new(Semaphore::new(MAX_FORWARDED)),
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
        }
    }
}

impl SharedState {
    /// Replaces the DNS tables atomically.
    pub fn set_tables(&self, tables: Arc<Tables>) {
        *self.tables.write() = tables;
    }

    /// Adds entries to the DNS tables. The tables are copied only if a query is using them at that moment.
    pub(crate) fn add_names(&self, names: Tables) {
        Arc::make_mut(&mut self.tables.write()).extend(names);
    }

    /// Sets the host's DNS servers, which containers use unless they have their own.
    pub fn set_servers(&self, servers: Vec<SocketAddr>) {
        *self.servers.write() = Arc::new(servers);
    }

    fn tables(&self) -> Arc<Tables> {
        Arc::clone(&self.tables.read())
    }

    fn servers(&self) -> Arc<Vec<SocketAddr>> {
        Arc::clone(&self.servers.read())
    }
}

/// Parses the `nameserver` lines of a resolv.conf(5) file and returns at most three servers, the limit of that format.
///
/// Link-local IPv6 addresses may name an interface, as in `fe80::1%eth0`.
pub fn parse_resolv_conf(text: &str) -> Vec<SocketAddr> {
    let server = |line: &str| {
        let mut fields = line.split_whitespace();
        let address = fields.next().filter(|field| *field == "nameserver").and(fields.next())?;
        match address.split_once('%') {
            Some((address, device)) => {
                let scope = device.parse().ok().or_else(|| nix::net::if_::if_nametoindex(device).ok())?;
                Some(SocketAddrV6::new(address.parse().ok()?, 53, 0, scope).into())
            }
            None => address.parse().ok().map(|ip| SocketAddr::new(ip, 53)),
        }
    };
    text.lines().filter_map(server).take(3).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_nameservers_from_resolv_conf() {
        let text = "# comment\nnameserver 127.0.0.53\nsearch a b\nnameserver junk\nnameserver ::1 # x\n nameserver 9.9.9.9\nnameserver 8.8.8.8";
        let servers: Vec<String> = parse_resolv_conf(text).iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["127.0.0.53:53", "[::1]:53", "9.9.9.9:53"]);
        let text = "nameserver fe80::1%lo\nnameserver fe80::2%7\nnameserver fe80::3%gone\nnameserver 192.0.2.1%lo\n";
        let servers: Vec<String> = parse_resolv_conf(text).iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["[fe80::1%1]:53", "[fe80::2%7]:53"]);
    }
}
