//! The PROXY protocol, with which a load balancer or another node names the client of a connection.
//!
//! Versions 1 and 2 are read. Nodes send version 2, with IPv4 addresses mapped to IPv6. The caller sets the timeout.
//! Specification: <https://www.haproxy.org/download/2.6/doc/proxy-protocol.txt>.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const TEXT_SIGNATURE: &[u8] = b"PROXY ";
const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest line of version 1.
const TEXT_MAX: usize = 107;
/// The most bytes of addresses and extensions in version 2.
const BINARY_MAX: usize = 4096;
/// The pause before an incomplete header is examined again. A socket with unread bytes is always ready.
const PEEK_PAUSE: Duration = Duration::from_millis(50);

// The version with the command, and the address family with the transport.
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;
const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;

/// The type, from the range for applications, and the size of the one extension that nodes send.
const TRAILER: [u8; 3] = [0xe0, 0, 4];

/// The two ends of a client's connection.
#[derive(Clone, Copy)]
pub struct Ends {
    pub client: SocketAddr,
    pub server: SocketAddr,
}

/// What a header says about a connection.
pub struct Header {
    pub ends: Ends,
    /// The length of the text that a node sends after the header. A balancer may use that extension for other things.
    pub trailer_bytes: usize,
}

/// Returns the header for a connection from `client` to `server`, and the `trailer`, which may exceed a header's size.
pub fn header(Ends { client, server }: Ends, trailer: &str) -> Vec<u8> {
    let mut header = [BINARY_SIGNATURE, &[PROXY, TCP6, 0, 43]].concat();
    for end in [client, server] {
        header.extend(match end.ip() {
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        });
    }

    header.extend(client.port().to_be_bytes());
    header.extend(server.port().to_be_bytes());
    header.extend(TRAILER);
    header.extend(u32::try_from(trailer.len()).unwrap_or(u32::MAX).to_be_bytes());
    header.extend(trailer.as_bytes());
    header
}

/// Reads at most one header, and nothing after it. Returns `None` if there is no header, or if it names no client, as
/// in a health check.
pub async fn read(stream: &mut TcpStream) -> io::Result<Option<Header>> {
    let mut buffer = [0; TEXT_MAX];
    loop {
        let length = stream.peek(&mut buffer).await?;
        let start = &buffer[..length];
        let may_be = |signature: &[u8]| start.starts_with(signature) || signature.starts_with(start);

        if start.starts_with(BINARY_SIGNATURE) {
            return read_binary(stream).await;
        }
        if start.is_empty() || ![TEXT_SIGNATURE, BINARY_SIGNATURE].into_iter().any(may_be) {
            return Ok(None);
        }

        if start.starts_with(TEXT_SIGNATURE)
            && let Some(end) = start.windows(2).position(|pair| pair == b"\r\n")
        {
            stream.read_exact(&mut buffer[..end + 2]).await?;
            let ends = parse_text(&String::from_utf8_lossy(&buffer[..end]))?;
            return Ok(ends.map(|ends| Header { ends, trailer_bytes: 0 }));
        }
        if length == TEXT_MAX {
            return Err(invalid());
        }
        tokio::time::sleep(PEEK_PAUSE).await;
    }
}

fn parse_text(line: &str) -> io::Result<Option<Ends>> {
    let end = |address: &str, port: &str| {
        address.parse::<IpAddr>().ok().zip(port.parse::<u16>().ok()).map(SocketAddr::from).ok_or_else(invalid)
    };

    let words: Vec<&str> = line.split(' ').collect();
    match words[..] {
        [_, "UNKNOWN", ..] => Ok(None),
        [_, "TCP4" | "TCP6", client, server, client_port, server_port] => {
            Ok(Some(Ends { client: end(client, client_port)?, server: end(server, server_port)? }))
        }
        _ => Err(invalid()),
    }
}

async fn read_binary(stream: &mut TcpStream) -> io::Result<Option<Header>> {
    let [.., command, protocol, high, low] = stream.read_u128().await?.to_be_bytes();
    let length = usize::from(u16::from_be_bytes([high, low]));
    if length > BINARY_MAX {
        return Err(invalid());
    }

    let mut rest = vec![0; length];
    stream.read_exact(&mut rest).await?;

    match (command, protocol) {
        (PROXY, TCP4) => parse_binary::<4>(&rest).map(Some).ok_or_else(invalid),
        (PROXY, TCP6) => parse_binary::<16>(&rest).map(Some).ok_or_else(invalid),
        (LOCAL | PROXY, _) => Ok(None),
        _ => Err(invalid()),
    }
}

/// Parses two addresses of `N` bytes and their ports, and ignores any extension (TLV) but that of nodes.
fn parse_binary<const N: usize>(bytes: &[u8]) -> Option<Header>
where
    [u8; N]: Into<IpAddr>,
{
    let (&client, rest) = bytes.split_first_chunk::<N>()?;
    let (&server, rest) = rest.split_first_chunk::<N>()?;
    let (&client_port, rest) = rest.split_first_chunk::<2>()?;
    let (&server_port, extensions) = rest.split_first_chunk::<2>()?;

    let ends = Ends {
        client: SocketAddr::new(client.into(), u16::from_be_bytes(client_port)),
        server: SocketAddr::new(server.into(), u16::from_be_bytes(server_port)),
    };
    let length = extensions.strip_prefix(&TRAILER).and_then(<[u8]>::first_chunk);
    Some(Header { ends, trailer_bytes: length.map_or(0, |length| u32::from_be_bytes(*length) as usize) })
}

fn invalid() -> io::Error {
    io::ErrorKind::InvalidData.into()
}
