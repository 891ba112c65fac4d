//! Reserves published ports by binding sockets to them, so that no other process can use them.
//!
//! nftables translates packets for a published port before they reach a socket, but it does not reserve the port. If no
//! translation applies, the bound TCP socket is not listening, so clients get a reset. The IPv6 socket may also be used
//! by the userland proxy ([`super::tcp_proxy`]).

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use model::Protocol;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage, bind, setsockopt, socket, sockopt,
};

use super::protocol::Reservation;
use crate::Error;

/// Binds the sockets for a reservation. A TCP reservation on all addresses gets both an IPv4 and an IPv6 socket.
pub(super) fn reserve(reservation: Reservation) -> Result<Vec<OwnedFd>, Error> {
    bind_all(reservation).map_err(|error| match error {
        Error::PortInUse { port, protocol, address, .. } => {
            Error::PortInUse { port, protocol, address, owner: owner(protocol, port) }
        }
        error => error,
    })
}

/// Returns whether netd could make the reservation now. This is cheap enough to poll.
pub fn can_reserve(reservation: Reservation) -> bool {
    bind_all(reservation).is_ok()
}

fn bind_all(reservation: Reservation) -> Result<Vec<OwnedFd>, Error> {
    let address = reservation.host_ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let mut sockets = vec![bind_one(reservation, address)?];
    if reservation.host_ip.is_none() && reservation.protocol == Protocol::Tcp {
        match bind_one(reservation, IpAddr::V6(Ipv6Addr::UNSPECIFIED)) {
            Ok(socket) => sockets.push(socket),
            // A host without IPv6 has no clients on ::1 either.
            Err(error) if is_family_unavailable(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(sockets)
}

fn bind_one(reservation: Reservation, address: IpAddr) -> Result<OwnedFd, Error> {
    let Reservation { protocol, port, .. } = reservation;
    // Try without `SO_REUSEADDR` first, so that two reservations conflict. Then retry with `SO_REUSEADDR`, which
    // succeeds if only closed connections still occupy the port. The retry still fails for a listener or another
    // reservation.
    let bound = match try_bind(protocol, address, port, false) {
        Err(Errno::EADDRINUSE) if protocol == Protocol::Tcp => try_bind(protocol, address, port, true),
        other => other,
    };

    bound.map_err(|errno| match errno {
        Errno::EADDRINUSE => Error::PortInUse { port, protocol, address, owner: String::new() },
        Errno::EMFILE => Error::TooManyPorts { port, protocol, limit: nofile_limit() },
        _ => match privileged_port_remedy(port, &errno.into()) {
            Some(remedy) => Error::PrivilegedPort { port, protocol, remedy },
            None => Error::PortBind { port, protocol, address, source: errno.into() },
        },
    })
}

/// Returns the cause and the remedy if binding `port` failed because the host reserves it for root.
pub fn privileged_port_remedy(port: u16, error: &std::io::Error) -> Option<String> {
    error.raw_os_error().filter(|errno| *errno == libc::EACCES)?;
    let first: u16 = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").ok()?.trim().parse().ok()?;
    (port < first).then(|| {
        format!(
            "only root may use ports below {first}; choose a higher port, or run `echo net.ipv4.ip_unprivileged_port_start={port} | sudo tee /etc/sysctl.d/50-orca-ports.conf && sudo sysctl --system`"
        )
    })
}

/// Returns whether a bind failed because the host does not support the address family or lacks the address.
pub(super) fn is_family_unavailable(error: &Error) -> bool {
    let Error::PortBind { source, .. } = error else { return false };
    matches!(source.raw_os_error(), Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL))
}

/// Returns this process's limit on open files.
pub(super) fn nofile_limit() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft limit on open files to the hard limit. Child processes would inherit it.
pub(super) fn raise_nofile_limit() {
    let resource = rustix::process::Resource::Nofile;
    let limit = rustix::process::getrlimit(resource);
    // Any process may raise its soft limit up to the hard limit.
    let _ = rustix::process::setrlimit(resource, rustix::process::Rlimit { current: limit.maximum, ..limit });
}

/// Checks that `address` can be bound right now, by binding and closing a socket.
///
/// # Errors
/// Returns the bind error, or [`std::io::ErrorKind::Unsupported`] if the kernel reports that it does not support the
/// protocol.
pub fn can_bind(protocol: Protocol, address: SocketAddr) -> std::io::Result<()> {
    match try_bind(protocol, address.ip(), address.port(), false) {
        Ok(_) => Ok(()),
        Err(Errno::EPROTONOSUPPORT | Errno::ESOCKTNOSUPPORT) => Err(std::io::ErrorKind::Unsupported.into()),
        Err(errno) => Err(errno.into()),
    }
}

fn try_bind(protocol: Protocol, address: IpAddr, port: u16, reuse: bool) -> Result<OwnedFd, Errno> {
    let (kind, number) = match protocol {
        Protocol::Tcp => (SockType::Stream, None),
        Protocol::Udp => (SockType::Datagram, None),
        Protocol::Sctp => (SockType::Stream, Some(SockProtocol::Sctp)),
    };

    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let fd = socket(family, kind, SockFlag::SOCK_CLOEXEC, number)?;
    if address.is_ipv6() {
        setsockopt(&fd, sockopt::Ipv6V6Only, &true)?;
    }

    setsockopt(&fd, sockopt::ReuseAddr, &reuse)?;
    bind(fd.as_raw_fd(), &SockaddrStorage::from(SocketAddr::new(address, port)))?;
    Ok(fd)
}

/// Returns `" by PROGRAM (pid N)"` for the process that uses a port, or an empty string if `/proc` does not show it.
fn owner(protocol: Protocol, port: u16) -> String {
    let wanted: Vec<u64> = bound_sockets(protocol).iter().filter(|it| it.port == port).map(|it| it.inode).collect();

    let Ok(processes) = fs::read_dir("/proc") else { return String::new() };
    for process in processes.flatten().take(100_000) {
        let name = process.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        if open_sockets(pid).any(|inode| wanted.contains(&inode)) {
            let program = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return format!(" by {} (pid {pid})", program.trim());
        }
    }
    String::new()
}

/// A socket that listens, or for UDP has no peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerSocket {
    pub protocol: Protocol,
    pub port: u16,
    pub inode: u64,
}

/// Lists the host's server sockets on all addresses, except those of netd. Returns `None` if netd cannot be inspected.
pub fn host_servers(netd_pid: u32) -> Option<BTreeSet<ServerSocket>> {
    // These come first, because netd may be closing a socket. It always has its control socket.
    let own: BTreeSet<u64> = open_sockets(netd_pid).collect();
    if own.is_empty() {
        return None;
    }

    let mut servers = BTreeSet::new();
    for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
        let others = bound_sockets(protocol).into_iter().filter(|it| it.is_server && !own.contains(&it.inode));
        servers.extend(others.map(|it| ServerSocket { protocol, port: it.port, inode: it.inode }));
    }
    Some(servers)
}

