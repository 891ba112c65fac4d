//! What a plan has to look at: after a change, what may follow from it, and nothing else. Pure.
//!
//! A cluster's leader plans after every change, so a plan must cost what has changed and not what there is. That nothing is
//! forgotten is shown where it matters: whenever a simulated cluster has come to rest, a plan for everything must find nothing.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;
use model::{Meta, Network, Node, NodeId, Service, ServiceId};

use crate::state::State;

fn new_one<'a, K, V>(item: DiffItem<'_, 'a, K, V>) -> Option<&'a V> {
    match item {
        DiffItem::Add(_, new) | DiffItem::Update { new: (_, new), .. } => Some(new),
        DiffItem::Remove(..) => None,
    }
}

/// Parts of the state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope {
    /// All of it.
    everything: bool,
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    /// Services may be in each other's way, or have got out of it: what they claim for themselves has changed.
    claims: bool,
    /// Networks, secrets or configs may have lost their last user.
    released: bool,
}

impl Scope {
    /// The whole state.
    pub fn everything() -> Self {
        Self { everything: true, ..Self::default() }
    }

    /// Whether there is nothing to look at.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// One service more.
    pub fn add(&mut self, service: ServiceId) {
        self.services.insert(service);
    }

    /// The services in it.
    pub fn services<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = &'a Service> + 'a> {
        match self.everything {
            true => Box::new(state.services.values()),
            false => Box::new(self.services.iter().filter_map(|id| state.services.get(id))),
        }
    }

    /// The services whose addresses and ports may have to change.
    pub fn claimants<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = &'a Service> + 'a> {
        if self.claims { Box::new(state.services.values()) } else { self.services(state) }
    }

