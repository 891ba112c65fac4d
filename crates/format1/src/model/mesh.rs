//! Keys and endpoints of the WireGuard mesh between nodes.

use std::net::{IpAddr, SocketAddr};

/// The default UDP port of the mesh, next to Swarm's 2377. Docker's 4789 is avoided because it is the VXLAN port, which
/// some hypervisors and NICs intercept.
pub const MESH_PORT: u16 = 2378;

/// A node's WireGuard public key (X25519), formatted as hexadecimal. The key changes whenever the process that holds
/// the key pair restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MeshKey([u8; 32]);

impl MeshKey {
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// A node's WireGuard endpoint, as reported by the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct WireGuardEndpoint {
    /// The node's public key.
    pub key: MeshKey,
    /// The address at which other nodes reach this node.
    pub address: IpAddr,
    /// The UDP listen port.
    pub port: u16,
    /// The TCP address at which the node serves images to other nodes.
    pub images: Option<SocketAddr>,
    /// The size in bytes of the largest packet that the node accepts from other nodes. `None` if not reported.
    pub mtu: Option<u32>,
    /// A copy of [`crate::model::Node::stale_since`] in the assignments of other nodes. A reported value is ignored.
    pub stale_since: Option<u64>,
    /// A copy of [`crate::model::Node::terminates_tls`] in the assignments of other nodes. A reported value is ignored.
    pub terminates_tls: bool,
}

impl WireGuardEndpoint {
    /// Returns the UDP socket address of the endpoint.
    pub fn endpoint(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }
}
