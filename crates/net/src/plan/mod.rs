//! The desired state of a node's network as plain data, and the logic that depends only on it. Pure.
//!
//! - [`NodePlan`] is the complete desired state. [`NodePlan::validate`] rejects an item that cannot be applied and
//!   names it, and [`NodePlan::sanitize`] removes such items.
//! - [`diff()`] compares the planned interfaces, addresses and routes with the kernel's.
//! - [`drift()`] compares the last applied state with the kernel's current state, and [`lost_properties`] does the
//!   same for the settings of each interface.
//! - [`fill_slots`] fills load balancer tables.
//! - [`NodeKey`] derives the names of all of this node's kernel objects.

mod diff;
mod drift;
mod family;
mod link_property;
mod maglev;
mod names;
mod sanitize;
pub(crate) mod uplink;
mod validate;

#[cfg(test)]
pub(crate) mod fixtures;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use model::{ContainerId, Firewall, GatewayMode, IpSubnet, NetworkDriver, NetworkId, NodeId, Protocol};
use serde::{Deserialize, Serialize};

use crate::peers::{ConntrackZone, Mesh};

pub use diff::{Action, Observed, diff};
pub use drift::{Drift, DriftKind, drift};
pub use family::Family;
pub use link_property::{LinkProperties, LinkProperty, lost_properties};
pub use maglev::{MAX_BACKENDS, SizeClass, fill_slots, update_slots};
pub use names::NodeKey;
pub use validate::{PlanItem, Rejection};

/// The IPv4 next hop of containers on routed networks. It is assigned to the host's loopback interface, so the
/// host answers ARP for it on every veth.
pub const NEXT_HOP: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);

/// The desired state of one node's network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePlan {
    /// The key from which interface and table names are derived.
    pub node_key: NodeKey,
    /// Networks that this node serves.
    pub networks: Vec<NetworkPlan>,
    /// The attachments of this node's containers to its networks.
    pub attachments: Vec<AttachmentPlan>,
    /// Virtual IPs of services.
    pub vips: Vec<VipPlan>,
    /// Published ports.
    pub ports: Vec<PortPlan>,
    /// The traffic of the HTTP proxy. `None` while no route exists.
    #[serde(default)]
    pub proxy: Option<ProxyPlan>,
    /// The mesh to other nodes. `None` on a single node.
    #[serde(default)]
    pub mesh: Option<MeshPlan>,
    /// The rules that restrict which clients may reach published ports.
    #[serde(default)]
    pub firewall: Firewall,
    /// The TCP ports on which the daemon listens. Containers reach them only with [`HostAccess::host`].
    #[serde(default)]
    pub daemon_ports: BTreeSet<u16>,
    /// Whether the host firewall has input rules, which then also apply to published ports. [`crate::Network`] detects
    /// this automatically.
    #[serde(skip)]
    pub host_has_input_rules: bool,
    /// The host's addresses, if the node has a private namespace. [`crate::Network`] fills this in.
    #[serde(skip)]
    pub host_behind_uplink: Option<BTreeSet<IpAddr>>,
    /// The addresses of running tasks on all nodes.
    #[serde(default)]
    pub running: BTreeSet<IpAddr>,
    /// The addresses of running tasks to which this node no longer sends new connections.
    #[serde(default)]
    pub draining: BTreeSet<IpAddr>,
    /// The addresses of orphaned tasks on nodes that are down. This node rejects traffic to these addresses, because
    /// the nodes that ran the tasks cannot.
    #[serde(default)]
    pub orphaned_addresses: BTreeSet<IpAddr>,
    /// The local containers that nodes with outdated assignments may not reach.
    #[serde(default)]
    pub hidden: Vec<HiddenAddresses>,
}

/// Addresses of local containers that some peers may still associate with other containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HiddenAddresses {
    pub addresses: BTreeSet<IpAddr>,
    /// The peers whose new connections to the addresses are refused.
    pub peers: BTreeSet<NodeId>,
}

/// The connections that HTTP proxies accept and open on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyPlan {
    /// The TCP ports on which this node's proxy listens.
    pub ports: BTreeSet<u16>,
    /// The one of `ports` to which the proxies of other nodes may relay TLS connections.
    pub https_port: u16,
    /// The TCP ports of local containers to which the proxies of other nodes may connect.
    pub targets: BTreeSet<SocketAddr>,
}

