//! The inputs of the node's network plan and DNS tables: its assignments and its running containers. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use model::{
    Assignments, Backend, ContainerId, EndpointNetwork, HostAddress, HostEntry, LocalNetwork, MacAddress,
    NetworkAssignment, NetworkId, NodeId, PortSpec, ServiceEndpoint, TaskId,
};
use net::plan::{Family, HostAccess, NetworkPlan, NodeKey};

use super::BRIDGE;
use super::resolved::ResolvedNetwork;

/// The containers that currently have a network namespace. The entries are reference-counted, which makes comparing two
/// snapshots of the map cheap.
pub type Sandboxes = BTreeMap<ContainerId, Arc<Sandbox>>;

/// The network configuration of a container that currently has a network namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sandbox {
    /// The container's name.
    pub name: String,
    /// The container's hostname, unless it is the default.
    pub hostname: Option<String>,
    /// Whether the container is a backend of its service's load balancer, which then owns its aliases and ports.
    pub is_balanced: bool,
    /// The container's task, or `None` for a standalone container.
    pub task: Option<TaskId>,
    /// The container's service, or `None` for a standalone container.
    pub service: Option<model::ServiceId>,
    /// The stack that the container's labels name.
    pub stack: Option<String>,
    /// The Compose project that the container's labels name.
    pub project: Option<String>,
    /// The stack to which the container's names are confined, if a deployer wrote its spec.
    pub confined_to: Option<String>,
    /// The generation of the container run that the namespace belongs to. It increases with each start.
    pub generation: u64,
    /// Path at which the namespace is bind-mounted.
    pub netns: PathBuf,
    /// Whether the namespace has been created.
    pub ready: bool,
    /// The attachments, in order of preference for the default route and for published ports.
    pub attachments: Vec<SandboxAttachment>,
    /// Peers that have been stale since this state version may not connect to the container.
    pub address_version: u64,
    /// The ports that the container itself publishes, each with its host port set.
    pub ports: Vec<PortSpec>,
    /// Whether the container has the embedded DNS server. Once it has, it keeps the server for the rest of the run,
    /// because its processes may have cached `resolv.conf`.
    pub has_embedded_dns: bool,
    /// Upstream DNS servers for external names. If empty, the host's servers are used.
    pub dns: Vec<model::NameServer>,
    /// Whether the container, the daemon or the host sets an `ndots` option.
    pub has_ndots: bool,
    /// The host addresses that the container may access.
    pub host_access: HostAccess,
}

/// Derives a container's host access from its extra hosts. `host-gateway` grants access to the node's ports, and a
/// link-local or cloud metadata address grants access to that address.
pub fn host_access(hosts: &[HostEntry]) -> HostAccess {
    let address = |entry: &HostEntry| match entry.address {
        HostAddress::Ip(address) => Some(address),
        HostAddress::HostGateway => None,
    };
    HostAccess {
        host: hosts.iter().any(|entry| entry.address == HostAddress::HostGateway),
        services: false,
        link: hosts.iter().filter_map(address).collect(),
    }
}

/// A container's attachment to one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SandboxAttachment {
    pub network: NetworkId,
    /// The container's addresses on the network, at most one per family.
    pub addresses: Vec<IpAddr>,
    /// Additional DNS names of the container on the network.
    pub aliases: Vec<String>,
    /// Aliases by which this container refers to other containers (`--link`).
    pub links: BTreeMap<String, String>,
    pub mac: MacAddress,
    /// The interface name inside the container.
    pub interface: String,
    /// Additional link-local addresses of the interface.
    pub link_local: Vec<IpAddr>,
    /// Kernel parameters to set on the interface.
    pub sysctls: BTreeMap<String, String>,
    /// Whether the default route prefers this attachment to earlier ones.
    pub takes_default_route: bool,
}

impl SandboxAttachment {
    pub(super) fn address(&self, family: Family) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|address| Family::of(*address) == family)
    }
}

/// Returns a container's interface names. `given` has the requested name and the network's prefix for each interface.
/// One without a name gets the prefix, or `eth`, followed by the lowest unused number.
pub fn interface_names(given: &[(Option<&str>, Option<&str>)]) -> Vec<String> {
    let mut used: BTreeSet<String> = given.iter().filter_map(|(name, _)| name.map(String::from)).collect();
    let mut next_free = |prefix: &str| {
        (0..=given.len())
            .map(|index| format!("{prefix}{index}"))
            .find(|name| used.insert(name.clone()))
            .unwrap_or_default()
    };
    given.iter().map(|(name, prefix)| name.map_or_else(|| next_free(prefix.unwrap_or("eth")), String::from)).collect()
}

