//! Coalesces packets of the same flow, so that the kernel processes them as one packet.
//!
//! The rules are those of the kernel's generic receive offload (GRO): packets must be consecutive and have equal
//! headers and valid checksums. The packets of a flow keep their order. A packet that cannot be merged ends its flow's
//! current group of merged packets.

use std::ops::Range;

use super::{
    GSO_TCP4, GSO_TCP6, GSO_UDP, MAX_HEADERS_LEN, MAX_PACKET_LEN, NEEDS_CHECKSUM, Offload, TCP, TCP_CHECKSUM, UDP,
    UDP_CHECKSUM, UDP_HEADER, VNET_HEADER_LEN, address_range, big_endian, checksum, set_length,
};

const ACK: u8 = 0x10;
const PSH: u8 = 0x08;
/// Maximum number of flows that can accept more packets for merging at the same time. Beyond this, the oldest flow
/// stops accepting packets.
const MAX_OPEN_FLOWS: usize = 64;
/// Maximum number of packets merged into one. This is the kernel's limit for UDP (`UDP_MAX_SEGMENTS`), and is enough
/// for TCP.
const MAX_SEGMENTS: usize = 64;

/// Merges the packets of one batch. All packets must be in the same buffer.
#[derive(Debug, Default)]
pub struct Coalescer {
    coalesces_udp: bool,
    items: Vec<PacketGroup>,
    /// Indexes of the groups that can still take the next packet of their flow, oldest first.
    open: Vec<usize>,
    /// Empty vectors kept for reuse, to avoid allocations.
    spare: Vec<Vec<Range<usize>>>,
}

/// A single packet, or several merged packets of one flow.
#[derive(Debug)]
struct PacketGroup {
    /// The position of the first packet in the buffer.
    first: Range<usize>,
    flow: Option<Flow>,
    /// The payload ranges of all packets in the group. Empty until a second packet is merged.
    parts: Vec<Range<usize>>,
    length: usize,
    next_sequence: u32,
    has_psh: bool,
    checksum_verified: bool,
}

/// The header fields of a TCP or UDP packet that determine whether it can be coalesced.
#[derive(Debug, Clone, Copy)]
struct Flow {
    is_ipv6: bool,
    udp: bool,
    transport: usize,
    headers: usize,
    payload: usize,
    /// Whether the packet is eligible for coalescing.
    can_merge: bool,
}

impl Coalescer {
    /// Creates a coalescer for one interface. Set `coalesces_udp` if the kernel accepts coalesced UDP packets.
    pub fn new(coalesces_udp: bool) -> Self {
        Self { coalesces_udp, ..Self::default() }
    }

    /// Adds the packet at `range` in `buffer`.
    pub fn push(&mut self, buffer: &[u8], range: Range<usize>) {
        let Some(packet) = buffer.get(range.clone()) else { return };
        let Some(flow) = Flow::parse(packet).filter(|flow| !flow.udp || self.coalesces_udp) else {
            return self.add(range, None, 0);
        };
        let sequence = flow.sequence(packet);
        let same = |index: &usize| self.items.get(*index).is_some_and(|item| item.is_same_flow(buffer, packet, flow));

        if let Some(at) = self.open.iter().rposition(same) {
            let index = self.open[at];
            if self.items[index].try_merge(buffer, range.clone(), flow, sequence, &mut self.spare) {
                if self.items[index].is_full(flow) {
                    self.open.remove(at);
                }
                return;
            }
            self.open.remove(at);
        }

        self.add(range, Some(flow), sequence.wrapping_add(flow.payload as u32));
        if flow.can_merge && !flow.has_psh(packet) {
            if self.open.len() >= MAX_OPEN_FLOWS {
                self.open.remove(0);
            }
            self.open.push(self.items.len() - 1);
        }
    }

    fn add(&mut self, first: Range<usize>, flow: Option<Flow>, next_sequence: u32) {
        let length = first.len();
        self.items.push(PacketGroup {
            first,
            flow,
            parts: Vec::new(),
            length,
            next_sequence,
            has_psh: false,
            checksum_verified: false,
        });
    }

