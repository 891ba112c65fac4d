//! The mesh backend for kernel WireGuard. The kernel encrypts the traffic and keeps doing so after this process exits.
//!
//! This process only forwards the traffic of published-port clients. It uses the same encapsulation
//! ([`packet::vxlan`](super::packet::vxlan)) as the userspace backend, so the two backends interoperate.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use boringtun::x25519::{PublicKey, StaticSecret};
use model::MeshKey;
use rustix::event::EventfdFlags;

use super::inbox::Clients;
use super::packet::frame::{LINK, strip};
use super::packet::sign::Sign;
use super::packet::split::split;
use super::packet::vxlan::{PORT, client, enclose};
use super::tun::{Kind, Queue};
use super::tunnel::{clamp, draw};
use super::udp::{Incoming, Socket};
use super::workers::{carry, has_ended, wait};
use crate::Error;
use crate::netlink::wireguard::{Device, add_inner_address};
use crate::peers::{Ingress, Mesh, PeerState, Step, Zone, changes, inner_address};

/// Interval between keepalives to each peer. They make stateful firewalls that admit only replies accept the peer's
/// packets.
const GREETING: Duration = Duration::from_secs(15);

/// Maps each peer's conntrack zone to its VXLAN address inside the tunnel, and back.
#[derive(Default)]
struct Ways {
    to: HashMap<Zone, SocketAddr>,
    /// Keyed by address and port, because any user on a node can send from its inner address, but only netd can send
    /// from the VXLAN port (moby CVE-2026-92542).
    from: HashMap<(IpAddr, u16), Zone>,
}

/// State shared by the ingress forwarding threads.
struct Shared {
    queue: Queue,
    socket: Socket,
    ways: RwLock<Arc<Ways>>,
    /// Size in bytes of the largest MTU probe that each peer has acknowledged.
    came: Mutex<HashMap<Zone, u16>>,
    stop: OwnedFd,
    broken: AtomicBool,
}

impl Shared {
    fn ways(&self) -> Arc<Ways> {
        Arc::clone(&self.ways.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn greet(&self) {
        self.ways().to.values().for_each(|to| self.socket.send(&Sign::Here.datagram(), *to));
    }

    fn came(&self) -> MutexGuard<'_, HashMap<Zone, u16>> {
        self.came.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles a probe from another node, and responds if required.
    fn hear(&self, zone: Zone, from: SocketAddr, sign: Sign) {
        match sign {
            Sign::Ask(length) => self.socket.send(&Sign::Came(length).datagram(), from),
            Sign::Came(length) => {
                let mut came = self.came();
                let longest = came.entry(zone).or_default();
                *longest = length.max(*longest);
            }
            // WireGuard responds automatically, and this node already sends keepalives to all peers.
            Sign::Here | Sign::Strayed => {}
        }
    }
}

/// The body of a forwarding thread, which runs until the mesh stops.
type Work = fn(&Shared) -> io::Result<()>;

/// The threads that forward published-port traffic between the ingress interface and other nodes.
struct Crossing {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// A node's WireGuard endpoint, implemented by the kernel.
pub struct KernelTunnel {
    device: Device,
    secret: [u8; 32],
    /// The configuration last sent to the kernel, and whether it was applied completely.
    told: Mutex<(Mesh, bool)>,
    /// The number of bytes received from each peer at the time of the last ping.
    greeted: Mutex<HashMap<MeshKey, u64>>,
    crossing: Option<Crossing>,
}

impl fmt::Debug for KernelTunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KernelTunnel").field("device", &self.device).finish_non_exhaustive()
    }
}

impl Crossing {
    fn start(mesh: &Mesh, ingress: &Ingress) -> Result<Self, Error> {
        let failed = |step| move |source: io::Error| Error::Mesh { step, source };
        let own = inner_address(ingress.node);
        add_inner_address(&mesh.device, own.into())?;
        let socket = Socket::on_device(SocketAddr::new(own.into(), PORT), &mesh.device)?;
        let queue = Queue::attach(&ingress.device, Kind::Frames, 1)?.remove(0);
        let stop = rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
        let stop = stop.map_err(|error| failed("create the stop event for")(error.into()))?;
        let (ways, came, broken) = (RwLock::default(), Mutex::default(), AtomicBool::new(false));
        let shared = Arc::new(Shared { queue, socket, ways, came, stop, broken });
        let mut crossing = Self { shared, threads: Vec::new() };
        let work: [(&str, Work); 3] = [("mesh-across", carry_across), ("mesh-in", carry_in), ("mesh-clock", greet)];
        for (name, work) in work {
            let shared = Arc::clone(&crossing.shared);
            let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
                if let Err(error) = work(&shared) {
                    tracing::warn!(%error, "forwarding of published-port traffic between nodes failed");
                    shared.broken.store(true, Ordering::Relaxed);
                }
            });
            crossing.threads.push(thread.map_err(failed("start a thread for"))?);
        }
        Ok(crossing)
    }

    fn lead(&self, mesh: &Mesh) {
        let ways = mesh.peers.iter().map(|peer| (peer.zone, IpAddr::from(inner_address(peer.node))));
        let next = Ways {
            to: ways.clone().map(|(zone, address)| (zone, SocketAddr::new(address, PORT))).collect(),
            from: ways.map(|(zone, address)| ((address, PORT), zone)).collect(),
        };
        *self.shared.ways.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(next);
    }
}

