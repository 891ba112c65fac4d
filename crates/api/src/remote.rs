//! The connection to a daemon on another machine, over TCP with mutual TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint as Target, Uri};

use crate::Error;
use crate::client::{CONNECTION_WINDOW, FRAME_MAX, STREAM_WINDOW};
use crate::identity::MANAGER_NAME;
use crate::tls::{ALPN_H2, ALPN_RAFT, ALPN_VOLUME, Identity, explain};

pub use rustls::ClientConfig;

/// The timeout for connecting and completing the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The connect and keepalive timeout between managers.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay between connection attempts to successive addresses.
const STAGGER: Duration = Duration::from_millis(250);
/// The maximum number of handshake retries when the server closes the connection, which it does to shed load.
const HANDSHAKE_RETRIES: u32 = 30;
/// The delay before each handshake retry.
const HANDSHAKE_RETRY_DELAY: Duration = Duration::from_millis(10);
/// The idle time after which an HTTP/2 keepalive ping is sent.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// The start of the reason for a connection attempt that has timed out.
const NO_RESPONSE: &str = "no response within";

/// Adds advice to the `message` of a connection attempt that has timed out. Use it only for an address that the user
/// gave: one that has worked before is more likely to be down than blocked.
pub fn with_port_advice(message: &str) -> String {
    if message.contains(NO_RESPONSE) {
        format!("{message}: check that the machine is up, and that the port is correct and open in the firewall")
    } else {
        message.to_owned()
    }
}

/// Connects to the first of `addresses` that responds, and verifies that the daemon's certificate is valid for `name`.
///
/// # Errors
/// Returns [`Error::Remote`] if no daemon is listening or either side's certificate is rejected.
pub async fn connect(name: &str, addresses: Vec<SocketAddr>, identity: &Identity) -> Result<Channel, Error> {
    let connected = connect_as(name, name, addresses, Arc::new(identity.client()?), CONNECT_TIMEOUT).await;
    connected.map_err(|error| match error {
        Error::Remote { address, reason } => Error::Remote { address, reason: with_port_advice(&reason) },
        other => other,
    })
}

/// Connects to a manager at `address`. Its certificate must come from the CA that `config` trusts, but need not name
/// the address.
///
/// # Errors
/// Returns [`Error::Remote`] if the connection or the handshake fails.
pub async fn connect_manager(
    address: SocketAddr,
    config: Arc<ClientConfig>,
    timeout: Duration,
) -> Result<Channel, Error> {
    connect_as(&address.to_string(), MANAGER_NAME, vec![address], config, timeout).await
}

/// Returns whether a node answers at `address` with a certificate for `name`, from the CA that `config` trusts.
pub async fn is_answering(address: SocketAddr, name: &str, config: Arc<ClientConfig>, timeout: Duration) -> bool {
    connect_as(name, name, vec![address], config, timeout).await.is_ok()
}

/// Returns a channel for Raft messages to the manager at `address`. It connects on first use and reconnects after
/// failures, each time with the latest `config`.
pub fn raft_channel(address: SocketAddr, config: watch::Receiver<Option<Arc<ClientConfig>>>) -> Channel {
    let connector = tower::service_fn(move |_: Uri| {
        let config = config.borrow().clone();
        async move {
            let config = config.ok_or_else(|| io::Error::other("this node has no certificate yet"))?;
            let mut config = Arc::unwrap_or_clone(config);
            config.alpn_protocols = vec![ALPN_RAFT.to_vec()];
            let server = ServerName::try_from(MANAGER_NAME).map_err(io::Error::other)?;
            let stream = dial(&[address], &Arc::new(config), &server, MANAGER_TIMEOUT).await?;
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    });

    let target = Target::from_static("http://orca.manager")
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME_MAX)
        .http2_keep_alive_interval(MANAGER_TIMEOUT)
        .keep_alive_timeout(MANAGER_TIMEOUT);
    target.connect_with_connector_lazy(connector)
}

/// The time between two probes of a connection for volumes.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Makes the reads and writes on a TCP socket fail if the other node stops responding. A read timeout would not do,
/// because that node may wait for its disk for a long time.
///
/// # Errors
/// Fails if the socket does not take the options.
pub fn detect_silence(socket: impl std::os::fd::AsFd) -> io::Result<()> {
    use rustix::net::sockopt;
    #[cfg(target_os = "linux")]
    const SILENCE_TIMEOUT_MS: u32 = 20_000;

    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(&socket, PROBE_INTERVAL)?;
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(&socket, SILENCE_TIMEOUT_MS)?;
    Ok(())
}

/// Connects to the cluster port of `node` to copy volumes. Reads and writes fail if the node stops responding.
///
/// # Errors
/// Fails if the node is unreachable, or if either side's certificate is rejected.
pub async fn connect_for_volumes(
    address: SocketAddr,
    node: model::NodeId,
    identity: &Identity,
) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
    let mut config = identity.client_for_node(node).map_err(io::Error::other)?;
    config.alpn_protocols = vec![ALPN_VOLUME.to_vec()];
    let connect = async {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        detect_silence(&stream)?;
        TlsConnector::from(Arc::new(config)).connect(ServerName::from(address.ip()), stream).await
    };
    tokio::time::timeout(2 * PROBE_INTERVAL, connect).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

