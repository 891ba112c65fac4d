//! Lists the sockets of a network namespace (sock_diag(7), `linux/inet_diag.h`, `struct tcp_info`).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::time::Duration;

use model::Protocol;

use super::message::{NLM_F_DUMP, attribute, read_u32};
use super::netns;
use super::socket::Netlink;
use crate::Error;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The `INET_DIAG_INFO` attribute, which holds a `struct tcp_info`.
const INFO: u16 = 2;
/// Size of `struct inet_diag_msg` in bytes.
const MESSAGE_LEN: usize = 72;
const LISTEN: u8 = 10;
/// `TCP_CLOSE`, which is also the state of a UDP socket that accepts datagrams from any peer.
const UNCONNECTED: u8 = 7;
/// `TCP_ESTABLISHED` and `TCP_CLOSE_WAIT`: the states in which the local side may still send.
const OPEN: [u8; 2] = [1, 8];
/// `TCP_SYN_RECV`, `TCP_TIME_WAIT` and `TCP_CLOSE`: the states in which no application data is in flight.
const IDLE: [u8; 3] = [3, 6, 7];

/// The state of an inbound TCP connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Connection {
    /// The socket cookie, which is unique until the machine reboots.
    pub cookie: u64,
    pub peer: Option<IpAddr>,
    pub local_port: u16,
    /// Whether the local application still has the connection open.
    pub open: bool,
    /// Whether there is data that the application has not read or the peer has not acknowledged.
    pub pending: bool,
    /// The number of bytes received.
    pub received: u64,
    /// The number of data segments sent.
    pub sent: u32,
    /// The time since data was last received, or since the connection was opened if there was none.
    pub since_last_received: Duration,
    /// The time since data was last sent, or since the connection was opened if there was none.
    pub since_last_sent: Duration,
}

/// A handle for listing the TCP connections of one network namespace.
#[derive(Debug)]
pub struct Connections {
    socket: Netlink,
}

impl Connections {
    /// Opens a handle for the namespace that is mounted at `path`.
    ///
    /// # Errors
    /// Returns [`Error::Netns`] if the namespace does not exist, or [`Error::Socket`] if the netlink socket cannot be
    /// opened.
    pub fn open(path: &Path) -> Result<Self, Error> {
        Ok(Self { socket: netns::within(path, Netlink::sock_diag)? })
    }

    /// Returns the ports that accept clients from outside the namespace, which excludes loopback addresses. The set is
    /// empty if the kernel lacks the protocol's diag module.
    ///
    /// # Errors
    /// Fails if the kernel rejects the query.
    pub fn listening_ports(&self, protocol: Protocol) -> Result<BTreeSet<u16>, Error> {
        let (number, state) = match protocol {
            Protocol::Tcp => (libc::IPPROTO_TCP, LISTEN),
            Protocol::Udp => (libc::IPPROTO_UDP, UNCONNECTED),
            Protocol::Sctp => (libc::IPPROTO_SCTP, LISTEN),
        };

        let mut ports = BTreeSet::new();
        for family in [libc::AF_INET, libc::AF_INET6] {
            let each = |message: &[u8]| {
                let is_reachable = read_address(message, 8).is_some_and(|local| !local.is_loopback());
                ports.extend(local_port(message).filter(|_| is_reachable));
            };
            let request = dump_request(family, number, 1 << state);
            self.socket.query("listening sockets", SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, &request, |_| {}, each)?;
        }
        Ok(ports)
    }

    /// Returns the inbound connections from outside the namespace.
    ///
    /// # Errors
    /// Fails if the kernel rejects the query.
    pub fn list_inbound(&self) -> Result<Vec<Connection>, Error> {
        let mut listening_ports = BTreeSet::new();
        let mut found = Vec::new();
        for family in [libc::AF_INET, libc::AF_INET6] {
            let request = dump_request(family, libc::IPPROTO_TCP, u32::MAX);
            let each = |message: &[u8]| match Socket::read(message) {
                Some(Socket::Listening { port }) => drop(listening_ports.insert(port)),
                Some(Socket::Connected { port, connection }) => found.push((port, connection)),
                None => {}
            };
            self.socket.query("connections", SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, &request, |_| {}, each)?;
        }

        // A process that has exited no longer listens, but its closing connections must still be reported.
        let is_inbound = |(port, found): &(u16, Connection)| !found.open || listening_ports.contains(port);
        Ok(found.into_iter().filter(is_inbound).map(|(_, connection)| connection).collect())
    }
}

/// Encodes a `struct inet_diag_req_v2` for all sockets whose state is in the bit mask `states`.
fn dump_request(family: i32, protocol: i32, states: u32) -> Vec<u8> {
    let mut request = vec![family as u8, protocol as u8, 1 << (INFO - 1), 0];
    request.extend(states.to_ne_bytes());
    request.resize(56, 0);
    request
}

fn local_port(message: &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(message.get(4..6)?.try_into().ok()?))
}

fn read_address(message: &[u8], offset: usize) -> Option<IpAddr> {
    let bytes = message.get(offset..)?;
    Some(match i32::from(*message.first()?) {
        libc::AF_INET => Ipv4Addr::from(*bytes.first_chunk::<4>()?).into(),
        _ => Ipv6Addr::from(*bytes.first_chunk::<16>()?).to_canonical(),
    })
}

enum Socket {
    Listening { port: u16 },
    Connected { port: u16, connection: Connection },
}

impl Socket {
    fn read(message: &[u8]) -> Option<Self> {
        let state = *message.get(1)?;
        let port = local_port(message)?;
        if state == LISTEN {
            return Some(Self::Listening { port });
        }

        let peer = read_address(message, 24)?;
        if IDLE.contains(&state) || peer.is_loopback() {
            return None;
        }

        let has_queued_data = |at| read_u32(message, at).is_some_and(|bytes| bytes > 0);
        let cookie = u64::from(read_u32(message, 44)?) | u64::from(read_u32(message, 48)?) << 32;
        let info = attribute(message.get(MESSAGE_LEN..)?, INFO)?;
        let since = |at| read_u32(info, at).map(|millis| Duration::from_millis(millis.into()));
        let connection = Connection {
            cookie,
            peer: Some(peer),
            local_port: port,
            open: OPEN.contains(&state),
            pending: has_queued_data(56) || has_queued_data(60),
            received: u64::from_ne_bytes(info.get(128..136)?.try_into().ok()?),
            sent: read_u32(info, 156)?,
            since_last_received: since(52)?,
            since_last_sent: since(44)?,
        };
        Some(Self::Connected { port, connection })
    }
}
