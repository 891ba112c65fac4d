//! The assignments that a manager sends to an agent, and diffs between two sets of assignments.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::proxy::{HostCredentials, ProxyPorts};
use crate::{
    AddressClaim, Attachment, ConfigId, ContainerPhase, EdgeSettings, EndpointMode, EndpointPort, Firewall, IpSubnet,
    LoadBalancingPolicy, NetworkId, NodeId, PortSpec, RevisionTraffic, RouteSpec, SecretData, SecretId, ServiceId,
    StackMember, StandaloneEndpoint, Task, TaskId, TaskState, TemplateContext, VolumeBinding, VolumeMove,
    WireGuardEndpoint,
};

/// The tasks that one node must run, and the cluster state that it needs to run them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assignments {
    /// The node's tasks, whose containers the agent must run, stop or remove.
    pub tasks: BTreeMap<TaskId, Arc<Task>>,
    /// The networks that the node must set up.
    pub networks: BTreeMap<NetworkId, NetworkAssignment>,
    /// The services that are reachable from the node's networks, publish ports or have routes.
    pub endpoints: BTreeMap<ServiceId, ServiceEndpoint>,
    /// The payloads of the secrets that the node's tasks reference.
    pub secrets: BTreeMap<SecretId, SecretData>,
    /// The payloads of the configs that the node's tasks reference.
    pub configs: BTreeMap<ConfigId, Arc<Vec<u8>>>,
    /// The packed registry credentials with which a task may pull its images. They are as sensitive as `secrets`.
    pub pull_credentials: BTreeMap<TaskId, SecretData>,
    /// The WireGuard endpoints of the other nodes.
    pub peers: BTreeMap<NodeId, WireGuardEndpoint>,
    /// The UDP port on which this node listens for mesh traffic. `None` if no other node can join the cluster.
    pub data_path_port: Option<u16>,
    /// The firewall rules for published ports on this node.
    pub firewall: Firewall,
    /// The standalone containers of other nodes that are attached to this node's networks.
    pub peer_endpoints: BTreeMap<NodeId, Vec<StandaloneEndpoint>>,
    /// The moves of volumes from or to this node.
    pub moves: Vec<VolumeMove>,
    /// The standby copies of which this node is the source or the standby node. Like moves, a node does not store them.
    pub standbys: Vec<crate::StandbyAssignment>,
    /// The volumes that services are bound to, by name.
    pub volumes: BTreeMap<String, VolumeBinding>,
    /// The references of the images that the cluster needs, each with the name of one service that needs it.
    pub images: Arc<BTreeMap<String, String>>,
    /// The private keys and password hashes of each routed host. They are as sensitive as `secrets`.
    pub hosts: BTreeMap<String, HostCredentials>,
    /// The ports on which the HTTP proxy listens while any endpoint has routes.
    pub proxy_ports: ProxyPorts,
    /// How the HTTP proxy treats load balancers.
    pub edge: EdgeSettings,
}

/// The configuration that a node needs to set up a cluster network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAssignment {
    pub id: NetworkId,
    pub name: String,
    pub subnets: Vec<IpSubnet>,
    /// The address blocks from which this node may allocate addresses.
    pub blocks: Vec<IpSubnet>,
    /// Whether external access is disabled.
    pub internal: bool,
    /// Whether standalone containers may attach to the network.
    pub attachable: bool,
    /// Static addresses that services request or that were granted to nodes. They are never allocated dynamically.
    pub fixed: Vec<IpAddr>,
    /// The network driver, as in the network's spec.
    pub driver: String,
    /// Driver options.
    pub options: BTreeMap<String, String>,
    /// The gateway addresses that the user specified. The node uses them as its addresses on the network.
    pub gateways: Vec<IpAddr>,
    /// Addresses that are never allocated.
    pub reserved: Vec<IpAddr>,
    /// The address blocks of other nodes, plus single addresses outside those blocks that their containers use.
    #[serde(default)]
    pub remote_prefixes: BTreeMap<NodeId, Vec<IpSubnet>>,
    /// This node's address claims, and the active claims of other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<AddressClaim>,
    /// The node's config-only network that supplies the addresses and options. The managers then send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_from: Option<String>,
}

