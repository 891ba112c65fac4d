//! The proxy's listening sockets. The agent keeps copies, so connections queue while a proxy is replaced.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use model::proxy::ProxyPorts;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with, sockopt};

/// The open listeners, by port.
#[derive(Default)]
pub struct Listeners(BTreeMap<u16, TcpListener>);

impl Listeners {
    /// Keeps a descriptor that a proxy returned, if it is a TCP listener on all addresses.
    pub fn adopt(&mut self, socket: OwnedFd) {
        let listener = TcpListener::from(socket);
        if is_listening(&listener)
            && sockopt::socket_protocol(&listener) == Ok(Some(ipproto::TCP))
            && let Ok(address) = listener.local_addr()
            && address.ip().is_unspecified()
        {
            self.0.insert(address.port(), listener);
        }
    }

    /// Opens the missing listeners and closes those on other ports. Returns whether any was opened or closed, and a
    /// message for each port that is unavailable. The `reserved` ports are left to the containers with these names.
    pub fn update(&mut self, ports: ProxyPorts, reserved: &BTreeMap<u16, String>) -> (bool, Vec<String>) {
        let ports = [ports.http, ports.https];
        let before = self.0.len();
        self.0.retain(|port, listener| ports.contains(port) && !reserved.contains_key(port) && is_listening(listener));
        let mut has_changed = self.0.len() != before;
        let mut errors = Vec::new();
        for port in ports {
            if let Some(container) = reserved.get(&port) {
                errors.push(format!("cannot listen on port {port}: container {container} publishes it"));
                continue;
            }

            let Entry::Vacant(entry) = self.0.entry(port) else { continue };
            match listen(port) {
                Ok(listener) => {
                    entry.insert(listener);
                    has_changed = true;
                }
                Err(error) => errors.push(listen_error(port, &error)),
            }
        }
        (has_changed, errors)
    }

    pub fn ports(&self) -> Vec<u16> {
        self.0.keys().copied().collect()
    }

    pub fn sockets(&self) -> Vec<BorrowedFd<'_>> {
        self.0.values().map(AsFd::as_fd).collect()
    }
}

fn is_listening(listener: &TcpListener) -> bool {
    sockopt::socket_acceptconn(listener) == Ok(true)
}

/// Binds `port` of all IPv4 addresses and, if the kernel has IPv6, all IPv6 addresses. Until the socket listens, it
/// does not keep the proxy from using the port.
pub fn bind(port: u16) -> io::Result<OwnedFd> {
    let open = |family| socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let (socket, address) = match open(AddressFamily::INET6) {
        Err(Errno::AFNOSUPPORT) => (open(AddressFamily::INET)?, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        socket => (socket?, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
    };
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(&socket, &SocketAddr::new(address, port))?;
    Ok(socket)
}

fn listen(port: u16) -> io::Result<TcpListener> {
    let socket = bind(port)?;
    // The kernel limits the backlog to `net.core.somaxconn`.
    rustix::net::listen(&socket, i32::MAX)?;
    Ok(socket.into())
}

/// Describes a failure to bind `port` or to listen on it.
pub fn listen_error(port: u16, error: &io::Error) -> String {
    if let Some(remedy) = net::netd::privileged_port_remedy(port, error) {
        return format!("cannot listen on port {port}: {remedy}");
    }

    match error.kind() {
        io::ErrorKind::AddrInUse => format!("cannot listen on port {port}: the port is already in use"),
        _ => format!("cannot listen on port {port}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn testing_a_port_detects_a_listener_but_does_not_block_one() {
        let probe = TcpListener::from(bind(0).unwrap());
        let port = probe.local_addr().unwrap().port();

        let _listener = listen(port).unwrap();
        assert_eq!(bind(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn only_tcp_listeners_on_all_addresses_are_adopted() {
        let mut listeners = Listeners::default();
        let valid = listen(0).unwrap();
        let port = valid.local_addr().unwrap().port();
        listeners.adopt(valid.into());
        listeners.adopt(tempfile::tempfile().unwrap().into());
        listeners.adopt(TcpListener::bind("127.0.0.1:0").unwrap().into());
        listeners.adopt(std::net::UdpSocket::bind("0.0.0.0:0").unwrap().into());
        assert_eq!(listeners.ports(), [port]);
    }
}
