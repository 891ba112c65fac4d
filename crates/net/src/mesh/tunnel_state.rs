//! The state that the threads of the userspace tunnel share.

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Instant;

use boringtun::noise::Tunn;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::x25519::{PublicKey, StaticSecret};
use parking_lot::{Mutex, RwLock};

use super::handshakes::HandshakeLimiter;
use super::sessions::PeerTable;
use super::udp::Socket;
use crate::tun::Queue;

/// Peer indexes are 24 bits wide.
const INDEX_MASK: u32 = 0x00ff_ffff;

/// State shared by all threads of the userspace tunnel.
pub(super) struct TunnelState {
    pub(super) secret: StaticSecret,
    pub(super) public: PublicKey,
    pub(super) limiter: Arc<RateLimiter>,
    pub(super) handshakes: Mutex<HandshakeLimiter>,
    pub(super) peers: RwLock<Arc<PeerTable>>,
    pub(super) mtu: AtomicUsize,
    pub(super) index: AtomicU32,
    pub(super) queues: Vec<Queue>,
    /// The queues of the ingress interface.
    pub(super) ingress: Vec<Queue>,
    pub(super) sockets: Vec<Socket>,
    pub(super) stop: OwnedFd,
    pub(super) broken: AtomicBool,
}

impl TunnelState {
    pub(super) fn peers(&self) -> Arc<PeerTable> {
        Arc::clone(&self.peers.read())
    }

    /// Counts a handshake initiation from `source`, and returns whether to process it.
    pub(super) fn admit_handshake(&self, source: IpAddr) -> bool {
        self.handshakes.lock().admit(source, Instant::now())
    }

    pub(super) fn mtu(&self) -> usize {
        self.mtu.load(Ordering::Relaxed)
    }

    /// Logs a fatal error of the TUN device or the socket, and marks the tunnel as broken.
    pub(super) fn mark_broken(&self, error: &std::io::Error) {
        tracing::warn!(%error, "mesh I/O failed on the TUN device or the UDP socket");
        self.broken.store(true, Ordering::Relaxed);
    }

    pub(super) fn keys(&self) -> (&StaticSecret, &PublicKey) {
        (&self.secret, &self.public)
    }

    pub(super) fn next_index(&self) -> u32 {
        self.index.fetch_add(1, Ordering::Relaxed) & INDEX_MASK
    }

    pub(super) fn tunn(&self, peer: PublicKey, index: u32) -> Tunn {
        Tunn::new(self.secret.clone(), peer, None, None, index, Some(Arc::clone(&self.limiter)))
    }
}