/// The DNS and load-balancing data of a service: its names, its addresses and its backend tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEndpoint {
    pub service: ServiceId,
    /// The full service name.
    pub name: String,
    /// The service's labels, used to expand templates in its task specs.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The spec version and the labels of the stable revision, while the target has other labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving_labels: Option<(u64, BTreeMap<String, String>)>,
    /// See [`crate::Service::revised_at`].
    #[serde(default)]
    pub revised_at: crate::Timestamp,
    /// The stack that the service belongs to, and the service's key in that stack. The key is also the service's short
    /// name.
    pub stack: Option<StackMember>,
    /// Whether the service name resolves to a VIP or to the task addresses.
    pub mode: EndpointMode,
    pub networks: Vec<EndpointNetwork>,
    /// The published ports of all revisions.
    pub ports: Vec<PortSpec>,
    /// The traffic of each revision that gets some, beginning with the stable one. Empty unless they differ.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<crate::RevisionTraffic>,
    /// The port grants of the stack, if the service is confined and publishes ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub granted_ports: Vec<crate::PortRange>,
    /// The HTTP routes of all revisions, beginning with those of the stable one. Their names can repeat.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteSpec>,
    /// The service's tasks that have a running container.
    pub backends: Vec<Backend>,
    /// The tasks that have DNS names although their container does not run. See [`Backend::from_starting_task`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starting: Vec<Backend>,
    /// See [`crate::Service::active_endpoints`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named: Vec<crate::NamedEndpoint>,
    #[serde(default, skip_serializing_if = "crate::RouteState::is_empty")]
    pub route_state: crate::RouteState,
    /// Whether it is normal for the service to have no backends, as for a job between its runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_idle: bool,
    /// Whether nodes report the CPU and memory use of the service's tasks, for autoscaling.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reports_usage: bool,
    /// Set while a canary release is being evaluated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<crate::proxy::TrafficSplit>,
    /// The addresses of tasks that were orphaned when their nodes went down. These addresses are unreachable until the
    /// nodes reconnect.
    #[serde(default)]
    pub orphaned_addresses: Vec<IpAddr>,
    /// The policy that selects a backend for a new connection.
    #[serde(default)]
    pub balancing: LoadBalancingPolicy,
    /// The state version of the last change to the service or its backends, as of the time this endpoint was sent. The
    /// manager does not resend an endpoint if only the version changed.
    #[serde(default)]
    pub version: u64,
}

impl ServiceEndpoint {
    /// Returns the service labels that apply to the tasks of `spec_version`.
    pub fn labels_for(&self, spec_version: u64) -> &BTreeMap<String, String> {
        match &self.serving_labels {
            Some((version, labels)) if *version == spec_version => labels,
            _ => &self.labels,
        }
    }

    /// Returns the stack to which the service's names are confined. The endpoint has the aliases of both the target
    /// and the stable revision, so it is confined if either of them is.
    pub fn confined_to(&self) -> Option<&str> {
        let serving = self.serving_labels.iter().map(|(_, labels)| labels);
        let stack = serving.chain([&self.labels]).find_map(|labels| labels.get(crate::confinement::CONFINED_LABEL));
        stack.map(String::as_str)
    }

    /// Returns the TCP ports of the service's containers to which the HTTP proxies connect.
    pub fn route_targets(&self) -> BTreeSet<u16> {
        crate::targets(&self.routes)
    }