impl Drop for Crossing {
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
        let secret = clamp(secret.or(device.held()?.secret).map_or_else(draw, Ok)?);
        listen(&device, &secret, mesh.port)?;
        let crossing = mesh.ingress.as_ref().map(|ingress| Crossing::start(mesh, ingress)).transpose()?;
        let told = Mutex::new((mesh.clone(), false));
        let tunnel = Self { device, secret, told, greeted: Mutex::default(), crossing };
        tunnel.set_peers(mesh)?;
        Ok(Some(tunnel))
    }

    fn told(&self) -> MutexGuard<'_, (Mesh, bool)> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the set of peers. A peer whose advertised endpoint is unchanged keeps its last observed endpoint.
    /// Repairs external changes made since the last call, and returns a message for each.
    ///
    /// # Errors
    /// Fails if the kernel rejects the configuration.
    pub fn set_peers(&self, mesh: &Mesh) -> Result<Vec<String>, Error> {
        let mut told = self.told();
        let held = self.device.held()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let is_known = told.1;
        let before = is_known.then_some(&told.0.peers[..]);
        let mut changes = changes(before, &mesh.peers, &held.peers, now);
        *told = (mesh.clone(), false);
        if (held.secret, held.port) != (Some(self.secret), mesh.port) {
            listen(&self.device, &self.secret, mesh.port)?;
            changes.drift.push("the key or port of the node's WireGuard interface was changed".into());
        }
        for step in &changes.steps {
            match step {
                Step::Remove(key) => self.device.remove_peer(*key)?,
                Step::Set { key, endpoint, prefixes } => self.device.set_peer(*key, *endpoint, prefixes)?,
            }
        }
        if let Some(crossing) = &self.crossing {
            if let Some(ingress) = &mesh.ingress {
                // The address is lost whenever the interface is set down.
                add_inner_address(&mesh.device, inner_address(ingress.node).into())?;
            }
            crossing.lead(mesh);
            // The firewalls of new peers must see traffic from this node before client packets arrive.
            if !is_known || !changes.steps.is_empty() {
                crossing.shared.greet();
            }
            let seen: HashMap<_, _> =
                held.peers.iter().filter_map(|known| Some((known.key, known.endpoint?))).collect();
            for peer in mesh.peers.iter().filter(|peer| seen.get(&peer.key).is_some_and(|at| *at != peer.endpoint)) {
                let inner = SocketAddr::new(inner_address(peer.node).into(), PORT);
                crossing.shared.socket.send(&Sign::Strayed.datagram(), inner);
            }
        }
        told.1 = true;
        Ok(changes.drift)
    }

    /// Returns whether this tunnel was started with the interfaces and port of `mesh` and is still working.
    pub fn carries(&self, mesh: &Mesh) -> bool {
        let is_same = {
            let (told, _) = &*self.told();
            (&told.device, told.port, &told.ingress) == (&mesh.device, mesh.port, &mesh.ingress)
        };
        let crosses = self.crossing.as_ref().is_none_or(|crossing| {
            !crossing.shared.broken.load(Ordering::Relaxed) && crossing.shared.queue.is_attached()
        });
        is_same && crosses && self.device.is_there()
    }

    /// Sends a liveness probe to every peer. A WireGuard peer that receives data and has nothing to send responds with
    /// a keepalive within 10 s.
    pub fn greet(&self) {
        let peers = self.device.held().map(|held| held.peers).unwrap_or_default();
        *self.greeted.lock().unwrap_or_else(PoisonError::into_inner) =
            peers.iter().map(|peer| (peer.key, peer.received)).collect();
        self.crossing.iter().for_each(|crossing| crossing.shared.greet());
    }

    /// Sends each peer an MTU probe for every size in `lengths` that exceeds the largest size it has acknowledged.
    /// `reset` first discards earlier results.
    pub fn ask(&self, lengths: &[u16], anew: bool) {
        let Some(Crossing { shared, .. }) = &self.crossing else { return };
        if anew {
            shared.came().clear();
        }
        let (told, _) = &*self.told();
        let longest = lengths.iter().copied().max().map_or(0, u32::from);
        // Raise the MTU temporarily. Otherwise larger probes would be fragmented and would always get through.
        let widens = longest > told.mtu && self.device.set_mtu(longest).is_ok();
        let fit = |length: &&u16| widens || u32::from(**length) <= told.mtu;
        for (zone, to) in &shared.ways().to {
            let came = shared.came().get(zone).copied().unwrap_or_default();
            let longer = lengths.iter().filter(|length| **length > came).filter(fit);
            longer.for_each(|length| shared.socket.send(&Sign::Ask(*length).datagram(), *to));
        }
        if widens && let Err(error) = self.device.set_mtu(told.mtu) {
            tracing::warn!(%error, "failed to restore the MTU of the mesh interface; packets to other nodes may temporarily be too large");
        }
    }

    /// Returns, for each peer, the size in bytes of the largest MTU probe acknowledged since the last reset, or 0 if
    /// there is none.
    pub fn came(&self) -> Vec<u16> {
        let Some(Crossing { shared, .. }) = &self.crossing else { return Vec::new() };
        let came = shared.came();
        shared.ways().to.keys().map(|zone| came.get(zone).copied().unwrap_or_default()).collect()
    }

    /// Returns the current state of each peer.
    pub fn peers(&self) -> Vec<PeerState> {
        let greeted = self.greeted.lock().unwrap_or_else(PoisonError::into_inner);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (told, _) = &*self.told();
        let known = self.device.held().map(|held| held.peers).unwrap_or_default();
        let state = |peer: &crate::peers::Peer| {
            let found = known.iter().find(|known| known.key == peer.key);
            let heard = found.filter(|found| !found.handshake.is_zero());
            let heard = heard.map(|found| now.saturating_sub(found.handshake).as_millis());
            let heard = heard.map(|heard| u64::try_from(heard).unwrap_or(u64::MAX));
            let answers =
                found.is_some_and(|found| greeted.get(&found.key).is_some_and(|before| found.received > *before));
            let endpoint = found.and_then(|found| found.endpoint).unwrap_or(peer.endpoint);
            PeerState { key: peer.key, endpoint, heard, answers }
        };
        told.peers.iter().map(state).collect()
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
    device.open(secret, port).map_err(|error| match error {
        Error::Refused { source, .. } if source.raw_os_error() == Some(libc::EADDRINUSE) => {
            Error::MeshPort { port, source }
        }
        other => other,
    })
}

