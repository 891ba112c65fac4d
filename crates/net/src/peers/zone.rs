//! Conntrack zones that identify the node at which published-port traffic entered the cluster. Pure.
//!
//! When another node forwards a client's packets here, they keep the client's source address, which does not reveal
//! that entry node. netd therefore gives the packets a source MAC address that identifies the entry node. The MAC
//! address determines the connection's zone, the zone determines the mark of reply packets, and the mark selects the
//! route back.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use model::{IpSubnet, NodeId};
use serde::{Deserialize, Serialize};

use crate::hash::stable_hash;

/// The upper 16 bits of all of Orca's packet marks: "or" in ASCII.
const MARK_PREFIX: u32 = 0x6f72_0000;
/// The prefix of peer MAC addresses on the ingress interface: the locally administered bit, then "or" in ASCII. The
/// last two bytes are the zone.
const MAC_PREFIX: [u8; 4] = [2, 0x6f, 0x72, 0];
/// The MAC address of this node's ingress interface.
pub const LOCAL_MAC: [u8; 6] = [2, 0x6f, 0x72, 1, 0, 0];
/// The source address of every proxy between nodes: the IPv4 dummy address (RFC 7600), which no host owns. Conntrack
/// zones distinguish the nodes.
pub const TRANSIT_SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8));
/// The source address between nodes of a client without an IPv4 address, such as netd on a host with only
/// IPv6. It is from the block for IETF protocol assignments (RFC 6890), which is never routed.
pub const ANONYMOUS_SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 16));
/// Zone numbers that are never assigned. A zone's next hop is 169.254.X.Y, built from its number, and these would give
/// addresses that are already in use: 169.254.1.1 and 169.254.169.254.
const RESERVED_ZONES: [u16; 2] = [0x0101, 0xa9fe];

/// A conntrack zone number, which this node uses to identify one of the other nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ConntrackZone(u16);

impl ConntrackZone {
    /// No node. Used for packets whose route has not been chosen yet.
    pub const NONE: Self = Self(0);

    /// Returns whether this is [`Self::NONE`].
    pub fn is_none(&self) -> bool {
        *self == Self::NONE
    }

    /// Returns the fwmark of packets that are routed to this zone's node. The mark is also the ID of the routing table
    /// for those packets.
    pub const fn mark(self) -> u32 {
        MARK_PREFIX | self.0 as u32
    }

    /// Returns the loopback address from which the HTTP proxy connects to the tasks on this zone's node.
    pub const fn proxy_source(self) -> Ipv4Addr {
        let [high, low] = self.0.to_be_bytes();
        Ipv4Addr::new(127, b'o', high, low)
    }

    /// Returns the zone encoded in `mark`, or `None` if the mark is not one of Orca's.
    pub const fn from_mark(mark: u32) -> Option<Self> {
        if mark & 0xffff_0000 == MARK_PREFIX { Some(Self(mark as u16)) } else { None }
    }

    /// Returns the zone as the 16-bit number that conntrack uses.
    pub(crate) const fn number(self) -> u16 {
        self.0
    }

    /// Returns the MAC address of this zone's node. The zone number is in host byte order, which is how nftables reads
    /// it.
    pub const fn mac(self) -> [u8; 6] {
        let [a, b, c, d] = MAC_PREFIX;
        let [e, f] = self.0.to_ne_bytes();
        [a, b, c, d, e, f]
    }

    /// Returns the zone encoded in a peer's MAC address, or `None` for any other address.
    pub fn from_mac(address: [u8; 6]) -> Option<Self> {
        let [a, b, c, d, e, f] = address;
        let zone = Self(u16::from_ne_bytes([e, f]));
        ([a, b, c, d] == MAC_PREFIX && !zone.is_none()).then_some(zone)
    }
}

/// Assigns a zone to each node. A node's zone does not depend on the other nodes unless their hashes collide.
pub fn assign_zones(nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, ConntrackZone> {
    let mut taken: BTreeSet<u16> = RESERVED_ZONES.into_iter().chain([0, u16::MAX]).collect();
    let nodes: BTreeSet<NodeId> = nodes.into_iter().collect();
    let number = |node: NodeId| {
        let first = stable_hash(&[b"zone", node.to_string().as_bytes()]) as u16;
        let number = (0..=u16::MAX).map(|step| first.wrapping_add(step)).find(|number| !taken.contains(number))?;
        taken.insert(number);
        Some((node, ConntrackZone(number)))
    };
    nodes.into_iter().filter_map(number).collect()
}

/// The /64 prefix of node addresses inside the tunnel.
const TUNNEL_PREFIX: u128 = 0xfd6f_7263_6100_0000 << 64;

/// Returns a node's address inside the tunnel, which is used for the packets that encapsulate client traffic.
pub fn tunnel_address(node: NodeId) -> Ipv6Addr {
    let own = stable_hash(&[b"inner", node.to_string().as_bytes()]);
    Ipv6Addr::from(TUNNEL_PREFIX | u128::from(own))
}

/// Returns the subnet that contains the tunnel addresses of all nodes.
pub fn tunnel_subnet() -> Option<IpSubnet> {
    IpSubnet::new(Ipv6Addr::from(TUNNEL_PREFIX).into(), 64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::plan::{Family, NEXT_HOP};

    proptest! {
        #[test]
        fn every_node_gets_a_unique_conntrack_zone(ids: BTreeSet<u128>) {
            let nodes: BTreeSet<NodeId> = ids.into_iter().map(NodeId::from_random).collect();
            let zones = assign_zones(nodes.iter().copied());
            prop_assert_eq!(zones.len(), nodes.len());
            prop_assert_eq!(zones.values().collect::<BTreeSet<_>>().len(), nodes.len());
            for zone in zones.values() {
                prop_assert!(!zone.is_none());
                prop_assert_eq!(ConntrackZone::from_mac(zone.mac()), Some(*zone));
                prop_assert_eq!(ConntrackZone::from_mark(zone.mark()), Some(*zone));
                prop_assert_ne!(Family::V4.zone_next_hop(*zone), NEXT_HOP);
            }
        }
    }

    #[test]
    fn conntrack_zone_of_a_node_is_stable() {
        // Client connections outlive the daemon, so a node's zone must not change.
        let node = NodeId::from_random(1);
        assert_eq!(assign_zones([node])[&node], ConntrackZone(PINNED));
        assert_eq!(assign_zones([node, NodeId::from_random(2)])[&node], ConntrackZone(PINNED));
        assert_eq!(tunnel_address(node).segments()[..4], [0xfd6f, 0x7263, 0x6100, 0]);
    }

    const PINNED: u16 = 0xfff0;
}