/// The desired state of the mesh between this node and the other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshPlan {
    /// This node's WireGuard configuration and its peers.
    pub mesh: Mesh,
    /// For each of this node's networks, the prefixes that are on other nodes.
    pub remote_prefixes: BTreeMap<NetworkId, Vec<IpSubnet>>,
    /// The published-port traffic that is forwarded between nodes.
    #[serde(default)]
    pub ingress: IngressPlan,
}

/// The routing mesh: published-port backends that are reached across nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressPlan {
    /// The backends on other nodes. Maps each backend address to the published ports that forward to it, as (protocol,
    /// port number, zone of the backend's node).
    ///
    /// An address alone does not identify a backend, because every node has the same addresses on its `bridge` network.
    pub remote_backends: BTreeMap<IpAddr, BTreeSet<(Protocol, u16, ConntrackZone)>>,
    /// The local backends (address, protocol, port) to which other nodes may forward clients.
    pub local_backends: BTreeSet<(IpAddr, Protocol, u16)>,
}

impl IngressPlan {
    /// Returns whether no traffic is forwarded between nodes.
    pub fn is_empty(&self) -> bool {
        self.remote_backends.is_empty() && self.local_backends.is_empty()
    }

    /// Returns whether any local or remote backend has an address of `family`.
    pub fn has_family(&self, family: Family) -> bool {
        self.remote_backends
            .keys()
            .chain(self.local_backends.iter().map(|(address, ..)| address))
            .any(|a| Family::of(*a) == family)
    }
}

/// The desired state of one network on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkPlan {
    pub id: NetworkId,
    /// The network's name, used in messages.
    pub name: String,
    /// The subnets, at most one per address family.
    pub subnets: Vec<SubnetPlan>,
    /// Whether containers are denied external access.
    pub internal: bool,
    /// The MTU in bytes. Defaults to 1500.
    pub mtu: Option<u32>,
    /// The driver that connects the network's containers.
    pub link: NetworkDriver,
    /// Whether containers are isolated from each other, except through VIPs and published ports.
    pub isolate_containers: bool,
    /// Whether outbound traffic keeps its source address instead of being masqueraded.
    pub disable_masquerade: bool,
}

/// A network's subnet and gateway for one address family.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubnetPlan {
    pub subnet: IpSubnet,
    /// The node's address in the subnet. It is the source address of the host's packets to containers, and the address
    /// at which containers reach the host.
    pub gateway: IpAddr,
    /// The next hop of the containers' default route on a bridge, if it is not the gateway.
    pub router: Option<IpAddr>,
    pub mode: GatewayMode,
    /// Whether the user assigns the gateway address, so that the bridge's addresses of this family are left alone.
    pub is_inhibited: bool,
}

impl SubnetPlan {
    /// Returns a masqueraded subnet whose gateway is the host.
    pub const fn new(subnet: IpSubnet, gateway: IpAddr) -> Self {
        Self { subnet, gateway, router: None, mode: GatewayMode::Nat, is_inhibited: false }
    }

    /// Returns whether Orca assigns the gateway address to the host.
    pub fn has_host_address(&self) -> bool {
        !self.is_inhibited && self.mode != GatewayMode::Isolated
    }
}

/// The attachment of one container to one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachmentPlan {
    pub container: ContainerId,
    /// The path at which the container's network namespace is bind-mounted.
    pub netns: PathBuf,
    pub network: NetworkId,
    /// The interface name inside the container, such as `eth0`.
    pub interface: String,
    /// The container's addresses, at most one per address family.
    pub addresses: Vec<IpAddr>,
    /// The interface's MAC address. If `None`, the kernel chooses one.
    pub mac: Option<[u8; 6]>,
    /// Additional link-local addresses of the interface.
    #[serde(default)]
    pub link_local: Vec<IpAddr>,
    /// The interface's sysctls, in the format of [`model::AttachmentSpec`].
    #[serde(default)]
    pub sysctls: BTreeMap<String, String>,
    /// The address families whose default route uses this interface. Ignored on an internal network.
    pub default_route_families: Vec<Family>,
    /// The host resources that the container may access.
    #[serde(default)]
    pub host_access: HostAccess,
    /// Whether a bridge may send frames back through the container's port. With `br_netfilter`, a container needs this
    /// to reach its own published ports. It also reflects the container's broadcasts, so it is off otherwise.
    #[serde(default)]
    pub hairpin: bool,
    /// Whether the container's bridge port is limited to its own source addresses, and cut off from its neighbours and
    /// from the host's unpublished ports. Ignored on other drivers.
    #[serde(default)]
    pub is_confined: bool,
}

