//! Segments the large (GSO) packets from the kernel into packets that fit in the tunnel.

use super::{
    GSO_TCP4, GSO_TCP6, GSO_UDP, MAX_HEADERS_LEN, Malformed, NEEDS_CHECKSUM, Offload, PADDING, TCP, TCP_CHECKSUM, UDP,
    UDP_CHECKSUM, UDP_HEADER, VNET_HEADER_LEN, address_range, checksum, set_length,
};

const FIN_AND_PSH: u8 = 0x09;
const CWR: u8 = 0x80;

/// The parameters for segmenting one GSO packet.
#[derive(Debug, Clone, Copy)]
struct SegmentLayout {
    is_ipv6: bool,
    udp: bool,
    transport: usize,
    headers: usize,
    size: usize,
}

/// Segments the packet in the first `length` bytes of `buffer`, which start with a virtio header, and calls `each` for
/// every segment.
///
/// Segments have complete checksums and are padded with zeros to a multiple of 16 bytes, as far as `mtu` allows. All
/// but the last have the same length. `buffer` needs [`PADDING`] spare bytes after the packet.
///
/// # Errors
/// Returns [`Malformed`] if the packet is inconsistent with its headers. In that case `each` is never called.
pub fn split(buffer: &mut [u8], length: usize, mtu: usize, mut each: impl FnMut(&[u8])) -> Result<(), Malformed> {
    let offload = buffer.get(..length).and_then(Offload::read).ok_or(Malformed)?;
    let packet = buffer.get_mut(VNET_HEADER_LEN..length + PADDING).ok_or(Malformed)?;
    let length = length - VNET_HEADER_LEN;
    if offload.kind == 0 {
        if offload.flags & NEEDS_CHECKSUM != 0 {
            complete_checksum(&mut packet[..length], offload)?;
        }
        with_padding(packet, 0, length, mtu, &mut each);
        return Ok(());
    }

    let layout = segment_layout(&packet[..length], offload).ok_or(Malformed)?;
    let mut headers = [0; MAX_HEADERS_LEN];
    headers[..layout.headers].copy_from_slice(&packet[..layout.headers]);
    let payload = length - layout.headers;
    let count = payload.div_ceil(layout.size).max(1);

    for index in 0..count {
        // The headers of this segment overwrite data that was already passed to `each`.
        let start = index * layout.size;
        let end = (start + layout.headers + layout.size).min(length);
        let segment = &mut packet[start..end];
        segment[..layout.headers].copy_from_slice(&headers[..layout.headers]);
        fix_segment_headers(segment, layout, index, index + 1 == count);
        with_padding(packet, start, end - start, mtu, &mut each);
    }
    Ok(())
}

/// Calls `each` with a zero-padded packet, then restores the bytes that the padding overwrote.
fn with_padding(packet: &mut [u8], start: usize, length: usize, mtu: usize, each: &mut impl FnMut(&[u8])) {
    let padded_len = length.next_multiple_of(PADDING).min(mtu.max(length));
    let mut saved = [0; PADDING];
    let end = start + length;
    let saved = &mut saved[..padded_len - length];
    saved.copy_from_slice(&packet[end..start + padded_len]);
    packet[end..start + padded_len].fill(0);
    each(&packet[start..start + padded_len]);
    packet[end..start + padded_len].copy_from_slice(saved);
}

/// Completes a partial checksum. The kernel has stored only the pseudo-header sum in the checksum field.
fn complete_checksum(packet: &mut [u8], offload: Offload) -> Result<(), Malformed> {
    let start = usize::from(offload.checksum_start);
    let offset = usize::from(offload.checksum_offset);
    let sum = checksum::sum(packet.get(start..).ok_or(Malformed)?, 0);
    let checksum_field = packet.get_mut(start + offset..start + offset + 2).ok_or(Malformed)?;
    checksum_field.copy_from_slice(&checksum::finish(sum, offset == UDP_CHECKSUM));
    Ok(())
}

fn segment_layout(packet: &[u8], offload: Offload) -> Option<SegmentLayout> {
    let transport = usize::from(offload.checksum_start);
    let udp = offload.kind == GSO_UDP;
    let protocol = if udp { UDP } else { TCP };
    let is_ipv6 = match packet.first()? >> 4 {
        4 if offload.kind != GSO_TCP6 => {
            let header = usize::from(packet[0] & 0x0f) * 4;
            (header >= 20 && header == transport && packet.get(9) == Some(&protocol)).then_some(false)?
        }
        6 if offload.kind != GSO_TCP4 => {
            let is_first = transport == 40;
            (transport >= 40 && (!is_first || packet.get(6) == Some(&protocol))).then_some(true)?
        }
        _ => return None,
    };

    let (length, offset) = match offload.kind {
        GSO_UDP => (UDP_HEADER, UDP_CHECKSUM),
        GSO_TCP4 | GSO_TCP6 => (usize::from(packet.get(transport + 12)? >> 4) * 4, TCP_CHECKSUM),
        _ => return None,
    };

    let headers = transport + length;
    let fits = length >= if udp { UDP_HEADER } else { 20 } && headers <= packet.len().min(MAX_HEADERS_LEN);
    let has_partial_checksum = offload.flags & NEEDS_CHECKSUM != 0 && usize::from(offload.checksum_offset) == offset;
    (fits && has_partial_checksum && offload.size > 0).then_some(SegmentLayout {
        is_ipv6,
        udp,
        transport,
        headers,
        size: offload.size.into(),
    })
}

/// Updates the IP ID, lengths, TCP sequence number, TCP flags and checksums of one segment.
fn fix_segment_headers(segment: &mut [u8], layout: SegmentLayout, index: usize, is_last: bool) {
    let SegmentLayout { is_ipv6, udp, transport, size, .. } = layout;
    let length = segment.len();
    if !is_ipv6 {
        let id = u16::from_be_bytes([segment[4], segment[5]]).wrapping_add(index as u16);
        segment[4..6].copy_from_slice(&id.to_be_bytes());
    }

    set_length(segment, is_ipv6, transport, length);
    let checksum_field = if udp {
        segment[transport + 4..transport + 6].copy_from_slice(&((length - transport) as u16).to_be_bytes());
        UDP_CHECKSUM
    } else {
        let at = transport + 4;
        let sequence = u32::from_be_bytes([segment[at], segment[at + 1], segment[at + 2], segment[at + 3]]);
        let sequence = sequence.wrapping_add((index * size) as u32);
        segment[at..at + 4].copy_from_slice(&sequence.to_be_bytes());
        let flags = &mut segment[transport + 13];
        *flags &= if is_last { 0xff } else { !FIN_AND_PSH };
        *flags &= if index == 0 { 0xff } else { !CWR };
        TCP_CHECKSUM
    };

    let protocol = if udp { UDP } else { TCP };
    let pseudo = checksum::pseudo_header(&segment[address_range(is_ipv6)], protocol, length - transport);
    segment[transport + checksum_field..transport + checksum_field + 2].fill(0);
    let computed = checksum::finish(checksum::sum(&segment[transport..], pseudo), udp);
    segment[transport + checksum_field..transport + checksum_field + 2].copy_from_slice(&computed);
}
