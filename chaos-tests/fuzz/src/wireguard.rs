//! Fuzzes the WireGuard mesh with datagrams from unauthenticated senders, decrypted packets from peers, and offloaded
//! packets from containers.

use std::net::Ipv6Addr;

use boringtun::noise::Tunn;
use boringtun::x25519::{PublicKey, StaticSecret};
use net::mesh::packet::gso::split;
use net::mesh::packet::probe::Probe;
use net::mesh::packet::{Coalescer, MAX_PACKET_LEN, PADDING, VNET_HEADER_LEN, addresses, ethernet, vxlan};
use net::peers::ConntrackZone;

const MTU: usize = 1420;
const PEER: Ipv6Addr = Ipv6Addr::new(0xfd6f, 0, 0, 0, 0, 0, 0, 1);
const LOCAL: Ipv6Addr = Ipv6Addr::new(0xfd6f, 0, 0, 0, 0, 0, 0, 2);

/// Splits `data` into packets, each preceded by its big-endian 16-bit length, and passes each one through the three
/// input paths: UDP socket, peer and TUN device.
pub fn run(data: &[u8]) {
    let mut packets = Vec::new();
    let mut rest = data;
    while let Some((length, after)) = rest.split_first_chunk() {
        let (packet, after) = after.split_at(usize::from(u16::from_be_bytes(*length)).min(after.len()));
        packets.push(packet);
        rest = after;
    }

    packets.iter().for_each(|packet| from_unauthenticated(packet));
    from_peer(&packets);
    for packet in packets {
        // The receiving node coalesces the segments that the sender produced. This also provides packets with valid
        // checksums.
        let segments = from_device(packet);
        from_peer(&segments.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
}

fn from_unauthenticated(datagram: &[u8]) {
    // Creating a tunnel is slow, and the parser rejects most inputs.
    if Tunn::parse_incoming_packet(datagram).is_ok() {
        let peer = PublicKey::from([9; 32]);
        let mut tunnel = Tunn::new(StaticSecret::from([1; 32]), peer, None, None, 0, None);
        let _ = tunnel.decapsulate(Some(PEER.into()), datagram, &mut vec![0; MAX_PACKET_LEN]);
    }
}

/// Processes a batch of decrypted packets up to the point where they would be written to the TUN device.
fn from_peer(packets: &[&[u8]]) {
    let buffer = packets.concat();
    let mut coalescer = Coalescer::new(true);
    let mut start = 0;
    for packet in packets {
        let _ = addresses(packet);
        match vxlan::udp_payload(packet, PEER, LOCAL) {
            Some(datagram) => match vxlan::inner_packet(&packet[datagram.clone()]) {
                Some(inner) => {
                    coalescer.push(&buffer, start + datagram.start + inner.start..start + datagram.start + inner.end)
                }
                None => drop(Probe::decode(&packet[datagram])),
            },
            None => coalescer.push(&buffer, start..start + packet.len()),
        }
        start += packet.len();
    }

    coalescer.finish(&buffer, |head, parts| {
        let length = head.len() + parts.iter().map(|part| buffer[part.clone()].len()).sum::<usize>();
        assert!(length <= VNET_HEADER_LEN + MAX_PACKET_LEN, "a coalesced packet of {length} bytes");
        let _ = ethernet::add_ethernet(&head[..VNET_HEADER_LEN], 0x45, ConntrackZone::NONE);
    });
}

/// Segments a packet that starts with a `virtio_net_hdr`, and returns the first 64 segments.
fn from_device(packet: &[u8]) -> Vec<Vec<u8>> {
    let _ = ethernet::strip_ethernet(&mut packet.to_vec(), packet.len());
    let mut buffer = [packet, &[0; PADDING]].concat();
    let mut segments = Vec::new();
    let _ = split(&mut buffer, packet.len(), 0, |segment| {
        if segments.len() < 64 {
            segments.push(segment.to_vec());
        }
    });
    let _ = split(&mut [packet, &[0; PADDING]].concat(), packet.len(), MTU, |_| {});
    segments
}
