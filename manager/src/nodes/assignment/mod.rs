//! Computes each node's assignments from the cluster state, and decides when a node may be asked to stop a task. Pure.

mod affected_nodes;
mod drain_barrier;
mod images;
mod shared;
mod standbys;
mod tracker;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use model::{
    AddressClaim, Assignments, AttachmentSpec, Backend, ConfigId, ContainerPhase, ContainerStatus, EndpointMode,
    EndpointNetwork, IpSubnet, Network, NetworkAssignment, NetworkId, Node, NodeId, NodeState, PortSpec, PublishMode,
    SecretData, SecretId, Service, ServiceEndpoint, StandaloneEndpoint, Task, TaskId, TaskState, WireGuardEndpoint,
};

use crate::routes::assignment;
use crate::state::{BRIDGE, State};

pub use affected_nodes::{AffectedNodes, Changes};
pub use drain_barrier::{DrainBarrier, Event};
pub use shared::SharedTables;
pub use tracker::AssignmentTracker;

/// The payloads of configs.
type Configs = BTreeMap<ConfigId, Arc<Vec<u8>>>;

/// The maximum total size in bytes of other nodes' standalone containers in one node's assignments. It is limited
/// because every session holds a copy. Each of the other nodes gets an equal share.
const PEER_CONTAINERS_MAX_BYTES: usize = 2 << 20;

/// The maximum number of a service's starting tasks that other nodes hear of. Each change resends the whole list.
const STARTING_TASKS_MAX: usize = 128;

/// Computes the complete assignments of `node`: the tasks to run and the objects that they need. [`AssignmentTracker`]
/// computes the same incrementally.
pub fn assignments(state: &State, node: NodeId) -> Assignments {
    let mut tracker = AssignmentTracker::default();
    tracker.update(state, &mut SharedTables::default(), node, &Changes::everything(), |_| ());
    tracker.complete(node)
}

/// Computes the assignments of `node` without the content of the [`SharedTables`].
fn own_assignments(state: &State, shared: &mut SharedTables, node: NodeId) -> Assignments {
    let tasks = state.tasks_on(node).filter(|task| is_assigned_to(task, node));
    let tasks: BTreeMap<TaskId, Arc<Task>> = tasks.map(|task| (task.id, task.clone())).collect();
    let (secrets, configs) = secrets_and_configs(state, shared, &tasks);
    Assignments {
        pull_credentials: pull_credentials(state, &tasks),
        tasks,
        secrets,
        configs,
        networks: network_assignments(state, state.networks.values(), node),
        endpoints: BTreeMap::new(),
        peers: BTreeMap::new(),
        peer_endpoints: peer_containers(state, shared, node),
        moves: state.moves.iter().filter(|it| it.involves(node)).map(|it| model::VolumeMove::clone(it)).collect(),
        standbys: standbys::of_node(state, node),
        volumes: volumes::all_bindings(state, node),
        images: shared.images(state),
        data_path_port: data_path_port(state),
        hosts: assignment::credentials(state, node, state.route_hosts()),
        proxy_ports: state.proxy_ports(),
        edge: state.edge(),
        firewall: state.cluster.as_ref().map(|cluster| cluster.firewall.for_node(node)).unwrap_or_default(),
    }
}

/// Returns whether `task` is assigned to `node`. An orphaned task counts as unassigned, so that its node removes the
/// container after reconnecting. Once the task is part of the task history, the node only stops it and keeps its logs.
fn is_assigned_to(task: &Task, node: NodeId) -> bool {
    let is_history = || task.desired == TaskState::Shutdown && !task.is_compose_container();
    // Nothing is left on the node of a task whose container a user has removed.
    let is_removed = task.status.state.is_terminal()
        && task.status.container.as_ref().is_some_and(|container| container.phase == ContainerPhase::Removing)
        && task.desired != TaskState::Remove
        && !task.is_compose_container();

    task.node == Some(node) && !is_removed && (task.status.state != TaskState::Orphaned || is_history())
}

