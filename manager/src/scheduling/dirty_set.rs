//! Tracks which objects need reconciling after a state change. Pure.
//!
//! The leader reconciles after every change, so the cost must depend on the size of the change and not on the size of
//! the cluster. The simulator checks that nothing is missed: once a simulated cluster has converged, reconciling the
//! entire state must produce no commands.

use std::collections::{BTreeMap, BTreeSet};

use imbl::ordmap::DiffItem;
use model::{Meta, Network, NetworkId, Node, NodeId, Service, ServiceId, SlotKey, Task};

use super::address_space::Layout;
use super::service_changes::{drops_references, has_same_claims};
use crate::state::{ServiceProperty, State};

fn new_value<'a, K, V>(item: DiffItem<'_, 'a, K, V>) -> Option<&'a V> {
    match item {
        DiffItem::Add(_, new) | DiffItem::Update { new: (_, new), .. } => Some(new),
        DiffItem::Remove(..) => None,
    }
}

/// Returns what a task shows about the use of its node's addresses.
fn address_use(task: &Task) -> impl PartialEq + '_ {
    (task.node, task.needs_networks(), task.status.container.as_ref().map(|container| &container.attachments))
}

/// The parts of the state that need reconciling.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirtySet {
    /// Whether the entire state is dirty.
    everything: bool,
    /// Services of which every slot is dirty.
    services: BTreeSet<ServiceId>,
    /// Slots whose tasks or nodes changed.
    slots: BTreeMap<ServiceId, BTreeSet<SlotKey>>,
    nodes: BTreeSet<NodeId>,
    /// Networks that may have become full, or in which a block may have become idle.
    networks: BTreeSet<NetworkId>,
    /// Whether a service's ports or addresses changed, which may create or resolve conflicts with other services.
    claims_changed: bool,
    /// Whether garbage collection is needed, because a network, secret or config may no longer be in use.
    needs_gc: bool,
    /// The cost of what was planned for each stack since the last plan that had room for all work.
    served: BTreeMap<String, usize>,
}

impl DirtySet {
    /// Returns a set that covers the entire state.
    pub fn everything() -> Self {
        Self { everything: true, ..Self::default() }
    }

    /// Returns whether nothing needs reconciling.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Marks a service as dirty.
    pub fn add(&mut self, service: ServiceId) {
        self.services.insert(service);
    }

    /// Marks one slot of a service as dirty.
    pub fn add_slot(&mut self, service: ServiceId, slot: SlotKey) {
        self.slots.entry(service).or_default().insert(slot);
    }

    /// Returns the dirty slots of a dirty service, or `None` if all are dirty.
    pub fn changed_slots(&self, service: ServiceId) -> Option<&BTreeSet<SlotKey>> {
        self.slots.get(&service).filter(|_| !self.everything && !self.services.contains(&service))
    }

    /// Returns the dirty services.
    pub fn services<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = &'a Service> + 'a> {
        match self.everything {
            true => Box::new(state.services.values()),
            false => {
                let ids = BTreeSet::from_iter(self.services.iter().chain(self.slots.keys()));
                Box::new(ids.into_iter().filter_map(|id| state.services.get(id)))
            }
        }
    }

    /// Returns the services whose addresses and ports may need reallocating.
    pub fn services_to_allocate<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = &'a Service> + 'a> {
        if self.claims_changed { Box::new(state.services.values()) } else { self.services(state) }
    }

