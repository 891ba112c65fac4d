//! The nftables tables of a plan, as plain data. Pure.
//!
//! [`Ruleset::new`] builds a table, and [`crate::nft`] encodes it for the kernel. [`FlowGuards`] decides which
//! conntrack entries are stale.
//!
//! A node has one table for IPv4. If any network has IPv6, a second table has the same rules for IPv6 addresses. Some
//! bridge networks need up to two more tables, which filter by bridge port. A table cannot accept packets on behalf of
//! other tables, because `accept` in one table never overrides `drop` in another.

mod bridge;
mod bridge_ports;
mod build;
mod delta;
mod direct_routing;
mod dns_redirect;
mod firewall;
mod host_input;
mod host_isolation;
mod ingress;
mod input_probe;
mod ipv6_underlay;
mod load_balancer;
mod mesh;
mod parts;
mod ports;
mod proxy;
mod stale_conntrack;
mod stale_peers;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod text;
mod uplink;

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::{IpSubnet, Protocol};

use crate::plan::{Family, NodeKey};

pub use delta::SetDelta;
pub use host_isolation::Protected;
pub(crate) use input_probe::COUNTING_CHAIN;
pub(crate) use load_balancer::is_balancer_map;
pub use stale_conntrack::{Flow, FlowGuards, FlowState};

/// The seed for hashing source addresses to slots: "orca" in ASCII. Changing it would move clients to other backends.
pub const SLOT_SEED: u32 = 0x6f72_6361;

/// The nftables family of a table, with the IP family of all addresses in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableFamily {
    /// An `ip` or `ip6` table, which sees packets to, from or through the host.
    Host(Family),
    /// A `bridge` table, which sees packets that arrive on bridge ports.
    Bridge(Family),
}

impl TableFamily {
    pub const ALL: [Self; 4] =
        [Self::Host(Family::V4), Self::Host(Family::V6), Self::Bridge(Family::V4), Self::Bridge(Family::V6)];

    /// Returns the IP address family.
    pub const fn family(self) -> Family {
        match self {
            Self::Host(family) | Self::Bridge(family) => family,
        }
    }

    /// Returns the name of a node's table. Both bridge tables have the same nftables family, so the IPv6 one gets a
    /// suffix.
    pub fn table(self, key: &NodeKey) -> String {
        if self == Self::Bridge(Family::V6) { format!("{}_6", key.table()) } else { key.table() }
    }
}

/// One nftables table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruleset {
    pub table_family: TableFamily,
    /// The table name.
    pub table: String,
    /// The table's sets and maps.
    pub sets: Vec<Set>,
    /// The table's chains. A chain comes after the chains that it jumps to.
    pub chains: Vec<Chain>,
    /// Comments by set or chain name, shown by `nft list`.
    pub comments: BTreeMap<String, String>,
}

/// An nftables set, or a map if it has a value type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Set {
    pub name: String,
    /// The types of the key's parts.
    pub key: Vec<Type>,
    /// The types of the value's parts. Empty for a set, and only [`Type::Verdict`] for a verdict map.
    pub value: Vec<Type>,
    /// The elements, sorted and without duplicates.
    pub elements: Vec<Element>,
    /// The maximum number of elements. Ignored for prefix sets, which grow as needed.
    pub capacity: u32,
}

impl Set {
    /// Returns whether this is the map of a load balancer.
    pub fn has_slots(&self) -> bool {
        self.key.iter().any(|part| matches!(part, Type::Slot(_)))
    }
}

/// The nftables data type of one part of a key or value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    /// An interface name.
    IfName,
    /// An IP address of the table's family.
    Address,
    /// A prefix of the table's family. Makes the set an interval set.
    Prefix,
    /// A transport protocol.
    Protocol,
    Port,
    /// A load balancer slot below the given count: a 32-bit number in host byte order.
    Slot(u32),
    /// A packet mark.
    Mark,
    /// An nftables verdict, such as a jump.
    Verdict,
}

/// An element of a set or map.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Element {
    /// The parts of the key.
    pub key: Vec<Datum>,
    /// The parts of the value. Empty in a set.
    pub value: Vec<Datum>,
}

/// One part of the key or value of a set element.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Datum {
    /// An interface name.
    IfName(String),
    Address(IpAddr),
    Prefix(IpSubnet),
    Protocol(Protocol),
    Port(u16),
    /// A load balancer slot.
    Slot(u32),
    /// A packet mark.
    Mark(u32),
    /// A jump to the named chain.
    Jump(String),
}

