//! Tests segmentation and coalescing against reference packets and against each other.

use proptest::prelude::*;

use super::gso::split;
use super::*;

/// Builds a TCP or UDP packet with valid checksums.
fn packet(is_ipv6: bool, udp: bool, sequence: u32, flags: u8, payload: &[u8]) -> Vec<u8> {
    let transport = if is_ipv6 { 40 } else { 20 };
    let header = if udp { UDP_HEADER } else { 32 };
    let length = transport + header + payload.len();
    let mut packet = vec![0; transport + header];
    if is_ipv6 {
        packet[0] = 0x60;
        (packet[6], packet[7]) = (if udp { UDP } else { TCP }, 64);
        packet[8..40].copy_from_slice(&std::array::from_fn::<u8, 32, _>(|index| index as u8));
    } else {
        packet[0] = 0x45;
        packet[6] = 0x40;
        (packet[8], packet[9]) = (64, if udp { UDP } else { TCP });
        packet[12..20].copy_from_slice(&[10, 0, 0, 1, 10, 0, 0, 65]);
    }

    set_length(&mut packet, is_ipv6, transport, length);
    packet[transport..transport + 4].copy_from_slice(&[0x9c, 0x40, 0, 80]);
    if udp {
        packet[transport + 4..transport + 6].copy_from_slice(&((length - transport) as u16).to_be_bytes());
    } else {
        packet[transport + 4..transport + 8].copy_from_slice(&sequence.to_be_bytes());
        (packet[transport + 12], packet[transport + 13]) = (8 << 4, flags);
        packet[transport + 20..transport + 32].copy_from_slice(&[1, 1, 8, 10, 1, 2, 3, 4, 5, 6, 7, 8]);
    }

    packet.extend(payload);
    let offset = transport + if udp { UDP_CHECKSUM } else { TCP_CHECKSUM };
    let protocol = if udp { UDP } else { TCP };
    let pseudo = checksum::pseudo_header(&packet[address_range(is_ipv6)], protocol, length - transport);
    let sum = checksum::finish(checksum::sum(&packet[transport..], pseudo), udp);
    packet[offset..offset + 2].copy_from_slice(&sum);
    packet
}

/// Coalesces `packets` and returns the bytes of each resulting write.
fn coalesced(packets: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let buffer = packets.concat();
    let mut coalescer = Coalescer::new(true);
    let mut at = 0;
    for packet in packets {
        coalescer.push(&buffer, at..at + packet.len());
        at += packet.len();
    }

    let mut writes = Vec::new();
    coalescer.finish(&buffer, |head, parts| {
        let rest = parts.iter().flat_map(|part| &buffer[part.clone()]);
        writes.push(head.iter().chain(rest).copied().collect());
    });
    writes
}

/// Segments a coalesced packet and returns the segments without padding.
fn segments(written: &[u8], mtu: usize) -> Result<Vec<Vec<u8>>, Malformed> {
    let mut buffer = written.to_vec();
    buffer.resize(written.len() + PADDING, 0xaa);
    let mut packets = Vec::new();
    split(&mut buffer, written.len(), mtu, |packet| {
        let length = match packet[0] >> 4 {
            6 => 40 + usize::from(big_endian(packet, 4).unwrap()),
            _ => big_endian(packet, 2).unwrap().into(),
        };
        assert!(packet.len() - length < PADDING);
        assert!(packet[length..].iter().all(|byte| *byte == 0));
        packets.push(packet[..length].to_vec());
    })?;
    Ok(packets)
}

/// Builds consecutive packets of one flow.
fn stream(is_ipv6: bool, udp: bool, size: usize, payload: &[u8]) -> Vec<Vec<u8>> {
    let last = payload.len().div_ceil(size);
    let each = |(index, part): (usize, &[u8])| {
        let flags = if index + 1 == last { 0x18 } else { 0x10 };
        packet(is_ipv6, udp, (u32::MAX - 1000).wrapping_add((index * size) as u32), flags, part)
    };
    let wrapping = |(index, part): (usize, &[u8])| {
        let mut packet = each((index, part));
        if !is_ipv6 && !udp {
            packet[4..6].copy_from_slice(&(index as u16).to_be_bytes());
            set_length(&mut packet, false, 20, 52 + part.len());
        }
        packet
    };
    payload.chunks(size).enumerate().map(wrapping).collect()
}