/// The destinations that a container may reach in addition to other containers, published ports and external networks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAccess {
    /// Whether the container may reach all ports of the host, including the daemon's.
    pub host: bool,
    /// Whether the container may reach the host's ports, except for the daemon's, from a routed network that is not
    /// internal. On a bridge, [`AttachmentPlan::is_confined`] decides that.
    #[serde(default)]
    pub services: bool,
    /// The allowed addresses on the host's local links, such as a cloud metadata endpoint.
    pub link: BTreeSet<IpAddr>,
}

/// A virtual IP (VIP). Connections to any of its ports are forwarded to one of the backends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipPlan {
    pub network: NetworkId,
    /// The VIP, which lies in the network's subnet of the same family.
    pub address: IpAddr,
    /// The backend addresses, all of the VIP's family. If empty, connections are refused.
    pub backends: Vec<IpAddr>,
    /// The ports that have their own backends, which take precedence.
    #[serde(default)]
    pub ports: Vec<VipPort>,
    /// Whether all connections from one client address go to the same backend.
    #[serde(default)]
    pub affinity: bool,
}

/// A port of a VIP that is forwarded to a port of each backend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipPort {
    pub protocol: Protocol,
    pub port: u16,
    /// The backends, all of the VIP's family.
    pub backends: Vec<SocketAddr>,
}

/// A published port: a port on the node that is forwarded to containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortPlan {
    pub protocol: Protocol,
    /// The port number on the node. Never 0.
    pub published: u16,
    /// The host address to publish on. An unspecified address means all addresses of its family, and `None` means all
    /// addresses.
    pub host_ip: Option<IpAddr>,
    /// The backends. A connection goes to a backend of the same address family. If there are no backends, connections
    /// are refused.
    pub backends: Vec<SocketAddr>,
    /// Whether backends see the node's address instead of the client's.
    #[serde(default)]
    pub snat: bool,
    /// Whether all connections from one client address go to the same backend.
    #[serde(default)]
    pub affinity: bool,
}

/// Returns whether other machines can reach a port that is published on `host_ip`.
pub fn is_public(host_ip: Option<IpAddr>) -> bool {
    host_ip.is_none_or(|address| !address.is_loopback())
}

impl NodePlan {
    /// Returns a plan without networks.
    pub fn empty(node_key: NodeKey) -> Self {
        Self {
            node_key,
            networks: Vec::new(),
            attachments: Vec::new(),
            vips: Vec::new(),
            ports: Vec::new(),
            proxy: None,
            mesh: None,
            firewall: Firewall::default(),
            daemon_ports: BTreeSet::new(),
            host_has_input_rules: false,
            host_behind_uplink: None,
            running: BTreeSet::new(),
            draining: BTreeSet::new(),
            orphaned_addresses: BTreeSet::new(),
            hidden: Vec::new(),
        }
    }

    /// Returns whether connections to published ports must pass the host firewall's input rules.
    pub(crate) fn uses_host_firewall(&self) -> bool {
        self.host_has_input_rules && !self.ports.is_empty()
    }

    /// Makes the ports that other machines can reach refuse connections.
    pub fn close_public_ports(&mut self) {
        self.ports.iter_mut().filter(|port| is_public(port.host_ip)).for_each(|port| port.backends.clear());
    }

    /// Returns the network with the given ID.
    pub fn network(&self, id: NetworkId) -> Option<&NetworkPlan> {
        self.networks.iter().find(|network| network.id == id)
    }

    /// Returns the prefixes of a network that are on other nodes, for one address family.
    pub fn remote_prefixes(&self, network: NetworkId, family: Family) -> impl Iterator<Item = IpSubnet> {
        let remote_prefixes = self.mesh.iter().filter_map(move |mesh| mesh.remote_prefixes.get(&network)).flatten();
        remote_prefixes.copied().filter(move |prefix| family.matches(prefix))
    }

    /// Returns the mesh and the routing mesh plan, or `None` if neither ports nor routes use the routing mesh.
    pub(crate) fn ingress(&self) -> Option<(&Mesh, &IngressPlan)> {
        let is_used =
            |mesh: &&MeshPlan| !mesh.ingress.is_empty() || self.proxy.is_some() && !mesh.mesh.peers.is_empty();
        let mesh = self.mesh.as_ref().filter(is_used)?;
        Some((&mesh.mesh, &mesh.ingress))
    }