    /// Returns whether both endpoints route clients identically, that is, whether they are equal except for `version`.
    fn routes_same_as(&self, other: &Self) -> bool {
        let Self {
            service,
            name,
            labels,
            serving_labels,
            stack,
            mode,
            networks,
            ports,
            revisions,
            granted_ports,
            routes,
            backends,
            starting,
            named,
            route_state,
            may_be_idle,
            reports_usage,
            revised_at,
            canary,
            orphaned_addresses,
            balancing,
            version: _,
        } = self;

        (*service, name, labels, stack, *mode) == (other.service, &other.name, &other.labels, &other.stack, other.mode)
            && *serving_labels == other.serving_labels
            && *starting == other.starting
            && *named == other.named
            && *revisions == other.revisions
            && *revised_at == other.revised_at
            && *route_state == other.route_state
            && *may_be_idle == other.may_be_idle
            && *reports_usage == other.reports_usage
            && *granted_ports == other.granted_ports
            && (routes, *canary) == (&other.routes, other.canary)
            && (networks, ports, *balancing) == (&other.networks, &other.ports, other.balancing)
            && (backends, orphaned_addresses) == (&other.backends, &other.orphaned_addresses)
    }
}

/// A service's VIPs and aliases on one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointNetwork {
    pub network: NetworkId,
    /// The service's VIPs on the network. Empty unless the mode is `vip`.
    pub vips: Vec<IpAddr>,
    /// The VIPs of the named endpoints, each with its [key](crate::NamedEndpoint::vip_key).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named_vips: BTreeMap<IpAddr, String>,
    /// Additional DNS names of the service on the network.
    pub aliases: Vec<String>,
    /// Whether the network is internal. Published ports are routed through another network if the service has one.
    #[serde(default)]
    pub internal: bool,
    /// Whether container traffic bypasses the host (macvlan, ipvlan). Published ports are then routed through another
    /// network, or not at all.
    #[serde(default)]
    pub bypasses_host: bool,
}

impl EndpointNetwork {
    /// Returns the VIPs of the service and of its named endpoints.
    pub fn all_vips(&self) -> impl Iterator<Item = IpAddr> {
        self.vips.iter().chain(self.named_vips.keys()).copied()
    }
}

/// A task that backs a service's load balancer and DNS records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    pub task: TaskId,
    /// The revision of the task.
    #[serde(default)]
    pub spec_version: u64,
    /// The name of the task's container.
    pub name: String,
    /// The task's slot, unless its service is global.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u32>,
    /// The container's hostname, if its service sets one. The managers expand its templates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    pub node: NodeId,
    /// The container's networks and addresses.
    pub attachments: Vec<Attachment>,
    /// Whether the backend may receive traffic.
    pub is_serving: bool,
    /// Whether the backend is a ready canary task. It is not serving, and receives requests only from the HTTP proxy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_canary: bool,
    /// Whether the HTTP proxy must skip a serving backend. A container with its own endpoint keeps its DNS records
    /// while it is unhealthy, paused or stopping. See also [`crate::Service::withholds_requests`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unready: bool,
}

impl Backend {
    /// Returns whether the HTTP proxy may send requests to the backend.
    pub fn accepts_requests(&self) -> bool {
        (self.is_serving || self.is_canary) && !self.is_unready
    }

    /// Returns the backend for a task with a running container. Unless the container has its own endpoint, it
    /// receives no traffic while it is paused, about to stop or not healthy.
    pub fn from_task(task: &Task) -> Option<Self> {
        let container = task.status.container.as_ref().filter(|_| task.status.state == TaskState::Running)?;
        let stopping = task.desired > TaskState::Running || task.intent.stopped;
        if !matches!(container.phase, ContainerPhase::Running | ContainerPhase::Paused) {
            return None;
        }

        Self::with_status(task, task.spec.has_own_endpoint || task.status.is_serving() && !stopping)
    }

