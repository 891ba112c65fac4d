//! The setup of TCP connections to clients and to tasks.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpBindAddressNoPort;
use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::net::{TcpSocket, TcpStream};

use crate::balancer::Backend;
use crate::rejection::Rejection;

/// Runs hyper's HTTP/2 tasks on the current thread.
#[derive(Clone, Copy)]
pub struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}

/// Disables Nagle's algorithm and enables keepalive, which ends a silent stream whose peer has vanished.
pub fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(90))?;
    Ok(sockopt::set_tcp_keepintvl(stream, Duration::from_secs(10))?)
}

/// Sets the options of a connection to a task. Keepalive ends it after 30 seconds, even if no manager is reachable.
pub fn set_task_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(15))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(3))?;
    Ok(sockopt::set_tcp_keepcnt(stream, 5)?)
}

/// Connects to a port of the backend's task.
pub async fn connect(backend: &Backend, port: u16) -> io::Result<TcpStream> {
    connect_from(backend.source, &backend.device, SocketAddr::new(backend.address.ip(), port)).await
}

/// Connects to `address`. With a `source`, the connection goes through `device` to the node that `source` selects.
pub async fn connect_from(source: Option<Ipv4Addr>, device: &str, address: SocketAddr) -> io::Result<TcpStream> {
    let Some(source) = source else { return TcpStream::connect(address).await };

    let socket = TcpSocket::new_v4()?;
    socket.bind_device(Some(device.as_bytes()))?;
    // Otherwise, all tasks of one node would share one range of source ports.
    setsockopt(&socket, IpBindAddressNoPort, &true)?;
    socket.bind((source, 0).into())?;
    socket.connect(address).await
}

/// Separates a lack of resources on this node from a failure of the task.
pub fn classify(error: io::Error) -> Rejection {
    match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS | Errno::ADDRNOTAVAIL) => Rejection::Overloaded,
        _ => Rejection::Unreachable,
    }
}