fn network_assignments<'a>(
    state: &State,
    networks: impl Iterator<Item = &'a Network>,
    node: NodeId,
) -> BTreeMap<NetworkId, NetworkAssignment> {
    networks.filter_map(|network| Some((network.id, network_assignment(state, network, node)?))).collect()
}

/// Returns the IDs of the secrets and configs that `tasks` use. The data behind an ID never changes.
fn secret_and_config_ids(tasks: &BTreeMap<TaskId, Arc<Task>>) -> (BTreeSet<SecretId>, BTreeSet<ConfigId>) {
    let containers = || tasks.values().flat_map(|task| task.spec.containers());
    let secrets = containers().flat_map(|container| &container.secrets).filter_map(|file| file.id);
    let configs = containers().flat_map(|container| &container.configs).filter_map(|file| file.id);
    (secrets.collect(), configs.collect())
}

fn secrets_and_configs(
    state: &State,
    shared: &mut SharedTables,
    tasks: &BTreeMap<TaskId, Arc<Task>>,
) -> (BTreeMap<SecretId, SecretData>, Configs) {
    let (secrets, configs) = secret_and_config_ids(tasks);
    let secrets = secrets.into_iter().filter_map(|id| Some((id, state.secret(id)?.spec.data.clone())));
    let configs = configs.into_iter().filter_map(|id| Some((id, shared.config(state, id)?)));
    (secrets.collect(), configs.collect())
}

fn pull_credentials(state: &State, tasks: &BTreeMap<TaskId, Arc<Task>>) -> BTreeMap<TaskId, SecretData> {
    tasks.values().filter_map(|task| Some((task.id, state.credentials_of_task(task)?))).collect()
}

/// Returns the node's assignment for `network` without remote prefixes, or `None` if the node has no lease in it.
fn network_assignment(state: &State, network: &Network, node: NodeId) -> Option<NetworkAssignment> {
    let blocks = network.leases.get(&node)?;
    // Other nodes' address reservations matter only inside this node's blocks. Granted reservations outside them are
    // already sent as static addresses and remote ranges.
    let concerns_node = |claim: &&AddressClaim| {
        claim.node == node || claim.is_active() && blocks.iter().any(|block| block.contains(claim.address))
    };

    Some(NetworkAssignment {
        id: network.id,
        name: network.spec.name.clone(),
        subnets: network.subnets.clone(),
        blocks: blocks.clone(),
        internal: network.spec.internal,
        attachable: network.spec.attachable,
        fixed: static_addresses(state, network),
        driver: network.spec.driver.clone(),
        options: network.spec.options.clone(),
        gateways: network.spec.ipam.gateways.clone(),
        reserved: network.spec.ipam.reserved().collect(),
        remote_prefixes: BTreeMap::new(),
        claims: network.claims.iter().filter(concerns_node).cloned().collect(),
        config_from: network.spec.config_from.clone(),
    })
}

/// The variants of a service's endpoint. All nodes with the same view share one copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum View {
    /// Only the name and labels, which tasks need for templating even if no traffic is routed to the service.
    Metadata,
    Complete,
    /// For a node that reaches no peer, and therefore prefers its own backends.
    Isolated(NodeId),
}

/// Returns which endpoint of the service `node` needs, if any. `is_own` is true if the service has tasks on the node.
fn endpoint_view(state: &State, service: &Service, node: NodeId, is_own: bool) -> Option<View> {
    let serves = |on: &AttachmentSpec| {
        on.network != BRIDGE && state.network_of(on).is_some_and(|network| network.leases.contains_key(&node))
    };
    let publishes = is_own && !service.endpoint.ports.is_empty() || assignment::is_balanced_everywhere(service);
    if publishes || service.attachments().any(serves) {
        return Some(if is_own && is_isolated(state, node) { View::Isolated(node) } else { View::Complete });
    }
    (is_own || project_node(service) == Some(node)).then_some(View::Metadata)
}

/// Returns the node of a project's service. It reserves the service's name in DNS, even if there is no task.
fn project_node(service: &Service) -> Option<NodeId> {
    service.spec.placement.node.filter(|_| service.spec.endpoint_mode == EndpointMode::Container)
}