    /// Returns the entry for a task that has addresses, but does not run yet. Every node on its networks receives it,
    /// so this covers only a task that waits for a restart, may run init steps, or has a hostname.
    pub fn from_starting_task(task: &Task) -> Option<Self> {
        let is_awaited = !task.spec.group.is_empty() || task.spec.container.hostname.is_some();
        let is_starting = match task.status.container.as_ref()?.phase {
            ContainerPhase::Restarting => true,
            ContainerPhase::Created => is_awaited,
            ContainerPhase::Running => is_awaited && task.status.state < TaskState::Running,
            _ => false,
        };

        let will_run = task.is_live() && !task.status.state.is_terminal() && !task.intent.stopped;
        if !is_starting || !will_run || task.spec.has_own_endpoint || task.is_canary() {
            return None;
        }
        Self::with_status(task, false)
    }

    fn with_status(task: &Task, is_serving: bool) -> Option<Self> {
        Some(Self {
            task: task.id,
            spec_version: task.spec_version,
            slot: task.replica_slot(),
            name: task.name.clone(),
            hostname: task.spec.container.hostname.clone(),
            node: task.node?,
            attachments: task.status.container.as_ref()?.attachments.clone(),
            is_serving,
            is_canary: false,
            is_unready: false,
        })
    }
}

/// The changes between two sets of assignments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AssignmentsDiff {
    /// Added and changed entries.
    pub upserts: Assignments,
    pub removed_tasks: Vec<TaskId>,
    pub removed_networks: Vec<NetworkId>,
    pub removed_endpoints: Vec<ServiceId>,
    pub removed_secrets: Vec<SecretId>,
    pub removed_configs: Vec<ConfigId>,
    pub removed_pull_credentials: Vec<TaskId>,
    pub removed_peers: Vec<NodeId>,
    pub removed_peer_endpoints: Vec<NodeId>,
    pub removed_hosts: Vec<String>,
    pub removed_volumes: Vec<String>,
    pub removed_images: Vec<String>,
    /// The new ports of the HTTP proxy, if they changed.
    pub proxy_ports: Option<ProxyPorts>,
    /// The new settings for load balancers, if they changed.
    pub edge: Option<EdgeSettings>,
    /// The new data path port, if it changed. `Some(None)` means that the node stops listening.
    pub data_path_port: Option<Option<u16>>,
    /// The new firewall rules, if they changed.
    pub firewall: Option<Firewall>,
    /// The new list of volume moves, if it changed.
    pub moves: Option<Vec<VolumeMove>>,
    /// The new list of standby copies, if it changed.
    pub standbys: Option<Vec<crate::StandbyAssignment>>,
}

impl Assignments {
    /// Returns whether there are secrets, configs or credentials, which a node stores only encrypted.
    pub fn has_contents(&self) -> bool {
        !(self.secrets.is_empty()
            && self.configs.is_empty()
            && self.hosts.is_empty()
            && self.pull_credentials.is_empty())
    }

