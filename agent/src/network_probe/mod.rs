//! HTTP, TCP and gRPC probes, which connect from inside a container's network namespace.
//!
//! Their results are public, so they quote nothing of a request or a response except its status.

mod grpc;
#[cfg(test)]
mod tests;
mod tls;
mod web;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt;
use model::ProbeTest;
use net::dns::{SocketOpener, Transport};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio_util::io::{ReaderStream, StreamReader};

use crate::health::INCONCLUSIVE;
use crate::offload::blocking;

/// The most bytes that a probe reads from one connection, whatever the protocol makes of them.
pub const READ_MAX_BYTES: u64 = 64 * 1024;
const CHUNK_BYTES: usize = 4096;
/// The pause before each chunk beyond [`READ_MAX_BYTES`].
const CHUNK_DELAY: Duration = Duration::from_millis(1);

/// Why a probe has not passed.
#[derive(Debug)]
enum Failure {
    Container(String),
    /// The node could not run the probe, for example because it is out of file descriptors.
    Node(String),
}

fn failed(error: impl ToString) -> Failure {
    Failure::Container(error.to_string())
}

fn not_run(error: impl ToString) -> Failure {
    Failure::Node(error.to_string())
}

/// The network of a running container.
pub struct Target<'a> {
    pub sockets: &'a SocketOpener,
    /// The container's network namespace, or `None` for the host's.
    pub namespace: Option<PathBuf>,
    /// The addresses that the container may have, besides loopback.
    pub addresses: Vec<IpAddr>,
    /// Whether its runtime may have taken the addresses from the namespace, as gVisor does.
    pub has_own_stack: bool,
    /// The namespace of the node's bridges, or `None` for the host's.
    pub node_namespace: Option<PathBuf>,
    /// The most bytes that are read from one HTTP connection.
    pub read_limit: u64,
}

impl Target<'_> {
    /// Runs a network test, and returns its exit code and output.
    pub async fn probe(&self, test: &ProbeTest, timeout: Duration) -> (i32, String) {
        match tokio::time::timeout(timeout, self.run(test)).await {
            Ok(Ok(output)) => (0, output),
            Ok(Err(Failure::Container(output))) => (1, output),
            Ok(Err(Failure::Node(error))) => (INCONCLUSIVE, format!("the node could not run it: {error}")),
            Err(_) => (-1, format!("no response within {timeout:?}")),
        }
    }

    async fn run(&self, test: &ProbeTest) -> Result<String, Failure> {
        match test {
            ProbeTest::Http(probe) => web::check(self, probe).await,
            ProbeTest::Tcp(port) => self.connect(None, *port).await.map(|_| format!("port {port} is open")),
            ProbeTest::Grpc(probe) => grpc::check(self.connect(None, probe.port).await?, &probe.service).await,
            ProbeTest::Command(_) => Err(not_run("a command is not a network test")),
        }
    }

    /// Connects to the `only` address, or else to the first of the container's that accepts, starting with loopback.
    async fn connect(&self, only: Option<IpAddr>, port: u16) -> Result<TcpStream, Failure> {
        let first = SocketAddr::new(only.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)), port);
        let error = match self.connect_inside(first).await? {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };

        let others = if only.is_some() { Vec::new() } else { self.other_addresses().await? };
        for address in others {
            if let Ok(stream) = self.connect_inside(SocketAddr::new(address, port)).await? {
                return Ok(stream);
            }
        }

        if self.has_own_stack
            && let Some(address) = self.addresses.first().map(|first| SocketAddr::new(*first, port))
        {
            let socket = self.open(self.node_namespace.as_deref(), address).await.map_err(not_run)?;
            return socket.connect(address).await.map_err(|error| unreachable_port(port, &error));
        }
        Err(unreachable_port(port, &error))
    }

    /// Connects to `address` from that same address. The kernel therefore refuses one outside the namespace.
    async fn connect_inside(&self, address: SocketAddr) -> Result<io::Result<TcpStream>, Failure> {
        let socket = match self.open(self.namespace.as_deref(), address).await {
            Err(error) if error.raw_os_error() == Some(libc::EAFNOSUPPORT) => return Ok(Err(error)),
            opened => opened.map_err(not_run)?,
        };

        Ok(match socket.bind(SocketAddr::new(address.ip(), 0)) {
            Ok(()) => socket.connect(address).await,
            Err(error) => Err(error),
        })
    }

    async fn open(&self, namespace: Option<&Path>, address: SocketAddr) -> io::Result<TcpSocket> {
        let socket = self.sockets.open(namespace, address, Transport::Tcp).await?;
        Ok(TcpSocket::from_std_stream(socket.into()))
    }

    async fn other_addresses(&self) -> Result<Vec<IpAddr>, Failure> {
        let mut addresses = match self.namespace {
            Some(_) => self.addresses.clone(),
            None => blocking("listing the host's addresses", host_addresses).await.map_err(not_run)?,
        };
        addresses.push(Ipv6Addr::LOCALHOST.into());
        Ok(addresses)
    }
}

/// Returns the host's addresses, except those of the loopback interface, where Orca keeps some for its own use.
fn host_addresses() -> crate::Result<Vec<IpAddr>> {
    let reserved = net::netlink::device_addresses("lo")?.unwrap_or_default();
    let is_link_local = |address: &IpAddr| matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
    Ok(net::netlink::local_addresses()?.into_iter().filter(|it| !reserved.contains(it) && !is_link_local(it)).collect())
}

fn unreachable_port(port: u16, error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => failed("its host is not an address of the container"),
        kind => failed(format!("port {port}: {kind}")),
    }
}

/// Returns a stream that ends after `limit` bytes.
fn bounded(stream: TcpStream, limit: u64) -> impl AsyncRead + AsyncWrite + Unpin + Send + 'static {
    // Without this option, a probe is only slower.
    let _ = stream.set_nodelay(true);
    let (reader, writer) = stream.into_split();
    tokio::io::join(throttled(reader.take(limit)), writer)
}

/// Slows down a long response. Otherwise, parsing endless `100 Continue` replies would occupy the daemon's threads.
fn throttled(reader: impl AsyncRead + Send + 'static) -> impl AsyncRead + Unpin + Send + 'static {
    let mut total = 0;
    let chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES).then(move |chunk| {
        total += chunk.as_ref().map_or(0, |bytes| bytes.len() as u64);
        async move {
            if total > READ_MAX_BYTES {
                tokio::time::sleep(CHUNK_DELAY).await;
            }
            chunk
        }
    });
    StreamReader::new(chunks.boxed())
}
