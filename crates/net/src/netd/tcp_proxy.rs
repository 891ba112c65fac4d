//! Userland proxy for connections to published ports that nftables cannot forward to a container. These are connections
//! to ::1, which the kernel does not route elsewhere, and connections to other IPv6 addresses when the container has
//! only IPv4. [`super::udp_proxy`] is the UDP counterpart.
//!
//! The socket that reserves the port listens, and this process copies the data. The client's address is lost, as with
//! `docker-proxy`. All other traffic is translated in the kernel and never reaches this module.
//!
//! With a private node namespace, this module carries all connections, and keeps the client's address.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use model::Protocol;
use nix::sys::socket::{Backlog, Shutdown, listen, setsockopt, shutdown, sockopt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::backends::Backends;
use super::port_limit::PortLimit;
use super::protocol::{ProxiedPort, Reservation};
use super::sources::SourceLimits;
use super::{ports, udp_proxy};
use crate::Error;
use crate::dns::Transport;

/// Maximum number of concurrent proxied connections and UDP flows per node. Each takes about 20 KiB.
const MAX_CONNECTIONS: u64 = 16_384;
/// One port may use at most `1 / PORT_SHARE_DIVISOR` of the node's limit, so that a saturated port does not starve the
/// others.
const PORT_SHARE_DIVISOR: usize = 4;
/// Timeout for connecting to a container.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The node-wide limit on proxied connections and UDP flows.
#[derive(Debug, Clone)]
pub(super) struct ConnectionLimit {
    free: Arc<Semaphore>,
    size: u32,
    sources: SourceLimits,
}

impl ConnectionLimit {
    /// Creates a connection limit from the open file limit `files`. Connections take two descriptors each and may use
    /// half of `files`. The rest is left for DNS and reserved ports.
    fn from_file_limit(files: u64) -> Self {
        let size = (files / 4).clamp(PORT_SHARE_DIVISOR as u64, MAX_CONNECTIONS) as u32;
        Self { free: Arc::new(Semaphore::new(size as usize)), size, sources: SourceLimits::new(size as usize) }
    }

    /// Creates the limit for one port. The port's connections also count against this node-wide limit.
    fn for_port(&self, port: u16) -> PortLimit {
        let port_free = Arc::new(Semaphore::new(self.size as usize / PORT_SHARE_DIVISOR));
        PortLimit {
            port,
            port_free,
            node_free: Arc::clone(&self.free),
            sources: self.sources.clone(),
            last_warning: None,
        }
    }

    /// Waits until all proxied connections have closed.
    pub(super) async fn drained(&self) {
        // This cannot fail, because the semaphore is never closed.
        let _ = self.free.acquire_many(self.size).await;
    }
}

impl Default for ConnectionLimit {
    fn default() -> Self {
        Self::from_file_limit(ports::nofile_limit())
    }
}

/// A running TCP or UDP proxy on a reserved socket.
#[derive(Debug)]
pub(super) struct Proxy {
    backends: Backends,
    socket: Arc<OwnedFd>,
    task: JoinHandle<()>,
    /// Whether the socket is listening and has not been handed over to a successor.
    is_listening: bool,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
        if self.is_listening {
            // The socket stays bound but refuses connections again.
            let _ = shutdown(self.socket.as_raw_fd(), Shutdown::Both);
            // Otherwise another process could bind the port now that the socket no longer listens.
            let _ = setsockopt(&self.socket, sockopt::ReuseAddr, &false);
        }
    }
}

/// Returns whether `socket` is an IPv6 socket.
pub(super) fn is_ipv6(socket: &OwnedFd) -> bool {
    nix::sys::socket::getsockname::<nix::sys::socket::SockaddrStorage>(socket.as_raw_fd())
        .is_ok_and(|address| address.as_sockaddr_in6().is_some())
}

impl Proxy {
    /// Starts proxying on a reserved socket.
    pub(super) fn start(
        reservation: Reservation,
        socket: Arc<OwnedFd>,
        backends: Backends,
        node_limit: &ConnectionLimit,
    ) -> Result<Self, Error> {
        let failed = |step| move |source| Error::Socket { step, source };
        let duplicate = socket.try_clone().map_err(failed("duplicate the socket of a published port"))?;
        let is_listening = reservation.protocol != Protocol::Udp;
        let task = if is_listening {
            // Accepted connections inherit this option. Without it, the port could not be published again while one of
            // them is in TIME_WAIT.
            let result = setsockopt(&socket, sockopt::ReuseAddr, &true);
            result.map_err(|errno| failed("configure the socket of a published port")(errno.into()))?;
            listen(&socket, Backlog::MAXCONN).map_err(|errno| failed("listen on a published port")(errno.into()))?;
            let listener = TcpListener::from(duplicate);
            listener.set_nonblocking(true).map_err(failed("configure the socket of a published port"))?;
            let listener = tokio::net::TcpListener::from_std(listener).map_err(failed("listen on a published port"))?;
            tokio::spawn(accept(reservation, listener, backends.clone(), node_limit.for_port(reservation.port)))
        } else {
            let result = if is_ipv6(&socket) {
                setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)
            } else {
                setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)
            };
            result.map_err(|errno| failed("configure the socket of a published port")(errno.into()))?;
            let datagrams = UdpSocket::from(duplicate);
            datagrams.set_nonblocking(true).map_err(failed("configure the socket of a published port"))?;
            let datagrams =
                tokio::net::UdpSocket::from_std(datagrams).map_err(failed("receive on a published port"))?;

