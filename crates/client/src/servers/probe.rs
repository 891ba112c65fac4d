//! `orca probe`: tests the cluster's ports on a server that has no daemon yet.
//!
//! It reads and writes lines of JSON. The first request says what to listen on, and each later one what to connect to.
//! A listener answers with its token, because an address such as 172.17.0.1 leads to another machine on each server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures::StreamExt;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

/// How long to hold the ports for a client that has disappeared without closing its connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
const RESEND_INTERVAL: Duration = Duration::from_millis(250);
const CONCURRENT_TESTS: usize = 256;

/// The addresses of a server.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Addresses {
    pub local: Vec<IpAddr>,
    /// The source address of the default route.
    pub default: Option<IpAddr>,
}

/// The ports of a probe, and its answer on both.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Listener {
    pub tcp: u16,
    pub udp: u16,
    pub token: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Test {
    Probe(IpAddr, Listener),
    /// The TCP port of a running node. WireGuard does not answer strangers, so its port cannot be tested.
    Node(SocketAddr),
}

/// The source address of a successful test, or the port that failed and why.
pub(super) type Outcome = Result<IpAddr, String>;

/// Answers requests until the input ends.
///
/// # Errors
/// Fails if a port is in use, or a request is invalid.
pub async fn serve(
    addresses: &Addresses,
    input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut lines = BufReader::new(input).lines();
    let Some(first) = lines.next_line().await? else { return Ok(()) };
    if let Some(listener) = serde_json::from_str::<Option<Listener>>(&first)? {
        listen(listener).await?;
    }

    let mut reply = serde_json::to_string(addresses)?;
    loop {
        output.write_all(format!("{reply}\n").as_bytes()).await?;
        output.flush().await?;

        let Some(line) = timeout(IDLE_TIMEOUT, lines.next_line()).await?? else { return Ok(()) };
        let (limit, tests): (Duration, Vec<Test>) = serde_json::from_str(&line)?;
        let running = futures::stream::iter(tests).map(|test| run(test, limit)).buffered(CONCURRENT_TESTS);
        let outcomes = tokio::select! {
            outcomes = running.collect::<Vec<Outcome>>() => outcomes,
            _ = lines.next_line() => return Ok(()),
        };
        reply = serde_json::to_string(&outcomes)?;
    }
}

/// Starts to answer on both ports, and returns the ports that were bound.
async fn listen(Listener { tcp, udp, token }: Listener) -> io::Result<Listener> {
    // The first address serves both families, unless IPv6 is disabled.
    let any = |port: u16| [SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), (Ipv4Addr::UNSPECIFIED, port).into()];
    let in_use = |port: String, error: io::Error| {
        io::Error::other(format!("port {port}: {error}; stop the program that uses it, such as Docker Swarm"))
    };
    let streams = TcpListener::bind(&any(tcp)[..]).await.map_err(|error| in_use(format!("{tcp}/tcp"), error))?;
    let datagrams = UdpSocket::bind(&any(udp)[..]).await.map_err(|error| in_use(format!("{udp}/udp"), error))?;
    let bound = Listener { tcp: streams.local_addr()?.port(), udp: datagrams.local_addr()?.port(), token };

    let token = bound.token.clone().into_bytes();
    tokio::spawn(async move {
        let mut received = vec![0; token.len()];
        loop {
            tokio::select! {
                Ok((mut stream, _)) = streams.accept() => {
                    let _ = stream.write_all(&token).await;
                }
                Ok((length, peer)) = datagrams.recv_from(&mut received) => {
                    if received[..length] == token[..] {
                        let _ = datagrams.send_to(&token, peer).await;
                    }
                }
                else => break,
            }
        }
    });
    Ok(bound)
}

async fn run(test: Test, limit: Duration) -> Outcome {
    let (address, udp, token) = match test {
        Test::Probe(ip, Listener { tcp, udp, token }) => (SocketAddr::new(ip, tcp), Some(udp), token),
        Test::Node(address) => (address, None, String::new()),
    };

    let source = within(limit, connect(address, &token)).await.map_err(|error| format!("{address}/tcp ({error})"))?;
    if let Some(port) = udp {
        let address = SocketAddr::new(address.ip(), port);
        within(limit, echo(source, address, &token)).await.map_err(|error| format!("{address}/udp ({error})"))?;
    }
    Ok(source)
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(io::Error::other("no answer")))
}

async fn connect(address: SocketAddr, token: &str) -> io::Result<IpAddr> {
    let mut stream = TcpStream::connect(address).await?;
    let mut answer = vec![0; token.len()];
    if stream.read_exact(&mut answer).await.is_err() || answer != token.as_bytes() {
        return Err(io::Error::other("another machine answered"));
    }
    Ok(stream.local_addr()?.ip())
}

async fn echo(source: IpAddr, address: SocketAddr, token: &str) -> io::Result<()> {
    let socket = UdpSocket::bind(SocketAddr::new(source, 0)).await?;
    let mut answer = vec![0; token.len()];
    while answer != token.as_bytes() {
        socket.send_to(token.as_bytes(), address).await?;
        let _ = timeout(RESEND_INTERVAL, socket.recv_from(&mut answer)).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_expected_listener_passes() {
        let ip = IpAddr::from(Ipv4Addr::LOCALHOST);
        let listener = listen(Listener { tcp: 0, udp: 0, token: "one".into() }).await.unwrap();
        assert_eq!(run(Test::Probe(ip, listener.clone()), IDLE_TIMEOUT).await, Ok(ip));
        assert_eq!(run(Test::Node(SocketAddr::new(ip, listener.tcp)), IDLE_TIMEOUT).await, Ok(ip));

        let other = Listener { token: "two".into(), ..listener };
        assert!(run(Test::Probe(ip, other.clone()), IDLE_TIMEOUT).await.unwrap_err().contains("another machine"));
        assert!(listen(other).await.unwrap_err().to_string().contains("/tcp"));
    }
}
