//! Reserves published ports by binding sockets to them, so that no other process can use them.
//!
//! nftables translates packets for a published port before they reach a socket, but it does not reserve the port. If no
//! translation applies, the bound TCP socket is not listening, so clients get a reset. The IPv6 socket may also be used
//! by the userland proxy ([`super::tcp_proxy`]).

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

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
        _ => Error::PortBind { port, protocol, address, source: errno.into() },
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
    let inodes: Vec<String> = ["", "6"]
        .into_iter()
        .filter_map(|family| fs::read_to_string(format!("/proc/self/net/{protocol}{family}")).ok())
        .flat_map(|table| inodes(&table, port))
        .collect();

    let wanted: Vec<String> = inodes.iter().map(|inode| format!("socket:[{inode}]")).collect();
    let Ok(processes) = fs::read_dir("/proc") else { return String::new() };
    for process in processes.flatten().take(100_000) {
        let name = process.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        if has_socket_open(&process.path(), &wanted) {
            let program = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return format!(" by {} (pid {pid})", program.trim());
        }
    }
    String::new()
}

fn has_socket_open(process: &Path, sockets: &[String]) -> bool {
    let Ok(descriptors) = fs::read_dir(process.join("fd")) else { return false };
    let mut targets = descriptors.flatten().filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.any(|target| target.to_str().is_some_and(|target| sockets.iter().any(|socket| socket == target)))
}

/// Returns the inodes of the sockets bound to `port`, from the contents of `/proc/net/tcp` or a similar file. The
/// second column is the local address and the tenth is the inode (see `proc_net_tcp` in the kernel documentation).
fn inodes(table: &str, port: u16) -> Vec<String> {
    let inode = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let (_, hex) = columns.get(1)?.rsplit_once(':')?;
        let inode = *columns.get(9)?;
        (u16::from_str_radix(hex, 16) == Ok(port) && inode != "0").then(|| inode.to_owned())
    };
    table.lines().skip(1).filter_map(inode).collect()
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