fn is_isolated(state: &State, node: NodeId) -> bool {
    state.nodes.get(&node).is_some_and(|node| node.description.conditions.mesh_unreachable)
}

/// Returns the port that nodes listen on for mesh traffic, or `None` before `swarm init`.
fn data_path_port(state: &State) -> Option<u16> {
    let cluster = state.cluster.as_ref().filter(|cluster| cluster.identity.is_some());
    cluster.map(|cluster| cluster.data_path_port)
}

/// Returns the node's standalone containers as other nodes see them: none while the node is down.
fn visible_containers(node: Option<&Node>) -> &[StandaloneEndpoint] {
    node.filter(|node| node.state != NodeState::Down).map_or(&[], |node| &node.description.attached)
}

/// Returns other nodes' standalone containers on this node's networks. Skips nodes that are down, because the state of
/// their containers is unknown. Also skips containers with an address that their node does not own.
fn peer_containers(
    state: &State,
    shared: &mut SharedTables,
    node: NodeId,
) -> BTreeMap<NodeId, Vec<StandaloneEndpoint>> {
    if data_path_port(state).is_none() {
        return BTreeMap::new();
    }

    let others = shared.nodes_with_containers(state).iter().filter(|other| **other != node);
    let is_valid = |other: &Node, attached: &StandaloneEndpoint| {
        let network = state.networks.get(&attached.network).filter(|network| network.leases.contains_key(&node));
        let network = network.filter(|network| network.spec.attachable && !network.spec.is_shared_link());
        network.is_some_and(|network| attached.addresses.iter().all(|at| is_address_owned_by(network, *at, other.id)))
    };

    let others: Vec<&Node> = others.filter_map(|other| state.nodes.get(other)).collect();
    let share = PEER_CONTAINERS_MAX_BYTES / others.len().max(1);
    let attached = |other: &Node| -> Vec<StandaloneEndpoint> {
        let mut used = 0;
        let fits = |attached: &&StandaloneEndpoint| {
            used += attached_size(attached);
            used <= share
        };

        other
            .description
            .attached
            .iter()
            .filter(|attached| is_valid(other, attached))
            .take_while(fits)
            .cloned()
            .collect()
    };
    others.into_iter().map(|other| (other.id, attached(other))).filter(|(_, attached)| !attached.is_empty()).collect()
}

/// Estimates the memory of a standalone container's entry, in bytes.
pub(crate) fn attached_size(attached: &StandaloneEndpoint) -> usize {
    64 + attached.names.iter().map(|name| name.len() + 8).sum::<usize>()
}

fn granted(network: &Network) -> impl Iterator<Item = &AddressClaim> {
    network.claims.iter().filter(|claim| claim.is_granted())
}

/// Returns whether `node` owns `address`: the address was granted to the node, or lies in its blocks and was not
/// granted to another node.
pub(crate) fn is_address_owned_by(network: &Network, address: IpAddr, node: NodeId) -> bool {
    match granted(network).find(|claim| claim.address == address) {
        Some(claim) => claim.node == node,
        None => network.leases.get(&node).is_some_and(|parts| parts.iter().any(|part| part.contains(address))),
    }
}

/// Returns the WireGuard endpoint of a member. A node without a key has not joined yet, or has left.
fn peer(node: &Node) -> Option<WireGuardEndpoint> {
    let endpoint = node.description.mesh.filter(|_| !node.key.is_empty())?;
    Some(WireGuardEndpoint { stale_since: node.stale_since, terminates_tls: node.terminates_tls(), ..endpoint })
}

/// Returns whether the network is confined to each node: every node has a separate bridge or link, so Orca does not
/// connect containers across nodes.
fn is_per_node(network: &Network) -> bool {
    network.spec.name == BRIDGE || network.spec.is_shared_link()
}

