//! Networks, attachments and published ports.

mod address;
mod address_reservation;
mod dns;
mod driver;
mod endpoint_options;
mod firewall;
pub mod ipam;
pub mod link_alias;
mod mesh;
pub mod port;

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Meta, NetworkId, NodeId, Timestamp};
pub use address::*;
pub use address_reservation::*;
pub use dns::*;
pub use driver::*;
pub use endpoint_options::*;
pub use firewall::*;
pub use mesh::*;

/// The user-specified configuration of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkSpec {
    /// The name, unique in the cluster. For a Compose network it is `PROJECT_KEY`, unless the file sets `name:`.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// The stack that the network belongs to.
    pub stack: Option<String>,
    /// Whether external access is disabled.
    pub internal: bool,
    /// Whether standalone containers may attach to the network.
    pub attachable: bool,
    /// The requested subnets. Only a local macvlan or ipvlan network can have several per address family. Missing
    /// subnets are allocated automatically.
    pub subnets: Vec<IpSubnet>,
    /// The network driver. `overlay` networks (the default) are routed. `macvlan` and `ipvlan` networks
    /// use an interface of the node.
    pub driver: String,
    /// Driver options.
    pub options: BTreeMap<String, String>,
    pub ipam: Ipam,
    /// The name of the config-only network from which each node takes the subnets and options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_from: Option<String>,
    /// Whether the network was created with `--ingress`. The routing mesh does not use it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ingress: bool,
}

/// The IP address management (IPAM) settings of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ipam {
    /// Disable IPv4.
    pub no_ipv4: bool,
    /// Enable IPv6.
    pub ipv6: bool,
    /// The ranges from which addresses are allocated, at most one per subnet.
    pub ranges: Vec<IpSubnet>,
    /// The gateway (the node's address) in each subnet. A missing gateway is chosen automatically.
    pub gateways: Vec<IpAddr>,
    /// Addresses reserved for other hosts, keyed by name (`--aux-address`).
    pub auxiliary: BTreeMap<String, IpAddr>,
    /// IPAM driver options (`--ipam-opt`). They are only shown by `inspect`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

impl Ipam {
    /// Returns the addresses that must not be allocated to containers or services.
    pub fn reserved(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.gateways.iter().chain(self.auxiliary.values()).copied()
    }

    /// Returns the range of `subnet` from which addresses are allocated.
    pub fn range_of(&self, subnet: IpSubnet) -> IpSubnet {
        self.ranges.iter().copied().find(|range| subnet.contains(range.network())).unwrap_or(subnet)
    }
}

impl NetworkSpec {
    /// Returns whether the containers share one link (Linux bridge, macvlan or ipvlan). Such networks have no VIPs,
    /// because Orca does not route their traffic.
    pub fn is_shared_link(&self) -> bool {
        self.driver == "bridge" || self.bypasses_host()
    }

    /// Returns whether container traffic bypasses the host (macvlan, ipvlan), in which case ports cannot be published.
    pub fn bypasses_host(&self) -> bool {
        matches!(self.driver.as_str(), "macvlan" | "ipvlan")
    }

    /// Returns whether `subnets` includes a subnet for each address family that the managers must allocate.
    pub fn has_required_subnets(&self, subnets: &[IpSubnet]) -> bool {
        let has = |v4: bool| subnets.iter().any(|subnet| subnet.is_ipv4() == v4);
        self.config_from.is_some() || (self.ipam.no_ipv4 || has(true)) && (!self.ipam.ipv6 || has(false))
    }
}

/// The network mode of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkMode {
    /// Only a loopback interface.
    None,
    /// The host's network namespace.
    Host,
    /// Attached to these networks, in order of preference for the default route.
    Networks(Vec<AttachmentSpec>),
    /// The network namespace of another container on the node, given by name or id.
    Container(String),
    /// The network namespace of a container of another service in the project, given by service key.
    Service(String),
}

impl Default for NetworkMode {
    fn default() -> Self {
        Self::Networks(Vec::new())
    }
}

impl NetworkMode {
    /// Returns whether the container joins the network namespace of another container.
    pub const fn is_shared(&self) -> bool {
        matches!(self, Self::Container(_) | Self::Service(_))
    }