/// Returns the inodes of the sockets that a process has open.
fn open_sockets(pid: u32) -> impl Iterator<Item = u64> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors.filter_map(|entry| {
        let target = fs::read_link(entry.path()).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse::<u64>().ok()
    })
}

struct BoundSocket {
    port: u16,
    inode: u64,
    is_server: bool,
}

fn bound_sockets(protocol: Protocol) -> Vec<BoundSocket> {
    let suffixes: &[&str] = if protocol == Protocol::Sctp { &["/eps"] } else { &["", "6"] };
    let mut sockets = Vec::new();
    for suffix in suffixes {
        let table = fs::read_to_string(format!("/proc/self/net/{protocol}{suffix}")).unwrap_or_default();
        sockets.extend(table.lines().filter_map(|line| parse_socket(protocol, line)));
    }
    sockets
}

/// Parses a line of `/proc/net/tcp` or a similar file (see `proc_net_tcp` in the kernel documentation). State 10 is
/// listening, and state 7 is unconnected.
fn parse_socket(protocol: Protocol, line: &str) -> Option<BoundSocket> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let local_port = || u16::from_str_radix(columns.get(1)?.rsplit_once(':')?.1, 16).ok();
    let (port, inode, server_state) = match protocol {
        Protocol::Tcp => (local_port()?, columns.get(9)?, "0A"),
        Protocol::Udp => (local_port()?, columns.get(9)?, "07"),
        Protocol::Sctp => (columns.get(5)?.parse::<u16>().ok()?, columns.get(7)?, "10"),
    };
    Some(BoundSocket { port, inode: inode.parse().ok()?, is_server: *columns.get(3)? == server_state })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reservation(protocol: Protocol, port: u16) -> Reservation {
        Reservation { protocol, port, host_ip: Some(Ipv4Addr::LOCALHOST.into()) }
    }

    #[test]
    fn port_in_use_error_names_the_process_using_the_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let message = reserve(reservation(Protocol::Tcp, port)).unwrap_err().to_string();
        assert!(message.contains(&format!("port {port}/tcp")), "{message}");
        assert!(message.contains(&format!("(pid {})", std::process::id())), "{message}");
    }

    #[test]
    fn outgoing_connections_are_not_servers() {
        for (protocol, state, is_server) in [
            (Protocol::Tcp, "0A", true),
            (Protocol::Tcp, "01", false),
            (Protocol::Udp, "07", true),
            (Protocol::Udp, "01", false),
        ] {
            let line = format!("0: 0100007F:1538 00000000:0000 {state} 0:0 00:0 0 1000 0 77 1");
            let socket = parse_socket(protocol, &line).unwrap();
            assert_eq!((socket.port, socket.inode, socket.is_server), (5432, 77, is_server));
        }
    }

    #[test]
    fn reservation_blocks_other_reservations_and_listeners() {
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            // Another process on this machine may take the port between probing and reserving it.
            let free = || {
                let probe = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
                probe.local_addr().unwrap().port()
            };
            let tried = std::iter::repeat_with(free).take(20);
            let (port, sockets) =
                tried.filter_map(|port| Some((port, reserve(reservation(protocol, port)).ok()?))).next().unwrap();
            assert!(matches!(reserve(reservation(protocol, port)), Err(Error::PortInUse { .. })), "{protocol}");

            if protocol == Protocol::Tcp {
                assert!(std::net::TcpListener::bind(("127.0.0.1", port)).is_err());
                let refused = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap_err();
                assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
            }

            drop(sockets);
            let again = || {
                std::thread::sleep(std::time::Duration::from_millis(20));
                reserve(reservation(protocol, port)).is_ok()
            };
            assert!(std::iter::repeat_with(again).take(100).any(|free| free), "{port}/{protocol}");
        }
    }
}