/// All inputs from which the network plan is computed.
#[derive(Debug)]
pub struct Inputs<'a> {
    /// This node's ID.
    pub node: NodeId,
    /// The key from which the names of this node's kernel objects are derived.
    pub key: &'a NodeKey,
    /// The node's default network for standalone containers.
    pub bridge: &'a ResolvedNetwork,
    /// Local-scope networks.
    pub local: &'a BTreeMap<NetworkId, LocalNetwork>,
    /// The assignments received from the managers.
    pub assigned: &'a Assignments,
    /// Networks that cannot be created on this node, each with the reason. The plan omits them.
    pub excluded: &'a BTreeMap<NetworkId, String>,
    /// The containers that have a network namespace.
    pub sandboxes: &'a Sandboxes,
    /// This node's mesh MTU in bytes, before other nodes' limits are considered.
    pub mtu: u32,
}

impl Inputs<'_> {
    /// Returns the smallest mesh MTU of all nodes, in bytes. A switch silently drops packets that are too large for the
    /// receiver.
    pub(super) fn mtu(&self) -> u32 {
        let others = self.assigned.peers.values().filter_map(|end| end.mtu);
        others.fold(self.mtu, u32::min).max(net::peers::MIN_MTU)
    }

    /// Returns the swarm networks except `bridge`. Containers that request `bridge` use the node's local network of
    /// that name.
    pub(super) fn assigned_networks(&self) -> impl Iterator<Item = &NetworkAssignment> {
        self.assigned.networks.values().filter(|network| network.name != BRIDGE)
    }

    pub(super) fn networks(&self) -> impl Iterator<Item = ResolvedNetwork> {
        let assigned = std::iter::once(self.bridge.clone()).chain(self.assigned_networks().map(ResolvedNetwork::from));
        let all = assigned.chain(self.local.values().map(ResolvedNetwork::from));
        all.filter(|network| !self.excluded.contains_key(&network.id))
    }

    pub(super) fn network_plan(&self, id: NetworkId) -> Option<NetworkPlan> {
        self.networks().find(|network| network.id == id).and_then(|network| network.plan())
    }

    pub(super) fn is_internal(&self, id: NetworkId) -> bool {
        let own = self.local.get(&id).map(|network| network.internal);
        own.or_else(|| self.assigned.networks.get(&id).map(|network| network.internal)).unwrap_or(false)
    }
}

pub(super) fn addresses_on(backend: &Backend, network: NetworkId) -> impl Iterator<Item = IpAddr> + '_ {
    let on = backend.attachments.iter().filter(move |attachment| attachment.network == network);
    on.flat_map(|attachment| attachment.addresses.iter().copied())
}

pub(super) fn address_on(backend: &Backend, network: NetworkId, family: Family) -> Option<IpAddr> {
    addresses_on(backend, network).find(|address| Family::of(*address) == family)
}

/// Returns a predicate for whether a task may receive new connections that originate on or enter through `node`.
pub(super) fn backend_filter(endpoint: &ServiceEndpoint, node: NodeId) -> impl Fn(&Backend) -> bool + use<> {
    let is_here = move |backend: &Backend| backend.node == node;
    let local_only = endpoint.balancing.local_first && endpoint.backends.iter().any(|b| b.is_serving && is_here(b));
    move |backend| backend.is_serving && (!local_only || is_here(backend))
}

/// Returns this node if only its own tasks have names on the network. The bridges of other nodes are unreachable, and
/// the managers cannot verify addresses that come from a worker's config-only network.
pub(super) fn only_node(inputs: &Inputs<'_>, on: &EndpointNetwork) -> Option<NodeId> {
    let network = inputs.assigned.networks.get(&on.network)?;
    (network.driver == "bridge" || network.config_from.is_some()).then_some(inputs.node)
}

pub(super) fn short_name(endpoint: &ServiceEndpoint) -> &String {
    endpoint.stack.as_ref().map_or(&endpoint.name, |member| &member.key)
}

/// Returns the stack or project that a service is a member of.
pub(super) fn stack_of(endpoint: &ServiceEndpoint) -> Option<&str> {
    endpoint.stack.as_ref().map(|member| member.stack.as_str())
}
