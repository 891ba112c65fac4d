//! Leaves a node to each service that has scaled to zero, or still waits for its turn to be placed. A task with data
//! could not make room for it later.

use std::collections::{BTreeMap, BTreeSet};

use model::{AntiAffinity, Node, Service, ServiceId, Task, TaskSpec, TopologyDomain};

use super::Nodes;
use super::anti_affinity::Neighbours;
use super::filter::rejection_reason;
use super::vacancy::oldest_pending;

/// An idle or waiting service that the tasks being placed must stay apart from.
pub struct IdleNeighbour<'a> {
    rules: Vec<&'a AntiAffinity>,
    /// Where it could wake. Each site lists a node's domain under each rule.
    sites: BTreeSet<Vec<TopologyDomain>>,
}

impl<'a> IdleNeighbour<'a> {
    /// Finds the idle neighbours of the revision that `task` belongs to.
    pub(super) fn all_of(nodes: &Nodes<'a>, task: &Task) -> Vec<Self> {
        let state = nodes.state;
        let Some(own) = state.services.get(&task.service) else { return Vec::new() };
        let mut avoided: BTreeMap<ServiceId, (&Service, Vec<&AntiAffinity>)> = BTreeMap::new();
        for (rule, other) in state.avoided_by(own, task.spec_version) {
            if rule.is_required && other.id != own.id {
                avoided.entry(other.id).or_insert_with(|| (other, Vec::new())).1.push(rule);
            }
        }

        avoided
            .into_values()
            .filter_map(|(service, rules)| Some(Self::new(nodes, &next_replica(nodes, service, task)?, rules)))
            .collect()
    }

    fn new(nodes: &Nodes<'a>, replica: &Task, rules: Vec<&'a AntiAffinity>) -> Self {
        let state = nodes.state;
        let mut neighbours = Neighbours::among(state, replica, Task::is_live);
        neighbours.add_assigned(nodes);

        let suits = |node: &&Node| {
            let free = nodes.resources(node.id);
            rejection_reason(state, replica, node.id, free.as_deref(), 0, &nodes.placed).is_none()
                && neighbours.conflict(replica, node.id).is_none()
        };
        let site = |node: &Node| Vec::from_iter(rules.iter().map(|rule| rule.domain(node)));
        let sites = state.nodes.values().filter(suits).map(site).collect();
        Self { rules, sites }
    }

    /// Returns whether a task on `node` would take the last site.
    pub fn needs(&self, node: &Node) -> bool {
        !self.sites.is_empty() && self.sites.iter().all(|site| is_close(&self.rules, site, node))
    }

    /// Records that a task has been assigned to `node`.
    pub fn exclude(&mut self, node: &Node) {
        self.sites.retain(|site| !is_close(&self.rules, site, node));
    }
}

fn is_close(rules: &[&AntiAffinity], site: &[TopologyDomain], node: &Node) -> bool {
    rules.iter().zip(site).any(|(rule, domain)| rule.domain(node) == *domain)
}

/// Returns the task for which `service` needs a node, unless this pass has given it one. A pinned task always starts.
fn next_replica(nodes: &Nodes<'_>, service: &Service, template: &Task) -> Option<Task> {
    if service.is_idle() {
        return Some(first_replica(service, template));
    }

    let pending = oldest_pending(nodes.state, service).filter(|task| task.pinned_node.is_none())?;
    nodes.placed.iter().all(|task| task.service != service.id).then(|| pending.clone())
}

/// Returns the task that `service` would wake with. The fields that do not affect placement come from `template`.
fn first_replica(service: &Service, template: &Task) -> Task {
    Task {
        service: service.id,
        slot: 1,
        spec: TaskSpec::from(service.stable_spec()).into(),
        spec_version: service.stable_version(),
        node: None,
        pinned_node: None,
        run: None,
        volumes: Default::default(),
        ..template.clone()
    }
}
