//! Whom a change concerns, and what of it, so that a manager does not work out anew for every node all that it has to know.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;
use model::{
    Attached, AttachmentSpec, Backend, Endpoint, Network, NetworkId, Node, NodeId, NodeState, Service, ServiceId,
    ServiceSpec, Task, TaskId, TaskState,
};

use super::{is_apart, lost};
use crate::state::{State, answers_everywhere};

/// Where more than so many objects have changed, it takes less to look at all that a node knows.
const MANY: usize = 200;

/// The nodes whose [`assignments`](super::assignments), or whose view of the cluster, may differ between two states.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audience {
    everyone: bool,
    nodes: BTreeSet<NodeId>,
    /// What may concern any of them.
    changes: Changes,
    /// The tasks that have changed, in the order of their nodes.
    tasks: Vec<(NodeId, TaskId)>,
}

/// What a node is told of a state that may differ in another one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// All of it.
    pub everything: bool,
    /// These tasks, which are or were its own.
    pub tasks: BTreeSet<TaskId>,
    /// These services, or what they lead to.
    pub services: BTreeSet<ServiceId>,
    /// These networks, or who is on them.
    pub networks: BTreeSet<NetworkId>,
    /// The nodes' ends of the mesh, or their standalone containers.
    pub nodes: bool,
}

impl Changes {
    /// For who has been told nothing yet.
    pub fn everything() -> Self {
        Self { everything: true, ..Self::default() }
    }

    /// Takes in what concerns the node of one more change.
    pub fn join(&mut self, audience: &Audience, node: NodeId) {
        if self.everything {
            return;
        }
        let Self { everything, tasks: _, services, networks, nodes } = &audience.changes;
        let from = audience.tasks.partition_point(|(at, _)| *at < node);
        self.tasks.extend(audience.tasks[from..].iter().take_while(|(at, _)| *at == node).map(|(_, task)| task));
        self.everything = *everything;
        self.services.extend(services);
        self.networks.extend(networks);
        self.nodes |= nodes;
        self.condense();
    }

    fn condense(&mut self) {
        if self.everything || self.tasks.len() + self.services.len() + self.networks.len() > MANY {
            *self = Self::everything();
        }
    }

    /// Networks with addresses that users have chosen, which all who are on them know.
    fn add_chosen<'a>(&mut self, state: &State, attachments: impl Iterator<Item = &'a AttachmentSpec>) {
        let chosen = attachments.filter(|on| is_chosen(on)).filter_map(|on| state.network_named(&on.network));
        self.networks.extend(chosen.map(|network| network.id));
    }
}

impl Audience {
    /// Of what differs between two states. Costs what differs, as they share the rest.
    pub fn between(before: &State, after: &State) -> Self {
        let everyone = before.cluster != after.cluster;
        let changes = Changes { everything: everyone, ..Changes::default() };
        let mut audience = Self { everyone, changes, ..Self::default() };
        for (old, new) in before.tasks.changes(&after.tasks) {
            audience.add_task(before, old, after, new);
        }
        audience.tasks.sort_unstable();
        audience.nodes.append(&mut audience.tasks.iter().map(|(node, _)| *node).collect());
        for item in before.services.diff(&after.services) {
            let (old, new): (Option<&Service>, Option<&Service>) = sides(item);
            audience.changes.services.extend(old.or(new).map(|service| service.id));
            if declared(old) != declared(new) {
                let both = old.into_iter().chain(new);
                audience.changes.add_chosen(after, both.flat_map(|service| service.spec.network.attachments()));
                old.into_iter().for_each(|service| audience.add_service(before, service));
                new.into_iter().for_each(|service| audience.add_service(after, service));
                // Where nothing leads to it, its tasks know its name and its labels.
                let tasks = new.into_iter().flat_map(|service| after.tasks_of(service.id));
                audience.nodes.extend(tasks.filter_map(|task| task.node));
            }
        }
        for item in before.networks.diff(&after.networks) {
            let (old, new): (Option<&Network>, Option<&Network>) = sides(item);
            audience.changes.networks.extend(old.or(new).map(|network| network.id));
            audience.add_holders(old, new);
            if old.map(|network| &network.spec) != new.map(|network| &network.spec) {
                let name = old.or(new).map_or("", |network| &network.spec.name);
                for service in after.services_on(name) {
                    audience.changes.services.insert(service.id);
                    audience.add_service(after, service);
                }
            }
        }
        for item in before.nodes.diff(&after.nodes) {
            let (old, new): (Option<&Node>, Option<&Node>) = sides(item);
            audience.nodes.extend(old.or(new).map(|node| node.id));
            // One without a key is not in the cluster yet, or no longer.
            let known = |node: &Node| {
                let address = (node.address.clone(), node.manager.clone(), node.spec.role);
                (!node.key.is_empty()).then_some((address, node.description.mesh))
            };
            let is_elsewhere = old.and_then(known) != new.and_then(known);
            let (before, now) = (attached(old), attached(new));
            audience.everyone |= is_elsewhere;
            audience.changes.nodes |= is_elsewhere || before != now;
            if before != now {
                let networks = before.iter().chain(now).filter_map(|attached| after.networks.get(&attached.network));
                audience.nodes.extend(networks.flat_map(|network| network.leases.keys()));
            }
            // What was given up with it is lost as long as it is down.
            let is_down = |node: Option<&Node>| node.is_some_and(|node| node.state == NodeState::Down);
            let changed = old.or(new).filter(|_| is_down(old) != is_down(new));
            let tasks = changed.into_iter().flat_map(|node| after.tasks_on(node.id));
            let given_up = tasks.filter(|task| task.status.state == TaskState::Orphaned);
            for service in given_up.filter_map(|task| after.services.get(&task.service)) {
                audience.changes.services.insert(service.id);
                audience.add_service(after, service);
            }
        }
        audience.changes.condense();
        audience
    }

