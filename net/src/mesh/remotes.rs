//! The peers of the userspace tunnel and their WireGuard sessions.

use std::collections::HashMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use boringtun::noise::{Packet, Tunn};
use boringtun::x25519::PublicKey;
use model::MeshKey;

use super::Elsewhere;
use super::packet::sign::Sign;
use super::packet::vxlan::packet_of;
use super::tunnel::Shared;
use crate::peers::{Mesh, Owners, PeerState, Zone, inner_address};

/// The WireGuard session and connection state for one peer.
pub(super) struct Remote {
    /// The upper 24 bits of this peer's session indexes.
    index: u32,
    key: MeshKey,
    /// The endpoint that the peer advertises.
    said: SocketAddr,
    /// The source address of the peer's last authenticated packet.
    endpoint: Mutex<SocketAddr>,
    tunn: Mutex<Tunn>,
    /// Whether the peer has responded since the last ping.
    answers: AtomicBool,
    /// Whether the peer sees this node behind NAT, and so needs keepalives from it.
    seeks: AtomicBool,
    /// Size in bytes of the largest MTU probe that the peer has acknowledged, or 0 if there is none.
    came: AtomicU16,
}

impl Remote {
    pub(super) fn tunn(&self) -> MutexGuard<'_, Tunn> {
        self.tunn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn endpoint(&self) -> SocketAddr {
        *self.endpoint.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn state(&self) -> PeerState {
        let since = self.tunn().time_since_last_handshake();
        let heard = since.map(|since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
        PeerState { key: self.key, endpoint: self.endpoint(), heard, answers: self.answers.load(Ordering::Relaxed) }
    }

    /// Records that the peer has responded (`true`) or that a response is pending (`false`).
    pub(super) fn note_answer(&self, came: bool) {
        self.answers.store(came, Ordering::Relaxed);
    }

    /// Discards the results of earlier MTU probes.
    pub(super) fn forget_lengths(&self) {
        self.came.store(0, Ordering::Relaxed);
    }

    /// Records that the peer acknowledged an MTU probe of `length` bytes.
    pub(super) fn note_length(&self, length: u16) {
        self.came.fetch_max(length, Ordering::Relaxed);
    }

    /// Returns the size in bytes of the largest acknowledged MTU probe, or 0 if there is none.
    pub(super) fn came(&self) -> u16 {
        self.came.load(Ordering::Relaxed)
    }

    /// Returns the advertised endpoint if it differs from the observed one.
    pub(super) fn strayed_from(&self) -> Option<SocketAddr> {
        (self.endpoint() != self.said).then_some(self.said)
    }

    /// Returns the peer's key and observed endpoint if that differs from the advertised one.
    pub(super) fn strayed_to(&self) -> Option<(MeshKey, SocketAddr)> {
        self.strayed_from().map(|_| (self.key, self.endpoint()))
    }

    /// Records that the peer sees this node behind NAT and needs keepalives.
    pub(super) fn note_search(&self) {
        self.seeks.store(true, Ordering::Relaxed);
    }

    /// Returns the probe to send periodically to keep NAT mappings open, if either side is behind NAT.
    pub(super) fn reminder(&self) -> Option<Sign> {
        let strayed = self.strayed_from().map(|_| Sign::Strayed);
        strayed.or(self.seeks.load(Ordering::Relaxed).then_some(Sign::Here))
    }

    /// Updates the observed endpoint after an authenticated packet arrived from `from`.
    pub(super) fn heard_from(&self, from: SocketAddr) {
        *self.endpoint.lock().unwrap_or_else(PoisonError::into_inner) = from;
    }
}

/// All peer sessions, with lookup tables by address, zone, key and session index.
#[derive(Default)]
pub(super) struct Remotes {
    pub(super) all: Vec<Arc<Remote>>,
    pub(super) owners: Owners<usize>,
    /// This node's address inside the tunnel, if ingress forwarding is enabled.
    pub(super) own: Option<Ipv6Addr>,
    /// The conntrack zone and inner address of each peer, in the order of `all`.
    crossings: Vec<(Zone, Ipv6Addr)>,
    by_zone: HashMap<Zone, usize>,
    by_key: HashMap<[u8; 32], usize>,
    by_index: HashMap<u32, usize>,
}

impl Remotes {
    /// Builds the table for a new mesh configuration, and returns it with the newly added peers. Unchanged peers keep
    /// their sessions. New peers start with their endpoint from `roamed`, if present.
    pub(super) fn after(&self, mesh: &Mesh, shared: &Shared, elsewhere: &Elsewhere) -> (Self, Vec<Arc<Remote>>) {
        let mut next = Self::default();
        let mut added = Vec::new();
        next.own = mesh.ingress.as_ref().map(|ingress| inner_address(ingress.node));
        for peer in &mesh.peers {
            let known = self.by_key.get(peer.key.bytes()).and_then(|at| self.all.get(*at));
            let remote = match known {
                Some(known) if known.said == peer.endpoint => Arc::clone(known),
                // A changed endpoint means that the peer rebooted or moved to another network, so it gets a new
                // session.
                _ => {
                    let index = shared.next_index();
                    let remote = Arc::new(Remote {
                        index,
                        key: peer.key,
                        said: peer.endpoint,
                        endpoint: Mutex::new(*elsewhere.get(&peer.key).unwrap_or(&peer.endpoint)),
                        tunn: Mutex::new(shared.tunn(PublicKey::from(*peer.key.bytes()), index)),
                        answers: AtomicBool::new(false),
                        seeks: AtomicBool::new(false),
                        came: AtomicU16::new(0),
                    });
                    added.push(Arc::clone(&remote));
                    remote
                }
            };
            next.crossings.push((peer.zone, inner_address(peer.node)));
            next.by_zone.insert(peer.zone, next.all.len());
            next.by_key.insert(*remote.key.bytes(), next.all.len());
            next.by_index.insert(remote.index, next.all.len());
            next.all.push(remote);
        }
        let claims = mesh.peers.iter().enumerate().flat_map(|(at, peer)| peer.prefixes.iter().map(move |p| (*p, at)));
        let (owners, refused) = Owners::new(claims);
        for (prefix, at) in refused {
            let node = mesh.peers.get(at).map(|peer| peer.node.to_string());
            tracing::warn!(%prefix, node, "ignoring an address prefix that already belongs to another node");
        }
        next.owners = owners;
        (next, added)
    }

    /// Returns the index of the peer that a packet belongs to, based on its receiver index. Returns `None` for a
    /// handshake initiation.
    pub(super) fn of(&self, packet: &Packet<'_>) -> Option<usize> {
        let number = match packet {
            Packet::HandshakeInit(_) => return None,
            Packet::HandshakeResponse(packet) => packet.receiver_idx,
            Packet::PacketCookieReply(packet) => packet.receiver_idx,
            Packet::PacketData(packet) => packet.receiver_idx,
        };
        self.by_index.get(&(number >> 8)).copied()
    }

    /// Returns the conntrack zone and inner address of the peer at index `at`.
    pub(super) fn crossing(&self, at: usize) -> Option<(Zone, Ipv6Addr)> {
        self.crossings.get(at).copied()
    }

    /// Builds the IP packet that carries `probe` to the peer at index `at`.
    pub(super) fn packet(&self, at: usize, sign: Sign) -> Option<Vec<u8>> {
        let mut packet = Vec::new();
        packet_of(&sign.datagram(), self.own?, self.crossing(at)?.1, &mut packet);
        Some(packet)
    }

    /// Returns the index of the peer with this conntrack zone.
    pub(super) fn of_zone(&self, zone: Zone) -> Option<usize> {
        self.by_zone.get(&zone).copied()
    }

    /// Returns the index of the peer with this public key.
    pub(super) fn of_key(&self, key: &[u8; 32]) -> Option<usize> {
        self.by_key.get(key).copied()
    }
}
