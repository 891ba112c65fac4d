//! The peers of the userspace tunnel and their WireGuard sessions.

use std::collections::HashMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use boringtun::noise::{Packet, Tunn};
use boringtun::x25519::PublicKey;
use model::MeshKey;
use parking_lot::{Mutex, MutexGuard};

use super::RoamedEndpoints;
use super::packet::probe::{ECHO_LEN, Probe};
use super::packet::vxlan::build_udp_packet;
use crate::peers::{AllowedIps, ConntrackZone, Mesh, PeerState, tunnel_address};

/// The WireGuard session and connection state for one peer.
pub(super) struct PeerSession {
    /// The upper 24 bits of this peer's session indexes.
    index: u32,
    key: MeshKey,
    /// The endpoint that the peer advertises.
    advertised: SocketAddr,
    /// The source address of the peer's last authenticated packet.
    endpoint: Mutex<SocketAddr>,
    tunn: Mutex<Tunn>,
    /// Whether the peer has responded since the last ping.
    responded: AtomicBool,
    /// Whether the peer has reported that this node is behind NAT, so that this node must send it keepalives.
    needs_keepalive: AtomicBool,
    /// Size in bytes of the largest MTU probe that the peer has acknowledged, or 0 if there is none.
    probed_mtu: AtomicU16,
    /// Whether the peer has responded to an echo request in the current round.
    echoed: AtomicBool,
}

impl PeerSession {
    pub(super) fn tunn(&self) -> MutexGuard<'_, Tunn> {
        self.tunn.lock()
    }

    pub(super) fn endpoint(&self) -> SocketAddr {
        *self.endpoint.lock()
    }

    pub(super) fn state(&self) -> PeerState {
        let since = self.tunn().time_since_last_handshake();
        let handshake_age = since.map(|since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
        PeerState {
            key: self.key,
            endpoint: self.endpoint(),
            last_handshake_age_ms: handshake_age,
            responded: self.responded.load(Ordering::Relaxed),
        }
    }

    /// Sets whether the peer has responded since the last ping.
    pub(super) fn set_responded(&self, responded: bool) {
        self.responded.store(responded, Ordering::Relaxed);
    }

    /// Discards the results of earlier MTU probes.
    pub(super) fn reset_probed_mtu(&self) {
        self.probed_mtu.store(0, Ordering::Relaxed);
    }

    /// Records that the peer acknowledged an MTU probe of `length` bytes.
    pub(super) fn record_mtu_ack(&self, length: u16) {
        if length == ECHO_LEN {
            self.echoed.store(true, Ordering::Relaxed);
        } else {
            self.probed_mtu.fetch_max(length, Ordering::Relaxed);
        }
    }

    /// Returns the peer's key if it has responded to an echo request since the previous call.
    pub(super) fn take_echo(&self) -> Option<MeshKey> {
        self.echoed.swap(false, Ordering::Relaxed).then_some(self.key)
    }

    /// Returns the size in bytes of the largest acknowledged MTU probe, or 0 if there is none.
    pub(super) fn probed_mtu(&self) -> u16 {
        self.probed_mtu.load(Ordering::Relaxed)
    }

    /// Returns the peer's advertised address if its packets arrive from a different address, and `None` otherwise.
    pub(super) fn roamed_from(&self) -> Option<SocketAddr> {
        (self.endpoint() != self.advertised).then_some(self.advertised)
    }

    /// Returns the peer's key and the address that its packets arrive from, or `None` if that is the advertised
    /// address.
    pub(super) fn roamed_to(&self) -> Option<(MeshKey, SocketAddr)> {
        self.roamed_from().map(|_| (self.key, self.endpoint()))
    }

    /// Enables keepalives to this peer. Called when the peer reports that this node is behind NAT.
    pub(super) fn enable_keepalive(&self) {
        self.needs_keepalive.store(true, Ordering::Relaxed);
    }

    /// Returns the probe to send periodically to keep NAT mappings open, if either side is behind NAT.
    pub(super) fn keepalive_probe(&self) -> Option<Probe> {
        let roamed = self.roamed_from().map(|_| Probe::Roamed);
        roamed.or(self.needs_keepalive.load(Ordering::Relaxed).then_some(Probe::Keepalive))
    }

    /// Updates the observed endpoint after an authenticated packet arrived from `from`.
    pub(super) fn set_endpoint(&self, from: SocketAddr) {
        *self.endpoint.lock() = from;
    }
}

