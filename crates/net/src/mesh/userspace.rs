//! The mesh backend that runs WireGuard in userspace, using boringtun.

use std::collections::BTreeSet;
use std::fmt;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::x25519::{PublicKey, StaticSecret};
use model::MeshKey;
use parking_lot::{Mutex, RwLock};
use ring::rand::{SecureRandom, SystemRandom};
use rustix::event::EventfdFlags;

use super::RoamedEndpoints;
use super::handshakes::UNDER_LOAD;
use super::packet::probe::{ECHO_LEN, Probe};
use super::tunnel_state::TunnelState;
use super::udp::Socket;
use super::{queue_threads, workers};
use crate::Error;
use crate::peers::{Mesh, PeerState};
use crate::tun::{Kind, Queue};

/// Maximum number of TUN queues. Each queue has a separate socket and threads.
const MAX_QUEUES: usize = 4;
/// A node's WireGuard endpoint, implemented in userspace. Dropping it stops the threads but leaves the interface in
/// place.
pub struct UserspaceTunnel {
    shared: Arc<TunnelState>,
    threads: Vec<JoinHandle<()>>,
    device: String,
    ingress: Option<String>,
    port: u16,
}

impl fmt::Debug for MeshHandover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { secret: _, queues, sockets, ingress } = self;
        let mut handover = f.debug_struct("MeshHandover");
        handover.field("queues", queues).field("sockets", sockets).field("ingress", ingress).finish_non_exhaustive()
    }
}

/// The mesh state that netd hands over to its successor. The descriptors are passed separately.
pub struct MeshHandover {
    /// The WireGuard private key.
    pub secret: [u8; 32],
    /// The number of queues of the mesh interface.
    pub queues: usize,
    /// The number of UDP sockets.
    pub sockets: usize,
    /// The number of queues of the ingress interface.
    pub ingress: usize,
}

impl fmt::Debug for UserspaceTunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserspaceTunnel")
            .field("device", &self.device)
            .field("port", &self.port)
            .finish_non_exhaustive()
    }
}

/// Generates a new WireGuard private key.
pub(crate) fn generate_key() -> Result<[u8; 32], Error> {
    let mut secret = [0; 32];
    let filled = SystemRandom::new().fill(&mut secret);
    filled.map_err(|_| Error::Mesh {
        step: "generate a key for",
        source: std::io::Error::other("the random number generator failed"),
    })?;
    Ok(secret)
}

/// Clamps a private key, as the kernel does when it stores one (RFC 7748, section 5).
pub(super) const fn clamp(mut secret: [u8; 32]) -> [u8; 32] {
    secret[0] &= 248;
    secret[31] = (secret[31] & 127) | 64;
    secret
}

fn ingress_device(mesh: &Mesh) -> Option<String> {
    mesh.ingress.as_ref().map(|ingress| ingress.device.clone())
}

/// Opens `count` queues of the ingress interface, or none if the mesh has no ingress.
fn attach_ingress(mesh: &Mesh, count: usize) -> Result<Vec<Queue>, Error> {
    ingress_device(mesh).map_or(Ok(Vec::new()), |device| Queue::attach(&device, Kind::Tap, count))
}

