//! Determines which nodes and objects a state change affects, so that the manager does not recompute every node's full
//! assignments.

use std::collections::BTreeSet;

use api::tables::TableId;
use imbl::ordmap::DiffItem;
use model::{
    AttachmentSpec, Backend, Endpoint, Network, NetworkId, Node, NodeId, NodeState, Revision, Service, ServiceId,
    ServiceSpec, Task, TaskId, TaskState, global_volumes,
};

use super::volumes::global_users;
use super::{assignment, images, is_per_node, orphaned_addresses, peer, visible_containers};
use crate::routes::certificates::backends::{cas_of_revisions, cas_of_task};
use crate::state::{BRIDGE, State};

/// The maximum number of changed objects for an incremental update. With more changes, recomputing a node's full
/// assignments is cheaper.
const MAX_INCREMENTAL_CHANGES: usize = 200;

/// The nodes whose [`assignments`](super::assignments) or cluster view may differ between two states.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AffectedNodes {
    all_nodes: bool,
    nodes: BTreeSet<NodeId>,
    /// Changes that may apply to any of the affected nodes.
    pub(super) changes: Changes,
    /// The changed tasks, sorted by node.
    tasks: Vec<(NodeId, TaskId)>,
    /// The changed leases, sorted by node.
    leases: Vec<(NodeId, NetworkId)>,
    /// The nodes whose own tasks, leases, volume moves or node object changed, and the managers if a peer changed.
    direct: BTreeSet<NodeId>,
    /// The networks whose lease holders are all affected.
    networks: BTreeSet<NetworkId>,
    /// The shared tables whose content may have changed.
    pub(super) tables: BTreeSet<TableId>,
}

