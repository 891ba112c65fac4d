//! A common interface to kernel and userspace WireGuard.

use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Duration;

use model::MeshKey;

use super::{Elsewhere, Held, KernelTunnel, Tunnel};
use crate::Error;
use crate::peers::{Mesh, PeerState};

/// A node's WireGuard endpoint, implemented in the kernel or in userspace.
#[derive(Debug)]
pub enum End {
    /// The kernel encrypts the traffic.
    Kernel(Box<KernelTunnel>),
    /// This process encrypts the traffic.
    Own(Tunnel),
}

impl End {
    /// Starts the backend that matches the type of the mesh interface. The private key is `secret` if given, otherwise
    /// the interface's existing key or a new one. `roamed` holds the last observed endpoints of peers behind NAT.
    ///
    /// # Errors
    /// Fails if the interface cannot be configured or the UDP port cannot be bound.
    pub fn open(mesh: &Mesh, secret: Option<[u8; 32]>, elsewhere: &Elsewhere) -> Result<Self, Error> {
        match KernelTunnel::open(mesh, secret)? {
            Some(tunnel) => Ok(Self::Kernel(Box::new(tunnel))),
            None => Tunnel::open(mesh, secret, elsewhere).map(Self::Own),
        }
    }

    /// Resumes the mesh with the key and descriptors that the previous netd has released.
    ///
    /// # Errors
    /// Fails if the descriptors do not match `handover`, or the interface cannot be configured.
    pub fn adopt(mesh: &Mesh, held: &Held, descriptors: Vec<OwnedFd>, elsewhere: &Elsewhere) -> Result<Self, Error> {
        match KernelTunnel::open(mesh, Some(held.secret))? {
            Some(tunnel) => Ok(Self::Kernel(Box::new(tunnel))),
            None => Tunnel::adopt(mesh, held, descriptors, elsewhere).map(Self::Own),
        }
    }

    /// Replaces the set of peers. Returns a message for each external change that was found and repaired.
    ///
    /// # Errors
    /// Fails if the kernel rejects the configuration.
    pub fn set_peers(&self, mesh: &Mesh) -> Result<Vec<String>, Error> {
        match self {
            Self::Kernel(tunnel) => tunnel.set_peers(mesh),
            Self::Own(tunnel) => {
                tunnel.set_peers(mesh);
                Ok(Vec::new())
            }
        }
    }

    /// Returns whether this backend was started with the interfaces and port of `mesh` and is still working.
    pub fn carries(&self, mesh: &Mesh) -> bool {
        match self {
            Self::Kernel(tunnel) => tunnel.carries(mesh),
            Self::Own(tunnel) => tunnel.carries(mesh),
        }
    }

    /// Sends a liveness probe to every peer, and returns how long the responses may take.
    pub fn greet(&self) -> Duration {
        match self {
            Self::Kernel(tunnel) => {
                tunnel.greet();
                Duration::from_secs(12)
            }
            Self::Own(tunnel) => {
                tunnel.greet();
                // WireGuard retries a handshake after 5 s.
                Duration::from_secs(6)
            }
        }
    }

    /// Sends each peer an MTU probe for every size in `lengths` that exceeds the largest size it has acknowledged.
    /// `reset` first discards earlier results.
    pub fn ask(&self, lengths: &[u16], anew: bool) {
        match self {
            Self::Kernel(tunnel) => tunnel.ask(lengths, anew),
            Self::Own(tunnel) => tunnel.ask(lengths, anew),
        }
    }

    /// Returns, for each peer, the size in bytes of the largest MTU probe acknowledged since the last reset, or 0 if
    /// there is none.
    pub fn came(&self) -> Vec<u16> {
        match self {
            Self::Kernel(tunnel) => tunnel.came(),
            Self::Own(tunnel) => tunnel.came(),
        }
    }

    /// Returns the observed endpoints that differ from the advertised ones. The result is empty for kernel WireGuard,
    /// where the kernel stores them.
    pub fn elsewhere(&self) -> Elsewhere {
        match self {
            Self::Kernel(_) => Elsewhere::new(),
            Self::Own(tunnel) => tunnel.elsewhere(),
        }
    }

    /// Returns the current state of each peer.
    pub fn peers(&self) -> Vec<PeerState> {
        match self {
            Self::Kernel(tunnel) => tunnel.peers(),
            Self::Own(tunnel) => tunnel.peers(),
        }
    }

    /// Returns this node's WireGuard public key.
    pub fn key(&self) -> MeshKey {
        match self {
            Self::Kernel(tunnel) => tunnel.key(),
            Self::Own(tunnel) => tunnel.key(),
        }
    }

    /// Returns the state to hand over to the next netd, and the descriptors in the order that [`Self::adopt`] expects.
    /// Kernel WireGuard has no descriptors, because its state stays in the kernel.
    pub fn held(&self) -> (Held, Vec<BorrowedFd<'_>>) {
        match self {
            Self::Kernel(tunnel) => (Held { secret: tunnel.secret(), queues: 0, sockets: 0, ingress: 0 }, Vec::new()),
            Self::Own(tunnel) => tunnel.held(),
        }
    }

    /// Returns this node's WireGuard private key.
    pub fn secret(&self) -> [u8; 32] {
        match self {
            Self::Kernel(tunnel) => tunnel.secret(),
            Self::Own(tunnel) => tunnel.secret(),
        }
    }
}
