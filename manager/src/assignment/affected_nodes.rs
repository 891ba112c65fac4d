//! Determines which nodes and objects a state change affects, so that the manager does not recompute every node's full
//! assignments.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;
use model::{
    AttachmentSpec, Backend, Endpoint, Network, NetworkId, Node, NodeId, NodeState, Service, ServiceId, ServiceSpec,
    StandaloneEndpoint, Task, TaskId, TaskState,
};

use super::{is_per_node, orphaned_addresses, routes};
use crate::state::State;

/// The maximum number of changed objects for an incremental update. With more changes, recomputing a node's full
/// assignments is cheaper.
const MAX_INCREMENTAL_CHANGES: usize = 200;

/// The nodes whose [`assignments`](super::assignments) or cluster view may differ between two states.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AffectedNodes {
    all_nodes: bool,
    nodes: BTreeSet<NodeId>,
    /// Changes that may apply to any of the affected nodes.
    changes: Changes,
    /// The changed tasks, sorted by node.
    tasks: Vec<(NodeId, TaskId)>,
}

/// The parts of a node's assignments that may differ between two states.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Whether all of the node's assignments must be recomputed.
    pub everything: bool,
    /// Changed tasks that are or were assigned to the node.
    pub tasks: BTreeSet<TaskId>,
    /// Services whose spec, endpoint or backends changed.
    pub services: BTreeSet<ServiceId>,
    /// Networks whose spec or members changed.
    pub networks: BTreeSet<NetworkId>,
    /// Hosts whose routes or credentials changed.
    pub hosts: BTreeSet<String>,
    /// Whether any node's WireGuard endpoint or standalone containers changed.
    pub nodes: bool,
}

impl Changes {
    /// Marks everything as changed, for a node that has not received any assignments yet.
    pub fn everything() -> Self {
        Self { everything: true, ..Self::default() }
    }

    /// Adds the changes in `affected` that apply to `node`.
    pub fn merge(&mut self, affected: &AffectedNodes, node: NodeId) {
        if self.everything {
            return;
        }
        let Self { everything, tasks: _, services, networks, hosts, nodes } = &affected.changes;
        let from = affected.tasks.partition_point(|(at, _)| *at < node);
        self.tasks.extend(affected.tasks[from..].iter().take_while(|(at, _)| *at == node).map(|(_, task)| task));
        self.everything = *everything;
        self.services.extend(services);
        self.networks.extend(networks);
        self.hosts.extend(hosts.iter().cloned());
        self.nodes |= nodes;
        self.collapse_if_large();
    }

    fn collapse_if_large(&mut self) {
        let count = self.tasks.len() + self.services.len() + self.networks.len() + self.hosts.len();
        if self.everything || count > MAX_INCREMENTAL_CHANGES {
            *self = Self::everything();
        }
    }

    /// Marks networks with static addresses as changed, because every node on such a network receives those addresses.
    fn add_static_address_networks<'a>(
        &mut self,
        state: &State,
        attachments: impl Iterator<Item = &'a AttachmentSpec>,
    ) {
        let chosen = attachments.filter(|on| has_static_address(on)).filter_map(|on| state.network_named(&on.network));
        self.networks.extend(chosen.map(|network| network.id));
    }
}