/// The parts of a node's assignments that may differ between two states, apart from the content of shared tables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Whether all of the node's assignments must be recomputed.
    pub everything: bool,
    /// Changed tasks that are or were assigned to the node.
    pub tasks: BTreeSet<TaskId>,
    /// Services whose endpoint the node may now need, no longer need, or need in another variant.
    pub services: BTreeSet<ServiceId>,
    /// Networks whose spec or static addresses changed, or in which the node's lease changed.
    pub networks: BTreeSet<NetworkId>,
    /// Hosts whose routes or credentials changed.
    pub hosts: BTreeSet<String>,
    /// Volumes whose bindings changed.
    pub volumes: BTreeSet<String>,
    /// Whether a standby changed.
    pub standbys: bool,
    /// Whether any node's standalone containers may have changed.
    pub containers: bool,
    /// Whether the images that the cluster needs may have changed.
    pub images: bool,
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

        let Self { everything, tasks: _, services, networks, hosts, volumes, standbys, containers, images } =
            &affected.changes;
        self.tasks.extend(of_node(&affected.tasks, node));
        self.networks.extend(of_node(&affected.leases, node));
        self.everything = *everything;
        self.services.extend(services);
        self.networks.extend(networks);
        self.hosts.extend(hosts.iter().cloned());
        self.volumes.extend(volumes.iter().cloned());
        self.standbys |= standbys;
        self.containers |= containers;
        self.images |= images;
        self.collapse_if_large();
    }

    fn collapse_if_large(&mut self) {
        let count =
            self.tasks.len() + self.services.len() + self.networks.len() + self.hosts.len() + self.volumes.len();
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
        let everything = before.cluster != after.cluster;
        let changes = Changes { everything, ..Changes::default() };
        let mut affected = Self { all_nodes: everything, changes, ..Self::default() };

        for (old, new) in before.tasks.changes(&after.tasks) {
            affected.add_task(before, old, after, new);
            affected.add_backend_cas(after, old, new);
        }

        for (old, new) in before.services.diff(&after.services).map(old_and_new) {
            affected.add_service(before, old, after, new);
        }

        for (old, new) in before.networks.diff(&after.networks).map(old_and_new) {
            affected.add_network(after, old, new);
        }

        for (old, new) in before.nodes.diff(&after.nodes).map(old_and_new) {
            affected.add_node(after, old, new);
            affected.add_node_volumes(before, old, after, new);
        }

        // A move that has changed is last in the list.
        for changed in after.moves.iter().rev().take_while(|it| before.volume_move(it.id) != Some(it)) {
            affected.direct.extend([changed.source, changed.target]);
            affected.changes.everything = true;
            after.standby_of_move(changed).into_iter().for_each(|standby| affected.add_standby(standby));
        }

        for (old, new) in before.standbys.diff(&after.standbys).map(old_and_new) {
            old.into_iter().chain(new).for_each(|standby| affected.add_standby(standby));
        }

        for (name, node) in before.volumes.changes(&after.volumes) {
            affected.add_volume(name, node);
        }

        affected.add_route_states(before, after);
        affected.add_credentials(before, after);
        affected.add_pull_credentials(before, after);
        affected.add_images(before, after);
        affected.finish(after);
        affected
    }

    /// Derives the affected nodes from the collected changes. Each network is visited once, however many of its tasks
    /// changed.
    fn finish(&mut self, state: &State) {
        self.tasks.sort_unstable();
        self.leases.sort_unstable();
        self.direct.append(&mut self.tasks.iter().map(|(node, _)| *node).collect());
        self.direct.extend(self.leases.iter().map(|(node, _)| *node));
        self.tables.extend(self.changes.services.iter().copied().map(TableId::Endpoint));
        self.tables.extend(self.changes.networks.iter().copied().map(TableId::Prefixes));
        self.changes.collapse_if_large();

        if !self.all_nodes {
            let networks = self.networks.iter().filter_map(|id| state.networks.get(id));
            let holders = networks.flat_map(|network| network.leases.keys());
            self.nodes = holders.chain(&self.direct).chain(&self.nodes).copied().collect();
        }
    }

    /// Returns whether `node` needs the change immediately. Other affected nodes can receive it in a later batch.
    pub fn is_direct(&self, node: NodeId) -> bool {
        self.direct.contains(&node)
    }

    /// Returns whether `node` is affected.
    pub fn contains(&self, node: NodeId) -> bool {
        self.all_nodes || self.nodes.contains(&node)
    }

    /// Returns the affected nodes, or `None` if all nodes are affected.
    pub fn nodes(&self) -> Option<&BTreeSet<NodeId>> {
        (!self.all_nodes).then_some(&self.nodes)
    }

    fn add_standby(&mut self, standby: &model::Standby) {
        self.direct.extend(standby.copies.iter().map(|copy| copy.node).chain([standby.source]));
        self.changes.standbys = true;
    }

    fn add_service(&mut self, before: &State, old: Option<&Service>, after: &State, new: Option<&Service>) {
        self.changes.services.extend(old.or(new).map(|service| service.id));
        self.nodes.extend(old.into_iter().chain(new).filter_map(super::project_node));
        self.add_routes(old, new);
        self.add_global_volumes(after, old, new);
        let volume_user = |it: &Service| {
            let needed = BTreeSet::from_iter(model::SlotVolume::needed_by(it, 1).map(|volume| volume.name()));
            (!it.removing).then(|| (it.spec.name.clone(), needed))
        };
        if old.and_then(volume_user) != new.and_then(volume_user) {
            for volume in old.into_iter().chain(new).flat_map(|it| after.volumes.of_service(&it.spec.name)) {
                self.add_volume(volume.name.clone(), volume.node);
            }
        }

        let rollout = |it: &Service| {
            let canary = it.unfinished_canary().map(|canary| (canary.release, canary.phase));
            let state = it.update.as_ref().map(|update| update.state);
            (it.spec_version, it.stable, state, canary, it.quarantine, it.is_new && !it.spec.ports.is_empty())
        };
        let has_new_grants = new.is_some_and(|it| super::granted_ports(before, it) != super::granted_ports(after, it));
        if spec_and_endpoint(old) != spec_and_endpoint(new) || old.map(rollout) != new.map(rollout) || has_new_grants {
            let attachments = old.into_iter().chain(new).flat_map(Service::attachments);
            self.changes.add_static_address_networks(after, attachments);
            old.into_iter().for_each(|service| self.add_consumers(before, service));
            new.into_iter().for_each(|service| self.add_consumers(after, service));
            // Nodes that run the service's tasks need its name and labels, even if no traffic is routed to it.
            let tasks = new.into_iter().flat_map(|service| after.tasks_of(service.id));
            self.nodes.extend(tasks.filter_map(|task| task.node));
        }
    }

    /// Marks the volumes that a global service has started or ceased to mount.
    fn add_global_volumes(&mut self, state: &State, old: Option<&Service>, new: Option<&Service>) {
        if !old.into_iter().chain(new).any(|service| service.spec.mode.is_global()) {
            return;
        }

        for node in state.nodes.values() {
            let [was, is] = [old, new].map(|service| service.map(|it| global_volumes(it, node)).unwrap_or_default());
            for name in was.symmetric_difference(&is) {
                self.add_volume(name.clone(), node.id);
            }
        }
    }

    /// Marks the volumes of global services on a node that was added, removed or renamed. Their names can contain its
    /// hostname.
    fn add_node_volumes(&mut self, before: &State, old: Option<&Node>, after: &State, new: Option<&Node>) {
        let Some(node) = new.or(old) else { return };
        if old.map(|it| &it.description.hostname) != new.map(|it| &it.description.hostname) {
            self.changes.volumes.extend(global_users(before, node.id).into_keys());
            self.changes.volumes.extend(global_users(after, node.id).into_keys());
        }
    }

    /// Marks the tasks of the services whose registry credentials changed.
    fn add_pull_credentials(&mut self, before: &State, after: &State) {
        for item in before.pull_credentials.diff(&after.pull_credentials) {
            let (DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. }) = item;
            self.tasks.extend(after.tasks_of(*id).filter_map(|task| Some((task.node?, task.id))));
        }
    }

    /// Marks a change to the needed images. Any node may hold the only copy of one, but usually a manager does.
    fn add_images(&mut self, before: &State, after: &State) {
        let mut services = before.services.diff(&after.services).map(old_and_new);
        let mut stacks = before.releases.diff(&after.releases).map(|item| match item {
            DiffItem::Add(stack, _) | DiffItem::Remove(stack, _) | DiffItem::Update { new: (stack, _), .. } => stack,
        });
        let of_service = |service| Option::map(service, images::of_service).unwrap_or_default();

        if services.any(|(old, new)| of_service(old) != of_service(new))
            || before.backup_images != after.backup_images
            || stacks.any(|stack| images::of_releases(before, stack) != images::of_releases(after, stack))
        {
            self.all_nodes = true;
            self.changes.images = true;
            self.direct.extend(after.nodes.raft_members().map(|manager| manager.id));
        }
    }

    /// Marks a copy of a volume as changed. Every node learns where the volume is.
    fn add_volume(&mut self, name: String, node: NodeId) {
        self.all_nodes = true;
        self.direct.insert(node);
        self.changes.volumes.insert(name);
    }

    fn add_network(&mut self, state: &State, old: Option<&Network>, new: Option<&Network>) {
        let Some(network) = new.or(old) else { return };
        for (one, other) in [(old, new), (new, old)] {
            let leases = one.into_iter().flat_map(|one| &one.leases);
            let changed = leases.filter(|(node, blocks)| other.and_then(|it| it.leases.get(*node)) != Some(*blocks));
            self.leases.extend(changed.map(|(node, _)| (*node, network.id)));
        }

        let [was, is] = [old, new].map(|network| network.map(|it| (&it.spec, &it.subnets, &it.claims)));
        if was != is {
            self.changes.networks.insert(network.id);
        }

        if was != is || !is_per_node(network) {
            self.networks.insert(network.id);
            self.tables.insert(TableId::Prefixes(network.id));
            // A standalone container is visible only while its node owns its address.
            self.changes.containers |= network.spec.attachable;
        }

        if old.map(|network| &network.spec) != new.map(|network| &network.spec) {
            for service in state.services_on(&network.spec.name) {
                self.changes.services.insert(service.id);
                self.add_consumers(state, service);
            }
        }
    }

    fn add_node(&mut self, state: &State, old: Option<&Node>, new: Option<&Node>) {
        let Some(node) = new.or(old) else { return };
        self.direct.insert(node.id);
        if old.and_then(peer) != new.and_then(peer) {
            self.all_nodes = true;
            self.tables.insert(TableId::of_peer(node.id));
            // Managers serve images only to the peers that they know, and a new node may need one immediately.
            self.direct.extend(state.nodes.raft_members().map(|manager| manager.id));
        }

        if old.is_some_and(Node::terminates_tls) != new.is_some_and(Node::terminates_tls) {
            self.changes.hosts.extend(state.route_hosts().map(str::to_owned));
        }

        // The cluster view lists the managers.
        let manager = |node: &Node| Some((node.manager.clone()?, node.spec.role));
        self.all_nodes |= old.and_then(manager) != new.and_then(manager);
        let before = visible_containers(old);
        let now = visible_containers(new);

        if before != now {
            self.changes.containers = true;
            self.networks.extend(before.iter().chain(now).map(|attached| attached.network));
        }
        self.add_backends_on(state, old, new);
    }

    /// Marks the hosts of a service whose routes changed.
    fn add_routes(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let [was, is] = [old, new].map(|service| {
            service.map(|it| (assignment::served(it), &it.stable_spec().routes, &it.spec.routes, cas_of_revisions(it)))
        });
        if was != is {
            self.all_nodes |= old.into_iter().chain(new).any(Service::is_routed);
            for route in old.into_iter().chain(new).flat_map(|service| service.all_routes()) {
                self.add_host(&route.host);
            }
        }
    }

    /// Marks the services whose [`model::RouteState`] changed.
    fn add_route_states(&mut self, before: &State, after: &State) {
        let has_same_cas = before.secrets.ptr_eq(&after.secrets);
        if before.services.ptr_eq(&after.services) && before.grants == after.grants && has_same_cas {
            return;
        }

        for new in after.routed_services() {
            let Some(old) = before.services.get(&new.id) else { continue };
            if assignment::route_state(before, old) != assignment::route_state(after, new) {
                self.changes.services.insert(new.id);
                self.add_consumers(after, new);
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
            // During an update, a host also gets the CAs of the service's other hosts.
            for service in after.routed_services() {
                let routes = || service.all_routes();
                if routes().flat_map(model::RouteSpec::secrets).any(|name| names.contains(name.as_str())) {
                    routes().for_each(|route| self.add_host(&route.host));
                }
            }
        }
    }

    /// Marks the hosts of a task that has begun or ceased to need a CA that its service's revisions do not have.
    fn add_backend_cas(&mut self, state: &State, old: Option<&Task>, new: Option<&Task>) {
        let [was, is] = [old, new].map(|task| BTreeSet::from_iter(task.into_iter().flat_map(cas_of_task)));
        let service = old.or(new).filter(|_| was != is).and_then(|task| state.services.get(&task.service));

        if let Some(service) = service.filter(|it| !(&was | &is).is_subset(&cas_of_revisions(it))) {
            service.all_routes().for_each(|route| self.add_host(&route.host));
        }
    }

    fn add_host(&mut self, host: &str) {
        self.all_nodes = true;
        self.changes.hosts.insert(host.to_owned());
    }

    /// Marks the services whose backends depend on a changed property of their node.
    fn add_backends_on(&mut self, state: &State, old: Option<&Node>, new: Option<&Node>) {
        let differs = |property: fn(&Node) -> bool| old.is_some_and(property) != new.is_some_and(property);
        let health_changed = differs(|node| node.description.conditions.mesh_unreachable)
            || differs(Node::has_failed_disk)
            || differs(Node::is_stopping);
        let down_changed = differs(|node| node.state == NodeState::Down);
        let is_renamed = old.map(|node| &node.description.hostname) != new.map(|node| &node.description.hostname);

        // A task's hostname can contain that of its node. Orphaned tasks' addresses are distributed only while their
        // node is down, and tasks that are tied to the node lose their traffic meanwhile.
        let tasks = old.or(new).into_iter().flat_map(|node| state.tasks_on(node.id)).filter(|task| {
            health_changed
                || is_renamed && task.spec.container.hostname.is_some()
                || down_changed && (task.status.state == TaskState::Orphaned || task.is_tied_to_node())
        });

        for service in tasks.filter_map(|task| state.services.get(&task.service)) {
            self.changes.services.insert(service.id);
            self.add_backends(state, service);
        }
    }

    fn add_task<'a>(&mut self, before: &'a State, old: Option<&'a Task>, after: &'a State, new: Option<&'a Task>) {
        let [was, is] = [old, new].map(|task| Some((task?.node?, task?.id)));
        self.tasks.extend(was.filter(|_| was != is).into_iter().chain(is));
        let both = old.into_iter().chain(new);
        self.changes.add_static_address_networks(after, both.flat_map(|task| task.spec.network.attachments()));
        let addressed = |task: &Task| task.spec.network.attachments().iter().any(has_static_address);

        // A task affects other nodes only as a possible backend, as an orphan, or through a static address.
        let holds_requests = |state: &State| {
            let service = old.or(new).and_then(|task| state.services.get(&task.service));
            service.is_some_and(|service| assignment::holds_requests(state, service))
        };
        let serves_as_before = old.and_then(Backend::from_task) == new.and_then(Backend::from_task);
        let orphaned_ips = |state: &'a State, task: Option<&'a Task>| {
            task.into_iter().flat_map(move |task| orphaned_addresses(state, task))
        };

        if serves_as_before
            && holds_requests(before) == holds_requests(after)
            && old.and_then(Backend::from_starting_task) == new.and_then(Backend::from_starting_task)
            && old.is_some_and(|task| assignment::is_unready(before, task))
                == new.is_some_and(|task| assignment::is_unready(after, task))
            && !new.is_some_and(Task::is_canary)
            && old.zip(new).is_none_or(|(old, new)| old.is_tied_to_node() == new.is_tied_to_node())
            && orphaned_ips(before, old).eq(orphaned_ips(after, new))
            && !old.into_iter().chain(new).any(addressed)
        {
            return;
        }

        for task in old.into_iter().chain(new) {
            if let Some(service) = after.services.get(&task.service) {
                self.add_backends(after, service);
            }
            self.add_lease_holders(after, task.spec.network.attachments());
        }
    }

    fn add_backends(&mut self, state: &State, service: &Service) {
        if is_routable(service) && self.tables.insert(TableId::Endpoint(service.id)) {
            self.add_consumers(state, service);
        }
    }

    /// Marks the nodes that need this service's endpoint as affected. These are the nodes on its networks, plus all
    /// nodes if it has an ingress port or routes, or the nodes that run its tasks if it has only other ports.
    fn add_consumers(&mut self, state: &State, service: &Service) {
        self.all_nodes |= assignment::is_balanced_everywhere(service);
        if !self.all_nodes && !service.endpoint.ports.is_empty() {
            self.nodes.extend(state.tasks_of(service.id).filter_map(|task| task.node));
        }
        self.add_lease_holders(state, service.spec.network.attachments());
        for revision in &service.revisions {
            self.add_lease_holders(state, revision.spec.network.attachments());
        }
    }

    fn add_lease_holders(&mut self, state: &State, attachments: &[AttachmentSpec]) {
        self.networks.extend(attachments.iter().filter_map(|on| state.network_named(&on.network)).map(|it| it.id));
    }
}

