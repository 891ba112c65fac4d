//! Decrypts and validates a batch of datagrams from other nodes, and sorts the packets by destination interface.

use std::io::IoSlice;
use std::net::SocketAddr;
use std::ops::Range;

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::{Packet, Tunn, TunnResult};

use super::packet::ethernet::add_ethernet;
use super::packet::probe::Probe;
use super::packet::vxlan::{inner_packet, udp_payload};
use super::packet::{Coalescer, VNET_HEADER_LEN, addresses};
use super::sessions::PeerTable;
use super::tunnel_state::TunnelState;
use super::udp::{MAX_MESSAGE_LEN, RECV_BATCH, Socket};
use super::workers::HANDSHAKE_LEN;
use crate::peers::ConntrackZone;
use crate::tun::Queue;

/// WireGuard message type (the first byte) of a cookie reply.
const COOKIE: u8 = 3;
/// WireGuard message type of a handshake response.
const RESPONSE: u8 = 2;
const DATA: u8 = 4;

/// The decrypted packets of one receive batch.
pub(super) struct RxBatch<'a> {
    plaintext: Vec<u8>,
    used: usize,
    reply_buffer: Vec<u8>,
    packets: QueueWriter<'a>,
    ingress: Option<IngressWriter<'a>>,
}

/// Writes packets from external clients of published ports to the ingress interface, and tracks which node forwarded
/// the pending packets.
pub(super) struct IngressWriter<'a> {
    writer: QueueWriter<'a>,
    from: ConntrackZone,
}

impl<'a> IngressWriter<'a> {
    pub(super) fn new(queue: &'a Queue) -> Self {
        Self { writer: QueueWriter::new(queue), from: ConntrackZone::NONE }
    }

    /// Queues the packet at `range` in `plaintext`. Packets from different nodes can have identical headers, so they
    /// are never coalesced.
    pub(super) fn push(&mut self, plaintext: &[u8], range: Range<usize>, from: ConntrackZone) {
        if self.from != from {
            self.deliver(plaintext);
            self.from = from;
        }
        self.writer.coalescer.push(plaintext, range);
    }

    /// Writes the pending packets to the ingress interface.
    pub(super) fn deliver(&mut self, plaintext: &[u8]) {
        self.writer.deliver(plaintext, Some(self.from));
    }
}

/// A TUN or TAP queue with the packets waiting to be written to it.
struct QueueWriter<'a> {
    queue: &'a Queue,
    coalescer: Coalescer,
}

impl<'a> QueueWriter<'a> {
    fn new(queue: &'a Queue) -> Self {
        Self { queue, coalescer: Coalescer::new(queue.coalesces_udp) }
    }

    /// Writes the pending packets. Packets that the interface rejects are dropped.
    fn deliver(&mut self, plaintext: &[u8], from: Option<ConntrackZone>) {
        let queue = self.queue;
        self.coalescer.finish(plaintext, |head, parts| {
            let rest = || parts.iter().filter_map(|part| plaintext.get(part.clone()));
            let (virtio_header, headers) = head.split_at(VNET_HEADER_LEN.min(head.len()));
            let first = headers.first().or_else(|| rest().next()?.first()).copied().unwrap_or_default();
            let framed = from.and_then(|from| add_ethernet(virtio_header, first, from));
            let virtio_header = framed.as_ref().map_or(virtio_header, |framed| &framed[..]);
            let slices: Vec<_> = [virtio_header, headers].into_iter().chain(rest()).map(IoSlice::new).collect();
            if let Err(error) = queue.write(&slices) {
                tracing::debug!(%error, "failed to write a packet to a mesh interface");
            }
        });
    }
}

impl<'q> RxBatch<'q> {
    /// Creates an empty batch for a queue of the mesh interface and, optionally, a queue of the ingress interface.
    pub(super) fn new(packets: &'q Queue, ingress: Option<&'q Queue>) -> Self {
        Self {
            plaintext: vec![0; RECV_BATCH * MAX_MESSAGE_LEN],
            used: 0,
            reply_buffer: vec![0; MAX_MESSAGE_LEN],
            packets: QueueWriter::new(packets),
            ingress: ingress.map(IngressWriter::new),
        }
    }

