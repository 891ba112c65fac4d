//! Chooses the backend for a client of a proxied port, and opens the socket that leads to it.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use model::Firewall;
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;

use super::protocol::ProxiedPort;
use crate::dns::{SocketOpener, Transport};
use crate::hash::stable_hash;
use crate::netlink::NodeNetns;
use crate::netlink::message::octets;
use crate::plan::uplink::is_routable;

/// What all proxied ports of a node share.
#[derive(Debug, Default)]
pub(super) struct Dialer {
    pub(super) netns: NodeNetns,
    pub(super) firewall: Mutex<Firewall>,
    opener: SocketOpener,
}

impl Dialer {
    pub(super) fn new(netns: NodeNetns) -> Self {
        Self { netns, ..Self::default() }
    }
}

/// The backends of a proxied port.
#[derive(Debug, Clone)]
pub(super) struct Backends {
    port: Arc<Mutex<ProxiedPort>>,
    dialer: Arc<Dialer>,
}

impl Backends {
    pub(super) fn new(port: ProxiedPort, dialer: Arc<Dialer>) -> Self {
        Self { port: Arc::new(Mutex::new(port)), dialer }
    }

    pub(super) fn set(&self, port: ProxiedPort) {
        *self.port.lock() = port;
    }

    /// Returns the backend for the port's connection number `round`, preferably of the client's address family. Returns
    /// `None` if there is none, or if the firewall denies the client.
    pub(super) fn choose(&self, client: IpAddr, round: usize) -> Option<SocketAddr> {
        if !self.admits(client) {
            return None;
        }

        let port = self.port.lock();
        let is_same_family = |backend: &SocketAddr| backend.is_ipv4() == client.is_ipv4();
        let has_same_family = port.backends.iter().any(is_same_family);
        let mut candidates = port.backends.iter().copied().filter(|it| !has_same_family || is_same_family(it));
        if port.affinity {
            // Rendezvous hashing moves few clients when the backends change.
            return candidates.max_by_key(|it| stable_hash(&[octets(client).as_slice(), octets(it.ip()).as_slice()]));
        }

        let count = candidates.clone().count();
        candidates.nth(round % count.max(1))
    }

    /// Returns whether a flow from `client` may stay with `backend`.
    pub(super) fn still_serves(&self, client: IpAddr, backend: SocketAddr) -> bool {
        self.admits(client) && self.port.lock().backends.contains(&backend)
    }

    fn admits(&self, client: IpAddr) -> bool {
        let reservation = self.port.lock().reservation;
        client.is_loopback() || self.dialer.firewall.lock().allows(client, (reservation.protocol, reservation.port))
    }

    /// Opens a non-blocking socket for `backend`. It has the client's address if the replies can be routed back.
    pub(super) async fn socket(
        &self,
        client: IpAddr,
        backend: SocketAddr,
        transport: Transport,
    ) -> io::Result<OwnedFd> {
        let netns = &self.dialer.netns;
        let socket = self.dialer.opener.open(netns.path(), backend, transport).await?;

        let can_keep_address = netns.is_private() && is_routable(client) && client.is_ipv4() == backend.is_ipv4();
        if can_keep_address && !self.port.lock().snat {
            // The IPv4 option also applies to IPv6 sockets.
            setsockopt(&socket, sockopt::IpTransparent, &true)?;
            rustix::net::bind(&socket, &SocketAddr::new(client, 0))?;
        }
        Ok(socket)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::netd::Reservation;

    fn chosen(backends: &[&str], affinity: bool, client: &str) -> usize {
        let port = ProxiedPort {
            reservation: Reservation { protocol: model::Protocol::Tcp, port: 80, host_ip: None },
            backends: backends.iter().map(|it| it.parse().unwrap()).collect(),
            snat: false,
            affinity,
        };
        let backends = Backends::new(port, Arc::default());
        (0..6).filter_map(|round| backends.choose(client.parse().unwrap(), round)).collect::<BTreeSet<_>>().len()
    }

    #[test]
    fn clients_rotate_through_backends_of_their_family_unless_the_port_has_affinity() {
        let all = ["10.0.0.2:80", "10.0.0.3:80", "[fd00::2]:80"];
        assert_eq!(chosen(&all, false, "192.0.2.1"), 2);
        assert_eq!(chosen(&all, true, "192.0.2.1"), 1);
        assert_eq!(chosen(&all, false, "::1"), 1);
        assert_eq!(chosen(&all[..2], false, "::1"), 2);
        assert_eq!(chosen(&[], false, "::1"), 0);
    }
}
