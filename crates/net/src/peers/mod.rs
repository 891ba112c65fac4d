//! The configuration and state of this node's WireGuard mesh peers. Pure.
//!
//! A peer is identified by its public key. Its prefixes (WireGuard's allowed IPs) are the addresses that it may send
//! from and that are routed to it. They consist of the peer's address blocks in the networks that both nodes serve,
//! plus single addresses. If two peers claim an address, the longest prefix wins, as in routing.

mod allowed_ips;
mod diff;
mod zone;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use model::{IpSubnet, MeshKey, NodeId};
use serde::{Deserialize, Serialize};

pub use allowed_ips::AllowedIps;
pub use diff::{KernelPeer, PeerDiff, PeerUpdate, diff_peers};
pub use zone::{
    ANONYMOUS_SOURCE, ConntrackZone, LOCAL_MAC, TRANSIT_SOURCE, assign_zones, tunnel_address, tunnel_subnet,
};

/// The maximum number of bytes that the mesh adds to a packet: IPv6 40, UDP 8, WireGuard 32.
pub const OVERHEAD: u32 = 80;
/// The MTU of the mesh if the underlying network has the usual MTU of 1500.
pub const MTU: u32 = 1500 - OVERHEAD;

/// The minimum MTU that IPv6 allows.
pub const MIN_MTU: u32 = 1280;

/// The number of bytes that the routing mesh adds to a client's packet between nodes: 40 for IPv6, 8 for UDP, 8 for
/// VXLAN and 14 for Ethernet.
pub const INGRESS_OVERHEAD: u32 = 70;

/// This node's WireGuard mesh configuration, including its peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mesh {
    /// The name of the mesh interface.
    pub device: String,
    /// The UDP port to listen on.
    pub port: u16,
    /// The MTU in bytes.
    pub mtu: u32,
    /// The other nodes.
    pub peers: Vec<Peer>,
    /// The interface that carries published-port traffic to and from other nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress: Option<Ingress>,
}

/// This node's end of the routing mesh, which carries published-port traffic between nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ingress {
    /// The name of the ingress interface.
    pub device: String,
    /// The ID of this node.
    pub node: NodeId,
}

impl Mesh {
    /// Returns the MTU in bytes for client packets that are forwarded to another node.
    pub fn ingress_mtu(&self) -> u32 {
        self.mtu.saturating_sub(INGRESS_OVERHEAD).max(MIN_MTU)
    }
}

/// Another node in the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub node: NodeId,
    /// The peer's WireGuard public key.
    pub key: MeshKey,
    /// The peer's advertised UDP address. If its last authenticated packet came from another address, that address is
    /// used instead.
    pub endpoint: SocketAddr,
    /// The source addresses that the peer may use (WireGuard's allowed IPs).
    pub prefixes: BTreeSet<IpSubnet>,
    /// The conntrack zone that identifies the peer on this node.
    #[serde(default, skip_serializing_if = "ConntrackZone::is_none")]
    pub zone: ConntrackZone,
}

/// The status of a mesh peer as seen from this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerState {
    /// The peer's WireGuard public key.
    pub key: MeshKey,
    /// The source of the peer's last packet, or else its advertised endpoint.
    pub endpoint: SocketAddr,
    /// Milliseconds since the last handshake. `None` if there was none since the peer was added, or it was too long
    /// ago.
    pub last_handshake_age_ms: Option<u64>,
    /// Whether the peer responded to the probe that was just sent.
    pub responded: bool,
}

/// The result of probing the path MTU to all peers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathMtu {
    /// The size in bytes of the largest packet that reached every responding peer. `None` if no peer responded.
    pub max_packet_bytes: Option<u32>,
    /// The number of peers that did not respond.
    pub unresponsive_peers: usize,
}

/// Sorts prefixes and removes those contained in another prefix, as an nftables interval set requires.
pub fn outermost(prefixes: impl IntoIterator<Item = IpSubnet>) -> Vec<IpSubnet> {
    // A prefix sorts after every prefix that contains it.
    let sorted: BTreeSet<IpSubnet> = prefixes.into_iter().collect();
    let mut kept: Vec<IpSubnet> = Vec::new();
    for prefix in sorted {
        if !kept.last().is_some_and(|last| last.overlaps(&prefix)) {
            kept.push(prefix);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn outermost_prefixes_are_disjoint_and_cover_the_same_addresses(parts in proptest::collection::vec((0u8..8, 24u8..=32), 0..20)) {
            let prefix = |(last, length): (u8, u8)| IpSubnet::new([10, 0, 0, last].into(), length).unwrap();
            let all: Vec<IpSubnet> = parts.into_iter().map(prefix).collect();
            let kept = outermost(all.iter().copied());
            for (index, one) in kept.iter().enumerate() {
                prop_assert!(!kept[index + 1..].iter().any(|other| other.overlaps(one)));
            }
            for last in 0..=255 {
                let address = [10, 0, 0, last].into();
                let has = |set: &[IpSubnet]| set.iter().any(|prefix| prefix.contains(address));
                prop_assert_eq!(has(&all), has(&kept));
            }
        }
    }
}