    /// Calls `each` for every packet to write, in order, and empties the coalescer. The arguments are the virtio header
    /// (followed by the IP and transport headers for a merged packet) and the ranges of the remaining data in `buffer`.
    pub fn finish(&mut self, buffer: &[u8], mut each: impl FnMut(&[u8], &[Range<usize>])) {
        self.open.clear();
        for mut item in self.items.drain(..) {
            match item.flow.filter(|_| !item.parts.is_empty()) {
                None => each(&Offload::default().write(), std::slice::from_ref(&item.first)),
                Some(flow) => {
                    let mut head = [0; VNET_HEADER_LEN + MAX_HEADERS_LEN];
                    let length = item.write_headers(buffer, flow, &mut head);
                    each(&head[..length], &item.parts);
                    item.parts.clear();
                    self.spare.push(item.parts);
                }
            }
        }
    }

    /// Returns the number of vectors kept for reuse between batches.
    #[cfg(test)]
    pub(super) fn spare_count(&self) -> usize {
        self.spare.len()
    }
}

impl Flow {
    /// Parses the headers of a packet. Returns `None` unless it is a well-formed, unfragmented TCP or UDP packet
    /// without IP options or extension headers.
    fn parse(packet: &[u8]) -> Option<Self> {
        let (is_ipv6, protocol, transport, length) = match packet.first()? {
            0x45 if big_endian(packet, 6)? & 0x3fff == 0 => (false, *packet.get(9)?, 20, big_endian(packet, 2)?.into()),
            first if first >> 4 == 6 => (true, *packet.get(6)?, 40, 40 + usize::from(big_endian(packet, 4)?)),
            _ => return None,
        };

        let udp = protocol == UDP;
        let (min_header, header) = match protocol {
            TCP => (20, usize::from(packet.get(transport + 12)? >> 4) * 4),
            UDP => (UDP_HEADER, UDP_HEADER),
            _ => return None,
        };

        let headers = transport + header;
        if header < min_header || headers > length || length != packet.len() {
            return None;
        }

        let payload = length - headers;
        let is_plain = if udp {
            // Without a checksum, the integrity of the merged data cannot be verified.
            big_endian(packet, transport + UDP_CHECKSUM)? != 0
                && usize::from(big_endian(packet, transport + 4)?) == length - transport
        } else {
            packet.get(transport + 13)? & !PSH == ACK
        };

        let can_merge = is_plain && payload > 0 && headers <= MAX_HEADERS_LEN;
        Some(Self { is_ipv6, udp, transport, headers, payload, can_merge })
    }

    fn sequence(&self, packet: &[u8]) -> u32 {
        let bytes = packet.get(self.transport + 4..self.transport + 8).filter(|_| !self.udp);
        bytes.and_then(|bytes| bytes.try_into().ok()).map_or(0, u32::from_be_bytes)
    }

    fn has_psh(&self, packet: &[u8]) -> bool {
        !self.udp && packet.get(self.transport + 13).is_some_and(|flags| flags & PSH != 0)
    }

    fn has_valid_checksum(&self, packet: &[u8]) -> bool {
        let Self { is_ipv6, udp, transport, .. } = *self;
        let protocol = if udp { UDP } else { TCP };
        let pseudo = checksum::pseudo_header(&packet[address_range(is_ipv6)], protocol, packet.len() - transport);
        checksum::fold(checksum::sum(&packet[transport..], pseudo)) == 0xffff
    }
}

impl PacketGroup {
    /// Returns whether a packet has the same protocol, addresses and ports as this group.
    fn is_same_flow(&self, buffer: &[u8], packet: &[u8], flow: Flow) -> bool {
        let Some(first_flow) = self.flow else { return false };
        let first = &buffer[self.first.clone()];
        let same = |range: Range<usize>| first[range.clone()] == packet[range];
        (first_flow.is_ipv6, first_flow.udp, first_flow.transport) == (flow.is_ipv6, flow.udp, flow.transport)
            && same(address_range(flow.is_ipv6))
            && same(flow.transport..flow.transport + 4)
    }