    /// The nodes whose leases may have to change.
    pub fn nodes<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = NodeId> + 'a> {
        match self.everything {
            true => Box::new(state.nodes.keys().copied()),
            false => Box::new(self.nodes.iter().copied().filter(|id| state.nodes.contains_key(id))),
        }
    }

    /// Whether objects may have lost their last user.
    pub fn is_released(&self) -> bool {
        self.everything || self.released
    }

    /// Objects may have lost their last user, and have not been looked at.
    pub fn release(&mut self) {
        self.released = true;
    }

    /// Both together.
    pub fn join(&mut self, other: Self) {
        let Self { everything, services, nodes, claims, released } = other;
        self.everything |= everything;
        self.services.extend(services);
        self.nodes.extend(nodes);
        self.claims |= claims;
        self.released |= released;
    }

    /// Takes in what may follow from what has changed between two states. Costs what differs, as they share the rest.
    pub fn follow(&mut self, before: &State, after: &State) {
        if self.everything || before.cluster != after.cluster {
            *self = Self::everything();
            return;
        }
        let mut touched = BTreeSet::new();
        self.follow_tasks(before, after, &mut touched);
        self.follow_services(before, after, &mut touched);
        self.follow_nodes(before, after);
        self.follow_networks(before, after);
        // What is of no stack, and has its name, stays whoever uses it.
        let mut secrets = before.secrets.diff(&after.secrets).filter_map(new_one);
        let mut configs = before.configs.diff(&after.configs).filter_map(new_one);
        self.released |= secrets.any(|secret| secret.superseded || secret.spec.stack.is_some());
        self.released |= configs.any(|config| config.superseded || config.spec.stack.is_some());
        self.follow_dependencies(before, after, &touched);
        self.services.extend(touched);
    }

    fn follow_tasks(&mut self, before: &State, after: &State, touched: &mut BTreeSet<ServiceId>) {
        for (old, new) in before.tasks.changes(&after.tasks) {
            let Some(task) = new.or(old) else { continue };
            touched.insert(task.service);
            // It counts for its node's addresses from when it comes, whatever becomes of it there.
            let comes = old.is_none_or(|old| old.node != task.node || old.spec != task.spec);
            if comes && !task.spec.network.attachments().is_empty() {
                self.nodes.extend(task.node);
            }
            // The node may lose its leases with this task.
            let left = old.filter(|old| old.needs_networks() && !old.spec.network.attachments().is_empty());
            if comes || !new.is_some_and(|new| new.needs_networks()) {
                self.nodes.extend(left.and_then(|old| old.node));
            }
            // What it used its service uses too, while that is as it was when the task was made.
            let is_declared = |service: &Service| service.spec_version == task.spec_version;
            if new.is_none() && !after.services.get(&task.service).is_some_and(is_declared) {
                self.released = true;
            }
        }
    }

    fn follow_services(&mut self, before: &State, after: &State, touched: &mut BTreeSet<ServiceId>) {
        for item in before.services.diff(&after.services) {
            let (old, new) = match item {
                DiffItem::Add(_, new) => (None, Some(new)),
                DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
                DiffItem::Remove(_, old) => (Some(old), None),
            };
            touched.extend(old.or(new).map(|service| service.id));
            let claims = |service: &Service| (service.removing, service.held, service.spec_version);
            let declares_the_same = match (old, new) {
                (Some(old), Some(new)) => {
                    claims(old) == claims(new) && old.spec == new.spec && old.previous == new.previous
                }
                _ => false,
            };
            self.claims |= !declares_the_same;
            // A service that is pinned to a node holds that node's leases.
            self.nodes.extend(old.filter(|_| !declares_the_same).and_then(|old| old.spec.placement.node));
            self.released |= old.is_some() && !declares_the_same;
        }
    }

    /// Services that have tasks on the node, would have one because it is there, or are its own.
    fn follow_nodes(&mut self, before: &State, after: &State) {
        let without_meta = |node: &Node| Node { meta: Meta::default(), ..node.clone() };
        let mut changed = BTreeSet::new();
        for item in before.nodes.diff(&after.nodes) {
            match item {
                DiffItem::Update { old: (_, old), new: (_, new) } if without_meta(old) == without_meta(new) => {}
                DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _) => {
                    changed.insert(*id);
                }
            }
        }
        if changed.is_empty() {
            return;
        }
        let is_concerned = |service: &&Service| {
            let pinned = service.spec.placement.node;
            service.spec.mode.slots().is_none() || pinned.is_some_and(|node| changed.contains(&node))
        };
        self.services.extend(after.services.values().filter(is_concerned).map(|service| service.id));
        for node in &changed {
            self.services.extend(after.tasks_on(*node).map(|task| task.service));
        }
        self.nodes.extend(changed);
    }

    /// Another subnet takes all addresses along; parts that nodes are given change nothing for others, but those that they have lost.
    fn follow_networks(&mut self, before: &State, after: &State) {
        let has_all = |old: &Network, new: &Network| {
            let mut parts = old.leases.iter();
            parts.all(|(node, parts)| new.leases.get(node).is_some_and(|now| parts.iter().all(|it| now.contains(it))))
        };
        for item in before.networks.diff(&after.networks) {
            let new = match item {
                DiffItem::Update { old: (_, old), new: (_, new) }
                    if (&old.spec, &old.subnets, &old.claims) == (&new.spec, &new.subnets, &new.claims)
                        && has_all(old, new) =>
                {
                    continue;
                }
                DiffItem::Add(_, new) | DiffItem::Update { new: (_, new), .. } => new,
                DiffItem::Remove(..) => continue,
            };
            self.released = true;
            self.claims = true;
            for service in after.services_on(&new.spec.name) {
                self.services.insert(service.id);
                self.nodes.extend(after.tasks_of(service.id).filter_map(|task| task.node));
            }
            if new.spec.attachable {
                self.nodes.extend(after.nodes.keys());
            }
        }
    }

    /// What depends on a touched service may start, and what it depends on may end.
    fn follow_dependencies(&mut self, before: &State, after: &State, touched: &BTreeSet<ServiceId>) {
        let service = |id: &ServiceId| after.services.get(id).or_else(|| before.services.get(id));
        let members = touched.iter().filter_map(service).filter_map(|service| service.spec.stack.as_ref());
        let stacks: BTreeSet<&str> = members.map(|member| member.stack.as_str()).collect();
        // Those that are gone too: what they depended on may end now.
        for (stack, state) in stacks.iter().flat_map(|stack| [(*stack, before), (*stack, after)]) {
            for service in state.services_of_stack(stack) {
                let keys = service.spec.depends_on.keys();
                let needed: Vec<ServiceId> =
                    keys.filter_map(|key| state.service_of_stack(stack, key)).map(|other| other.id).collect();
                if touched.contains(&service.id) || needed.iter().any(|id| touched.contains(id)) {
                    self.services.insert(service.id);
                    self.services.extend(needed);
                }
            }
        }
    }
}
