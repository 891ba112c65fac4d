//! Secondary indexes for the state. They are derived from the objects and updated along with them, so that no decision
//! needs a full scan.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use imbl::{OrdMap, OrdSet};
use model::{
    ConfigId, ContainerId, NetworkId, NodeId, PublishMode, SecretId, Service, ServiceId, SlotKey, SlotVolume, Task,
    TaskId, Timestamp,
};

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Index {
    pub tasks_by_service: OrdMap<ServiceId, OrdSet<(SlotKey, TaskId)>>,
    /// The number of tasks by service and creation time.
    pub creation_times: OrdMap<(ServiceId, Timestamp), usize>,
    pub tasks_by_node: OrdMap<NodeId, NodeTasks>,
    /// Live tasks that have not been assigned to a node.
    pub unassigned: OrdSet<TaskId>,
    /// Assigned, non-terminated tasks that have a static IP address.
    pub static_ip: OrdSet<TaskId>,
    /// Tasks by the ID of their container, as reported by their node.
    pub containers: OrdSet<(ContainerId, TaskId)>,
    pub services_by_name: OrdMap<String, ServiceId>,
    /// Services by stack name, then by key within the stack.
    pub services_by_stack: OrdMap<String, OrdMap<String, ServiceId>>,
    /// Services by the name of each network that they are attached to.
    pub services_by_network: OrdMap<String, OrdSet<ServiceId>>,
    /// Services by the sharing key of each local volume that they mount.
    pub services_by_volume: OrdMap<String, OrdSet<ServiceId>>,
    /// Services by the host of each of their routes. A service that is being removed holds no host.
    pub services_by_host: OrdMap<String, OrdSet<ServiceId>>,
    /// Services by the name in each of their anti-affinity rules.
    pub services_by_avoided: OrdMap<String, OrdSet<ServiceId>>,
    /// Services by the image of their main container.
    pub services_by_image: OrdMap<String, OrdSet<ServiceId>>,
    /// Services that have routes.
    pub routed: OrdSet<ServiceId>,
    /// Services that publish ports on every node through the routing mesh.
    pub publishing: OrdSet<ServiceId>,
    /// Services that are being rebalanced.
    pub rebalancing: OrdSet<ServiceId>,
    pub autoscaled: OrdSet<ServiceId>,
    pub services_by_property: OrdSet<(ServiceProperty, ServiceId)>,
    /// Services by the stack that they belong to, or whose label they have.
    pub services_by_owner: OrdMap<String, OrdSet<ServiceId>>,
    /// Services by their stack and each key in their `depends_on`.
    pub dependents: OrdMap<(String, String), OrdSet<ServiceId>>,
    /// Services by each service in their [`Service::needs`].
    pub needed_by: OrdMap<ServiceId, OrdSet<ServiceId>>,
    /// Every VIP, with each service that has it.
    pub vips: OrdSet<(NetworkId, IpAddr, ServiceId)>,
    pub networks_by_name: OrdMap<String, NetworkId>,
    pub secrets_by_name: OrdMap<NameKey, SecretId>,
    pub configs_by_name: OrdMap<NameKey, ConfigId>,
}

/// A property that few services have, and that the leader looks for after every change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceProperty {
    Removing,
    Retiring,
    /// An update or a rollback is in progress.
    Updating,
    /// The newest revision of a swarm service has not started.
    NotStarted,
    /// A revision has a static IP address.
    StaticAddress,
    /// A volume should have standby copies.
    Standby,
}

impl ServiceProperty {
    fn of(service: &Service) -> impl Iterator<Item = Self> {
        let all = [
            (Self::Removing, service.removing),
            (Self::Retiring, service.retiring),
            (Self::Updating, service.update.as_ref().is_some_and(|update| update.state.is_in_progress())),
            (Self::NotStarted, service.spec.is_swarm() && !service.has_started()),
            (Self::StaticAddress, service.attachments().any(has_static_address)),
            (Self::Standby, service.volume_policies().any(|(_, policy)| policy.standby.is_some())),
        ];
        all.into_iter().filter_map(|(property, applies)| applies.then_some(property))
    }
}

fn has_static_address(on: &model::AttachmentSpec) -> bool {
    on.ipv4_address.is_some() || on.ipv6_address.is_some()
}

/// Returns the keys under which a service is in [`Index::dependents`].
fn dependency_keys(service: &Service) -> impl Iterator<Item = (String, String)> {
    let stack = service.spec.stack.iter().map(|member| &member.stack);
    stack.flat_map(|stack| service.spec.depends_on.keys().map(|key| (stack.clone(), key.clone())))
}

/// A fixed-size key for large name indexes: the first 128 bits of the name's SHA-256. It is faster than a string key,
/// because each change copies a path of the persistent tree, and every string key on that path would cost an extra
/// memory access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NameKey(u128);

