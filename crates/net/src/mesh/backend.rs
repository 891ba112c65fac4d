//! A common interface to kernel and userspace WireGuard.

use std::collections::BTreeSet;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Duration;

use model::MeshKey;

use super::{KernelTunnel, MeshHandover, RoamedEndpoints, UserspaceTunnel};
use crate::Error;
use crate::peers::{Mesh, PeerState};

/// A node's WireGuard endpoint, implemented in the kernel or in userspace.
#[derive(Debug)]
pub enum MeshBackend {
    /// The kernel encrypts the traffic.
    Kernel(Box<KernelTunnel>),
    /// This process encrypts the traffic.
    Userspace(UserspaceTunnel),
}

impl MeshBackend {
    /// Starts the backend that matches the type of the mesh interface. The private key is `secret` if given, otherwise
    /// the interface's existing key or a new one. `roamed` holds the last observed endpoints of peers behind NAT.
    ///
    /// # Errors
    /// Fails if the interface cannot be configured or the UDP port cannot be bound.
    pub fn open(mesh: &Mesh, secret: Option<[u8; 32]>, roamed: &RoamedEndpoints) -> Result<Self, Error> {
        match KernelTunnel::open(mesh, secret)? {
            Some(tunnel) => Ok(Self::Kernel(Box::new(tunnel))),
            None => UserspaceTunnel::open(mesh, secret, roamed).map(Self::Userspace),
        }
    }

    /// Resumes the mesh with the key and descriptors that the previous netd has released.
    ///
    /// # Errors
    /// Fails if the descriptors do not match `handover`, or the interface cannot be configured.
    pub fn adopt(
        mesh: &Mesh,
        handover: &MeshHandover,
        descriptors: Vec<OwnedFd>,
        roamed: &RoamedEndpoints,
    ) -> Result<Self, Error> {
        match KernelTunnel::open(mesh, Some(handover.secret))? {
            Some(tunnel) => Ok(Self::Kernel(Box::new(tunnel))),
            None => UserspaceTunnel::adopt(mesh, handover, descriptors, roamed).map(Self::Userspace),
        }
    }

    /// Replaces the set of peers. Returns a message for each external change that was found and repaired.
    ///
    /// # Errors
    /// Fails if the kernel rejects the configuration.
    pub fn set_peers(&self, mesh: &Mesh) -> Result<Vec<String>, Error> {
        match self {
            Self::Kernel(tunnel) => tunnel.set_peers(mesh),
            Self::Userspace(tunnel) => {
                tunnel.set_peers(mesh);
                Ok(Vec::new())
            }
        }
    }

    /// Returns whether this backend was started with the interfaces and port of `mesh` and is still working.
    pub fn can_serve(&self, mesh: &Mesh) -> bool {
        match self {
            Self::Kernel(tunnel) => tunnel.can_serve(mesh),
            Self::Userspace(tunnel) => tunnel.can_serve(mesh),
        }
    }

    /// Sends a liveness probe to every peer, and returns how long the caller should wait for the responses.
    pub fn ping_peers(&self) -> Duration {
        match self {
            Self::Kernel(tunnel) => {
                tunnel.ping_peers();
                Duration::from_secs(12)
            }
            Self::Userspace(tunnel) => {
                tunnel.ping_peers();
                // WireGuard retries a handshake after 5 s.
                Duration::from_secs(6)
            }
        }
    }

    /// Returns the peers that have responded since the previous call, and sends an echo request to each of `targets`.
    pub fn echo(&self, targets: &BTreeSet<MeshKey>) -> BTreeSet<MeshKey> {
        match self {
            Self::Kernel(tunnel) => tunnel.echo(targets),
            Self::Userspace(tunnel) => tunnel.echo(targets),
        }
    }

    /// Sends MTU probes to each peer, one for each size in `lengths` (bytes) that exceeds the largest size the peer has
    /// acknowledged. If `reset` is set, discards earlier results first.
    pub fn probe_mtu(&self, lengths: &[u16], reset: bool) {
        match self {
            Self::Kernel(tunnel) => tunnel.probe_mtu(lengths, reset),
            Self::Userspace(tunnel) => tunnel.probe_mtu(lengths, reset),
        }
    }

    /// Returns, for each peer, the size in bytes of the largest MTU probe acknowledged since the last reset, or 0 if
    /// there is none.
    pub fn probed_mtus(&self) -> Vec<u16> {
        match self {
            Self::Kernel(tunnel) => tunnel.probed_mtus(),
            Self::Userspace(tunnel) => tunnel.probed_mtus(),
        }
    }

    /// Returns the observed addresses of the peers whose packets do not come from their advertised address. Always
    /// empty for kernel WireGuard, which tracks these addresses itself.
    pub fn roamed_endpoints(&self) -> RoamedEndpoints {
        match self {
            Self::Kernel(_) => RoamedEndpoints::new(),
            Self::Userspace(tunnel) => tunnel.roamed_endpoints(),
        }
    }

    /// Returns the current state of each peer.
    pub fn peers(&self) -> Vec<PeerState> {
        match self {
            Self::Kernel(tunnel) => tunnel.peers(),
            Self::Userspace(tunnel) => tunnel.peers(),
        }
    }

    /// Returns this node's WireGuard public key.
    pub fn key(&self) -> MeshKey {
        match self {
            Self::Kernel(tunnel) => tunnel.key(),
            Self::Userspace(tunnel) => tunnel.key(),
        }
    }

    /// Returns the state to hand over to the next netd, and the descriptors in the order that [`Self::adopt`] expects.
    /// Kernel WireGuard has no descriptors, because its state stays in the kernel.
    pub fn handover(&self) -> (MeshHandover, Vec<BorrowedFd<'_>>) {
        match self {
            Self::Kernel(tunnel) => {
                (MeshHandover { secret: tunnel.secret(), queues: 0, sockets: 0, ingress: 0 }, Vec::new())
            }
            Self::Userspace(tunnel) => tunnel.handover(),
        }
    }

    /// Returns this node's WireGuard private key.
    pub fn secret(&self) -> [u8; 32] {
        match self {
            Self::Kernel(tunnel) => tunnel.secret(),
            Self::Userspace(tunnel) => tunnel.secret(),
        }
    }
}