    /// Returns the diff that turns `self` into `next`.
    pub fn diff(&self, next: &Self) -> AssignmentsDiff {
        let Self {
            tasks,
            networks,
            endpoints,
            secrets,
            configs,
            pull_credentials,
            peers,
            data_path_port,
            firewall,
            peer_endpoints,
            moves,
            standbys,
            volumes,
            images,
            hosts,
            proxy_ports,
            edge,
        } = self;

        AssignmentsDiff {
            upserts: Self {
                tasks: upserts(tasks, &next.tasks),
                networks: upserts(networks, &next.networks),
                endpoints: changed(endpoints, &next.endpoints, ServiceEndpoint::routes_same_as),
                secrets: upserts(secrets, &next.secrets),
                configs: upserts(configs, &next.configs),
                pull_credentials: upserts(pull_credentials, &next.pull_credentials),
                peers: upserts(peers, &next.peers),
                data_path_port: None,
                firewall: Firewall::default(),
                peer_endpoints: upserts(peer_endpoints, &next.peer_endpoints),
                moves: Vec::new(),
                standbys: Vec::new(),
                volumes: upserts(volumes, &next.volumes),
                images: Arc::new(upserts(images, &next.images)),
                hosts: upserts(hosts, &next.hosts),
                proxy_ports: ProxyPorts::default(),
                edge: EdgeSettings::default(),
            },
            removed_tasks: removed(tasks, &next.tasks),
            removed_networks: removed(networks, &next.networks),
            removed_endpoints: removed(endpoints, &next.endpoints),
            removed_secrets: removed(secrets, &next.secrets),
            removed_configs: removed(configs, &next.configs),
            removed_pull_credentials: removed(pull_credentials, &next.pull_credentials),
            removed_peers: removed(peers, &next.peers),
            removed_peer_endpoints: removed(peer_endpoints, &next.peer_endpoints),
            removed_hosts: removed(hosts, &next.hosts),
            removed_volumes: removed(volumes, &next.volumes),
            removed_images: removed(images, &next.images),
            proxy_ports: (proxy_ports != &next.proxy_ports).then_some(next.proxy_ports),
            edge: (edge != &next.edge).then(|| next.edge.clone()),
            data_path_port: (data_path_port != &next.data_path_port).then_some(next.data_path_port),
            firewall: (firewall != &next.firewall).then(|| next.firewall.clone()),
            moves: (moves != &next.moves).then(|| next.moves.clone()),
            standbys: (standbys != &next.standbys).then(|| next.standbys.clone()),
        }
    }

    /// Applies a diff in place.
    pub fn apply(&mut self, diff: AssignmentsDiff) {
        let AssignmentsDiff {
            upserts,
            removed_tasks,
            removed_networks,
            removed_endpoints,
            removed_secrets,
            removed_configs,
            removed_pull_credentials,
            removed_peers,
            removed_peer_endpoints,
            data_path_port,
            firewall,
            moves,
            standbys,
            removed_hosts,
            removed_volumes,
            removed_images,
            proxy_ports,
            edge,
        } = diff;

        apply_changes(&mut self.tasks, upserts.tasks, &removed_tasks);
        apply_changes(&mut self.networks, upserts.networks, &removed_networks);
        apply_changes(&mut self.endpoints, upserts.endpoints, &removed_endpoints);
        apply_changes(&mut self.secrets, upserts.secrets, &removed_secrets);
        apply_changes(&mut self.configs, upserts.configs, &removed_configs);
        apply_changes(&mut self.pull_credentials, upserts.pull_credentials, &removed_pull_credentials);
        apply_changes(&mut self.peers, upserts.peers, &removed_peers);
        apply_changes(&mut self.peer_endpoints, upserts.peer_endpoints, &removed_peer_endpoints);
        apply_changes(&mut self.hosts, upserts.hosts, &removed_hosts);
        apply_changes(&mut self.volumes, upserts.volumes, &removed_volumes);
        apply_shared_changes(&mut self.images, upserts.images, &removed_images);

        self.proxy_ports = proxy_ports.unwrap_or(self.proxy_ports);
        self.data_path_port = data_path_port.unwrap_or(self.data_path_port);
        if let Some(edge) = edge {
            self.edge = edge;
        }
        if let Some(firewall) = firewall {
            self.firewall = firewall;
        }
        if let Some(moves) = moves {
            self.moves = moves;
        }
        if let Some(standbys) = standbys {
            self.standbys = standbys;
        }
    }
}

impl AssignmentsDiff {
    /// Returns whether the diff contains no changes.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn upserts<K: Ord + Clone, V: PartialEq + Clone>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> BTreeMap<K, V> {
    changed(old, new, V::eq)
}

