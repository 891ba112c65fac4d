//! Decrypts and validates a batch of datagrams from other nodes, and sorts the packets by destination interface.

use std::io::IoSlice;
use std::net::SocketAddr;
use std::ops::Range;

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::{Packet, Tunn, TunnResult};

use super::packet::frame::dress;
use super::packet::sign::Sign;
use super::packet::vxlan::{between, client};
use super::packet::{Coalescer, HEADER, addresses};
use super::remotes::Remotes;
use super::tun::Queue;
use super::tunnel::Shared;
use super::udp::{LARGEST, MESSAGES, Socket};
use super::workers::HANDSHAKE;
use crate::peers::Zone;

/// WireGuard message type (the first byte) of a cookie reply.
const COOKIE: u8 = 3;
/// WireGuard message type of a handshake response.
const RESPONSE: u8 = 2;
const DATA: u8 = 4;

/// The decrypted packets of one receive batch.
pub(super) struct Inbox<'a> {
    plain: Vec<u8>,
    used: usize,
    answer: Vec<u8>,
    packets: Outlet<'a>,
    clients: Option<Clients<'a>>,
}

/// Writes packets of published-port clients to the ingress interface, and tracks which node the pending packets came
/// from.
pub(super) struct Clients<'a> {
    outlet: Outlet<'a>,
    from: Zone,
}

impl<'a> Clients<'a> {
    pub(super) fn new(queue: &'a Queue) -> Self {
        Self { outlet: Outlet::new(queue), from: Zone::NONE }
    }

    /// Queues the packet at `range` in `plaintext`. Packets from different nodes can have identical headers, so they
    /// are never coalesced.
    pub(super) fn push(&mut self, plain: &[u8], range: Range<usize>, from: Zone) {
        if self.from != from {
            self.deliver(plain);
            self.from = from;
        }
        self.outlet.coalescer.push(plain, range);
    }

    /// Writes the pending packets to the ingress interface.
    pub(super) fn deliver(&mut self, plain: &[u8]) {
        self.outlet.deliver(plain, Some(self.from));
    }
}

/// A TUN or TAP queue with the packets waiting to be written to it.
struct Outlet<'a> {
    queue: &'a Queue,
    coalescer: Coalescer,
}

impl<'a> Outlet<'a> {
    fn new(queue: &'a Queue) -> Self {
        Self { queue, coalescer: Coalescer::new(queue.joins_datagrams) }
    }

    /// Writes the pending packets. Packets that the interface rejects are dropped.
    fn deliver(&mut self, plain: &[u8], from: Option<Zone>) {
        let queue = self.queue;
        self.coalescer.finish(plain, |head, parts| {
            let rest = || parts.iter().filter_map(|part| plain.get(part.clone()));
            let (kernels, headers) = head.split_at(HEADER.min(head.len()));
            let first = headers.first().or_else(|| rest().next()?.first()).copied().unwrap_or_default();
            let dressed = from.and_then(|from| dress(kernels, first, from));
            let kernels = dressed.as_ref().map_or(kernels, |dressed| &dressed[..]);
            let slices: Vec<_> = [kernels, headers].into_iter().chain(rest()).map(IoSlice::new).collect();
            if let Err(error) = queue.write(&slices) {
                tracing::debug!(%error, "failed to write a packet to a mesh interface");
            }
        });
    }
}

impl<'q> Inbox<'q> {
    /// Creates an empty batch for a queue of the mesh interface and, optionally, a queue of the ingress interface.
    pub(super) fn new(packets: &'q Queue, clients: Option<&'q Queue>) -> Self {
        Self {
            plain: vec![0; MESSAGES * LARGEST],
            used: 0,
            answer: vec![0; LARGEST],
            packets: Outlet::new(packets),
            clients: clients.map(Clients::new),
        }
    }