    /// Merges the next packet of the flow into this group if possible. Returns whether it was merged.
    fn try_merge(
        &mut self,
        buffer: &[u8],
        range: Range<usize>,
        flow: Flow,
        sequence: u32,
        spare: &mut Vec<Vec<Range<usize>>>,
    ) -> bool {
        let (Some(first_flow), packet) = (self.flow, &buffer[range.clone()]) else { return false };
        let first = &buffer[self.first.clone()];
        let fits = flow.can_merge
            && flow.headers == first_flow.headers
            && flow.payload <= first_flow.payload
            && self.length + flow.payload <= MAX_PACKET_LEN - SIZE_MARGIN
            && self.parts.len().max(1) < MAX_SEGMENTS
            && (flow.udp || sequence == self.next_sequence)
            && has_same_headers(first, packet, flow);

        if !fits || !flow.has_valid_checksum(packet) || !self.checksum_verified && !first_flow.has_valid_checksum(first)
        {
            return false;
        }

        self.checksum_verified = true;
        if self.parts.is_empty() {
            self.parts = spare.pop().unwrap_or_default();
            self.parts.push(self.first.start + first_flow.headers..self.first.end);
        }

        self.parts.push(range.start + flow.headers..range.end);
        self.length += flow.payload;
        self.next_sequence = self.next_sequence.wrapping_add(flow.payload as u32);
        self.has_psh |= flow.has_psh(packet);
        true
    }

    /// Returns whether the packet that was just merged must be the last of this group.
    fn is_full(&self, last: Flow) -> bool {
        self.has_psh
            || self.flow.is_none_or(|first_flow| last.payload < first_flow.payload)
            || self.parts.len() >= MAX_SEGMENTS
    }

    /// Writes the virtio header and the IP and transport headers of the merged packet. Returns their total length.
    fn write_headers(&self, buffer: &[u8], flow: Flow, head: &mut [u8; VNET_HEADER_LEN + MAX_HEADERS_LEN]) -> usize {
        let Flow { is_ipv6, udp, transport, headers, payload, .. } = flow;
        let (protocol, offset) = if udp { (UDP, UDP_CHECKSUM) } else { (TCP, TCP_CHECKSUM) };
        let kind = match (udp, is_ipv6) {
            (true, _) => GSO_UDP,
            (false, true) => GSO_TCP6,
            (false, false) => GSO_TCP4,
        };

        let offload = Offload {
            flags: NEEDS_CHECKSUM,
            kind,
            header_length: headers as u16,
            size: payload as u16,
            checksum_start: transport as u16,
            checksum_offset: offset as u16,
        };

        head[..VNET_HEADER_LEN].copy_from_slice(&offload.write());
        let merged = &mut head[VNET_HEADER_LEN..VNET_HEADER_LEN + headers];
        merged.copy_from_slice(&buffer[self.first.start..self.first.start + headers]);
        set_length(merged, is_ipv6, transport, self.length);
        if udp {
            merged[transport + 4..transport + 6].copy_from_slice(&((self.length - transport) as u16).to_be_bytes());
        } else if self.has_psh {
            merged[transport + 13] |= PSH;
        }

        // Store only the pseudo-header sum. The kernel or the NIC completes the checksum.
        let pseudo = checksum::pseudo_header(&merged[address_range(is_ipv6)], protocol, self.length - transport);
        let partial = checksum::fold(pseudo).to_ne_bytes();
        merged[transport + offset..transport + offset + 2].copy_from_slice(&partial);
        VNET_HEADER_LEN + headers
    }
}

/// Number of bytes by which a merged packet stays below the maximum IP packet size, because the kernel accepts UDP
/// payloads of at most 65,507 bytes.
const SIZE_MARGIN: usize = 64;

/// Returns whether two packets agree in all header fields that the kernel copies to every segment.
fn has_same_headers(first: &[u8], packet: &[u8], flow: Flow) -> bool {
    let Flow { is_ipv6, udp, transport, headers, .. } = flow;
    let same = |range: Range<usize>| first[range.clone()] == packet[range];
    let network = if is_ipv6 { same(0..4) && same(7..8) } else { same(1..2) && same(6..7) && same(8..9) };
    let rest =
        || same(transport + 8..transport + 12) && same(transport + 14..transport + 16) && same(transport + 20..headers);
    network && (udp || rest())
}