    /// Returns the requested network attachments. Empty for every mode except `Networks`.
    pub fn attachments(&self) -> &[AttachmentSpec] {
        match self {
            Self::Networks(attachments) => attachments,
            Self::None | Self::Host | Self::Container(_) | Self::Service(_) => &[],
        }
    }
}

/// The requested attachment of a container to one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachmentSpec {
    /// The network's name in the store.
    pub network: String,
    /// Additional DNS names of the container on this network.
    pub aliases: Vec<String>,
    /// Legacy links (`--link`), as a map from alias to target container name. Only this container can resolve the
    /// aliases.
    pub links: BTreeMap<String, String>,
    /// A static IPv4 address.
    pub ipv4_address: Option<IpAddr>,
    /// A static IPv6 address.
    pub ipv6_address: Option<IpAddr>,
    /// The interface's MAC address. `None` derives it from the IPv4 address.
    pub mac_address: Option<MacAddress>,
    /// The interface name in the container. `None` uses the first free name of `eth0`, `eth1` and so on.
    pub interface_name: Option<String>,
    /// Per-interface sysctls, with `IFNAME` in place of the interface name: `net.ipv4.conf.IFNAME.log_martians`.
    pub sysctls: BTreeMap<String, String>,
    /// Additional link-local addresses of the interface.
    pub link_local: Vec<IpAddr>,
    /// The priority of this network for the default route. The highest priority wins, and ties go to the first network.
    pub gateway_priority: i64,
    /// Whether the network is a [`LocalNetwork`] of the container's node, and so unknown to the managers.
    pub local: bool,
}

/// A local-scope network, which exists on a single node and is stored by its agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalNetwork {
    pub id: NetworkId,
    /// The name, unique on the node.
    pub name: String,
    pub created_at: Timestamp,
    pub labels: BTreeMap<String, String>,
    /// The network driver: `macvlan`, `ipvlan`, [`Self::CONFIG_DRIVER`], or empty for `bridge`.
    pub driver: String,
    /// Driver options, as the user specified them.
    pub options: BTreeMap<String, String>,
    /// Whether external access is disabled.
    pub internal: bool,
    /// The value of `--attachable`. It has no effect, because standalone containers can always attach to a local
    /// network.
    pub attachable: bool,
    /// The network's subnets. A bridge network has at most one per address family.
    pub pools: Vec<AddressRange>,
    /// IPAM driver options (`--ipam-opt`). They are only shown by `inspect`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ipam_options: BTreeMap<String, String>,
    /// The name of the config-only network that supplied the subnets and options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_from: Option<String>,
}

impl LocalNetwork {
    /// Marks a network that replaces a lost overlay network until the swarm has one of its name again.
    pub const FALLBACK_LABEL: &str = "io.orca.network.fallback";

    /// The driver of a config-only network, as in Docker.
    pub const CONFIG_DRIVER: &str = "null";

    /// Returns whether the network only holds settings for other networks.
    pub fn is_config_only(&self) -> bool {
        self.driver == Self::CONFIG_DRIVER
    }

    /// Returns whether the network has [`FALLBACK_LABEL`](Self::FALLBACK_LABEL).
    pub fn is_fallback(&self) -> bool {
        self.labels.contains_key(Self::FALLBACK_LABEL)
    }
}

/// A subnet and its address allocation settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressRange {
    pub subnet: IpSubnet,
    /// The range from which dynamic addresses are allocated. `None` uses the whole subnet.
    pub range: Option<IpSubnet>,
    /// The node's address in the subnet.
    pub gateway: IpAddr,
    /// Whether the user named the subnet but not the gateway. As in dockerd 26, `network inspect` then omits it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_implied_gateway: bool,
    /// Addresses reserved for other hosts, keyed by name (`--aux-address`).
    pub auxiliary: BTreeMap<String, IpAddr>,
}

impl AddressRange {
    /// Returns the name of the auxiliary address that replaces a bridge's gateway in the containers' default route.
    ///
    /// Source: `DefaultGatewayV4AuxKey` in moby's bridge driver.
    pub const fn router_key(is_ipv4: bool) -> &'static str {
        if is_ipv4 { "DefaultGatewayIPv4" } else { "DefaultGatewayIPv6" }
    }

    /// Returns the auxiliary address named [`Self::router_key`].
    pub fn router(&self) -> Option<IpAddr> {
        self.auxiliary.get(Self::router_key(self.subnet.is_ipv4())).copied()
    }
}