    /// Returns the nodes whose address blocks may need to change.
    pub fn nodes<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = NodeId> + 'a> {
        match self.everything {
            true => Box::new(state.nodes.keys().copied()),
            false => Box::new(self.nodes.iter().copied().filter(|id| state.nodes.contains_key(id))),
        }
    }

    /// Returns the networks in which nodes may have to give up idle address blocks.
    pub fn networks<'a>(&'a self, state: &'a State) -> Box<dyn Iterator<Item = &'a Network> + 'a> {
        match self.everything {
            true => Box::new(state.networks.values()),
            false => Box::new(self.networks.iter().filter_map(|id| state.networks.get(id))),
        }
    }

    /// Returns whether garbage collection is needed, because a network, secret or config may no longer be in use.
    pub fn needs_gc(&self) -> bool {
        self.everything || self.needs_gc
    }

    /// Records that unused networks, secrets and configs still need to be garbage-collected.
    pub fn request_gc(&mut self) {
        self.needs_gc = true;
    }

    /// Returns the cost of what was planned for each stack since the last plan that had room for all work.
    pub fn served(&self) -> &BTreeMap<String, usize> {
        &self.served
    }

    /// Adds to the costs that [`served`](Self::served) returns.
    pub fn add_served(&mut self, costs: BTreeMap<String, usize>) {
        for (stack, cost) in costs {
            let total = self.served.entry(stack).or_default();
            *total = total.saturating_add(cost);
        }
    }

    /// Adds everything in `other` to this set.
    pub fn merge(&mut self, other: Self) {
        let Self { everything, services, slots, nodes, networks, claims_changed, needs_gc, served } = other;
        self.add_served(served);
        self.everything |= everything;
        self.services.extend(services);
        slots.into_iter().for_each(|(service, slots)| self.slots.entry(service).or_default().extend(slots));
        self.nodes.extend(nodes);
        self.networks.extend(networks);
        self.claims_changed |= claims_changed;
        self.needs_gc |= needs_gc;
    }

    /// Marks everything that the change from `before` to `after` may affect. The states share structure, so the cost is
    /// proportional to their difference.
    pub fn mark_changes(&mut self, before: &State, after: &State) {
        if self.everything || before.cluster != after.cluster || before.grants != after.grants {
            *self = Self::everything();
            return;
        }

        let mut touched = BTreeSet::new();
        self.mark_task_changes(before, after, &mut touched);
        self.mark_service_changes(before, after, &mut touched);

        // A release decides what its services wait for, even if it changes none of them.
        for release in before.releases.diff(&after.releases).filter_map(new_value).filter_map(|all| all.back()) {
            self.services.extend(after.services_of_stack(&release.stack).map(|service| service.id));
            // An old release may have left with the last reference to a secret.
            self.needs_gc = true;
        }

        for preview in before.previews.diff(&after.previews).filter_map(new_value) {
            self.services.extend(after.services_owned_by(&preview.stack).map(|service| service.id));
        }

        self.mark_node_changes(before, after, &mut touched);
        self.mark_standby_changes(before, after);
        self.mark_network_changes(before, after);
        // A secret or config needs garbage collection only if it is superseded or belongs to a stack. Others are kept
        // even when unused.
        let mut secrets = before.secrets.diff(&after.secrets).filter_map(new_value);
        let mut configs = before.configs.diff(&after.configs).filter_map(new_value);
        self.needs_gc |= secrets.any(|secret| secret.superseded || secret.spec.stack.is_some());
        self.needs_gc |= configs.any(|config| config.superseded || config.spec.stack.is_some());
        self.needs_gc |= !before.former_services.keys().eq(after.former_services.keys());
        self.mark_dependencies(before, after, &touched);
    }

    fn mark_task_changes(&mut self, before: &State, after: &State, touched: &mut BTreeSet<ServiceId>) {
        for (old, new) in before.tasks.changes(&after.tasks) {
            let Some(task) = new.or(old) else { continue };
            touched.insert(task.service);
            old.into_iter().chain(new).for_each(|task| self.add_slot(task.service, task.slot_key()));

            // A task counts towards its node's address usage from the moment it is assigned, regardless of its later
            // status.
            let is_new_on_node = old.is_none_or(|old| old.node != task.node || old.spec != task.spec);
            if is_new_on_node && !task.spec.network.attachments().is_empty() {
                self.nodes.extend(task.node);
            }

            // The node may lose its address blocks along with this task.
            let left = old.filter(|old| old.needs_networks() && !old.spec.network.attachments().is_empty());
            if is_new_on_node || !new.is_some_and(|new| new.needs_networks()) {
                self.nodes.extend(left.and_then(|old| old.node));
            }

            if old.map(address_use) != new.map(address_use) {
                let attachments = old.into_iter().chain(new).flat_map(|task| task.spec.network.attachments());
                self.networks.extend(attachments.filter_map(|on| after.network_of(on)).map(|network| network.id));
            }

            // Removing a task frees nothing if its service references the same objects. The spec version proves that
            // only for rolling updates, because `up --no-recreate` changes a spec and keeps its version.
            let is_declared = |service: &Service| {
                service.spec_version == task.spec_version
                    && task.spec.backend_cas.iter().all(|id| service.spec.backend_ca_ids().any(|own| own == *id))
                    && (service.spec.is_swarm()
                        || service.spec.network == task.spec.network
                            && service.spec.secret_files().eq(task.spec.secret_files())
                            && service.spec.config_files().eq(task.spec.config_files()))
            };
            if new.is_none() && !after.services.get(&task.service).is_some_and(is_declared) {
                self.needs_gc = true;
            }
        }
    }

    fn mark_service_changes(&mut self, before: &State, after: &State, touched: &mut BTreeSet<ServiceId>) {
        let is_leaving = |service: &Service| service.removing || service.retiring;
        let mut has_left = false;
        for item in before.services.diff(&after.services) {
            let (old, new) = match item {
                DiffItem::Add(_, new) => (None, Some(new)),
                DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
                DiffItem::Remove(_, old) => (Some(old), None),
            };

            touched.extend(old.or(new).map(|service| service.id));
            self.services.extend(old.or(new).map(|service| service.id));
            let claims =
                |service: &Service| (service.removing, service.create_only, service.spec_version, service.stable);
            let declares_the_same = match (old, new) {
                (Some(old), Some(new)) => {
                    claims(old) == claims(new)
                        && old.quarantine == new.quarantine
                        && old.spec == new.spec
                        && old.revisions == new.revisions
                        && old.previous == new.previous
                        && old.yielded == new.yielded
                        && old.has_unfinished_rollout() == new.has_unfinished_rollout()
                }
                _ => false,
            };

            self.claims_changed |= !has_same_claims(old, new);
            self.mark_vip_changes(before, old, after, new);
            // A service that is pinned to a node keeps that node's address blocks allocated.
            self.nodes.extend(old.filter(|_| !declares_the_same).and_then(|old| old.spec.placement.node));
            self.needs_gc |= !declares_the_same && old.is_some_and(|old| drops_references(old, new));
            has_left |= old.is_some_and(is_leaving) && !new.is_some_and(is_leaving);
        }

        if has_left {
            let waiting = after.services_with(ServiceProperty::NotStarted).filter(|it| super::renames::may_replace(it));
            self.services.extend(waiting.map(|service| service.id));
        }
    }

    /// Marks the networks in which a service has got or lost a VIP. Others may wait for a lost one, or for its block.
    fn mark_vip_changes(&mut self, before: &State, old: Option<&Service>, after: &State, new: Option<&Service>) {
        let [was, is] = [old, new].map(|service| service.map_or(&[][..], |it| &it.endpoint.vips));
        self.networks.extend(is.iter().filter(|vip| !was.contains(vip)).map(|vip| vip.network));

        for vip in was.iter().filter(|vip| !is.contains(vip)) {
            let Some(network) = before.networks.get(&vip.network) else { continue };
            if Layout::all(before, network).any(|layout| layout.is_scarce()) {
                self.mark_users_of(after, network);
            }
        }
    }

    /// Marks the slots that a standby may no longer keep on a drained node.
    fn mark_standby_changes(&mut self, before: &State, after: &State) {
        for item in before.standbys.diff(&after.standbys) {
            let old = match item {
                DiffItem::Update { old: (_, old), new: (_, new) } if old.volumes != new.volumes => old,
                DiffItem::Remove(_, old) => old,
                DiffItem::Add(..) | DiffItem::Update { .. } => continue,
            };
            after.source_tasks(old).for_each(|task| self.add_slot(task.service, task.slot_key()));
        }
    }

    /// Marks each changed node and the services that have tasks on it, are global, or are pinned to it.
    fn mark_node_changes(&mut self, before: &State, after: &State, touched: &mut BTreeSet<ServiceId>) {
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

        for service in after.services.values() {
            if service.spec.placement.node.is_some_and(|node| changed.contains(&node)) {
                self.add(service.id);
            } else if service.spec.mode.slots().is_none() {
                changed.iter().for_each(|node| self.add_slot(service.id, SlotKey::Node(*node)));
            }
        }

        // Dependents trust the health of a task only while its node is in contact.
        let contact = |state: &State, id: &NodeId| state.nodes.get(id).map(|node| (node.state, node.stale_since));
        for node in changed.iter().filter(|id| contact(before, id) != contact(after, id)) {
            touched.extend(after.tasks_on(*node).map(|task| task.service));
        }

        // A changed node may now be able to take the replicas of a stopping one.
        let stopping = after.nodes.values().filter(|node| node.is_stopping()).map(|node| node.id);
        for task in changed.iter().copied().chain(stopping).flat_map(|node| after.tasks_on(node)) {
            self.add_slot(task.service, task.slot_key());
        }

        let has_lease = |network: &&Network| changed.iter().any(|node| network.leases.contains_key(node));
        self.networks.extend(after.networks.values().filter(has_lease).map(|network| network.id));
        self.nodes.extend(changed);
    }

    /// Marks the services and nodes that a network change affects. A subnet change invalidates all addresses on the
    /// network. Granting more address blocks to a node affects only the network, but revoking blocks affects more.
    fn mark_network_changes(&mut self, before: &State, after: &State) {
        let has_all = |old: &Network, new: &Network| {
            let mut blocks = old.leases.iter();
            blocks
                .all(|(node, blocks)| new.leases.get(node).is_some_and(|now| blocks.iter().all(|it| now.contains(it))))
        };

        for item in before.networks.diff(&after.networks) {
            let new = match item {
                DiffItem::Update { old: (_, old), new: (_, new) }
                    if (&old.spec, &old.subnets, &old.claims) == (&new.spec, &new.subnets, &new.claims)
                        && has_all(old, new) =>
                {
                    self.networks.insert(new.id);
                    continue;
                }
                DiffItem::Add(_, new) | DiffItem::Update { new: (_, new), .. } => new,
                DiffItem::Remove(..) => continue,
            };

            self.needs_gc = true;
            self.claims_changed = true;
            self.mark_users_of(after, new);
        }
    }

    /// Marks a network, and the services and nodes that need its addresses.
    fn mark_users_of(&mut self, state: &State, network: &Network) {
        self.networks.insert(network.id);
        for service in state.services_on(&network.spec.name) {
            self.services.insert(service.id);
            self.nodes.extend(state.tasks_of(service.id).filter_map(|task| task.node));
        }

        if network.spec.attachable {
            self.nodes.extend(state.nodes.keys());
        }
    }

    /// Marks the services related to a changed service through `depends_on`. Its dependents may now be able to start,
    /// and its dependencies may now be able to stop.
    fn mark_dependencies(&mut self, before: &State, after: &State, touched: &BTreeSet<ServiceId>) {
        // Include removed services, because their dependencies may now stop.
        for state in [before, after] {
            for service in touched.iter().filter_map(|id| state.services.get(id)) {
                self.services.extend(state.dependencies_of(service).map(|other| other.id));
                for dependent in state.dependents_of(service) {
                    self.services.insert(dependent.id);
                    self.services.extend(state.dependencies_of(dependent).map(|other| other.id));
                }
            }

            let needing = touched.iter().flat_map(|id| state.services_needing(*id));
            self.services.extend(needing.filter(|service| !service.has_started()).map(|service| service.id));
        }

        // A retiring service waits for its whole stack.
        let changed = touched.iter().filter_map(|id| after.services.get(id).or_else(|| before.services.get(id)));
        let stacks = BTreeSet::from_iter(changed.filter_map(|service| service.spec.owning_stack()));
        let retiring = after.services_with(ServiceProperty::Retiring);
        let waiting = retiring.filter(|it| it.spec.owning_stack().is_some_and(|stack| stacks.contains(stack)));
        self.services.extend(waiting.map(|service| service.id));
    }
}

#[cfg(test)]
mod tests {
    use model::{DependencyCondition, ServiceSpec};

    use super::*;
    use crate::test_fixture::{TestCluster, dependency, port, rolling, stack};

    #[test]
    fn change_of_one_service_marks_only_its_neighbours_in_a_chain() {
        let link = |number: u16| {
            let mut spec =
                ServiceSpec { ports: vec![port(Some(8000 + number))], ..rolling(&format!("s{number}"), |_| ()) };
            if let Some(previous) = number.checked_sub(1) {
                spec.depends_on.insert(format!("s{previous}"), dependency(DependencyCondition::ServiceStarted));
            }
            spec
        };
        let mut world = TestCluster::new(1);
        world.up(stack((0..8).map(link))).unwrap();
        world.finish();

        let before = world.state.clone();
        world.update("s4", |spec| spec.container.image = "next".into());
        let mut dirty = DirtySet::default();
        dirty.mark_changes(&before, &world.state);

        let keys = BTreeSet::from_iter(dirty.services_to_allocate(&world.state).map(|service| service.spec.key()));
        assert_eq!(keys, ["s3", "s4", "s5"].into());
        assert!(!dirty.needs_gc());
    }
}