    /// Returns the name of the host side of an attachment's veth pair.
    pub fn device(&self, attachment: &AttachmentPlan) -> String {
        self.node_key.device(attachment.container, attachment.network)
    }

    /// Returns the names of the bridges that the user has named.
    pub fn named_bridges(&self) -> Vec<String> {
        self.networks.iter().filter_map(NetworkPlan::custom_bridge_name).map(str::to_owned).collect()
    }

    /// Pairs each of `attachments` that is a bridge port with each one of the same container, including itself.
    pub(crate) fn bridge_ports_with_siblings<'a>(
        &self,
        attachments: impl Iterator<Item = &'a AttachmentPlan>,
    ) -> Vec<(&'a AttachmentPlan, &'a AttachmentPlan)> {
        let mut sorted: Vec<_> = attachments.collect();
        sorted.sort_by_key(|on| on.container);
        let mut pairs = Vec::new();
        for siblings in sorted.chunk_by(|one, other| one.container == other.container) {
            for &port in siblings.iter().filter(|on| self.network(on.network).is_some_and(NetworkPlan::is_bridge)) {
                pairs.extend(siblings.iter().map(|&other| (port, other)));
            }
        }
        pairs
    }

    /// Pairs each confined bridge port with each address of `family` that its container has on any network.
    pub(crate) fn confined_sources(&self, family: Family) -> impl Iterator<Item = (&AttachmentPlan, IpAddr)> {
        let pairs = self.bridge_ports_with_siblings(self.attachments.iter()).into_iter();
        pairs.filter(|(port, _)| port.is_confined).filter_map(move |(port, other)| Some((port, other.address(family)?)))
    }
}

impl NetworkPlan {
    /// Returns whether the network's packets pass through the host's network stack.
    pub fn is_host_routed(&self) -> bool {
        self.link.parent().is_none()
    }

    /// Returns whether the network's containers share a Linux bridge.
    pub const fn is_bridge(&self) -> bool {
        matches!(self.link, NetworkDriver::Bridge { .. })
    }

    /// Returns whether `attachment` is a bridge port that may send frames only to the host.
    pub(crate) const fn isolates_port(&self, attachment: &AttachmentPlan) -> bool {
        self.is_bridge() && (self.isolate_containers || attachment.is_confined)
    }

    /// Returns the name that the user chose for the network's bridge.
    pub fn custom_bridge_name(&self) -> Option<&str> {
        if let NetworkDriver::Bridge { name } = &self.link { name.as_deref() } else { None }
    }

    /// Returns the name of the network's bridge, or `None` if the network has another driver.
    pub fn bridge(&self, key: &NodeKey) -> Option<String> {
        self.is_bridge().then(|| self.custom_bridge_name().map_or_else(|| key.bridge(self.id), str::to_owned))
    }

    /// Returns the subnet that contains `address`, and its gateway.
    pub fn subnet_of(&self, address: IpAddr) -> Option<&SubnetPlan> {
        self.subnets.iter().find(|entry| entry.subnet.contains(address))
    }

    /// Returns the network's subnet and gateway for `family`. Only macvlan and ipvlan networks can have more than one.
    pub fn subnet(&self, family: Family) -> Option<&SubnetPlan> {
        self.subnets.iter().find(|entry| family.matches(&entry.subnet))
    }
}

impl AttachmentPlan {
    /// Returns the container's address of `family`.
    pub fn address(&self, family: Family) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|address| Family::of(*address) == family)
    }
}

impl PortPlan {
    /// Returns whether the port is published on addresses of `family`.
    pub(crate) fn serves_family(&self, family: Family) -> bool {
        self.host_ip.is_none_or(|address| Family::of(address) == family)
    }

    /// Returns the host address if the port is bound to one specific address.
    pub(crate) fn host_address(&self) -> Option<IpAddr> {
        self.host_ip.filter(|address| !address.is_unspecified())
    }

    /// Returns the backends of `family`.
    pub(crate) fn backends_of(&self, family: Family) -> Vec<SocketAddr> {
        self.backends.iter().copied().filter(|backend| Family::of(backend.ip()) == family).collect()
    }
}