/// The actual attachment of a container to one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub network: NetworkId,
    /// The container's addresses on the network, at most one per address family.
    pub addresses: Vec<IpAddr>,
}

/// A standalone container on a cluster network, as advertised to other nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StandaloneEndpoint {
    pub network: NetworkId,
    /// The container's DNS names on the network: its name, its short id and its aliases.
    pub names: Vec<String>,
    /// The container's addresses on the network.
    pub addresses: Vec<IpAddr>,
}

/// The maximum number of published ports per container or service. Each port uses memory, one or two file descriptors,
/// and nftables elements.
pub const MAX_PORTS: usize = 16_384;

/// The error returned when the number of published ports exceeds [`MAX_PORTS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many published ports ({0}): at most {MAX_PORTS} can be published; publish fewer, or use the host network")]
pub struct TooManyPorts(pub usize);

/// Checks that `count` does not exceed [`MAX_PORTS`].
pub const fn check_port_count(count: usize) -> Result<(), TooManyPorts> {
    if count > MAX_PORTS { Err(TooManyPorts(count)) } else { Ok(()) }
}

/// A published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PortSpec {
    /// The node address to publish on. `None` publishes on all addresses.
    pub host_ip: Option<IpAddr>,
    /// The port on the node. `None` lets Orca choose a free port.
    pub published: Option<u16>,
    /// The port in the container.
    pub target: u16,
    pub protocol: Protocol,
    /// Whether the port is published on every node or only on nodes that run a task.
    pub mode: PublishMode,
    /// The range from which Orca chooses a port if `published` is not set. `None` uses Orca's default range. If both
    /// are set, `published` is the chosen port.
    pub choose_from: Option<PortRange>,
    /// The port's name in DNS SRV records (`_NAME._tcp.SERVICE`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether traffic is source-NATed, so that containers see the node's address instead of the client's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub snat: bool,
}

impl PortSpec {
    /// Returns whether both ports are published with the same protocol and number on overlapping host addresses.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.published.is_some()
            && self.published == other.published
            && self.protocol == other.protocol
            && addresses_conflict(self.host_ip, other.host_ip)
    }
}

/// Returns whether binding the same port on both host addresses would conflict. `None` means all addresses, and
/// `0.0.0.0` or `::` means all addresses of that family.
pub fn addresses_conflict(one: Option<IpAddr>, other: Option<IpAddr>) -> bool {
    let (Some(one), Some(other)) = (one, other) else { return true };
    one.is_ipv4() == other.is_ipv4() && (one.is_unspecified() || other.is_unspecified() || one == other)
}

/// An inclusive range of ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl PortRange {
    /// The range for containers that publish to a random port. It matches the Linux default for `ip_local_port_range`.
    pub const EPHEMERAL: Self = Self { first: 32_768, last: 60_999 };

    /// Returns the range that has only `port`.
    pub const fn single(port: u16) -> Self {
        Self { first: port, last: port }
    }

    /// Returns whether every port of `inner` is in the range.
    pub const fn covers(self, inner: Self) -> bool {
        self.first <= inner.first && inner.last <= self.last
    }

    /// Returns whether the two ranges have a port in common.
    pub const fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl std::fmt::Display for PortRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.first == self.last { write!(f, "{}", self.first) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

/// A transport protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

/// The nodes on which a port is published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PublishMode {
    /// Published on every node and load-balanced across all tasks.
    #[default]
    Ingress,
    /// Published only on the node of each task.
    Host,
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// A cluster network in the store: its spec and its allocated addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    pub id: NetworkId,
    pub meta: Meta,
    pub spec: NetworkSpec,
    /// The allocated subnets. They do not overlap those of any other network.
    pub subnets: Vec<IpSubnet>,
    /// The address blocks from which each node may allocate container addresses.
    pub leases: BTreeMap<NodeId, Vec<IpSubnet>>,
    /// Claims for single addresses outside the claiming node's blocks, in request order.
    pub claims: Vec<AddressClaim>,
}

impl Network {
    /// Returns the node whose address blocks contain `address`.
    pub fn block_owner(&self, address: std::net::IpAddr) -> Option<NodeId> {
        self.leases.iter().find(|(_, blocks)| blocks.iter().any(|block| block.contains(address))).map(|(node, _)| *node)
    }
}
