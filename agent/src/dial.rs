//! Connects to a TCP port inside a network namespace, for port forwarding.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use net::netlink::netns;
use tokio::net::{TcpSocket, TcpStream};

use crate::Result;
use crate::offload::blocking;

/// How long a server may take to accept a connection on one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Connects to the first address that accepts: loopback, and then `addresses`. `None` selects the host's namespace.
/// If no address accepts, the inner result has the error of the first.
///
/// # Errors
/// Fails if the namespace cannot be entered.
pub async fn connect(namespace: Option<PathBuf>, addresses: &[IpAddr], port: u16) -> Result<io::Result<TcpStream>> {
    let first = dial(namespace.clone(), SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)).await?;
    if first.is_ok() {
        return Ok(first);
    }

    for address in [Ipv6Addr::LOCALHOST.into()].iter().chain(addresses) {
        if let Ok(stream) = dial(namespace.clone(), SocketAddr::new(*address, port)).await? {
            return Ok(Ok(stream));
        }
    }
    Ok(first)
}

async fn dial(namespace: Option<PathBuf>, address: SocketAddr) -> Result<io::Result<TcpStream>> {
    let open = move || if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    let socket = match namespace {
        Some(path) => blocking("opening a socket", move || Ok(netns::within(&path, || Ok(open()))?)).await?,
        None => open(),
    };

    let connect = async { tokio::time::timeout(CONNECT_TIMEOUT, socket?.connect(address)).await? };
    Ok(connect.await)
}
