//! Chooses the node that replicas leave, so that a task which anti-affinity keeps pending can run there.
//!
//! The choice follows from the state alone. It is the node that takes the fewest moves, so each move confirms it.
//! Nothing moves unless all replicas in the way fit elsewhere, so a move never leaves another task pending.

use std::collections::{BTreeMap, BTreeSet};

use model::{AntiAffinity, Node, NodeId, Service, ServiceId, SlotVolume, Task, TaskId, TopologyDomain};

use super::anti_affinity::Neighbours;
use super::mobility::{is_leaving, is_movable};
use super::{Nodes, ServiceScheduler, check_fit, fits_on, with_stopped};
use crate::state::State;

/// The most sites for which the moves are tried out. Each trial visits all nodes.
const TRIALS_MAX: usize = 16;

/// What one service has to do for a pending task.
pub struct Vacancy {
    /// The nodes to leave.
    pub nodes: BTreeSet<NodeId>,
    /// The task that moves next, which may belong to another service. In another order, the tasks might not all fit.
    pub next: Option<TaskId>,
}

/// Nodes from which the same tasks keep a pending one away.
struct Site<'a> {
    nodes: Vec<&'a Node>,
    blockers: Vec<&'a Task>,
    /// The blockers that have not begun to leave, in the order in which they move.
    staying: Vec<&'a Task>,
}

/// Returns how `service` makes room for the oldest pending task that it avoids, among those for which that is possible.
pub fn find(state: &State, service: ServiceId) -> Option<Vacancy> {
    state.unassigned_tasks().next()?;
    let own = state.services.get(&service)?;
    let others = required_rules(state, own).into_iter().filter(|(_, other)| other.id != service);
    let mut pending = Vec::from_iter(others.filter_map(|(_, other)| Some((oldest_pending(state, other)?, other))));
    pending.sort_by_key(|&(task, other)| (task.meta.created_at, &other.spec.name));
    pending.dedup_by_key(|(task, _)| task.id);

    pending.into_iter().find_map(|(task, other)| {
        let rules = required_rules(state, other);
        let (target, site) = choose(state, task, &rules)?;
        let is_close =
            |node: &&Node| rules.iter().any(|(rule, it)| it.id == service && rule.domain(node) == rule.domain(target));

        let nodes = state.nodes.values().filter(is_close).map(|node| node.id).collect();
        Some(Vacancy { nodes, next: site.staying.first().map(|it| it.id) })
    })
}

fn required_rules<'a>(state: &'a State, service: &'a Service) -> Vec<(&'a AntiAffinity, &'a Service)> {
    let mut rules = state.avoided_by(service, service.stable_version());
    rules.retain(|(rule, _)| rule.is_required);
    rules
}

/// Returns the task that has waited longest in an empty slot. A target binds no other service, so it does not count.
pub(super) fn oldest_pending<'a>(state: &'a State, service: &Service) -> Option<&'a Task> {
    let is_alone =
        |task: &&Task| state.tasks_in_slot(task.service, task.slot_key()).all(|it| it.is_live() == (it.id == task.id));

    let own = state.schedulable_tasks().filter(|task| task.service == service.id);
    let serving = own.filter(|task| task.spec_version == service.stable_version());
    serving.filter(is_alone).min_by_key(|task| (task.meta.created_at, task.slot))
}

/// Returns the node to clear for `pending`, or `None` if moves are not needed or do not help.
fn choose<'a>(state: &'a State, pending: &Task, rules: &[(&AntiAffinity, &Service)]) -> Option<(&'a Node, Site<'a>)> {
    check_fit(state, pending, &[]).err()?;

    let mut sites = sites(state, rules);
    sites.retain(|site| !site.blockers.is_empty() && site.staying.iter().all(|task| may_move(state, task, pending)));
    sites.sort_by_key(|site| site.staying.len());

    let suitable = sites.into_iter().filter_map(|site| {
        let cleared = with_stopped(state, &site.blockers);
        let node = site.nodes.iter().copied().find(|node| fits_on(&cleared, pending, node))?;
        Some((node, site))
    });
    suitable.take(TRIALS_MAX).find(|(node, site)| can_clear(state, pending, node.id, site))
}

fn sites<'a>(state: &'a State, rules: &[(&AntiAffinity, &Service)]) -> Vec<Site<'a>> {
    let mut nodes: BTreeMap<Vec<TopologyDomain>, Vec<&Node>> = BTreeMap::new();
    for node in state.nodes.values() {
        nodes.entry(rules.iter().map(|(rule, _)| rule.domain(node)).collect()).or_default().push(node);
    }

    let mut tasks: BTreeMap<(usize, TopologyDomain), Vec<&Task>> = BTreeMap::new();
    for (index, (rule, service)) in rules.iter().enumerate() {
        for task in state.tasks_of(service.id).filter(|task| !task.status.state.is_terminal()) {
            let Some(node) = task.node.and_then(|node| state.nodes.get(&node)) else { continue };
            tasks.entry((index, rule.domain(node))).or_default().push(task);
        }
    }

    let mut sites = Vec::new();
    for (domains, nodes) in nodes {
        let close = domains.into_iter().enumerate().filter_map(|key| tasks.get(&key));
        let mut blockers: Vec<&Task> = close.flatten().copied().collect();
        blockers.sort_by_key(|task| (task.service, task.slot, task.id));
        blockers.dedup_by_key(|task| task.id);

        let staying = blockers.iter().copied().filter(|task| !is_leaving(state, task)).collect();
        sites.push(Site { nodes, blockers, staying });
    }
    sites
}

/// Returns whether `task` loses no data in a move, and its replacement can get a node before it stops.
fn may_move(state: &State, task: &Task, pending: &Task) -> bool {
    let Some(service) = state.services.get(&task.service) else { return false };
    // It may have come back from a failed move, which must not repeat forever.
    let is_retry = task.failed_attempts > 0 && task.meta.created_at > pending.meta.created_at;

    is_movable(state, service, task)
        && !is_retry
        && task.service != pending.service
        && task.spec_version == service.stable_version()
        && service.quarantine.is_none()
        && !service.stable_spec().has_exclusive_container()
        && SlotVolume::of_task(service, task).count() == 0
}

/// Returns whether `pending` could run on `node` without the site's blockers, and other nodes can take all of them.
fn can_clear(state: &State, pending: &Task, node: NodeId, site: &Site<'_>) -> bool {
    let cleared = with_stopped(state, &site.blockers);
    if Neighbours::of(&cleared, pending).conflict(pending, node).is_some() || check_fit(&cleared, pending, &[]).is_err()
    {
        return false;
    }

    let mut draft = state.clone();
    draft.put_task(Task { node: Some(node), ..pending.clone() });
    let mut nodes = Nodes::new(&draft);
    for tasks in site.staying.chunk_by(|one, other| one.service == other.service) {
        let Some(first) = tasks.first() else { continue };
        let mut group = ServiceScheduler::new(&mut nodes, first.service, &first.spec.container.image);
        if !tasks.iter().all(|&task| group.place(task).is_ok_and(|to| Some(to) != task.node)) {
            return false;
        }
        group.finish();
    }
    true
}