proptest! {
    #[test]
    fn coalescing_then_segmenting_restores_packets(
        is_ipv6: bool,
        udp: bool,
        size in 1usize..1400,
        payload in proptest::collection::vec(any::<u8>(), 1..20_000),
    ) {
        let payload = &payload[..payload.len().min(size * 40)];
        let mut packets = stream(is_ipv6, udp, size, payload);
        if !is_ipv6 && udp {
            for (index, packet) in packets.iter_mut().enumerate() {
                packet[4..6].copy_from_slice(&(index as u16).to_be_bytes());
                let length = packet.len();
                set_length(packet, false, 20, length);
            }
        }
        let writes = coalesced(&packets);
        prop_assert_eq!(writes.len(), 1);
        let segmented = segments(&writes[0], 1420).unwrap();
        prop_assert_eq!(segmented, packets);
    }

    #[test]
    fn segmenting_arbitrary_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), kind in 0u8..8) {
        let mut buffer = bytes.clone();
        if let [flags, gso, ..] = buffer.as_mut_slice() {
            (*flags, *gso) = (*flags & 1, kind);
        }
        let _ = count_segments(&buffer);
    }

    #[test]
    fn segmenting_and_coalescing_corrupted_headers_does_not_panic(is_ipv6: bool, udp: bool, at in 0usize..100, byte: u8, payload: Vec<u8>) {
        let packets = stream(is_ipv6, udp, 50, &payload);
        for write in coalesced(&packets) {
            let mut write = write;
            let at = at % write.len();
            write[at] = byte;
            let _ = count_segments(&write);
        }
        let mut packets = packets;
        for packet in &mut packets {
            let at = at % packet.len();
            packet[at] = byte;
        }
        // Whatever the headers contain, the output is never larger than the input.
        let total: usize = packets.iter().map(Vec::len).sum();
        let written: usize = coalesced(&packets).iter().map(|write| write.len() - VNET_HEADER_LEN).sum();
        prop_assert!(written <= total);
    }
}

fn count_segments(written: &[u8]) -> Result<usize, Malformed> {
    let mut buffer = written.to_vec();
    buffer.resize(written.len() + PADDING, 0);
    let mut count = 0;
    split(&mut buffer, written.len(), 1420, |_| count += 1)?;
    Ok(count)
}

#[test]
fn incompatible_packets_are_not_coalesced() {
    let at = |sequence, flags| packet(false, false, sequence, flags, &[7; 100]);
    let count = |packets: &[Vec<u8>]| coalesced(packets).len();
    assert_eq!(count(&[at(0, 0x10), at(100, 0x10)]), 1);
    assert_eq!(count(&[at(0, 0x10), at(101, 0x10)]), 2, "gap in the sequence numbers");
    assert_eq!(count(&[at(0, 0x18), at(100, 0x10)]), 2, "the first packet has PSH set");
    assert_eq!(count(&[at(0, 0x10), at(100, 0x11)]), 2, "the second packet has FIN set");

    let mut broken = at(100, 0x10);
    *broken.last_mut().unwrap() ^= 1;
    assert_eq!(count(&[at(0, 0x10), broken]), 2, "a packet with an invalid checksum is not merged");

    // A packet of another flow does not interrupt coalescing, but a bare ACK of the same flow does.
    let other = packet(true, false, 0, 0x10, &[1; 10]);
    assert_eq!(count(&[at(0, 0x10), other, at(100, 0x10)]), 2);
    let bare = packet(false, false, 100, 0x10, &[]);
    assert_eq!(count(&[at(0, 0x10), bare, at(100, 0x10)]), 3);

    // A shorter packet ends the group.
    let short = packet(false, false, 100, 0x10, &[7; 50]);
    assert_eq!(count(&[at(0, 0x10), short, at(150, 0x10)]), 2);
}

#[test]
fn partial_checksums_are_completed() {
    for udp in [false, true] {
        let expected = packet(false, udp, 9, 0x10, b"hello");
        let offset = if udp { UDP_CHECKSUM } else { TCP_CHECKSUM };
        let mut partial = expected.clone();
        let protocol = if udp { UDP } else { TCP };
        let pseudo = checksum::fold(checksum::pseudo_header(&expected[12..20], protocol, expected.len() - 20));
        partial[20 + offset..22 + offset].copy_from_slice(&pseudo.to_ne_bytes());
        let checksum_start = 20;
        let checksum_offset = offset as u16;
        let offload = Offload { flags: NEEDS_CHECKSUM, checksum_start, checksum_offset, ..Offload::default() };
        let written = [&offload.write()[..], &partial].concat();
        assert_eq!(segments(&written, 1420).unwrap(), [expected]);
    }
}

#[test]
fn coalescer_memory_does_not_grow_across_batches() {
    let datagram = packet(false, true, 0, 0, b"one");
    let length = datagram.len();
    let buffer = datagram.repeat(2);
    let mut coalescer = Coalescer::new(true);
    for together in [1, 2].repeat(100) {
        (0..together).for_each(|at| coalescer.push(&buffer, at * length..(at + 1) * length));
        coalescer.finish(&buffer, |_, parts| assert_eq!(parts.len(), together));
    }
    assert_eq!(coalescer.spare_count(), 1);
}