/// Returns the address ranges of `network` by node. A node's ranges are its leased blocks plus the static addresses of
/// its containers, which can be anywhere in the subnet.
fn prefixes(state: &State, network: &Network) -> BTreeMap<NodeId, Vec<IpSubnet>> {
    if is_per_node(network) {
        return BTreeMap::new();
    }

    let mut prefixes = network.leases.clone();
    for task in state.static_ip_tasks() {
        let Some(at) = task.node else { continue };
        let on = task.spec.network.attachments().iter().filter(|on| on.network == network.spec.name && !on.local);
        let is_inside = |address: &IpAddr| network.subnets.iter().any(|subnet| subnet.contains(*address));
        for address in on.flat_map(|on| on.ipv4_address.into_iter().chain(on.ipv6_address)).filter(is_inside) {
            let host_range = IpSubnet::new(address, if address.is_ipv4() { 32 } else { 128 });
            let blocks = prefixes.entry(at).or_default();
            blocks.extend(host_range.filter(|host_range| !blocks.contains(host_range)));
        }
    }

    for &AddressClaim { node: at, address, .. } in granted(network) {
        prefixes.entry(at).or_default().extend(IpSubnet::new(address, if address.is_ipv4() { 32 } else { 128 }));
    }
    prefixes
}

/// Returns the static addresses on a network: those in service specs, and those granted to nodes.
fn static_addresses(state: &State, network: &Network) -> Vec<IpAddr> {
    let name = &network.spec.name;
    let attachments = state.services_on(name).flat_map(Service::attachments);
    let on = attachments.filter(|attachment| attachment.network == *name && !attachment.local);
    let of_services = on.flat_map(|attachment| attachment.ipv4_address.into_iter().chain(attachment.ipv6_address));
    of_services.chain(granted(network).map(|claim| claim.address)).collect()
}

/// Returns an endpoint with only the service's metadata: no networks, ports or backends.
fn metadata_only_endpoint(service: &Service) -> ServiceEndpoint {
    let stable = service.earlier_stable().filter(|stable| stable.spec.labels != service.spec.labels);
    ServiceEndpoint {
        service: service.id,
        name: service.spec.name.clone(),
        labels: service.spec.labels.clone(),
        serving_labels: stable.map(|stable| (stable.spec_version, stable.spec.labels.clone())),
        stack: service.spec.stack.clone(),
        mode: service.spec.endpoint_mode,
        networks: Vec::new(),
        ports: Vec::new(),
        revisions: Vec::new(),
        routes: Vec::new(),
        backends: Vec::new(),
        starting: Vec::new(),
        // The containers of a project have these names on local networks.
        named: if service.spec.endpoint_mode == EndpointMode::Container {
            service.spec.endpoints.clone()
        } else {
            Vec::new()
        },
        granted_ports: Vec::new(),
        route_state: model::RouteState::default(),
        may_be_idle: false,
        reports_usage: service.spec.autoscale.as_ref().is_some_and(|it| it.cpu.is_some() || it.memory.is_some()),
        revised_at: service.revised_at,
        canary: None,
        orphaned_addresses: Vec::new(),
        balancing: service.spec.balancing,
        version: service.meta.version,
    }
}

fn granted_ports(state: &State, service: &Service) -> Vec<model::PortRange> {
    let stack = service.confined_to().filter(|_| !service.endpoint.ports.is_empty());
    stack.into_iter().flat_map(|stack| &state.grants_of(stack).ports).copied().collect()
}

/// Returns the addresses of an orphaned task while its node is down. Other nodes reject traffic to these addresses,
/// because the down node can no longer reset client connections.
fn orphaned_addresses<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = IpAddr> + use<'a> {
    let at = task.node.filter(|_| task.status.state == TaskState::Orphaned).and_then(|node| state.nodes.get(&node));
    let is_lost = at.is_some_and(|node| node.state == NodeState::Down);
    let ran = |container: &&ContainerStatus| {
        is_lost && matches!(container.phase, ContainerPhase::Running | ContainerPhase::Paused)
    };
    let attachments = task.status.container.as_ref().filter(ran).into_iter().flat_map(|it| &it.attachments);
    // Include only cluster networks: every node will reject traffic to these addresses, and managers cannot verify
    // addresses that a node takes from its local or config-only networks.
    let attachments = attachments.filter(move |attachment| {
        state.networks.get(&attachment.network).is_some_and(|network| network.spec.config_from.is_none())
    });
    attachments.flat_map(|attachment| attachment.addresses.iter().copied())
}