/// Returns the entries of `node` in a list that is sorted by node.
fn of_node<T: Copy>(sorted: &[(NodeId, T)], node: NodeId) -> impl Iterator<Item = T> {
    let from = sorted.partition_point(|(at, _)| *at < node);
    sorted[from..].iter().take_while(move |(at, _)| *at == node).map(|(_, entry)| *entry)
}

/// Returns whether nodes may need the service's backends. The default bridge has no service discovery or VIPs.
fn is_routable(service: &Service) -> bool {
    let has_network = service.attachments().any(|on| on.network != BRIDGE);
    has_network || !service.endpoint.ports.is_empty() || service.is_routed()
}

fn has_static_address(on: &AttachmentSpec) -> bool {
    on.ipv4_address.is_some() || on.ipv6_address.is_some()
}

fn spec_and_endpoint(service: Option<&Service>) -> Option<(&ServiceSpec, &Endpoint, &[Revision])> {
    service.map(|service| (&service.spec, &service.endpoint, service.revisions.as_slice()))
}

fn old_and_new<'a, K, V>(item: DiffItem<'a, 'a, K, V>) -> (Option<&'a V>, Option<&'a V>) {
    match item {
        DiffItem::Add(_, new) => (None, Some(new)),
        DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
        DiffItem::Remove(_, old) => (Some(old), None),
    }
}