async fn connect_as(
    display_name: &str,
    name: &str,
    addresses: Vec<SocketAddr>,
    config: Arc<ClientConfig>,
    timeout: Duration,
) -> Result<Channel, Error> {
    let failed = |reason: String| Error::Remote { address: display_name.to_owned(), reason };
    let server = ServerName::try_from(name.to_owned()).map_err(|_| failed("invalid hostname".into()))?;
    // Make the first connection here to get a specific error, then pass it to the channel.
    let first = dial(&addresses, &config, &server, timeout).await.map_err(|error| failed(explain(&error)))?;
    let mut first = Some(first);
    let connector = tower::service_fn(move |_: Uri| {
        let ready = first.take();
        let addresses = addresses.clone();
        let config = config.clone();
        let server = server.clone();
        async move {
            let stream = match ready {
                Some(stream) => stream,
                None => dial(&addresses, &config, &server, timeout).await?,
            };
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    });

    let target = Target::from_static("http://orca.remote")
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME_MAX)
        .http2_keep_alive_interval(if timeout < CONNECT_TIMEOUT { timeout } else { KEEP_ALIVE })
        .keep_alive_timeout(timeout)
        .keep_alive_while_idle(true);
    target.connect_with_connector(connector).await.map_err(|source| failed(crate::error::root_cause(&source)))
}

/// Connects to the addresses with staggered starts and returns the first connection that succeeds (Happy Eyeballs, RFC
/// 8305). An unreachable address does not block the others.
async fn connect_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut attempts = tokio::task::JoinSet::new();
    for (address, index) in addresses.iter().copied().zip(0..) {
        attempts.spawn(async move {
            tokio::time::sleep(STAGGER * index).await;
            TcpStream::connect(address).await
        });
    }

    let mut last = io::Error::new(io::ErrorKind::NotFound, "the hostname has no addresses");
    while let Some(tried) = attempts.join_next().await {
        match tried.map_err(io::Error::other).and_then(|connected| connected) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn dial(
    addresses: &[SocketAddr],
    config: &Arc<ClientConfig>,
    server: &ServerName<'static>,
    timeout: Duration,
) -> io::Result<PeekedStream> {
    let dialled = retry_evicted(|| async {
        let stream = connect_any(addresses).await?;
        stream.set_nodelay(true)?;
        let mut stream = TlsConnector::from(config.clone()).connect(server.clone(), stream).await?;

        // A server that does not speak HTTP/2 would wait for a request while this client waits for its first byte.
        if !matches!(stream.get_ref().1.alpn_protocol(), Some(ALPN_H2 | ALPN_RAFT)) {
            let reason =
                "the server is not an Orca daemon: start one on that host with `orca daemon -H tcp://… --tlsverify`";
            return Err(io::Error::other(reason));
        }

        // In TLS 1.3, the daemon verifies the client certificate after the client has finished the handshake. The first
        // byte of the daemon's unsolicited HTTP/2 SETTINGS frame shows that it accepted the certificate.
        let first = stream.read_u8().await?;
        Ok(PeekedStream { first: Some(first), stream })
    });

    let timed_out = |_| {
        let reason = format!("{NO_RESPONSE} {:.1} s", timeout.as_secs_f32());
        Err(io::Error::new(io::ErrorKind::TimedOut, reason))
    };
    tokio::time::timeout(timeout, dialled).await.unwrap_or_else(timed_out)
}

/// Retries `attempt` as long as the server closes the connection without a TLS alert, up to [`HANDSHAKE_RETRIES`]
/// times. During a connection flood any attempt may be evicted, so the retries are quick and do not wait for the
/// caller's backoff.
async fn retry_evicted<T, F: Future<Output = io::Result<T>>>(attempt: impl Fn() -> F) -> io::Result<T> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    for _ in 0..HANDSHAKE_RETRIES {
        match attempt().await {
            Err(error) if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) => {}
            result => return result,
        }
        tokio::time::sleep(HANDSHAKE_RETRY_DELAY).await;
    }
    attempt().await
}

/// A TLS stream whose first byte was already read and is replayed on the next read.
struct PeekedStream {
    first: Option<u8>,
    stream: TlsStream<TcpStream>,
}

impl AsyncRead for PeekedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        // Replace the message of rustls, which refers to its manual.
        Pin::new(&mut self.stream).poll_read(cx, buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "the daemon closed the connection"),
            _ => error,
        })
    }
}

impl AsyncWrite for PeekedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_closed_connections_are_retried_up_to_the_limit() {
        for (kind, expected) in [(io::ErrorKind::UnexpectedEof, HANDSHAKE_RETRIES + 1), (io::ErrorKind::InvalidData, 1)]
        {
            let attempts = std::cell::Cell::new(0);
            let result = retry_evicted(|| {
                attempts.set(attempts.get() + 1);
                std::future::ready(Err::<(), _>(kind.into()))
            });
            assert_eq!(result.await.unwrap_err().kind(), kind);
            assert_eq!(attempts.get(), expected);
        }
    }

    #[tokio::test]
    async fn unreachable_address_does_not_block_others() {
        // A listener with a full accept queue does not respond, so further connections hang.
        let full = tokio::net::TcpSocket::new_v4().unwrap();
        full.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = full.listen(1).unwrap();
        let stuck = full.local_addr().unwrap();
        let mut waiting = Vec::new();
        while let Ok(stream) = tokio::time::timeout(Duration::from_millis(300), TcpStream::connect(stuck)).await {
            waiting.push(stream.unwrap());
        }

        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let open = listener.local_addr().unwrap();
        let reached = tokio::time::timeout(Duration::from_secs(20), connect_any(&[stuck, open])).await;
        assert_eq!(reached.unwrap().unwrap().peer_addr().unwrap(), open);

        let closed = SocketAddr::from(([127, 0, 0, 1], 1));
        assert_eq!(connect_any(&[closed]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert!(connect_any(&[]).await.is_err());
    }
}