    /// Decrypts datagrams that were received together. Consecutive datagrams of one session are decrypted under a
    /// single lock.
    pub(super) fn process<'a>(
        &mut self,
        shared: &TunnelState,
        peers: &PeerTable,
        socket: &Socket,
        from: SocketAddr,
        datagrams: impl Iterator<Item = &'a [u8]>,
    ) {
        let mut datagrams = datagrams.peekable();
        while let Some(mut datagram) = datagrams.next() {
            let Some(at) = self.identify_sender(shared, peers, socket, from, datagram) else { continue };
            let Some(peer) = peers.all.get(at) else { continue };
            let mut tunn = peer.tunn();
            loop {
                if self.decrypt(&mut tunn, (peers, at), socket, from, datagram) {
                    if datagram.first() == Some(&RESPONSE) {
                        peer.set_responded(true);
                    }
                    if peer.endpoint() != from {
                        peer.set_endpoint(from);
                    }
                }

                match datagrams.next_if(|next| is_same_session(datagram, next)) {
                    Some(next) => datagram = next,
                    None => break,
                }
            }
        }
    }

    /// Returns the index of the peer that a datagram claims to come from. The datagram is not yet authenticated.
    fn identify_sender(
        &mut self,
        shared: &TunnelState,
        peers: &PeerTable,
        socket: &Socket,
        from: SocketAddr,
        datagram: &[u8],
    ) -> Option<usize> {
        let Packet::HandshakeInit(_) = Tunn::parse_incoming_packet(datagram).ok()? else {
            return peers.find_by_packet(&Tunn::parse_incoming_packet(datagram).ok()?);
        };
        match shared.limiter.verify_packet(Some(from.ip()), datagram, &mut self.reply_buffer) {
            Ok(Packet::HandshakeInit(initiation)) if shared.admit_handshake(from.ip()) => {
                let (secret, public) = shared.keys();
                let sender = parse_handshake_anon(secret, public, &initiation).ok()?;
                peers.find_by_key(&sender.peer_static_public)
            }
            Err(TunnResult::WriteToNetwork(cookie)) => {
                socket.send(cookie, from);
                None
            }
            _ => None,
        }
    }

    /// Decrypts and handles a datagram. Returns whether it was authenticated as coming from the peer.
    fn decrypt(
        &mut self,
        tunn: &mut Tunn,
        (peers, sender): (&PeerTable, usize),
        socket: &Socket,
        from: SocketAddr,
        datagram: &[u8],
    ) -> bool {
        let start = self.used;
        let Some(output) =
            self.plaintext.get_mut(start..).filter(|output| output.len() >= datagram.len().max(HANDSHAKE_LEN))
        else {
            return false;
        };

        match tunn.decapsulate(Some(from.ip()), datagram, output) {
            TunnResult::WriteToTunnelV4(packet, _) | TunnResult::WriteToTunnelV6(packet, _) => {
                let source = addresses(packet).map(|(source, _)| source);
                let length = packet.len();
                let ingress_addresses = peers.local_address.zip(peers.ingress_info(sender));
                let encapsulated =
                    ingress_addresses.and_then(|(own, (zone, of))| Some((udp_payload(packet, of, own)?, zone)));

                // Accept only packets whose source address belongs to the sending peer.
                let is_allowed_source = || source.and_then(|source| peers.owners.get(source)) == Some(sender);
                if let Some((range, zone)) = encapsulated {
                    let datagram = packet.get(range.clone()).unwrap_or_default();
                    let Some(inner) = inner_packet(datagram) else {
                        let probe = Probe::decode(datagram);
                        self.handle_probe(tunn, (peers, sender), socket, from, probe);
                        return true;
                    };
                    self.used += length;
                    let start = start + range.start;
                    if let Some(ingress) = &mut self.ingress {
                        ingress.push(&self.plaintext, start + inner.start..start + inner.end, zone);
                    }
                } else if is_allowed_source() {
                    self.used += length;
                    self.packets.coalescer.push(&self.plaintext, start..start + length);
                }
                true
            }
            TunnResult::WriteToNetwork(response) => {
                let is_cookie = response.first() == Some(&COOKIE);
                socket.send(response, from);
                // Send the packets that were queued while waiting for the handshake.
                while let TunnResult::WriteToNetwork(queued) = tunn.decapsulate(None, &[], &mut self.reply_buffer) {
                    socket.send(queued, from);
                }
                !is_cookie
            }
            TunnResult::Done => datagram.first() == Some(&DATA),
            TunnResult::Err(_) => false,
        }
    }

    /// Handles a probe from another node, and responds if required.
    fn handle_probe(
        &mut self,
        tunn: &mut Tunn,
        (peers, sender): (&PeerTable, usize),
        socket: &Socket,
        from: SocketAddr,
        probe: Option<Probe>,
    ) {
        let Some(peer) = peers.all.get(sender) else { return };
        match probe {
            Some(Probe::MtuRequest(length)) => {
                let Some(packet) = peers.probe_packet(sender, Probe::MtuAck(length)) else { return };
                if let TunnResult::WriteToNetwork(response) = tunn.encapsulate(&packet, &mut self.reply_buffer) {
                    socket.send(response, from);
                }
            }
            Some(Probe::MtuAck(length)) => peer.record_mtu_ack(length),
            Some(Probe::Roamed) => peer.enable_keepalive(),
            // WireGuard responds automatically with a keepalive.
            Some(Probe::Keepalive) | None => {}
        }
    }

    /// Writes the decrypted packets to their interfaces and empties the batch.
    pub(super) fn deliver(&mut self) {
        self.packets.deliver(&self.plaintext, None);
        if let Some(ingress) = &mut self.ingress {
            ingress.deliver(&self.plaintext);
        }
        self.used = 0;
    }
}

/// Returns whether both datagrams are WireGuard data messages with the same receiver index.
fn is_same_session(one: &[u8], other: &[u8]) -> bool {
    one.first() == Some(&DATA) && matches!((one.get(..8), other.get(..8)), (Some(one), Some(other)) if one == other)
}
