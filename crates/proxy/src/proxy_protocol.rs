//! The header that carries a client's address between nodes: version 2 of the PROXY protocol.
//!
//! Only one form is used: TCP over IPv6, without extensions. IPv4 addresses are mapped.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use tokio::io::{AsyncRead, AsyncReadExt};

/// The signature, the version and command, the protocol, and the length of the rest.
const PREFIX: [u8; 16] = *b"\r\n\r\n\0\r\nQUIT\n\x21\x21\0\x24";

/// Returns the header for a connection from `client` to `server`.
pub fn header(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let mut header = PREFIX.to_vec();
    for end in [client, server] {
        header.extend(match end.ip() {
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        });
    }

    header.extend(client.port().to_be_bytes());
    header.extend(server.port().to_be_bytes());
    header
}

/// Reads exactly one header, and returns the client's address.
pub async fn read_client(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<IpAddr> {
    if stream.read_u128().await?.to_be_bytes() != PREFIX {
        return Err(io::ErrorKind::InvalidData.into());
    }

    let client = Ipv6Addr::from_bits(stream.read_u128().await?);
    let mut server_and_ports = [0; 20];
    stream.read_exact(&mut server_and_ports).await?;
    Ok(client.to_canonical())
}
