//! Encapsulates traffic from external clients of published ports in VXLAN (RFC 7348), for forwarding between the tunnel
//! addresses of two nodes.
//!
//! The tunnel accepts only packets whose source address belongs to the sending peer, and no peer owns a client's
//! address. Client packets are therefore wrapped in an outer packet, in the same format that the kernel's VXLAN
//! interfaces use.

use std::net::Ipv6Addr;
use std::ops::Range;

use super::{PADDING, UDP, big_endian};

/// The standard VXLAN UDP port.
pub const PORT: u16 = 4789;
/// The 24-bit VXLAN network identifier.
const VNI: u32 = 0x6f_7263;
const IPV6_HEADER_LEN: usize = 40;
/// Combined length in bytes of the VXLAN header and the inner Ethernet header.
const ENCAP_LEN: usize = 8 + super::ethernet::ETHERNET_HEADER_LEN;

/// Encapsulates a client packet in IPv6, UDP and VXLAN, replacing the contents of `buffer`. The result is padded with
/// zeros to a multiple of 16 bytes.
pub fn wrap(packet: &[u8], from: Ipv6Addr, to: Ipv6Addr, buffer: &mut Vec<u8>) {
    write_outer_headers(ENCAP_LEN + packet.len(), from, to, buffer);
    append_vxlan(packet, buffer);
    buffer.resize(buffer.len().next_multiple_of(PADDING), 0);
}

/// Builds an IPv6 UDP packet between the tunnel addresses of two nodes, with `datagram` as its payload. Replaces the
/// contents of `buffer`.
pub fn build_udp_packet(datagram: &[u8], from: Ipv6Addr, to: Ipv6Addr, buffer: &mut Vec<u8>) {
    write_outer_headers(datagram.len(), from, to, buffer);
    buffer.extend(datagram);
}

/// Replaces the contents of `buffer` with the IPv6 and UDP headers for a payload of `length` bytes.
fn write_outer_headers(length: usize, from: Ipv6Addr, to: Ipv6Addr, buffer: &mut Vec<u8>) {
    let udp_length = (8 + length) as u16;
    buffer.clear();
    buffer.extend([0x60, 0, 0, 0]);
    buffer.extend(udp_length.to_be_bytes());
    buffer.extend([UDP, 64]);
    buffer.extend(from.octets());
    buffer.extend(to.octets());
    buffer.extend(PORT.to_be_bytes());
    buffer.extend(PORT.to_be_bytes());
    buffer.extend(udp_length.to_be_bytes());

    // The tunnel already authenticates every packet, so the UDP checksum is left at zero (RFC 6935).
    buffer.extend([0, 0]);
}

/// Appends a VXLAN header, an Ethernet header and the client packet to `buffer`.
pub fn append_vxlan(packet: &[u8], buffer: &mut Vec<u8>) {
    let is_ipv6 = packet.first().is_some_and(|first| first >> 4 == 6);
    buffer.extend([8, 0, 0, 0]);
    buffer.extend((VNI << 8).to_be_bytes());
    buffer.extend(super::ethernet::ethernet_header(crate::peers::ConntrackZone::NONE, is_ipv6));
    buffer.extend(packet);
}

/// Returns the range of the client's IP packet in a VXLAN datagram, or `None` if the datagram is invalid.
pub fn inner_packet(datagram: &[u8]) -> Option<Range<usize>> {
    let is_ours = datagram.first() == Some(&8) && datagram.get(4..7) == VNI.to_be_bytes().get(1..);
    let inner = datagram.get(ENCAP_LEN..).filter(|_| is_ours)?;
    let length = match (inner.first()? >> 4, big_endian(datagram, ENCAP_LEN - 2)?) {
        (4, 0x0800) => usize::from(big_endian(inner, 2)?),
        (6, 0x86dd) => 40 + usize::from(big_endian(inner, 4)?),
        _ => return None,
    };
    (20..=inner.len()).contains(&length).then_some(ENCAP_LEN..ENCAP_LEN + length)
}

/// Returns the range of the UDP payload, or `None` if `packet` is not a UDP packet from `from` to `to` on the VXLAN
/// port.
///
/// The source port must also be [`PORT`], which only netd can use. The address alone is not enough: with kernel
/// WireGuard, any user on a node can send from the node's tunnel address (moby CVE-2026-92542).
pub fn udp_payload(packet: &[u8], from: Ipv6Addr, to: Ipv6Addr) -> Option<Range<usize>> {
    let is_between = packet.first()? >> 4 == 6
        && packet.get(6) == Some(&UDP)
        && packet.get(8..24) == Some(&from.octets()[..])
        && packet.get(24..40) == Some(&to.octets()[..])
        && big_endian(packet, IPV6_HEADER_LEN)? == PORT
        && big_endian(packet, IPV6_HEADER_LEN + 2)? == PORT;
    (is_between && packet.len() >= IPV6_HEADER_LEN + 8).then_some(IPV6_HEADER_LEN + 8..packet.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LOCAL: Ipv6Addr = Ipv6Addr::new(0xfd6f, 0, 0, 0, 0, 0, 0, 1);
    const REMOTE: Ipv6Addr = Ipv6Addr::new(0xfd6f, 0, 0, 0, 0, 0, 0, 2);

    fn unwrap(packet: &[u8], from: Ipv6Addr, to: Ipv6Addr) -> Option<Range<usize>> {
        let datagram = udp_payload(packet, from, to)?;
        let range = inner_packet(&packet[datagram.clone()])?;
        Some(datagram.start + range.start..datagram.start + range.end)
    }

    fn packet(length: u16) -> Vec<u8> {
        let mut packet = vec![7; usize::from(length)];
        packet[0] = 0x45;
        packet[2..4].copy_from_slice(&length.to_be_bytes());
        packet
    }

    #[test]
    fn vxlan_from_another_source_port_is_rejected() {
        let mut buffer = Vec::new();
        wrap(&packet(40), LOCAL, REMOTE, &mut buffer);
        assert!(unwrap(&buffer, LOCAL, REMOTE).is_some());
        buffer[IPV6_HEADER_LEN..IPV6_HEADER_LEN + 2].copy_from_slice(&40_000_u16.to_be_bytes());
        assert_eq!(unwrap(&buffer, LOCAL, REMOTE), None);
    }

    proptest! {
        #[test]
        fn vxlan_encapsulation_round_trips(length in 20u16..3000) {
            let (packet, mut buffer) = (packet(length), Vec::new());
            wrap(&packet, LOCAL, REMOTE, &mut buffer);
            prop_assert_eq!(buffer.len() % 16, 0);
            prop_assert_eq!(unwrap(&buffer, LOCAL, REMOTE).map(|range| buffer[range].to_vec()), Some(packet));
            prop_assert_eq!(unwrap(&buffer, REMOTE, LOCAL), None);
            prop_assert_eq!(buffer.len().abs_diff(crate::peers::INGRESS_OVERHEAD as usize + usize::from(length)) / 16, 0);
        }

        #[test]
        fn corrupted_vxlan_never_yields_out_of_bounds_range(length in 20u16..200, cut in 0usize..300, at in 0usize..100, bits: u8) {
            let mut buffer = Vec::new();
            wrap(&packet(length), LOCAL, REMOTE, &mut buffer);
            buffer.truncate(cut);
            if let Some(byte) = buffer.get_mut(at) {
                *byte ^= bits;
            }
            if let Some(range) = unwrap(&buffer, LOCAL, REMOTE) {
                prop_assert!(range.end <= buffer.len() && range.len() >= 20);
            }
        }
    }
}