    /// Decrypts datagrams that were received together. Consecutive datagrams of one session are decrypted under a
    /// single lock.
    pub(super) fn take<'a>(
        &mut self,
        shared: &Shared,
        remotes: &Remotes,
        socket: &Socket,
        from: SocketAddr,
        datagrams: impl Iterator<Item = &'a [u8]>,
    ) {
        let mut datagrams = datagrams.peekable();
        while let Some(mut datagram) = datagrams.next() {
            let Some(at) = self.sender(shared, remotes, socket, from, datagram) else { continue };
            let Some(remote) = remotes.all.get(at) else { continue };
            let mut tunn = remote.tunn();
            loop {
                if self.open(&mut tunn, (remotes, at), socket, from, datagram) {
                    if datagram.first() == Some(&RESPONSE) {
                        remote.note_answer(true);
                    }
                    if remote.endpoint() != from {
                        remote.heard_from(from);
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
    fn sender(
        &mut self,
        shared: &Shared,
        remotes: &Remotes,
        socket: &Socket,
        from: SocketAddr,
        datagram: &[u8],
    ) -> Option<usize> {
        let Packet::HandshakeInit(_) = Tunn::parse_incoming_packet(datagram).ok()? else {
            return remotes.of(&Tunn::parse_incoming_packet(datagram).ok()?);
        };
        match shared.limiter.verify_packet(Some(from.ip()), datagram, &mut self.answer) {
            Ok(Packet::HandshakeInit(begin)) if shared.admit_handshake(from.ip()) => {
                let (secret, public) = shared.keys();
                let sender = parse_handshake_anon(secret, public, &begin).ok()?;
                remotes.of_key(&sender.peer_static_public)
            }
            Err(TunnResult::WriteToNetwork(cookie)) => {
                socket.send(cookie, from);
                None
            }
            _ => None,
        }
    }

    /// Decrypts and handles a datagram. Returns whether it was authenticated as coming from the peer.
    fn open(
        &mut self,
        tunn: &mut Tunn,
        (remotes, sender): (&Remotes, usize),
        socket: &Socket,
        from: SocketAddr,
        datagram: &[u8],
    ) -> bool {
        let start = self.used;
        let Some(room) = self.plain.get_mut(start..).filter(|room| room.len() >= datagram.len().max(HANDSHAKE)) else {
            return false;
        };
        match tunn.decapsulate(Some(from.ip()), datagram, room) {
            TunnResult::WriteToTunnelV4(packet, _) | TunnResult::WriteToTunnelV6(packet, _) => {
                let (source, length) = (addresses(packet).map(|(source, _)| source), packet.len());
                let crossing = remotes.own.zip(remotes.crossing(sender));
                let said = crossing.and_then(|(own, (zone, of))| Some((between(packet, of, own)?, zone)));
                // Accept only packets whose source address belongs to the sending peer.
                let is_own = || source.and_then(|source| remotes.owners.of(source)) == Some(sender);
                if let Some((range, zone)) = said {
                    let datagram = packet.get(range.clone()).unwrap_or_default();
                    let Some(inner) = client(datagram) else {
                        let sign = Sign::read(datagram);
                        self.hear(tunn, (remotes, sender), socket, from, sign);
                        return true;
                    };
                    self.used += length;
                    let start = start + range.start;
                    if let Some(clients) = &mut self.clients {
                        clients.push(&self.plain, start + inner.start..start + inner.end, zone);
                    }
                } else if is_own() {
                    self.used += length;
                    self.packets.coalescer.push(&self.plain, start..start + length);
                }
                true
            }
            TunnResult::WriteToNetwork(answer) => {
                let is_cookie = answer.first() == Some(&COOKIE);
                socket.send(answer, from);
                // Send the packets that were queued while waiting for the handshake.
                while let TunnResult::WriteToNetwork(waited) = tunn.decapsulate(None, &[], &mut self.answer) {
                    socket.send(waited, from);
                }
                !is_cookie
            }
            TunnResult::Done => datagram.first() == Some(&DATA),
            TunnResult::Err(_) => false,
        }
    }

    /// Handles a probe from another node, and responds if required.
    fn hear(
        &mut self,
        tunn: &mut Tunn,
        (remotes, sender): (&Remotes, usize),
        socket: &Socket,
        from: SocketAddr,
        sign: Option<Sign>,
    ) {
        let Some(remote) = remotes.all.get(sender) else { return };
        match sign {
            Some(Sign::Ask(length)) => {
                let Some(packet) = remotes.packet(sender, Sign::Came(length)) else { return };
                if let TunnResult::WriteToNetwork(answer) = tunn.encapsulate(&packet, &mut self.answer) {
                    socket.send(answer, from);
                }
            }
            Some(Sign::Came(length)) => remote.note_length(length),
            Some(Sign::Strayed) => remote.note_search(),
            // WireGuard responds automatically with a keepalive.
            Some(Sign::Here) | None => {}
        }
    }

    /// Writes the decrypted packets to their interfaces and empties the batch.
    pub(super) fn deliver(&mut self) {
        self.packets.deliver(&self.plain, None);
        if let Some(clients) = &mut self.clients {
            clients.deliver(&self.plain);
        }
        self.used = 0;
    }
}

/// Returns whether both datagrams are WireGuard data messages with the same receiver index.
fn is_same_session(one: &[u8], other: &[u8]) -> bool {
    one.first() == Some(&DATA) && matches!((one.get(..8), other.get(..8)), (Some(one), Some(other)) if one == other)
}