impl NameKey {
    pub fn new(name: &str) -> Self {
        let mut half = [0; 16];
        half.copy_from_slice(&ring::digest::digest(&ring::digest::SHA256, name.as_bytes()).as_ref()[..16]);
        Self(u128::from_le_bytes(half))
    }
}

/// The tasks on one node and their total load.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeTasks {
    pub tasks: OrdSet<TaskId>,
    pub load: Load,
}

/// The resources that non-terminated tasks reserve on a node. The sums are `u128`, so no user input can overflow them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// Number of tasks.
    pub tasks: usize,
    /// Reserved CPU, in billionths of a core.
    pub nano_cpus: u128,
    /// Reserved memory, in bytes.
    pub memory: u128,
}

impl Load {
    /// Returns the load of a single task, which is zero once the task has terminated.
    pub fn from_task(task: &Task) -> Self {
        if task.status.state.is_terminal() {
            return Self::default();
        }
        let (nano_cpus, memory) = task.reservations().map_or((0, 0), |reserved| (reserved.nano_cpus, reserved.memory));
        Self { tasks: 1, nano_cpus: nano_cpus.into(), memory: memory.into() }
    }

    /// Returns the sum of both loads.
    pub fn plus(self, other: Self) -> Self {
        let Self { tasks, nano_cpus, memory } = other;
        Self { tasks: self.tasks + tasks, nano_cpus: self.nano_cpus + nano_cpus, memory: self.memory + memory }
    }

    /// Subtracts a load that was added earlier.
    fn minus(self, other: Self) -> Self {
        let Self { tasks, nano_cpus, memory } = other;
        Self { tasks: self.tasks - tasks, nano_cpus: self.nano_cpus - nano_cpus, memory: self.memory - memory }
    }
}

/// The indexed properties of a task. Most task updates do not change them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskKeys {
    service: ServiceId,
    slot: SlotKey,
    created_at: Timestamp,
    node: Option<NodeId>,
    load: Load,
    is_unassigned: bool,
    has_static_ip: bool,
    container: Option<ContainerId>,
    members: Vec<ContainerId>,
}

impl TaskKeys {
    pub fn from_task(task: &Task) -> Self {
        let attachments = task.spec.network.attachments();
        let is_active = task.node.is_some() && !task.status.state.is_terminal();
        Self {
            service: task.service,
            slot: task.slot_key(),
            created_at: task.meta.created_at,
            node: task.node,
            load: Load::from_task(task),
            is_unassigned: task.node.is_none() && task.is_live(),
            has_static_ip: is_active && attachments.iter().any(has_static_address),
            container: task.status.container.as_ref().map(|container| container.id),
            members: task.status.members.values().map(|member| member.id).collect(),
        }
    }
}

/// Returns whether every node publishes the service's ports. A pinned service, such as one created by `orca up`,
/// publishes only on its node.
pub fn uses_routing_mesh(service: &Service) -> bool {
    let has_ingress = || service.endpoint.ports.iter().any(|port| port.mode == PublishMode::Ingress);
    service.spec.placement.node.is_none() && has_ingress()
}

/// Returns the index range that covers all tasks in a slot.
pub fn slot_range(slot: SlotKey) -> RangeInclusive<(SlotKey, TaskId)> {
    (slot, TaskId::from_random(0))..=(slot, TaskId::from_random(u128::MAX))
}

impl Index {
    pub fn add_task(&mut self, id: TaskId, at: &TaskKeys) {
        self.tasks_by_service.entry(at.service).or_default().insert((at.slot, id));
        *self.creation_times.entry((at.service, at.created_at)).or_default() += 1;
        self.add_placement(id, at);
    }

    pub fn remove_task(&mut self, id: TaskId, at: &TaskKeys) {
        remove(&mut self.tasks_by_service, &at.service, &(at.slot, id));
        if let Some(count @ 2..) = self.creation_times.remove(&(at.service, at.created_at)) {
            self.creation_times.insert((at.service, at.created_at), count - 1);
        }
        self.remove_placement(id, at);
    }

    pub fn move_task(&mut self, id: TaskId, from: &TaskKeys, to: &TaskKeys) {
        if (from.service, from.slot, from.created_at) != (to.service, to.slot, to.created_at) {
            self.remove_task(id, from);
            self.add_task(id, to);
        } else if from != to {
            self.remove_placement(id, from);
            self.add_placement(id, to);
        }
    }

    /// Adds a task to the node, unassigned, static IP and container indexes.
    fn add_placement(&mut self, id: TaskId, at: &TaskKeys) {
        if let Some(node) = at.node {
            let node_tasks = self.tasks_by_node.entry(node).or_default();
            node_tasks.tasks.insert(id);
            node_tasks.load = node_tasks.load.plus(at.load);
        }

        if at.is_unassigned {
            self.unassigned.insert(id);
        }
        if at.has_static_ip {
            self.static_ip.insert(id);
        }
        for &container in at.container.iter().chain(&at.members) {
            self.containers.insert((container, id));
        }
    }