    /// Whether it is concerned.
    pub fn has(&self, node: NodeId) -> bool {
        self.everyone || self.nodes.contains(&node)
    }

    /// The nodes, if not everyone.
    pub fn nodes(&self) -> Option<&BTreeSet<NodeId>> {
        (!self.everyone).then_some(&self.nodes)
    }

    fn add_task<'a>(&mut self, before: &'a State, old: Option<&'a Task>, after: &'a State, new: Option<&'a Task>) {
        let sides = [(before, old), (after, new)];
        let [was, is] = [old, new].map(|task| Some((task?.node?, task?.id)));
        self.tasks.extend(was.filter(|_| was != is).into_iter().chain(is));
        let both = old.into_iter().chain(new);
        self.changes.add_chosen(after, both.flat_map(|task| task.spec.network.attachments()));
        let addressed = |task: &Task| task.spec.network.attachments().iter().any(is_chosen);
        // Others know of it only where it serves or is lost, and by an address of its own.
        let serves_as_before = old.and_then(Backend::of) == new.and_then(Backend::of);
        let gone = |state: &'a State, task: Option<&'a Task>| task.into_iter().flat_map(move |task| lost(state, task));
        if serves_as_before && gone(before, old).eq(gone(after, new)) && !old.into_iter().chain(new).any(addressed) {
            return;
        }
        for (state, task) in sides {
            let service = task.and_then(|task| state.services.get(&task.service));
            if let Some(service) = service.filter(|service| is_led_to(service)) {
                self.changes.services.insert(service.id);
                self.add_service(state, service);
            }
            for attachment in task.into_iter().flat_map(|task| task.spec.network.attachments()) {
                self.add_network(state, &attachment.network);
            }
        }
    }

    /// Whoever may have a part of the network. Where nobody reaches another node's, its part is that node's alone to know.
    fn add_holders(&mut self, old: Option<&Network>, new: Option<&Network>) {
        let same = |(old, new): &(&Network, &Network)| (&old.spec, &old.subnets) == (&new.spec, &new.subnets);
        let alone = old.zip(new).filter(same).filter(|(_, new)| is_apart(new));
        let holders = old.into_iter().chain(new).flat_map(|network| network.leases.keys());
        let concerns = |node: &&NodeId| alone.is_none_or(|(old, new)| old.leases.get(*node) != new.leases.get(*node));
        self.nodes.extend(holders.filter(concerns));
    }

    /// A port that every node publishes concerns everyone, others concern the nodes of its tasks.
    fn add_service(&mut self, state: &State, service: &Service) {
        self.everyone |= answers_everywhere(service);
        if !self.everyone && !service.endpoint.ports.is_empty() {
            self.nodes.extend(state.tasks_of(service.id).filter_map(|task| task.node));
        }
        for attachment in service.spec.network.attachments() {
            self.add_network(state, &attachment.network);
        }
    }

    fn add_network(&mut self, state: &State, name: &str) {
        if let Some(network) = state.network_named(name).filter(|_| !self.everyone) {
            self.nodes.extend(network.leases.keys());
        }
    }
}

/// Whether any node may have to know which of its tasks serve.
fn is_led_to(service: &Service) -> bool {
    !service.endpoint.ports.is_empty() || !service.spec.network.attachments().is_empty()
}

fn is_chosen(on: &AttachmentSpec) -> bool {
    on.ipv4_address.is_some() || on.ipv6_address.is_some()
}

/// What others find of a node's standalone containers.
fn attached(node: Option<&Node>) -> &[Attached] {
    node.filter(|node| node.state != NodeState::Down).map_or(&[], |node| &node.description.attached)
}

fn declared(service: Option<&Service>) -> Option<(&ServiceSpec, &Endpoint)> {
    service.map(|service| (&service.spec, &service.endpoint))
}

fn sides<'a, K, V>(item: DiffItem<'a, 'a, K, V>) -> (Option<&'a V>, Option<&'a V>) {
    match item {
        DiffItem::Add(_, new) => (None, Some(new)),
        DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
        DiffItem::Remove(_, old) => (Some(old), None),
    }
}