impl AffectedNodes {
    /// Compares two states. The states share their unchanged data, so the cost is proportional to the difference.
    pub fn between(before: &State, after: &State) -> Self {
        let all_nodes = before.cluster != after.cluster;
        let changes = Changes { everything: all_nodes, ..Changes::default() };
        let mut affected = Self { all_nodes, changes, ..Self::default() };
        for (old, new) in before.tasks.changes(&after.tasks) {
            affected.add_task(before, old, after, new);
        }
        affected.tasks.sort_unstable();
        affected.nodes.append(&mut affected.tasks.iter().map(|(node, _)| *node).collect());
        for item in before.services.diff(&after.services) {
            let (old, new): (Option<&Service>, Option<&Service>) = old_and_new(item);
            affected.changes.services.extend(old.or(new).map(|service| service.id));
            affected.add_routes(old, new);
            let canary = |it: &Service| it.unfinished_canary().map(|canary| (canary.release, canary.phase));
            if spec_and_endpoint(old) != spec_and_endpoint(new) || old.and_then(canary) != new.and_then(canary) {
                let both = old.into_iter().chain(new);
                affected
                    .changes
                    .add_static_address_networks(after, both.flat_map(|service| service.spec.network.attachments()));
                old.into_iter().for_each(|service| affected.add_service(before, service));
                new.into_iter().for_each(|service| affected.add_service(after, service));
                // Nodes that run the service's tasks need its name and labels, even if no traffic is routed to it.
                let tasks = new.into_iter().flat_map(|service| after.tasks_of(service.id));
                affected.nodes.extend(tasks.filter_map(|task| task.node));
            }
        }
        for item in before.networks.diff(&after.networks) {
            let (old, new): (Option<&Network>, Option<&Network>) = old_and_new(item);
            affected.changes.networks.extend(old.or(new).map(|network| network.id));
            affected.add_lease_holders(old, new);
            if old.map(|network| &network.spec) != new.map(|network| &network.spec) {
                let name = old.or(new).map_or("", |network| &network.spec.name);
                for service in after.services_on(name) {
                    affected.changes.services.insert(service.id);
                    affected.add_service(after, service);
                }
            }
        }
        for item in before.nodes.diff(&after.nodes) {
            let (old, new): (Option<&Node>, Option<&Node>) = old_and_new(item);
            affected.nodes.extend(old.or(new).map(|node| node.id));
            // A node without a key has not joined yet, or has left.
            let known = |node: &Node| {
                let address = (node.address.clone(), node.manager.clone(), node.spec.role);
                (!node.key.is_empty()).then_some((address, node.description.mesh))
            };
            let peer_changed = old.and_then(known) != new.and_then(known);
            let (before, now) = (visible_containers(old), visible_containers(new));
            affected.all_nodes |= peer_changed;
            affected.changes.nodes |= peer_changed || before != now;
            if before != now {
                let networks = before.iter().chain(now).filter_map(|attached| after.networks.get(&attached.network));
                affected.nodes.extend(networks.flat_map(|network| network.leases.keys()));
            }
            affected.add_mesh_condition(after, old, new);
            // A task's hostname can contain that of its node.
            let renamed = old.zip(new).filter(|(old, new)| old.description.hostname != new.description.hostname);
            if renamed
                .is_some_and(|(node, _)| after.tasks_on(node.id).any(|task| task.spec.container.hostname.is_some()))
            {
                (affected.all_nodes, affected.changes.everything) = (true, true);
            }
            // Orphaned tasks' addresses are distributed only while their node is down. Tasks that are tied to the node
            // lose their traffic meanwhile.
            let is_down = |node: Option<&Node>| node.is_some_and(|node| node.state == NodeState::Down);
            let changed = old.or(new).filter(|_| is_down(old) != is_down(new));
            let tasks = changed.into_iter().flat_map(|node| after.tasks_on(node.id));
            let tasks = tasks.filter(|task| task.status.state == TaskState::Orphaned || task.is_tied_to_node());
            for service in tasks.filter_map(|task| after.services.get(&task.service)) {
                affected.changes.services.insert(service.id);
                affected.add_service(after, service);
            }
        }
        // A move that has changed is last in the list.
        for changed in after.moves.iter().rev().take_while(|it| before.volume_move(it.id) != Some(it)) {
            affected.nodes.extend([changed.source, changed.target]);
            affected.changes.everything = true;
        }
        affected.add_credentials(before, after);
        affected.changes.collapse_if_large();
        affected
    }

    /// Returns whether `node` is affected.
    pub fn contains(&self, node: NodeId) -> bool {
        self.all_nodes || self.nodes.contains(&node)
    }

    /// Returns the affected nodes, or `None` if all nodes are affected.
    pub fn nodes(&self) -> Option<&BTreeSet<NodeId>> {
        (!self.all_nodes).then_some(&self.nodes)
    }

    /// Marks the hosts of a service whose routes changed.
    fn add_routes(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let [was, is] = [old, new].map(|service| service.map(|it| (routes::served(it), &it.spec.routes)));
        if was != is {
            for route in old.into_iter().chain(new).flat_map(|service| service.claimed_routes()) {
                self.add_host(&route.host);
            }
        }
    }

    /// Marks the hosts whose certificate, challenge or secrets changed.
    fn add_credentials(&mut self, before: &State, after: &State) {
        let certified = before.certificates.hosts.diff(&after.certificates.hosts).map(|item| match item {
            DiffItem::Add(host, _) | DiffItem::Remove(host, _) | DiffItem::Update { new: (host, _), .. } => host,
        });
        for host in certified.filter(|host| before.host_credentials(host) != after.host_credentials(host)) {
            self.add_host(host);
        }
        let secrets =
            before.secrets.diff(&after.secrets).map(old_and_new).flat_map(|(old, new)| old.into_iter().chain(new));
        let names: BTreeSet<&str> = secrets.map(|secret| secret.spec.name.as_str()).collect();
        if !names.is_empty() {
            let claimed = after.routed_services().flat_map(|service| service.claimed_routes());
            for route in claimed.filter(|route| route.secrets().any(|name| names.contains(name.as_str()))) {
                self.add_host(&route.host);
            }
        }
    }

    fn add_host(&mut self, host: &str) {
        self.all_nodes = true;
        self.changes.hosts.insert(host.to_owned());
    }

