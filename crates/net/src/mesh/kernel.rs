//! The mesh backend for kernel WireGuard. The kernel encrypts the traffic and keeps doing so after this process exits.
//!
//! This process only forwards traffic between nodes for external clients of published ports. It uses the same
//! encapsulation ([`packet::vxlan`](super::packet::vxlan)) as the userspace backend, so the two backends interoperate.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use boringtun::x25519::{PublicKey, StaticSecret};
use model::MeshKey;
use parking_lot::{Mutex, RwLock};
use rustix::event::EventfdFlags;

use super::packet::ethernet::{ETHERNET_HEADER_LEN, strip_ethernet};
use super::packet::gso::split;
use super::packet::probe::{ECHO_LEN, Probe};
use super::packet::vxlan::{PORT, append_vxlan, inner_packet};
use super::rx_batch::IngressWriter;
use super::udp::{Incoming, Socket};
use super::userspace::{clamp, generate_key};
use super::workers::{forward_queue, wait_for_stop, wait_readable};
use crate::Error;
use crate::netlink::wireguard::{Device, add_inner_address};
use crate::peers::{ConntrackZone, Ingress, Mesh, PeerState, PeerUpdate, diff_peers, tunnel_address};
use crate::tun::{Kind, Queue};

/// Interval between keepalives to each peer. The keepalives open a path for the peer's packets through stateful
/// firewalls that only accept replies.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Maps each peer's conntrack zone to its VXLAN address inside the tunnel, and back.
#[derive(Default)]
struct IngressRoutes {
    to: HashMap<ConntrackZone, SocketAddr>,
    /// Maps a sender's tunnel address and port to its zone. The port is part of the key because any user on a node can
    /// send from the node's tunnel address, but only netd can send from the VXLAN port (moby CVE-2026-92542).
    from: HashMap<(IpAddr, u16), ConntrackZone>,
}

/// State shared by the ingress forwarding threads.
struct IngressState {
    queue: Queue,
    socket: Socket,
    routes: RwLock<Arc<IngressRoutes>>,
    /// Size in bytes of the largest MTU probe that each peer has acknowledged.
    probed_mtus: Mutex<HashMap<ConntrackZone, u16>>,
    /// The peers that have responded to an echo request in the current round.
    echoed: Mutex<HashSet<ConntrackZone>>,
    stop: OwnedFd,
    broken: AtomicBool,
}

impl IngressState {
    fn routes(&self) -> Arc<IngressRoutes> {
        Arc::clone(&self.routes.read())
    }

    fn send_keepalives(&self) {
        self.routes().to.values().for_each(|to| self.socket.send(&Probe::Keepalive.encode(), *to));
    }

    /// Handles a probe from another node, and responds if required.
    fn handle_probe(&self, zone: ConntrackZone, from: SocketAddr, probe: Probe) {
        match probe {
            Probe::MtuRequest(length) => self.socket.send(&Probe::MtuAck(length).encode(), from),
            Probe::MtuAck(ECHO_LEN) => {
                self.echoed.lock().insert(zone);
            }
            Probe::MtuAck(length) => {
                let mut probed = self.probed_mtus.lock();
                let longest = probed.entry(zone).or_default();
                *longest = length.max(*longest);
            }
            // WireGuard responds automatically, and this node already sends keepalives to all peers.
            Probe::Keepalive | Probe::Roamed => {}
        }
    }
}

/// The body of a forwarding thread, which runs until the mesh stops.
type ThreadFn = fn(&IngressState) -> io::Result<()>;

/// The threads that forward published-port traffic between the ingress interface and other nodes.
struct IngressForwarder {
    shared: Arc<IngressState>,
    threads: Vec<JoinHandle<()>>,
}

/// A node's WireGuard endpoint, implemented by the kernel.
pub struct KernelTunnel {
    device: Device,
    secret: [u8; 32],
    /// The configuration last sent to the kernel, and whether it was applied completely.
    applied: Mutex<(Mesh, bool)>,
    /// The number of bytes received from each peer at the time of the last ping.
    received_at_ping: Mutex<HashMap<MeshKey, u64>>,
    forwarder: Option<IngressForwarder>,
}

impl fmt::Debug for KernelTunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KernelTunnel").field("device", &self.device).finish_non_exhaustive()
    }
}