    fn remove_placement(&mut self, id: TaskId, at: &TaskKeys) {
        if let Some(node) = at.node
            && let Some(node_tasks) = self.tasks_by_node.get_mut(&node)
        {
            node_tasks.tasks.remove(&id);
            node_tasks.load = node_tasks.load.minus(at.load);
            if node_tasks.tasks.is_empty() {
                self.tasks_by_node.remove(&node);
            }
        }

        if at.is_unassigned {
            self.unassigned.remove(&id);
        }
        if at.has_static_ip {
            self.static_ip.remove(&id);
        }
        for &container in at.container.iter().chain(&at.members) {
            self.containers.remove(&(container, id));
        }
    }

    pub fn add_service(&mut self, service: &Service) {
        let id = service.id;
        if let Some(member) = &service.spec.stack {
            self.services_by_stack.entry(member.stack.clone()).or_default().insert(member.key.clone(), id);
        }

        self.services_by_name.insert(service.spec.name.clone(), id);
        for attachment in service.attachments() {
            self.services_by_network.entry(attachment.network.clone()).or_default().insert(id);
        }

        for volume in SlotVolume::of_slot(service, 1) {
            self.services_by_volume.entry(volume.sharing_key()).or_default().insert(id);
        }

        for rule in service.anti_affinity() {
            self.services_by_avoided.entry(rule.service.clone()).or_default().insert(id);
        }

        for route in service.all_routes() {
            if !service.removing {
                self.services_by_host.entry(route.host.clone()).or_default().insert(id);
            }
            self.routed.insert(id);
        }

        if uses_routing_mesh(service) {
            self.publishing.insert(id);
        }
        if service.spec.autoscale.is_some() {
            self.autoscaled.insert(id);
        }
        if service.rebalances {
            self.rebalancing.insert(id);
        }

        self.services_by_image.entry(service.spec.container.image.clone()).or_default().insert(id);
        self.services_by_property.extend(ServiceProperty::of(service).map(|property| (property, id)));
        self.vips.extend(service.endpoint.vips.iter().map(|vip| (vip.network, vip.address, id)));
        if let Some(stack) = service.spec.owning_stack() {
            self.services_by_owner.entry(stack.to_owned()).or_default().insert(id);
        }

        for key in dependency_keys(service) {
            self.dependents.entry(key).or_default().insert(id);
        }
        for needed in service.needs.keys() {
            self.needed_by.entry(*needed).or_default().insert(id);
        }
    }

    pub fn remove_service(&mut self, service: &Service) {
        let id = service.id;
        remove_name(&mut self.services_by_name, &service.spec.name, &id);
        for attachment in service.attachments() {
            remove(&mut self.services_by_network, &attachment.network, &id);
        }

        for volume in SlotVolume::of_slot(service, 1) {
            remove(&mut self.services_by_volume, &volume.sharing_key(), &id);
        }

        for route in service.all_routes() {
            remove(&mut self.services_by_host, &route.host, &id);
        }

        for rule in service.anti_affinity() {
            remove(&mut self.services_by_avoided, &rule.service, &id);
        }

        remove(&mut self.services_by_image, &service.spec.container.image, &id);
        for property in ServiceProperty::of(service) {
            self.services_by_property.remove(&(property, id));
        }
        for vip in &service.endpoint.vips {
            self.vips.remove(&(vip.network, vip.address, id));
        }
        if let Some(stack) = service.spec.owning_stack() {
            remove(&mut self.services_by_owner, &stack.to_owned(), &id);
        }

        dependency_keys(service).for_each(|key| remove(&mut self.dependents, &key, &id));
        service.needs.keys().for_each(|needed| remove(&mut self.needed_by, needed, &id));

        self.routed.remove(&id);
        self.publishing.remove(&id);
        self.rebalancing.remove(&id);
        self.autoscaled.remove(&id);
        let Some(member) = &service.spec.stack else { return };
        let Some(keys) = self.services_by_stack.get_mut(&member.stack) else { return };
        remove_name(keys, &member.key, &id);
        if keys.is_empty() {
            self.services_by_stack.remove(&member.stack);
        }
    }
}

/// Removes `name` from a name index, unless another object has taken it. An entry's changes come in any order.
pub fn remove_name<K: Ord + Clone, V: PartialEq + Clone>(index: &mut OrdMap<K, V>, name: &K, id: &V) {
    if index.get(name) == Some(id) {
        index.remove(name);
    }
}

fn remove<K: Ord + Clone, V: Ord + Clone>(index: &mut OrdMap<K, OrdSet<V>>, key: &K, value: &V) {
    let Some(values) = index.get_mut(key) else { return };
    values.remove(value);
    if values.is_empty() {
        index.remove(key);
    }
}