/// All peer sessions, with lookup tables by address, zone, key and session index.
#[derive(Default)]
pub(super) struct PeerTable {
    pub(super) all: Vec<Arc<PeerSession>>,
    pub(super) owners: AllowedIps<usize>,
    /// This node's address inside the tunnel, if ingress forwarding is enabled.
    pub(super) local_address: Option<Ipv6Addr>,
    /// The conntrack zone and tunnel address of each peer, in the order of `all`.
    ingress_info: Vec<(ConntrackZone, Ipv6Addr)>,
    by_zone: HashMap<ConntrackZone, usize>,
    by_key: HashMap<[u8; 32], usize>,
    by_index: HashMap<u32, usize>,
}

impl PeerTable {
    /// Builds the table for a new mesh configuration, and returns it with the newly added peers. Unchanged peers keep
    /// their sessions. New peers start with their endpoint from `roamed`, if present, and get their index and their
    /// session from `new_session`.
    pub(super) fn updated(
        &self,
        mesh: &Mesh,
        new_session: impl Fn(PublicKey) -> (u32, Tunn),
        roamed: &RoamedEndpoints,
    ) -> (Self, Vec<Arc<PeerSession>>) {
        let mut next = Self::default();
        let mut added = Vec::new();
        next.local_address = mesh.ingress.as_ref().map(|ingress| tunnel_address(ingress.node));
        for peer in &mesh.peers {
            let known = self.by_key.get(peer.key.bytes()).and_then(|at| self.all.get(*at));
            let session = match known {
                Some(known) if known.advertised == peer.endpoint => Arc::clone(known),
                // A changed endpoint means that the peer rebooted or moved to another network, so it gets a new
                // session.
                _ => {
                    let (index, tunn) = new_session(PublicKey::from(*peer.key.bytes()));
                    let session = Arc::new(PeerSession {
                        index,
                        key: peer.key,
                        advertised: peer.endpoint,
                        endpoint: Mutex::new(*roamed.get(&peer.key).unwrap_or(&peer.endpoint)),
                        tunn: Mutex::new(tunn),
                        responded: AtomicBool::new(false),
                        needs_keepalive: AtomicBool::new(false),
                        probed_mtu: AtomicU16::new(0),
                        echoed: AtomicBool::new(false),
                    });

                    added.push(Arc::clone(&session));
                    session
                }
            };

            next.ingress_info.push((peer.zone, tunnel_address(peer.node)));
            next.by_zone.insert(peer.zone, next.all.len());
            next.by_key.insert(*session.key.bytes(), next.all.len());
            next.by_index.insert(session.index, next.all.len());
            next.all.push(session);
        }

        let claims = mesh.peers.iter().enumerate().flat_map(|(at, peer)| peer.prefixes.iter().map(move |p| (*p, at)));
        let (owners, conflicts) = AllowedIps::new(claims);
        for (prefix, at) in conflicts {
            let node = mesh.peers.get(at).map(|peer| peer.node.to_string());
            tracing::warn!(%prefix, node, "ignoring an address prefix that already belongs to another node");
        }

        next.owners = owners;
        (next, added)
    }

    /// Returns the index of the peer that a packet belongs to, based on its receiver index. Returns `None` for a
    /// handshake initiation.
    pub(super) fn find_by_packet(&self, packet: &Packet<'_>) -> Option<usize> {
        let number = match packet {
            Packet::HandshakeInit(_) => return None,
            Packet::HandshakeResponse(packet) => packet.receiver_idx,
            Packet::PacketCookieReply(packet) => packet.receiver_idx,
            Packet::PacketData(packet) => packet.receiver_idx,
        };
        self.by_index.get(&(number >> 8)).copied()
    }

    /// Returns the conntrack zone and tunnel address of the peer at index `at`.
    pub(super) fn ingress_info(&self, at: usize) -> Option<(ConntrackZone, Ipv6Addr)> {
        self.ingress_info.get(at).copied()
    }

    /// Builds the IP packet that carries `probe` to the peer at index `at`.
    pub(super) fn probe_packet(&self, at: usize, probe: Probe) -> Option<Vec<u8>> {
        let mut packet = Vec::new();
        build_udp_packet(&probe.encode(), self.local_address?, self.ingress_info(at)?.1, &mut packet);
        Some(packet)
    }

    /// Returns the index of the peer with this conntrack zone.
    pub(super) fn find_by_zone(&self, zone: ConntrackZone) -> Option<usize> {
        self.by_zone.get(&zone).copied()
    }

    /// Returns the index of the peer with this public key.
    pub(super) fn find_by_key(&self, key: &[u8; 32]) -> Option<usize> {
        self.by_key.get(key).copied()
    }
}