/// Returns whether the service is scaled to zero, or its tasks may complete without being replaced.
fn may_be_idle(service: &Service) -> bool {
    let restart = service.spec.container.restart.condition;
    let may_complete = matches!(restart, model::RestartCondition::No | model::RestartCondition::OnFailure);
    may_complete || service.is_scheduled() || !service.wants_containers()
}

fn endpoint(state: &State, service: &Service, view: View) -> ServiceEndpoint {
    if view == View::Metadata || service.quarantine.is_some_and(|quarantine| quarantine.is_unpublished) {
        return metadata_only_endpoint(service);
    }

    let _subject = crate::scheduling::crash_site::publishing(service);
    let networks = service.attachments().filter_map(|attachment| {
        let found = state.network_of(attachment)?;
        let network = found.id;
        let internal = found.spec.internal;
        let bypasses_host = found.spec.bypasses_host();
        let all_vips = service.endpoint.vips.iter().filter(|vip| vip.network == network);
        let named_vips = all_vips.filter_map(|vip| Some((vip.address, vip.key.clone()?))).collect();
        let vips = service.endpoint.own_vips().filter(|vip| vip.network == network).map(|vip| vip.address);
        let vips = if service.spec.endpoint_mode == EndpointMode::Vip { vips.collect() } else { Vec::new() };
        let hostname = service.spec.container.hostname.iter();
        let hostname = hostname.filter(|_| service.spec.endpoint_mode == EndpointMode::Container);

        // The stable revision keeps its aliases until the target has succeeded.
        let stable = service.earlier_stable().into_iter().flat_map(|stable| stable.spec.network.attachments());
        let kept = stable.filter(|on| on.network == attachment.network).flat_map(|on| &on.aliases);
        let kept = kept.filter(|alias| !attachment.aliases.contains(alias));
        let aliases = attachment.aliases.iter().chain(kept).chain(hostname).cloned().collect();
        Some(EndpointNetwork { network, vips, named_vips, aliases, internal, bypasses_host })
    });

    let metadata = metadata_only_endpoint(service);
    let mut version = service.meta.version;
    let mut complete = |task: &Task, backend: Option<Backend>| {
        let mut backend = backend?;
        backend.is_unready = assignment::is_unready(state, task);

        // A deployer's task can outlast a rollback to an admin's spec, whose names every stack resolves.
        let is_confined = task.spec.container.labels.contains_key(model::confinement::CONFINED_LABEL);
        if is_confined && metadata.confined_to().is_none() && backend.hostname != service.spec.container.hostname {
            backend.hostname = None;
        }

        if let Some(template) = backend.hostname.as_mut().filter(|hostname| hostname.contains("{{")) {
            let node = state.nodes.get(&backend.node);
            let hostname = node.map_or("", |node| &node.description.hostname);
            let architecture = node.map_or("", |node| &node.description.architecture);
            *template = model::TemplateContext::new(task, Some(&metadata), hostname, architecture).expand(template);
        }
        version = version.max(task.meta.version);
        Some(backend)
    };

    let mut backends: Vec<Backend> =
        state.tasks_of(service.id).filter_map(|task| complete(task, Backend::from_task(task))).collect();
    isolate_canaries(state, service, &mut backends);

    // A running task keeps its names while its successor is prepared.
    let running =
        BTreeSet::from_iter(backends.iter().filter_map(|it| state.tasks.get(&it.task)).map(|it| it.slot_key()));
    let waiting = state.tasks_of(service.id).filter(|task| !running.contains(&task.slot_key()));
    let starting = waiting.filter_map(|task| complete(task, Backend::from_starting_task(task)));
    let starting: Vec<Backend> = starting.take(STARTING_TASKS_MAX).collect();

    let networks: Vec<EndpointNetwork> = networks.collect();

    // Traffic on macvlan and ipvlan networks does not pass through the mesh.
    if networks.is_empty() || networks.iter().any(|network| !network.bypasses_host) {
        avoid_broken_mesh(state, view, &mut backends);
    }

    avoid_down_nodes(state, &mut backends);
    avoid(&mut backends, |backend| state.nodes.get(&backend.node).is_some_and(Node::has_failed_disk));
    avoid(&mut backends, |backend| state.nodes.get(&backend.node).is_some_and(Node::is_stopping));
    avoid(&mut backends, |backend| is_switched_off(state, service, backend));
    ServiceEndpoint {
        networks,
        revisions: assignment::traffic_of_revisions(service),
        ports: service.endpoint.ports.iter().map(|port| effective_port(service, port)).collect(),
        backends,
        starting,
        named: service.active_endpoints(),
        granted_ports: granted_ports(state, service),
        may_be_idle: may_be_idle(service),
        routes: assignment::served(service),
        route_state: assignment::route_state(state, service),
        canary: service.traffic_split(),
        orphaned_addresses: state.tasks_of(service.id).flat_map(|task| orphaned_addresses(state, task)).collect(),
        version,
        ..metadata
    }
}

