//! Tracks the resources that are still available on a node.

use std::net::IpAddr;

use model::{NetworkMode, Node, PortSpec, Protocol, PublishMode, Task};

use crate::state::{Load, State};

/// The available resources of a node, updated as tasks are assigned to it.
#[derive(Debug, Clone)]
pub struct AvailableResources<'a> {
    state: &'a State,
    node: &'a Node,
    /// Whether the node has a condition such as disk pressure.
    pub has_conditions: bool,
    /// The resources reserved by the node's tasks.
    load: Load,
    /// Tasks assigned in this scheduling pass, which are not in the state yet.
    pub assigned: Vec<&'a Task>,
}

impl<'a> AvailableResources<'a> {
    /// Computes the resources that the node's current tasks leave available.
    pub fn new(state: &'a State, node: &'a Node) -> Self {
        let has_conditions = node.is_impaired(state.nodes.values());
        Self { state, node, has_conditions, load: state.load_of(node.id), assigned: Vec::new() }
    }

    /// Reserves resources for a newly assigned task.
    pub fn reserve(&mut self, task: &'a Task) {
        self.load = self.load.plus(Load::from_task(task));
        self.assigned.push(task);
    }

    /// Returns the number of active tasks on the node.
    pub fn tasks(&self) -> usize {
        self.load.tasks
    }

    /// Returns the name of the first resource that is insufficient for the task's reservations.
    pub fn insufficient_resource(&self, task: &Task) -> Option<String> {
        let wanted = task.reservations()?;
        let described = &self.node.description;
        if u128::from(wanted.nano_cpus) > u128::from(described.nano_cpus).saturating_sub(self.load.nano_cpus) {
            return Some("CPU".into());
        }
        if u128::from(wanted.memory) > u128::from(described.memory).saturating_sub(self.load.memory) {
            return Some("memory".into());
        }

        let has_too_few = |(kind, count): &(&String, &u64)| {
            let taken = self.active_tasks().filter_map(|task| task.reservations()?.generic.remove(*kind));
            let taken = taken.fold(0u64, |sum, count| sum.saturating_add(count));
            described.generic.get(*kind).copied().unwrap_or_default().saturating_sub(taken) < **count
        };
        wanted.generic.iter().find(has_too_few).map(|(kind, _)| kind.clone())
    }

    /// Returns a host-mode port of `task` that another task on the node already uses.
    pub fn conflicting_port(&self, task: &Task) -> Option<&'a PortSpec> {
        let clash = |port: &&PortSpec| {
            let (protocol, number, address) = key(port);
            let mut held = self.active_tasks().flat_map(|other| host_ports(self.state, other)).map(key);
            held.any(|held| (held.0, held.1) == (protocol, number) && model::addresses_conflict(held.2, address))
        };
        host_ports(self.state, task).find(clash)
    }

    /// Returns whether `task` and another task of its swarm service could pass each other's network probes here.
    pub fn has_probe_conflict(&self, task: &Task) -> bool {
        let is_on_host = |it: &Task| it.spec.network == NetworkMode::Host;
        let is_probed = |it: &Task| {
            it.spec.containers().flat_map(|spec| spec.probes.values()).any(|probe| probe.test.port().is_some())
        };

        let mut siblings = self.active_tasks().filter(|other| other.service == task.service && other.id != task.id);
        is_on_host(task)
            && self.state.services.get(&task.service).is_some_and(|service| service.spec.is_swarm())
            && siblings.any(|other| is_on_host(other) && (is_probed(task) || is_probed(other)))
    }

    /// Returns the node's tasks that have not terminated.
    fn active_tasks(&self) -> impl Iterator<Item = &Task> {
        let known = self.state.tasks_on(self.node.id).map(AsRef::as_ref);
        known.filter(|task: &&Task| !task.status.state.is_terminal()).chain(self.assigned.iter().copied())
    }
}

fn host_ports<'a>(state: &'a State, task: &Task) -> impl Iterator<Item = &'a PortSpec> + use<'a> {
    let spec = state.services.get(&task.service).map(|service| service.spec_for(task.spec_version));
    let ports = spec.into_iter().flat_map(|spec| &spec.ports);
    ports.filter(|port| port.mode == PublishMode::Host && port.published.is_some())
}

fn key(port: &PortSpec) -> (Protocol, Option<u16>, Option<IpAddr>) {
    (port.protocol, port.published, port.host_ip)
}
