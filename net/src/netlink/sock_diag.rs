//! Lists the TCP connections of a network namespace (sock_diag(7), `linux/inet_diag.h`, `struct tcp_info`).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::time::Duration;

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
/// `TCP_ESTABLISHED` and `TCP_CLOSE_WAIT`: the states in which the local side may still send.
const OPEN: [u8; 2] = [1, 8];
/// `TCP_SYN_RECV`, `TCP_TIME_WAIT` and `TCP_CLOSE`: the states in which no application data is in flight.
const IDLE: [u8; 3] = [3, 6, 7];

/// The state of an inbound TCP connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Connection {
    /// The socket cookie, which is unique until the machine reboots.
    pub cookie: u64,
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

    /// Returns the inbound connections from outside the namespace.
    ///
    /// # Errors
    /// Fails if the kernel rejects the query.
    pub fn list_inbound(&self) -> Result<Vec<Connection>, Error> {
        let mut listening_ports = BTreeSet::new();
        let mut found = Vec::new();
        for family in [libc::AF_INET, libc::AF_INET6] {
            let mut request = vec![family as u8, libc::IPPROTO_TCP as u8, 1 << (INFO - 1), 0];
            request.extend(u32::MAX.to_ne_bytes());
            request.resize(56, 0);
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

enum Socket {
    Listening { port: u16 },
    Connected { port: u16, connection: Connection },
}

impl Socket {
    fn read(message: &[u8]) -> Option<Self> {
        let (family, state) = (*message.first()?, *message.get(1)?);
        let port = u16::from_be_bytes(message.get(4..6)?.try_into().ok()?);
        if state == LISTEN {
            return Some(Self::Listening { port });
        }
        let peer = match i32::from(family) {
            libc::AF_INET => IpAddr::from(Ipv4Addr::from(<[u8; 4]>::try_from(message.get(24..28)?).ok()?)),
            _ => Ipv6Addr::from(<[u8; 16]>::try_from(message.get(24..40)?).ok()?).to_canonical(),
        };
        if IDLE.contains(&state) || peer.is_loopback() {
            return None;
        }
        let has_queued_data = |at| read_u32(message, at).is_some_and(|bytes| bytes > 0);
        let cookie = u64::from(read_u32(message, 44)?) | u64::from(read_u32(message, 48)?) << 32;
        let info = attribute(message.get(MESSAGE_LEN..)?, INFO)?;
        let since = |at| read_u32(info, at).map(|millis| Duration::from_millis(millis.into()));
        let connection = Connection {
            cookie,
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