/// Takes the canary tasks out of the VIPs, DNS records and published ports, unless they are promoted.
fn isolate_canaries(state: &State, service: &Service, backends: &mut Vec<Backend>) {
    backends.retain_mut(|backend| {
        let Some(task) = state.tasks.get(&backend.task).filter(|task| task.is_canary()) else { return true };
        let is_ready = backend.is_serving && task.spec_version == service.spec_version;
        backend.is_canary = is_ready && service.is_in_canary();
        backend.is_serving = is_ready && !service.is_in_canary();
        // `tasks.SERVICE` would list a backend that is still starting.
        task.status.is_serving()
    });
}

/// Returns whether the backend runs the old version of a promoted blue-green release.
fn is_switched_off(state: &State, service: &Service, backend: &Backend) -> bool {
    service.has_switched()
        && state.tasks.get(&backend.task).is_some_and(|task| task.spec_version != service.spec_version)
}

/// Stops routing to the tasks that wait for their down node to return, provided that the service has other backends.
/// Otherwise they keep their traffic, because only the node's daemon may be down.
fn avoid_down_nodes(state: &State, backends: &mut [Backend]) {
    let is_waiting = |backend: &Backend| {
        state.nodes.get(&backend.node).is_some_and(|node| node.state == NodeState::Down)
            && state.tasks.get(&backend.task).is_some_and(|task| task.is_tied_to_node() && !task.spec.has_own_endpoint)
    };
    avoid(backends, is_waiting);
}

/// Stops a node from routing through the mesh where either end reports that it reaches no peer. A false report only
/// affects traffic to and from the node that sent it.
fn avoid_broken_mesh(state: &State, view: View, backends: &mut [Backend]) {
    if let View::Isolated(node) = view {
        avoid(backends, |backend| backend.node != node);
    }
    avoid(backends, |backend| view != View::Isolated(backend.node) && is_isolated(state, backend.node));
}

/// Stops routing to the backends that `is_avoided` selects, unless no other backend serves.
fn avoid(backends: &mut [Backend], is_avoided: impl Fn(&Backend) -> bool) {
    if backends.iter().any(|backend| backend.is_serving && !is_avoided(backend)) {
        backends
            .iter_mut()
            .filter(|backend| is_avoided(backend))
            .for_each(|backend| (backend.is_serving, backend.is_canary) = (false, false));
    }
}

/// Returns the port as it is sent to nodes. A service that is pinned to one node publishes in host mode.
fn effective_port(service: &Service, port: &PortSpec) -> PortSpec {
    let mode = if service.spec.placement.node.is_some() { PublishMode::Host } else { port.mode };
    PortSpec { mode, ..port.clone() }
}

#[cfg(test)]
pub(crate) mod test_agents;
#[cfg(test)]
mod tests;