impl IngressForwarder {
    fn start(mesh: &Mesh, ingress: &Ingress) -> Result<Self, Error> {
        let failed = |step| move |source: io::Error| Error::Mesh { step, source };
        let inner = tunnel_address(ingress.node);
        add_inner_address(&mesh.device, inner.into())?;
        let socket = Socket::on_device(SocketAddr::new(inner.into(), PORT), &mesh.device)?;
        let queue = Queue::attach(&ingress.device, Kind::Tap, 1)?.remove(0);
        let stop = rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
        let stop = stop.map_err(|error| failed("create the stop event for")(error.into()))?;
        let routes = RwLock::default();
        let probed_mtus = Mutex::default();
        let broken = AtomicBool::new(false);
        let shared =
            Arc::new(IngressState { queue, socket, routes, probed_mtus, echoed: Mutex::default(), stop, broken });
        let mut forwarder = Self { shared, threads: Vec::new() };
        let work: [(&str, ThreadFn); 3] =
            [("mesh-across", forward_to_peers), ("mesh-in", forward_from_peers), ("mesh-clock", run_keepalives)];

        for (name, work) in work {
            let shared = Arc::clone(&forwarder.shared);
            let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
                if let Err(error) = work(&shared) {
                    tracing::warn!(%error, "forwarding of published-port traffic between nodes failed");
                    shared.broken.store(true, Ordering::Relaxed);
                }
            });
            forwarder.threads.push(thread.map_err(failed("start a thread for"))?);
        }
        Ok(forwarder)
    }

    fn update_routes(&self, mesh: &Mesh) {
        let routes = mesh.peers.iter().map(|peer| (peer.zone, IpAddr::from(tunnel_address(peer.node))));
        let next = IngressRoutes {
            to: routes.clone().map(|(zone, address)| (zone, SocketAddr::new(address, PORT))).collect(),
            from: routes.map(|(zone, address)| ((address, PORT), zone)).collect(),
        };
        *self.shared.routes.write() = Arc::new(next);
    }
}