    /// Marks the services with backends on a node that has lost or regained its connection to the mesh.
    fn add_mesh_condition(&mut self, state: &State, old: Option<&Node>, new: Option<&Node>) {
        let is_isolated = |node: Option<&Node>| node.is_some_and(|node| node.description.conditions.mesh_unreachable);
        let Some(node) = old.or(new).filter(|_| is_isolated(old) != is_isolated(new)) else { return };
        for service in state.tasks_on(node.id).filter_map(|task| state.services.get(&task.service)) {
            self.changes.services.insert(service.id);
            self.add_service(state, service);
        }
    }

    fn add_task<'a>(&mut self, before: &'a State, old: Option<&'a Task>, after: &'a State, new: Option<&'a Task>) {
        let sides = [(before, old), (after, new)];
        let [was, is] = [old, new].map(|task| Some((task?.node?, task?.id)));
        self.tasks.extend(was.filter(|_| was != is).into_iter().chain(is));
        let both = old.into_iter().chain(new);
        self.changes.add_static_address_networks(after, both.flat_map(|task| task.spec.network.attachments()));
        let addressed = |task: &Task| task.spec.network.attachments().iter().any(has_static_address);
        // A task affects other nodes only as a backend, as an orphan, or through a static address.
        let serves_as_before = old.and_then(Backend::from_task) == new.and_then(Backend::from_task);
        let orphaned_ips = |state: &'a State, task: Option<&'a Task>| {
            task.into_iter().flat_map(move |task| orphaned_addresses(state, task))
        };
        if serves_as_before
            && old.is_some_and(|task| routes::is_unready(before, task))
                == new.is_some_and(|task| routes::is_unready(after, task))
            && !new.is_some_and(Task::is_canary)
            && old.zip(new).is_none_or(|(old, new)| old.is_tied_to_node() == new.is_tied_to_node())
            && orphaned_ips(before, old).eq(orphaned_ips(after, new))
            && !old.into_iter().chain(new).any(addressed)
        {
            return;
        }
        for (state, task) in sides {
            let service = task.and_then(|task| state.services.get(&task.service));
            if let Some(service) = service.filter(|service| is_routable(service)) {
                self.changes.services.insert(service.id);
                self.add_service(state, service);
            }
            for attachment in task.into_iter().flat_map(|task| task.spec.network.attachments()) {
                self.add_network(state, &attachment.network);
            }
        }
    }

    /// Marks the nodes that have a lease in the network as affected. For a per-node network whose spec and subnets are
    /// unchanged, marks only the nodes whose own lease changed.
    fn add_lease_holders(&mut self, old: Option<&Network>, new: Option<&Network>) {
        let same = |(old, new): &(&Network, &Network)| (&old.spec, &old.subnets) == (&new.spec, &new.subnets);
        let per_node = old.zip(new).filter(same).filter(|(_, new)| is_per_node(new));
        let holders = old.into_iter().chain(new).flat_map(|network| network.leases.keys());
        let concerns =
            |node: &&NodeId| per_node.is_none_or(|(old, new)| old.leases.get(*node) != new.leases.get(*node));
        self.nodes.extend(holders.filter(concerns));
    }

    /// Marks the nodes that need this service's endpoint as affected. These are the nodes on its networks, plus all
    /// nodes if it has an ingress port or routes, or the nodes that run its tasks if it has only other ports.
    fn add_service(&mut self, state: &State, service: &Service) {
        self.all_nodes |= routes::is_balanced_everywhere(service);
        if !self.all_nodes && !service.endpoint.ports.is_empty() {
            self.nodes.extend(state.tasks_of(service.id).filter_map(|task| task.node));
        }
        for attachment in service.spec.network.attachments() {
            self.add_network(state, &attachment.network);
        }
    }

    fn add_network(&mut self, state: &State, name: &str) {
        if let Some(network) = state.network_named(name).filter(|_| !self.all_nodes) {
            self.nodes.extend(network.leases.keys());
        }
    }
}

/// Returns whether the service has ports, routes or networks, so that nodes may need its backends.
fn is_routable(service: &Service) -> bool {
    !service.endpoint.ports.is_empty() || routes::is_routed(service) || !service.spec.network.attachments().is_empty()
}

fn has_static_address(on: &AttachmentSpec) -> bool {
    on.ipv4_address.is_some() || on.ipv6_address.is_some()
}

/// Returns the node's standalone containers as other nodes see them: none while the node is down.
fn visible_containers(node: Option<&Node>) -> &[StandaloneEndpoint] {
    node.filter(|node| node.state != NodeState::Down).map_or(&[], |node| &node.description.attached)
}

fn spec_and_endpoint(service: Option<&Service>) -> Option<(&ServiceSpec, &Endpoint)> {
    service.map(|service| (&service.spec, &service.endpoint))
}

fn old_and_new<'a, K, V>(item: DiffItem<'a, 'a, K, V>) -> (Option<&'a V>, Option<&'a V>) {
    match item {
        DiffItem::Add(_, new) => (None, Some(new)),
        DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
        DiffItem::Remove(_, old) => (Some(old), None),
    }
}