impl UserspaceTunnel {
    /// Attaches to the TUN device, binds the UDP port and starts the threads. Generates a private key if `secret` is
    /// `None`. `roamed` holds the last observed endpoints of peers behind NAT.
    ///
    /// # Errors
    /// Fails if the device cannot be opened or the port cannot be bound.
    pub fn open(mesh: &Mesh, secret: Option<[u8; 32]>, roamed: &RoamedEndpoints) -> Result<Self, Error> {
        let count = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_QUEUES);
        let sockets = Socket::bind(mesh.port, count)?;
        let queues = Queue::attach(&mesh.device, Kind::Tun, count)?;
        let secret = secret.map_or_else(generate_key, Ok)?;
        Self::start(mesh, (secret, roamed), queues, attach_ingress(mesh, count)?, sockets)
    }

    /// Resumes the tunnel with descriptors from the previous netd: the TUN queues, then the sockets, then the ingress
    /// queues.
    ///
    /// # Errors
    /// Fails if the descriptors do not match `handover`.
    pub fn adopt(
        mesh: &Mesh,
        handover: &MeshHandover,
        descriptors: Vec<OwnedFd>,
        roamed: &RoamedEndpoints,
    ) -> Result<Self, Error> {
        if descriptors.len() != handover.queues + handover.sockets + handover.ingress
            || handover.queues == 0
            || handover.sockets != handover.queues
        {
            return Err(Error::Malformed { what: "the file descriptors of the previous netd" });
        }

        let mut descriptors = descriptors.into_iter();
        let queues = descriptors.by_ref().take(handover.queues).map(Queue::adopt).collect::<Result<_, _>>()?;
        let sockets = descriptors.by_ref().take(handover.sockets).map(Socket::adopt).collect::<Result<_, _>>()?;
        let mut ingress_queues: Vec<Queue> = descriptors.map(Queue::adopt).collect::<Result<_, _>>()?;
        if ingress_queues.is_empty() {
            ingress_queues = attach_ingress(mesh, handover.queues)?;
        }
        Self::start(mesh, (handover.secret, roamed), queues, ingress_queues, sockets)
    }

    fn start(
        mesh: &Mesh,
        (secret, roamed): ([u8; 32], &RoamedEndpoints),
        queues: Vec<Queue>,
        ingress: Vec<Queue>,
        sockets: Vec<Socket>,
    ) -> Result<Self, Error> {
        let failed = |step| move |source: std::io::Error| Error::Mesh { step, source };
        let secret = StaticSecret::from(secret);
        let public = PublicKey::from(&secret);
        let mut index = [0; 4];
        let _ = SystemRandom::new().fill(&mut index);
        let stop = rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
        let shared = Arc::new(TunnelState {
            limiter: Arc::new(RateLimiter::new(&public, UNDER_LOAD)),
            secret,
            public,
            handshakes: Mutex::default(),
            peers: RwLock::default(),
            mtu: AtomicUsize::new(mesh.mtu as usize),
            index: AtomicU32::new(u32::from_ne_bytes(index)),
            queues,
            ingress,
            sockets,
            stop: stop.map_err(|error| failed("create the stop event for")(error.into()))?,
            broken: AtomicBool::new(false),
        });

        let device = mesh.device.clone();
        let port = mesh.port;
        let mut tunnel = Self { shared, threads: Vec::new(), device, ingress: ingress_device(mesh), port };
        for number in 0..tunnel.shared.queues.len() {
            tunnel.spawn("mesh", number, queue_threads::run_queue)?;
        }

        for number in 0..tunnel.shared.ingress.len() {
            tunnel.spawn("mesh-across", number, workers::forward_ingress)?;
        }

        tunnel.spawn("mesh-clock", 0, |shared, _| workers::run_timers(shared))?;
        tunnel.update_peers(mesh, roamed);
        Ok(tunnel)
    }

    fn spawn(&mut self, name: &str, number: usize, work: fn(&TunnelState, usize)) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let thread = std::thread::Builder::new().name(format!("{name}{number}")).spawn(move || work(&shared, number));
        self.threads.push(thread.map_err(|source| Error::Mesh { step: "start a thread for", source })?);
        Ok(())
    }

    /// Replaces the set of peers, and immediately starts a handshake with each new peer. If the peer does not know this
    /// node yet, the handshake fails, and the peer starts its own once it learns of this node.
    pub fn set_peers(&self, mesh: &Mesh) {
        self.update_peers(mesh, &RoamedEndpoints::new());
    }

    fn update_peers(&self, mesh: &Mesh, roamed: &RoamedEndpoints) {
        self.shared.mtu.store(mesh.mtu as usize, Ordering::Relaxed);
        let new_session = |peer| {
            let index = self.shared.next_index();
            (index, self.shared.tunn(peer, index))
        };
        let (next, added) = self.shared.peers().updated(mesh, new_session, roamed);
        *self.shared.peers.write() = Arc::new(next);
        for session in added {
            workers::start_handshake(&self.shared, &session);
        }
    }

    /// Returns whether this tunnel was started with the interfaces and port of `mesh` and is still working.
    pub fn can_serve(&self, mesh: &Mesh) -> bool {
        let is_same = (&self.device, self.port, &self.ingress) == (&mesh.device, mesh.port, &ingress_device(mesh));
        let mut queues = self.shared.queues.iter().chain(&self.shared.ingress);
        is_same && !self.shared.broken.load(Ordering::Relaxed) && queues.all(Queue::is_attached)
    }

    /// Starts a handshake with every peer to find out which ones respond.
    pub fn ping_peers(&self) {
        for session in &self.shared.peers().all {
            session.set_responded(false);
            workers::start_handshake(&self.shared, session);
        }
    }

    /// See [`MeshBackend::echo`](super::MeshBackend::echo).
    pub fn echo(&self, targets: &BTreeSet<MeshKey>) -> BTreeSet<MeshKey> {
        let peers = self.shared.peers();
        let responders = peers.all.iter().filter_map(|session| session.take_echo()).collect();

        for at in targets.iter().filter_map(|key| peers.find_by_key(key.bytes())) {
            workers::send_probe(&self.shared, &peers, at, Probe::MtuRequest(ECHO_LEN));
        }
        responders
    }

    /// Sends MTU probes to each peer, one for each size in `lengths` (bytes) that exceeds the largest size the peer has
    /// acknowledged. If `reset` is set, discards earlier results first.
    pub fn probe_mtu(&self, lengths: &[u16], reset: bool) {
        let peers = self.shared.peers();
        for (at, session) in peers.all.iter().enumerate() {
            if reset {
                session.reset_probed_mtu();
            }
            let longer = lengths.iter().filter(|length| **length > session.probed_mtu());
            longer.for_each(|length| workers::send_probe(&self.shared, &peers, at, Probe::MtuRequest(*length)));
        }
    }

    /// Returns, for each peer, the size in bytes of the largest MTU probe acknowledged since the last reset, or 0 if
    /// there is none.
    pub fn probed_mtus(&self) -> Vec<u16> {
        self.shared.peers().all.iter().map(|session| session.probed_mtu()).collect()
    }

    /// Sends a keepalive to each peer for which either end of the connection is behind NAT. The tunnel also does this
    /// periodically.
    pub fn send_keepalives(&self) {
        workers::send_keepalives(&self.shared);
    }

    /// Returns the observed addresses of the peers whose packets do not come from their advertised address.
    pub fn roamed_endpoints(&self) -> RoamedEndpoints {
        self.shared.peers().all.iter().filter_map(|session| session.roamed_to()).collect()
    }

    /// Returns the current state of each peer.
    pub fn peers(&self) -> Vec<PeerState> {
        self.shared.peers().all.iter().map(|session| session.state()).collect()
    }

    /// Returns this node's WireGuard public key.
    pub fn key(&self) -> MeshKey {
        MeshKey::new(*self.shared.public.as_bytes())
    }

    /// Returns this node's WireGuard private key.
    pub fn secret(&self) -> [u8; 32] {
        self.shared.secret.to_bytes()
    }

    /// Returns the state to hand over to the next netd, and the descriptors in the order that [`Self::adopt`] expects.
    pub fn handover(&self) -> (MeshHandover, Vec<BorrowedFd<'_>>) {
        let TunnelState { queues, sockets, ingress, .. } = &*self.shared;
        let held = MeshHandover {
            secret: self.secret(),
            queues: queues.len(),
            sockets: sockets.len(),
            ingress: ingress.len(),
        };
        let all = queues.iter().map(AsFd::as_fd).chain(sockets.iter().map(AsFd::as_fd));
        (held, all.chain(ingress.iter().map(AsFd::as_fd)).collect())
    }
}

impl Drop for UserspaceTunnel {
    fn drop(&mut self) {
        let _ = rustix::io::write(&self.shared.stop, &1u64.to_ne_bytes());
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