impl Drop for IngressForwarder {
    fn drop(&mut self) {
        let _ = rustix::io::write(&self.shared.stop, &1u64.to_ne_bytes());
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl KernelTunnel {
    /// Configures kernel WireGuard for `mesh`. Returns `None` if the mesh interface is not a kernel WireGuard
    /// interface. The private key is `secret` if given, otherwise the interface's existing key or a new one.
    ///
    /// # Errors
    /// Fails if the kernel rejects the configuration.
    pub fn open(mesh: &Mesh, secret: Option<[u8; 32]>) -> Result<Option<Self>, Error> {
        let Some(device) = Device::find(&mesh.device)? else { return Ok(None) };
        let secret = clamp(secret.or(device.read_config()?.secret).map_or_else(generate_key, Ok)?);
        listen(&device, &secret, mesh.port)?;
        let forwarder = mesh.ingress.as_ref().map(|ingress| IngressForwarder::start(mesh, ingress)).transpose()?;
        let applied = Mutex::new((mesh.clone(), false));
        let tunnel = Self { device, secret, applied, received_at_ping: Mutex::default(), forwarder };
        tunnel.set_peers(mesh)?;
        Ok(Some(tunnel))
    }

    /// Replaces the set of peers. A peer whose advertised endpoint is unchanged keeps its last observed endpoint.
    /// Repairs external changes made since the last call, and returns a message for each.
    ///
    /// # Errors
    /// Fails if the kernel rejects the configuration.
    pub fn set_peers(&self, mesh: &Mesh) -> Result<Vec<String>, Error> {
        let mut applied = self.applied.lock();
        let current = self.device.read_config()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let is_known = applied.1;
        let before = is_known.then_some(&applied.0.peers[..]);
        let mut changes = diff_peers(before, &mesh.peers, &current.peers, now);
        *applied = (mesh.clone(), false);

        if (current.secret, current.port) != (Some(self.secret), mesh.port) {
            listen(&self.device, &self.secret, mesh.port)?;
            changes.drift.push("the key or port of the node's WireGuard interface was changed".into());
        }

        for step in &changes.steps {
            match step {
                PeerUpdate::Remove(key) => self.device.remove_peer(*key)?,
                PeerUpdate::Set { key, endpoint, prefixes } => self.device.set_peer(*key, *endpoint, prefixes)?,
            }
        }

        if let Some(forwarder) = &self.forwarder {
            if let Some(ingress) = &mesh.ingress {
                // The address is lost whenever the interface is set down.
                add_inner_address(&mesh.device, tunnel_address(ingress.node).into())?;
            }

            forwarder.update_routes(mesh);
            // Send keepalives now, so that stateful firewalls see traffic between this node and new peers before any
            // client packets arrive.
            if !is_known || !changes.steps.is_empty() {
                forwarder.shared.send_keepalives();
            }

            let seen: HashMap<_, _> =
                current.peers.iter().filter_map(|known| Some((known.key, known.endpoint?))).collect();
            for peer in mesh.peers.iter().filter(|peer| seen.get(&peer.key).is_some_and(|at| *at != peer.endpoint)) {
                let inner = SocketAddr::new(tunnel_address(peer.node).into(), PORT);
                forwarder.shared.socket.send(&Probe::Roamed.encode(), inner);
            }
        }

        applied.1 = true;
        Ok(changes.drift)
    }

    /// Returns whether this tunnel was started with the interfaces and port of `mesh` and is still working.
    pub fn can_serve(&self, mesh: &Mesh) -> bool {
        let is_same = {
            let (applied, _) = &*self.applied.lock();
            (&applied.device, applied.port, &applied.ingress) == (&mesh.device, mesh.port, &mesh.ingress)
        };
        let is_forwarding = self.forwarder.as_ref().is_none_or(|forwarder| {
            !forwarder.shared.broken.load(Ordering::Relaxed) && forwarder.shared.queue.is_attached()
        });
        is_same && is_forwarding && self.device.exists()
    }

    /// Sends a liveness probe to every peer. A WireGuard peer that receives data and has nothing to send responds with
    /// a keepalive within 10 s.
    pub fn ping_peers(&self) {
        let peers = self.device.read_config().map(|current| current.peers).unwrap_or_default();
        *self.received_at_ping.lock() = peers.iter().map(|peer| (peer.key, peer.received)).collect();
        self.forwarder.iter().for_each(|forwarder| forwarder.shared.send_keepalives());
    }

    /// See [`MeshBackend::echo`](super::MeshBackend::echo).
    pub fn echo(&self, targets: &BTreeSet<MeshKey>) -> BTreeSet<MeshKey> {
        let Some(IngressForwarder { shared, .. }) = &self.forwarder else { return BTreeSet::new() };
        let echoed = std::mem::take(&mut *shared.echoed.lock());
        let (applied, _) = &*self.applied.lock();

        for peer in applied.peers.iter().filter(|peer| targets.contains(&peer.key)) {
            let to = SocketAddr::new(tunnel_address(peer.node).into(), PORT);
            shared.socket.send(&Probe::MtuRequest(ECHO_LEN).encode(), to);
        }
        applied.peers.iter().filter(|peer| echoed.contains(&peer.zone)).map(|peer| peer.key).collect()
    }

    /// Sends MTU probes to each peer, one for each size in `lengths` (bytes) that exceeds the largest size the peer has
    /// acknowledged. If `reset` is set, discards earlier results first.
    pub fn probe_mtu(&self, lengths: &[u16], reset: bool) {
        let Some(IngressForwarder { shared, .. }) = &self.forwarder else { return };
        if reset {
            shared.probed_mtus.lock().clear();
        }

        let (applied, _) = &*self.applied.lock();
        let longest = lengths.iter().copied().max().map_or(0, u32::from);
        // Raise the MTU temporarily. Otherwise larger probes would be fragmented and would always get through.
        let raised_mtu = longest > applied.mtu && self.device.set_mtu(longest).is_ok();
        let fits_mtu = |length: &&u16| raised_mtu || u32::from(**length) <= applied.mtu;

        for (zone, to) in &shared.routes().to {
            let probed = shared.probed_mtus.lock().get(zone).copied().unwrap_or_default();
            let longer = lengths.iter().filter(|length| **length > probed).filter(fits_mtu);
            longer.for_each(|length| shared.socket.send(&Probe::MtuRequest(*length).encode(), *to));
        }

        if raised_mtu && let Err(error) = self.device.set_mtu(applied.mtu) {
            tracing::warn!(%error, "failed to restore the MTU of the mesh interface; packets to other nodes may temporarily be too large");
        }
    }

    /// Returns, for each peer, the size in bytes of the largest MTU probe acknowledged since the last reset, or 0 if
    /// there is none.
    pub fn probed_mtus(&self) -> Vec<u16> {
        let Some(IngressForwarder { shared, .. }) = &self.forwarder else { return Vec::new() };
        let probed = shared.probed_mtus.lock();
        shared.routes().to.keys().map(|zone| probed.get(zone).copied().unwrap_or_default()).collect()
    }

    /// Returns the current state of each peer.
    pub fn peers(&self) -> Vec<PeerState> {
        let received_at_ping = self.received_at_ping.lock();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (applied, _) = &*self.applied.lock();
        let known = self.device.read_config().map(|current| current.peers).unwrap_or_default();
        let state = |peer: &crate::peers::Peer| {
            let found = known.iter().find(|known| known.key == peer.key);
            let handshake_age = found.filter(|found| !found.handshake.is_zero());
            let handshake_age = handshake_age.map(|found| now.saturating_sub(found.handshake).as_millis());
            let handshake_age = handshake_age.map(|handshake_age| u64::try_from(handshake_age).unwrap_or(u64::MAX));
            let responded = found
                .is_some_and(|found| received_at_ping.get(&found.key).is_some_and(|before| found.received > *before));
            let endpoint = found.and_then(|found| found.endpoint).unwrap_or(peer.endpoint);
            PeerState { key: peer.key, endpoint, last_handshake_age_ms: handshake_age, responded }
        };
        applied.peers.iter().map(state).collect()
    }

    /// Returns this node's WireGuard public key.
    pub fn key(&self) -> MeshKey {
        MeshKey::new(*PublicKey::from(&StaticSecret::from(self.secret)).as_bytes())
    }

    /// Returns this node's WireGuard private key.
    pub const fn secret(&self) -> [u8; 32] {
        self.secret
    }
}

/// Sets the private key and UDP listen port of a WireGuard interface.
fn listen(device: &Device, secret: &[u8; 32], port: u16) -> Result<(), Error> {
    device.configure(secret, port).map_err(|error| match error {
        Error::KernelRejected { source, .. } if source.raw_os_error() == Some(libc::EADDRINUSE) => {
            Error::MeshPort { port, source }
        }
        other => other,
    })
}

/// Forwards packets from the ingress interface to other nodes.
fn forward_to_peers(shared: &IngressState) -> io::Result<()> {
    let mut encapsulated = Vec::new();
    forward_queue(&shared.stop, &shared.queue, &shared.socket, |buffer, length, outgoing| {
        let to = strip_ethernet(buffer, length).and_then(|zone| shared.routes().to.get(&zone).copied());
        let (Some(to), Some(buffer)) = (to, buffer.get_mut(ETHERNET_HEADER_LEN..)) else { return };
        // Malformed packets are dropped.
        let _ = split(buffer, length - ETHERNET_HEADER_LEN, 0, |packet| {
            encapsulated.clear();
            append_vxlan(packet, &mut encapsulated);
            if let Some(output) = outgoing.reserve(encapsulated.len()) {
                output.copy_from_slice(&encapsulated);
                outgoing.add(encapsulated.len(), to);
            }
        });
    })
}

/// Forwards packets from other nodes to the ingress interface.
fn forward_from_peers(shared: &IngressState) -> io::Result<()> {
    let mut incoming = Incoming::default();
    let mut writer = IngressWriter::new(&shared.queue);
    let mut plain = Vec::new();
    while wait_readable(&shared.stop, &shared.socket) {
        while incoming.receive(&shared.socket)? {
            let routes = shared.routes();
            for (from, bytes, segment) in incoming.messages() {
                let Some(zone) = routes.from.get(&(from.ip(), from.port())) else { continue };
                let probes = bytes.chunks(segment).filter_map(Probe::decode);
                probes.for_each(|probe| shared.handle_probe(*zone, from, probe));
                for packet in bytes.chunks(segment).filter_map(|datagram| datagram.get(inner_packet(datagram)?)) {
                    let start = plain.len();
                    plain.extend(packet);
                    writer.push(&plain, start..plain.len(), *zone);
                }
            }

            writer.deliver(&plain);
            plain.clear();
            if wait_for_stop(&shared.stop, Duration::ZERO) {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn run_keepalives(shared: &IngressState) -> io::Result<()> {
    loop {
        shared.send_keepalives();
        if wait_for_stop(&shared.stop, KEEPALIVE_INTERVAL) {
            return Ok(());
        }
    }
}