fn changed<K: Ord + Clone, V: Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
    is_same: impl Fn(&V, &V) -> bool,
) -> BTreeMap<K, V> {
    let is_new = |(key, value): &(&K, &V)| !old.get(key).is_some_and(|old| is_same(old, value));
    new.iter().filter(is_new).map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn removed<K: Ord + Clone, V>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> Vec<K> {
    old.keys().filter(|key| !new.contains_key(key)).cloned().collect()
}

fn apply_changes<K: Ord, V>(map: &mut BTreeMap<K, V>, upserts: BTreeMap<K, V>, removed: &[K]) {
    for key in removed {
        map.remove(key);
    }
    map.extend(upserts);
}

/// Like [`apply_changes`], but copies a shared map only if it changes.
fn apply_shared_changes<K: Ord + Clone, V: Clone>(
    map: &mut Arc<BTreeMap<K, V>>,
    upserts: Arc<BTreeMap<K, V>>,
    removed: &[K],
) {
    if !upserts.is_empty() || !removed.is_empty() {
        apply_changes(Arc::make_mut(map), Arc::unwrap_or_clone(upserts), removed);
    }
}

impl ServiceEndpoint {
    /// Returns the container port to which `port` leads on `backend`, or `None` if its revision does not publish it.
    pub fn published_target(&self, backend: &Backend, port: &PortSpec) -> Option<u16> {
        let Some(revision) = self.revision_of(backend) else { return Some(port.target) };
        let is_same = |own: &&PortSpec| {
            own.protocol == port.protocol
                && own.host_ip == port.host_ip
                && if own.published.is_some() { own.published == port.published } else { own.target == port.target }
        };
        revision.ports.iter().find(is_same).map(|own| own.target)
    }

    /// Returns the container port to which `port` of the endpoint `name` leads on `backend`. The tasks of a revision
    /// may need a name that it adds before any of them serves, so the other revisions answer it too.
    pub fn named_target(&self, backend: &Backend, name: &str, port: &EndpointPort) -> u16 {
        let named = self.revision_of(backend).and_then(|it| it.named.iter().find(|own| own.name() == name));
        named.and_then(|own| own.counterpart(port)).map_or(port.target, |own| own.target)
    }

    /// A revision that is not listed has the traffic of the stable one.
    fn revision_of(&self, backend: &Backend) -> Option<&RevisionTraffic> {
        self.revisions.iter().find(|it| it.spec_version == backend.spec_version).or(self.revisions.first())
    }
}

impl TemplateContext {
    /// Creates the context for a task of `service` on the node with this hostname and CPU architecture.
    pub fn new(task: &Task, service: Option<&ServiceEndpoint>, hostname: &str, architecture: &str) -> Self {
        Self {
            node_id: task.node.map(|node| node.to_string()).unwrap_or_default(),
            node_hostname: hostname.to_owned(),
            node_architecture: architecture.to_owned(),
            service_id: task.service.to_string(),
            service_name: service.map(|service| service.name.clone()).unwrap_or_default(),
            service_labels: service.map(|service| service.labels_for(task.spec_version).clone()).unwrap_or_default(),
            task_id: task.id.to_string(),
            task_name: task.name.clone(),
            task_slot: task
                .pinned_node
                .filter(|_| task.slot == 0)
                .map_or_else(|| task.slot.to_string(), |node| node.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set((configs, data_path_port): (BTreeMap<u8, u8>, Option<u16>)) -> Assignments {
        let configs = configs.into_iter().map(|(id, byte)| (ConfigId::from_random(id.into()), Arc::new(vec![byte])));
        Assignments { configs: configs.collect(), data_path_port, ..Assignments::default() }
    }

    proptest! {
        #[test]
        fn applying_diff_yields_next_assignments(old: (BTreeMap<u8, u8>, Option<u16>), new: (BTreeMap<u8, u8>, Option<u16>)) {
            let (mut old, new) = (set(old), set(new));
            let diff = old.diff(&new);
            prop_assert_eq!(diff.is_empty(), old == new);
            old.apply(diff);
            prop_assert_eq!(old, new);
        }
    }
}
