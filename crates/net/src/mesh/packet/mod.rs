//! Packet processing between the TUN device and the tunnel. Pure.
//!
//! With segmentation offload, the kernel exchanges many packets of a flow as one large packet, preceded by a header
//! that says how to segment it (`struct virtio_net_hdr`, `linux/virtio_net.h`). A tunnel datagram holds a single
//! packet. [`gso::split`] segments large packets and [`Coalescer`] merges small ones. Both handle the checksums that
//! the kernel offloads to hardware.

pub(crate) mod checksum;
pub mod coalesce;
pub mod ethernet;
pub mod gso;
pub mod probe;
pub mod vxlan;

use std::net::IpAddr;

pub use coalesce::Coalescer;

/// Length of `struct virtio_net_hdr` in bytes.
pub const VNET_HEADER_LEN: usize = 10;
/// Number of spare bytes that a buffer needs after the largest packet, for padding.
pub const PADDING: usize = 16;
/// Maximum size of an IP packet in bytes.
pub const MAX_PACKET_LEN: usize = 65_535;
/// Maximum combined length in bytes of the IP and transport headers of a packet that is segmented or coalesced.
const MAX_HEADERS_LEN: usize = 256;

const NEEDS_CHECKSUM: u8 = 1;
const GSO_TCP4: u8 = 1;
const GSO_TCP6: u8 = 4;
const GSO_UDP: u8 = 5;
/// Flag for a first segment that has the TCP CWR (congestion window reduced) bit set (RFC 3168).
const GSO_ECN: u8 = 0x80;

const TCP: u8 = 6;
const UDP: u8 = 17;
/// Offset of the checksum in the TCP header and in the UDP header.
const TCP_CHECKSUM: usize = 16;
const UDP_CHECKSUM: usize = 6;
const UDP_HEADER: usize = 8;

/// The error for a packet that is inconsistent with its headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed packet: contents do not match the headers")]
pub struct Malformed;

/// A decoded `struct virtio_net_hdr`. Its fields are encoded in host byte order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Offload {
    flags: u8,
    kind: u8,
    header_length: u16,
    size: u16,
    checksum_start: u16,
    checksum_offset: u16,
}

impl Offload {
    fn read(bytes: &[u8]) -> Option<Self> {
        let [flags, kind, h0, h1, s0, s1, c0, c1, o0, o1] = *bytes.first_chunk::<VNET_HEADER_LEN>()?;
        let number = u16::from_ne_bytes;
        let header_length = number([h0, h1]);
        let size = number([s0, s1]);
        let checksum_start = number([c0, c1]);
        let checksum_offset = number([o0, o1]);
        Some(Self { flags, kind: kind & !GSO_ECN, header_length, size, checksum_start, checksum_offset })
    }

    fn write(self) -> [u8; VNET_HEADER_LEN] {
        let Self { flags, kind, header_length, size, checksum_start, checksum_offset } = self;
        let mut bytes = [0; VNET_HEADER_LEN];
        (bytes[0], bytes[1]) = (flags, kind);
        for (at, number) in (2..).step_by(2).zip([header_length, size, checksum_start, checksum_offset]) {
            bytes[at..at + 2].copy_from_slice(&number.to_ne_bytes());
        }
        bytes
    }
}

/// Returns the source and destination addresses of an IP packet.
pub fn addresses(packet: &[u8]) -> Option<(IpAddr, IpAddr)> {
    let v4 = |at: usize| Some(IpAddr::from(<[u8; 4]>::try_from(packet.get(at..at + 4)?).ok()?));
    let v6 = |at: usize| Some(IpAddr::from(<[u8; 16]>::try_from(packet.get(at..at + 16)?).ok()?));
    match packet.first()? >> 4 {
        4 => Some((v4(12)?, v4(16)?)),
        6 => Some((v6(8)?, v6(24)?)),
        _ => None,
    }
}

/// Returns the byte range of the source and destination addresses in an IP header.
const fn address_range(v6: bool) -> std::ops::Range<usize> {
    if v6 { 8..40 } else { 12..20 }
}

fn big_endian(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

/// Writes the packet length into an IP header and, for IPv4, updates the header checksum.
fn set_length(headers: &mut [u8], v6: bool, transport: usize, length: usize) {
    if v6 {
        headers[4..6].copy_from_slice(&((length - 40) as u16).to_be_bytes());
        return;
    }
    headers[2..4].copy_from_slice(&(length as u16).to_be_bytes());
    headers[10..12].fill(0);
    let checksum = checksum::finish(checksum::sum(&headers[..transport], 0), false);
    headers[10..12].copy_from_slice(&checksum);
}

#[cfg(test)]
mod tests;