/// An nftables chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    pub name: String,
    /// The hook of a base chain. `None` for a chain that is only reached from other chains.
    pub hook: Option<Hook>,
    pub rules: Vec<Rule>,
}

/// The type, hook and priority of a base chain. The policy is always `accept`: Orca's tables deny only by explicit
/// rule, and only Orca's traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// Filters all frames that arrive on bridge ports, before `br_netfilter` sees them.
    BridgePrerouting,
    /// Filters the frames that a bridge passes up to the host, including those that the host will route.
    BridgeInput,
    /// Filters incoming packets at `raw` priority, before connection tracking.
    RawPrerouting,
    /// Filters locally generated packets at `raw` priority, before connection tracking.
    RawOutput,
    ManglePrerouting,
    /// Translates incoming packets before the chains of other programs can.
    FirstNatPrerouting,
    NatPrerouting,
    /// Sees incoming packets just before they are routed: after DNAT, and after the host's reverse-path filters.
    LastPrerouting,
    /// Sees locally generated packets before DNAT. Changing the mark reroutes the packet.
    RouteBeforeDnat,
    /// Sees locally generated packets after DNAT. Changing the mark reroutes the packet.
    RouteAfterDnat,
    NatOutput,
    ManglePostrouting,
    NatPostrouting,
    /// Filters outgoing packets after all other chains, including NAT.
    LastPostrouting,
    FilterInput,
    /// Filters incoming packets just before [`Self::LastInput`].
    BeforeLastInput,
    /// Filters incoming packets after the input chains of all other programs.
    LastInput,
    FilterForward,
    FilterOutput,
}

/// An nftables rule. The action runs if all matches hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The rule's purpose, shown by `nft list`.
    pub comment: &'static str,
    pub matches: Vec<Match>,
    pub action: Action,
}

/// A value of a packet or its connection that a rule can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// The name of the input interface.
    IifName,
    /// The name of the output interface.
    OifName,
    /// The source IP address.
    Source,
    /// The destination IP address.
    Destination,
    /// The transport protocol.
    Protocol,
    /// The destination port.
    Port,
    SourcePort,
    /// The connection's original destination address, before DNAT.
    OriginalDestination,
    /// The connection's original destination port, before DNAT. nft can load a rule with this field only if
    /// [`Match::OriginalProtocolIs`] precedes it.
    OriginalPort,
    /// The transport protocol of the connection's first packet.
    OriginalProtocol,
    /// The packet's mark.
    Mark,
    /// A random slot below the given count.
    RandomSlot(u32),
    /// A slot below the given count, hashed from the source address. All nodes compute the same slot.
    SourceHashSlot(u32),
}

/// A condition on a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Match {
    /// The name of the input interface starts with this prefix.
    FromDevices(String),
    /// The input interface has this name.
    FromDevice(String),
    /// The name of the input interface does not start with this prefix.
    NotFromDevices(String),
    /// The input interface is not this device.
    NotFromDevice(String),
    /// The output interface is not this device.
    NotToDevice(String),
    /// The name of the output interface starts with this prefix.
    ToDevices(String),
    /// The name of the output interface does not start with this prefix.
    NotToDevices(String),
    /// The output interface has this name.
    ToDevice(String),
    /// The concatenation of the fields is in a set.
    InSet {
        fields: Vec<Field>,
        /// The name of the set.
        set: String,
        /// Whether to invert the match.
        negate: bool,
    },
    /// The address in the field is within this prefix.
    InPrefix(Field, IpSubnet),
    /// The field equals this address.
    Address(Field, IpAddr),
    /// The address in the field is in 127.0.0.0/8, or is ::1.
    InLoopback(Field),
    /// The address in the field is not ::1.
    NotLoopback(Field),
    /// The source address is in fe80::/10.
    FromLinkLocal,
    /// The packet is ICMP for IPv4.
    IsIcmp,
    /// The packet is ICMPv6, which includes neighbour discovery.
    IsIcmpv6,
    /// The frame has this EtherType.
    EtherType(EtherType),
    /// The frame's destination MAC address is the bridge's own.
    ToHostMac,
    /// The connection's original destination address is within a prefix of a set.
    OriginalDestination {
        /// The name of the set.
        set: String,
        /// Whether to invert the match.
        negate: bool,
    },
    /// The packet travels in the connection's original direction.
    OriginalDirection,
    /// The packet travels in the connection's reply direction.
    ReplyDirection,
    /// The connection has a conntrack zone, which means that another node forwarded it here.
    HasZone,
    /// The node with this conntrack zone forwarded the connection here.
    InZone(u16),
    /// The packet has this mark.
    Marked(u32),
    /// The packet comes from a socket of another user. A packet of a closed socket does not match.
    NotFromUser(u32),
    /// The packet is a TCP SYN or SYN-ACK.
    IsSyn,
    /// The conntrack state is established or related.
    Established,
    /// DNAT was applied to the connection.
    IsDnat,
    /// The packet is exempt from connection tracking.
    Untracked,
    /// The source is not an address of this host.
    RemoteSource,
    /// The destination is (`true`) or is not (`false`) an address of this host.
    LocalDestination(bool),
    /// The packet has this transport protocol.
    ProtocolIs(Protocol),
    /// The connection's first packet had this transport protocol.
    OriginalProtocolIs(Protocol),
    /// The port in the field equals this number.
    PortIs(Field, u16),
}