/// Forwards packets from the ingress interface to other nodes.
fn carry_across(shared: &Shared) -> io::Result<()> {
    let mut around = Vec::new();
    carry(&shared.stop, &shared.queue, &shared.socket, |buffer, length, outgoing| {
        let to = strip(buffer, length).and_then(|zone| shared.ways().to.get(&zone).copied());
        let (Some(to), Some(buffer)) = (to, buffer.get_mut(LINK..)) else { return };
        // Malformed packets are dropped.
        let _ = split(buffer, length - LINK, 0, |packet| {
            around.clear();
            enclose(packet, &mut around);
            if let Some(room) = outgoing.room(around.len()) {
                room.copy_from_slice(&around);
                outgoing.add(around.len(), to);
            }
        });
    })
}

/// Forwards packets from other nodes to the ingress interface.
fn carry_in(shared: &Shared) -> io::Result<()> {
    let (mut incoming, mut clients, mut plain) = (Incoming::default(), Clients::new(&shared.queue), Vec::new());
    while wait(&shared.stop, &shared.socket) {
        while incoming.receive(&shared.socket)? {
            let ways = shared.ways();
            for (from, bytes, segment) in incoming.messages() {
                let Some(zone) = ways.from.get(&(from.ip(), from.port())) else { continue };
                let signs = bytes.chunks(segment).filter_map(Sign::read);
                signs.for_each(|sign| shared.hear(*zone, from, sign));
                for packet in bytes.chunks(segment).filter_map(|datagram| datagram.get(client(datagram)?)) {
                    let start = plain.len();
                    plain.extend(packet);
                    clients.push(&plain, start..plain.len(), *zone);
                }
            }
            clients.deliver(&plain);
            plain.clear();
            if has_ended(&shared.stop, Duration::ZERO) {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn greet(shared: &Shared) -> io::Result<()> {
    loop {
        shared.greet();
        if has_ended(&shared.stop, GREETING) {
            return Ok(());
        }
    }
}
