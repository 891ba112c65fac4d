//! Resets the clients of TCP connections whose conntrack entries were deleted.
//!
//! A client that is waiting for a response sends nothing, so it would never notice that the connection is gone. Orca
//! sends the client a SYN-ACK, which makes it reply with a challenge ACK that has its current sequence numbers (RFC
//! 5961, section 4.2). That ACK is routed as a new flow, either to a host that does not know the connection or to no
//! backend, and the reply is a valid RST. Conntrack passes the SYN-ACK unchanged and creates no entry for it.

use std::net::{SocketAddr, UdpSocket};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

use super::expression::protocol_number;
use crate::mesh::packet::checksum;
use crate::netlink::message::octets;

/// Sends a SYN-ACK to the client of each `(client, server)` pair, with the server's address as the source. If the
/// SYN-ACK is lost, the client's next packet triggers the reset instead.
pub(super) fn send(connections: &[(SocketAddr, SocketAddr)]) {
    let Some((client, _)) = connections.first() else { return };
    let domain = if client.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    // With `IPPROTO_RAW`, the caller supplies the IP header (raw(7)).
    let socket = match socket(domain, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Raw) {
        Ok(socket) => UdpSocket::from(socket),
        Err(error) => {
            return tracing::debug!(%error, "failed to open a raw socket to reset the clients of stale connections");
        }
    };

    for (client, server) in connections {
        if let Err(error) = socket.send_to(&syn_ack(*server, *client), SocketAddr::new(client.ip(), 0)) {
            tracing::debug!(%client, %error, "failed to reset the client of a stale connection");
        }
    }
}

/// Builds a SYN-ACK packet. The sequence numbers do not matter.
fn syn_ack(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    const FLAGS: u8 = 2 | 16;
    let protocol = protocol_number(model::Protocol::Tcp);
    let mut segment = [0; 20];
    segment[..2].copy_from_slice(&from.port().to_be_bytes());
    segment[2..4].copy_from_slice(&to.port().to_be_bytes());
    segment[12..14].copy_from_slice(&[5 << 4, FLAGS]); // header length: five 32-bit words
    let addresses = [octets(from.ip()), octets(to.ip())].concat();
    let sum = checksum::sum(&segment, checksum::pseudo_header(&addresses, protocol, segment.len()));
    segment[16..18].copy_from_slice(&checksum::finish(sum, false));

    let header: &[u8] = match from {
        // The kernel fills in the length and the checksum.
        SocketAddr::V4(_) => &[0x45, 0, 0, 0, 0, 0, 0, 0, 64, protocol, 0, 0],
        SocketAddr::V6(_) => &[0x60, 0, 0, 0, 0, segment.len() as u8, protocol, 64],
    };
    [header, &addresses, &segment].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syn_ack_has_valid_headers_and_checksum() {
        for (from, to, header) in [("10.1.0.2:80", "10.1.0.5:40000", 20), ("[fd00::2]:80", "[fd00::5]:40000", 40)] {
            let packet = syn_ack(from.parse().unwrap(), to.parse().unwrap());
            assert_eq!(packet.len(), header + 20);
            let addresses = &packet[header - if header == 20 { 8 } else { 32 }..header];
            let segment = &packet[header..];
            // A sum that includes a valid checksum folds to all ones.
            let sum = checksum::sum(segment, checksum::pseudo_header(addresses, 6, segment.len()));
            assert_eq!(checksum::fold(sum), 0xffff);
            assert_eq!((&segment[..4], segment[13]), (&[0, 80, 0x9c, 0x40][..], 0x12));
        }
    }
}