/// The protocol of an Ethernet frame's payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum EtherType {
    Ipv4 = 0x0800,
    Arp = 0x0806,
    Vlan = 0x8100,
    Ipv6 = 0x86dd,
    ServiceVlan = 0x88a8,
}

/// The action of an nftables rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Accepts the packet. Other tables may still drop it.
    Accept,
    /// Drops the packet silently.
    Drop,
    /// Counts the packet, and continues with the next rule.
    Count,
    /// Continues in another chain without returning.
    Goto(String),
    /// Looks up a field in a verdict map. Continues with the next rule if the map has no entry.
    VerdictMap {
        /// The lookup key.
        field: Field,
        /// The name of the verdict map.
        map: String,
    },
    /// Translates the destination to an address, and optionally a port, from a map. Continues with the next rule if the
    /// map has no entry.
    Dnat {
        /// The fields that form the lookup key.
        fields: Vec<Field>,
        /// The name of the map.
        map: String,
        /// Whether the map's values include a port.
        port: bool,
    },
    /// Translates the source to an address from a map.
    Snat {
        /// The lookup key.
        field: Field,
        /// The name of the map.
        map: String,
    },
    /// Translates the source to the address of the output interface.
    Masquerade,
    /// Masquerades, and replaces a source port that is lower than this one.
    MasqueradeFromPort(u16),
    /// Rewrites a port in the packet, without connection tracking.
    SetPort {
        /// The packet's transport protocol.
        protocol: Protocol,
        /// The port field to rewrite.
        field: Field,
        /// The new port number.
        port: u16,
    },
    /// Sets the conntrack zone of the original direction from the source MAC address, which identifies the entry node.
    ZoneFromMac,
    /// Enables connection tracking for an untracked packet, by assigning it the default conntrack zone.
    Track,
    /// Disables connection tracking for the packet.
    NoTrack,
    /// Sets the packet's mark.
    Mark(u32),
    /// Sets the packet's mark to this number, with the conntrack zone in the lower 16 bits.
    MarkFromZone(u32),
    /// Sets the packet's mark from a map. The mark is unchanged if the map has no entry.
    MarkFromMap {
        /// The fields that form the key.
        fields: Vec<Field>,
        /// The name of the map.
        map: String,
    },
    /// Clamps the TCP maximum segment size (MSS) option to this value.
    ClampMss(u16),
    /// Clamps the MSS option to the MTUs of the routes to the destination and to the source.
    ClampMssToRoute,
    /// Sends a copy of the packet (nft's `dup`), and continues with the next rule.
    Duplicate {
        /// The address that the copy is routed to. The copy keeps its destination address.
        to: IpAddr,
        /// The index of the copy's output interface. No copy is sent if that interface does not exist.
        device_index: u32,
    },
    /// Rejects the packet with a TCP reset.
    RejectTcp,
    /// Rejects the packet with ICMP port unreachable.
    RejectPort,
}

impl Ruleset {
    /// Returns the set or map with the given name.
    pub fn set(&self, name: &str) -> Option<&Set> {
        self.sets.iter().find(|set| set.name == name)
    }
}
