//! Ethernet framing for packets on the ingress TAP interface.

use super::{NEEDS_CHECKSUM, Offload, VNET_HEADER_LEN};
use crate::peers::{ConntrackZone, LOCAL_MAC};

/// Length of an Ethernet header in bytes.
pub const ETHERNET_HEADER_LEN: usize = 14;
const IPV4: [u8; 2] = [0x08, 0x00];
const IPV6: [u8; 2] = [0x86, 0xdd];

/// Removes the Ethernet header from the frame in the first `length` bytes of `buffer`, which start with a virtio
/// header. Afterwards the virtio header and the IP packet start at offset [`ETHERNET_HEADER_LEN`].
///
/// Returns the conntrack zone of the destination node, or `None` if the frame is not an IP packet for another node.
pub fn strip_ethernet(buffer: &mut [u8], length: usize) -> Option<ConntrackZone> {
    let head = *buffer.get(..length)?.first_chunk::<{ VNET_HEADER_LEN + ETHERNET_HEADER_LEN }>()?;
    let mut offload = Offload::read(&head)?;
    let to = head.get(VNET_HEADER_LEN..VNET_HEADER_LEN + 6)?;
    let kind = head.get(VNET_HEADER_LEN + 12..)?;
    let zone = ConntrackZone::from_mac(to.try_into().ok()?)?;
    if kind != IPV4 && kind != IPV6 {
        return None;
    }

    offload.header_length = offload.header_length.saturating_sub(ETHERNET_HEADER_LEN as u16);
    if offload.flags & NEEDS_CHECKSUM != 0 {
        offload.checksum_start = offload.checksum_start.checked_sub(ETHERNET_HEADER_LEN as u16)?;
    }

    buffer.get_mut(ETHERNET_HEADER_LEN..ETHERNET_HEADER_LEN + VNET_HEADER_LEN)?.copy_from_slice(&offload.write());
    Some(zone)
}

/// Builds an Ethernet header addressed to this node. The source MAC address encodes the zone `from`, which is the
/// sending node's zone or [`ConntrackZone::NONE`].
pub fn ethernet_header(from: ConntrackZone, is_ipv6: bool) -> [u8; ETHERNET_HEADER_LEN] {
    let mut header = [0; ETHERNET_HEADER_LEN];
    header[..6].copy_from_slice(&LOCAL_MAC);
    header[6..12].copy_from_slice(&from.mac());
    header[12..].copy_from_slice(if is_ipv6 { &IPV6 } else { &IPV4 });
    header
}

/// Builds the headers for writing an IP packet to the TAP interface: the virtio header `head` with its offsets
/// adjusted, then an Ethernet header. `first` is the first byte of the IP packet, which determines the EtherType.
/// `from` is the sending node's zone.
pub fn add_ethernet(
    head: &[u8],
    first: u8,
    from: ConntrackZone,
) -> Option<[u8; VNET_HEADER_LEN + ETHERNET_HEADER_LEN]> {
    let mut offload = Offload::read(head)?;
    if offload.kind != 0 {
        offload.header_length += ETHERNET_HEADER_LEN as u16;
    }
    if offload.flags & NEEDS_CHECKSUM != 0 {
        offload.checksum_start += ETHERNET_HEADER_LEN as u16;
    }
    let mut framed = [0; VNET_HEADER_LEN + ETHERNET_HEADER_LEN];
    framed[..VNET_HEADER_LEN].copy_from_slice(&offload.write());
    framed[VNET_HEADER_LEN..].copy_from_slice(&ethernet_header(from, first >> 4 == 6));
    Some(framed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ethernet_framing_round_trips(checksum: bool, start in 0u16..1000, rest: Vec<u8>) {
            let zone = crate::peers::assign_zones([model::NodeId::from_random(1)]).into_values().next().unwrap();
            let flags = if checksum { NEEDS_CHECKSUM } else { 0 };
            let start = if checksum { start } else { 0 };
            let head = Offload { flags, checksum_start: start, ..Offload::default() }.write();
            let mut frame = add_ethernet(&head, 0x45, zone).unwrap().to_vec();
            // Address the frame back to its sender.
            let from: [u8; 6] = frame[VNET_HEADER_LEN + 6..VNET_HEADER_LEN + 12].try_into().unwrap();
            frame[VNET_HEADER_LEN..VNET_HEADER_LEN + 6].copy_from_slice(&from);
            frame.extend(&rest);
            let length = frame.len();
            prop_assert_eq!(strip_ethernet(&mut frame, length), Some(zone));
            prop_assert_eq!(&frame[ETHERNET_HEADER_LEN..ETHERNET_HEADER_LEN + VNET_HEADER_LEN], &head[..]);
            prop_assert_eq!(&frame[ETHERNET_HEADER_LEN + VNET_HEADER_LEN..], &rest[..]);
        }

        #[test]
        fn strip_ethernet_does_not_panic_on_arbitrary_bytes(mut bytes: Vec<u8>, length in 0usize..100) {
            let _ = strip_ethernet(&mut bytes, length);
        }
    }
}
