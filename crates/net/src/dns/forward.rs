//! Forwards DNS queries to upstream servers.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use hickory_proto::op::{Header, MessageType, Query, ResponseCode};
use hickory_proto::serialize::binary::BinDecodable;
use rustix::net::netdevice::name_to_index;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::timeout;

use super::message::HEADER_LEN;
use super::reply::Transport;
use super::upstream_socket::SocketOpener;
use crate::resolve::Upstream;

/// Timeout after which the next upstream server is tried. With three servers, a response or failure still arrives
/// within a stub resolver's 10 s timeout (two attempts of 5 s).
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the last upstream server, as in Docker.
const FINAL_TIMEOUT: Duration = Duration::from_secs(4);
/// Length in bytes of the message ID at the start of a DNS message.
pub(super) const ID_LEN: usize = 2;

/// Queries the upstream servers in order, over the transport that the client used. Moves on to the next server after an
/// error, a timeout, SERVFAIL or REFUSED. `netns` is the path of the client's network namespace.
///
/// Returns the last response received, or `None` if no server responds. The response has a random message ID, which the
/// caller must replace with the client's.
pub(super) async fn query_upstream(
    opener: &SocketOpener,
    netns: &Path,
    servers: &[Upstream],
    query: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let mut last = None;
    for (index, &Upstream { address: server, ref zone, from_host }) in servers.iter().enumerate() {
        // Use an unpredictable ID and a new source port for each query, so that an attacker must guess both to forge a
        // response.
        let id = (RandomState::new().hash_one(query) as u16).to_be_bytes();
        let mut altered = query.to_vec();
        altered.get_mut(..ID_LEN)?.copy_from_slice(&id);

        let exchange = async {
            let socket = opener.open((!from_host).then_some(netns), server, transport).await?;
            let server = with_zone(server, zone.as_deref(), &socket)?;
            match transport {
                Transport::Udp => query_udp(socket, server, &altered).await,
                Transport::Tcp => query_tcp(socket, server, &altered).await,
            }
        };

        let limit = if index + 1 == servers.len() { FINAL_TIMEOUT } else { FAILOVER_TIMEOUT };
        match timeout(limit, exchange).await {
            Ok(Ok(response)) if is_failure(&response) => last = Some(response),
            Ok(Ok(response)) => return Some(response),
            Ok(Err(error)) => tracing::debug!(%server, %error, "failed to query an upstream DNS server"),
            Err(_) => tracing::debug!(%server, "upstream DNS server timed out"),
        }
    }
    last
}

/// Sets the scope ID of `server` to the interface that `zone` names in the network namespace of `socket`.
fn with_zone(mut server: SocketAddr, zone: Option<&str>, socket: &OwnedFd) -> io::Result<SocketAddr> {
    if let (SocketAddr::V6(server), Some(zone)) = (&mut server, zone) {
        server.set_scope_id(zone.parse().or_else(|_| name_to_index(socket, zone))?);
    }
    Ok(server)
}

/// Returns whether the response code is SERVFAIL or REFUSED.
fn is_failure(response: &[u8]) -> bool {
    Header::from_bytes(response)
        .is_ok_and(|header| matches!(header.response_code, ResponseCode::ServFail | ResponseCode::Refused))
}

async fn query_udp(socket: OwnedFd, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::from_std(socket.into())?;
    socket.connect(server).await?;
    socket.send(query).await?;

    // Allocate the maximum size, because the client may have advertised any UDP payload size.
    let mut response = Vec::with_capacity(u16::MAX.into());
    // Skip responses that do not match the query. The caller's timeout bounds this loop.
    loop {
        socket.recv_buf(&mut response).await?;
        if is_response_to(&response, query) {
            return Ok(response);
        }
        response.clear();
    }
}

async fn query_tcp(socket: OwnedFd, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpSocket::from_std_stream(socket.into()).connect(server).await?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], query].concat()).await?;
    let length = stream.read_u16().await?;
    let mut response = vec![0; length.into()];
    stream.read_exact(&mut response).await?;
    if !is_response_to(&response, query) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "DNS response does not match the query"));
    }
    Ok(response)
}

/// Returns whether `response` has the ID of `query` and repeats its question section. A response without a question
/// section also matches, because some error responses omit it.
fn is_response_to(response: &[u8], query: &[u8]) -> bool {
    let Ok(header) = Header::from_bytes(response) else { return false };
    if !query.starts_with(&header.id.to_be_bytes()) || header.message_type != MessageType::Response {
        return false;
    }

    // Names are compared without regard to case.
    let question = |message: &[u8]| Query::from_bytes(message.get(HEADER_LEN..)?).ok();
    header.counts.queries == 0 || question(response).is_some_and(|repeated| Some(repeated) == question(query))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a DNS server that responds to one query with `code`, followed by `padding` zero bytes.
    fn server(code: ResponseCode, padding: usize) -> Upstream {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        std::thread::spawn(move || {
            let mut message = [0; 512];
            let (length, from) = socket.recv_from(&mut message).unwrap();
            (message[2], message[3]) = (0x81, code.low());
            socket.send_to(&[&message[..length], &vec![0; padding]].concat(), from).unwrap();
        });
        Upstream { address, zone: None, from_host: true }
    }

    #[test]
    fn next_upstream_is_tried_after_servfail_or_refused() {
        let query = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x03web\0\0\x01\0\x01";
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let opener = SocketOpener::default();
        let forward = |servers: &[Upstream]| {
            runtime.block_on(query_upstream(&opener, Path::new("/"), servers, query, Transport::Udp))
        };
        let response_code = |codes: &[ResponseCode]| {
            let servers: Vec<Upstream> = codes.iter().map(|code| server(*code, 0)).collect();
            forward(&servers).map(|response| response[3])
        };
        assert_eq!(
            response_code(&[ResponseCode::Refused, ResponseCode::ServFail, ResponseCode::NoError]),
            Some(ResponseCode::NoError.low())
        );
        assert_eq!(
            response_code(&[ResponseCode::NXDomain, ResponseCode::NoError]),
            Some(ResponseCode::NXDomain.low()),
            "NXDOMAIN is a final response"
        );
        assert_eq!(
            response_code(&[ResponseCode::ServFail, ResponseCode::Refused]),
            Some(ResponseCode::Refused.low()),
            "the last response is returned if all servers fail"
        );

        let long = forward(&[server(ResponseCode::NoError, 9_000)]);
        assert_eq!(long.unwrap().len(), query.len() + 9_000);
    }
}