            tokio::spawn(udp_proxy::serve(
                reservation.port,
                datagrams,
                backends.clone(),
                node_limit.for_port(reservation.port),
            ))
        };
        Ok(Self { backends, socket, task, is_listening })
    }

    /// Replaces the backends for new connections.
    pub(super) fn set_backends(&self, port: ProxiedPort) {
        self.backends.set(port);
    }

    /// Marks the socket as handed over to a successor, so that dropping this proxy does not shut it down.
    pub(super) const fn hand_over(&mut self) {
        self.is_listening = false;
    }
}

async fn accept(reservation: Reservation, listener: tokio::net::TcpListener, backends: Backends, mut limit: PortLimit) {
    for round in (0..=usize::MAX).cycle() {
        let (client, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(port = reservation.port, %error, "failed to accept a connection on a published port");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };

        let (Some(backend), Some(permits)) = (backends.choose(from.ip(), round), limit.try_acquire(from.ip())) else {
            reset(client);
            continue;
        };
        let backends = backends.clone();
        tokio::spawn(async move {
            let _place = permits;
            if let Err(error) = proxy_connection(client, connect(&backends, from.ip(), backend)).await {
                tracing::debug!(%backend, %error, "proxied TCP connection failed");
            }
        });
    }
}

async fn connect(backends: &Backends, client: IpAddr, backend: SocketAddr) -> io::Result<TcpStream> {
    let socket = backends.socket(client, backend, Transport::Tcp).await?;
    // A container can be removed without closing its connections.
    setsockopt(&socket, sockopt::KeepAlive, &true)?;
    TcpSocket::from_std_stream(socket.into()).connect(backend).await
}

async fn proxy_connection(
    mut client: TcpStream,
    server: impl Future<Output = io::Result<TcpStream>>,
) -> io::Result<()> {
    let connected = timeout(CONNECT_TIMEOUT, server).await;
    let mut server = match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(server) => server,
        Err(error) => {
            reset(client);
            return Err(error);
        }
    };
    // Enable TCP keepalive, so that the connection stops counting against the limit if the client's host disappears.
    let _ = (client.set_nodelay(true), server.set_nodelay(true), setsockopt(&client, sockopt::KeepAlive, &true));
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// Closes a connection with a reset, which a client cannot mistake for an empty response.
fn reset(client: TcpStream) {
    let _ = setsockopt(&client, sockopt::Linger, &libc::linger { l_onoff: 1, l_linger: 0 });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_cannot_exhaust_port_or_node_limit() {
        let node_limit = ConnectionLimit::from_file_limit(256);
        let mut port = node_limit.for_port(80);
        let mut other_port = node_limit.for_port(81);
        let [flooder, client] = ["2001:db8::1", "2001:db8::2"].map(|address| address.parse().unwrap());
        let held: Vec<_> = std::iter::from_fn(|| port.try_acquire(flooder)).collect();
        assert_eq!(held.len(), 4);
        assert!(other_port.try_acquire(flooder).is_none());
        assert!(port.try_acquire(client).is_some());
    }

    #[test]
    fn saturated_port_does_not_block_other_ports() {
        let node_limit = ConnectionLimit::from_file_limit(64);
        let local = IpAddr::from(std::net::Ipv6Addr::LOCALHOST);
        let mut full = node_limit.for_port(80);
        let mut other = node_limit.for_port(81);
        let held: Vec<_> = std::iter::from_fn(|| full.try_acquire(local)).collect();
        assert_eq!((held.len(), full.last_warning.is_some()), (4, true));
        assert!(other.try_acquire(local).is_some());

        drop(held);
        assert!(full.try_acquire(local).is_some());
        let mut ports = [0, 1, 2, 3, 4].map(|port| node_limit.for_port(port));
        let all: Vec<_> =
            ports.iter_mut().flat_map(|port| std::iter::from_fn(move || port.try_acquire(local))).collect();
        assert_eq!(all.len(), 16, "half of the file limit, at two descriptors per connection");
        assert_eq!(ConnectionLimit::from_file_limit(u64::MAX).size, 16_384);
    }
}
