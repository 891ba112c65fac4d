//! The scheduler: assigns tasks to nodes, and explains every task that it cannot place. Pure.

mod filter;
mod free;
mod homes;
mod images;
pub mod rebalance;

use std::collections::{BTreeMap, BTreeSet};

use model::{Attribute, NodeId, Place, ServiceId, Task, TaskId};

use crate::allocator::{exhausted_pools, without_address};
use crate::state::{Command, State};
use filter::{refusal, unallocated};
use free::Free;
use homes::Homes;
use images::Images;

/// The sort key that decides in which order nodes are tried: fewest live tasks of the service first, then fewest tasks
/// overall. A node without the image counts as having one extra task. A stronger preference would crowd all services
/// that use an image onto the nodes that have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    own: usize,
    load: usize,
    node: NodeId,
}

/// The result of a scheduling pass.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Schedule {
    /// Task assignments to propose to the Raft log.
    pub commands: Vec<Command>,
    /// The tasks that could not be placed, each with a human-readable reason.
    pub refused: BTreeMap<TaskId, String>,
}

/// Assigns a node to each unassigned task. Among the nodes that are ready, satisfy the constraints and have enough
/// resources, it picks the one with the fewest tasks of the service, preferring nodes that have the image.
pub fn schedule(state: &State) -> Schedule {
    let mut schedule = Schedule::default();
    let pending = pending(state);
    if pending.is_empty() {
        return schedule;
    }
    let mut nodes = Nodes::of(state);
    let mut tasks = pending.into_iter().peekable();
    while let Some(((service, _), mut alike)) = tasks.next() {
        let image = alike.first().map_or("", |task| task.spec.container.image.as_str());
        let mut group = Group::new(&mut nodes, service, image);
        loop {
            for task in alike {
                match group.place(task) {
                    Ok(node) => {
                        schedule.commands.push(Command::AssignTask { task: task.id, node, seen: task.meta.version });
                    }
                    Err(reason) => drop(schedule.refused.insert(task.id, reason)),
                }
            }
            match tasks.next_if(|((next, _), _)| *next == service) {
                Some((_, next)) => alike = next,
                None => break,
            }
            // A node that was unsuitable for one spec may suit the next.
            group.readmit();
        }
        group.end();
    }
    schedule
}

/// Returns the unassigned tasks grouped by spec, ordered by service name and then by slot. IDs are random, so ordering
/// by them would make two plans of the same change pick different nodes.
fn pending(state: &State) -> Vec<((ServiceId, u64), Vec<&Task>)> {
    let mut pending: BTreeMap<(ServiceId, u64), Vec<&Task>> = BTreeMap::new();
    for task in state.waiting_tasks() {
        pending.entry((task.service, task.spec_version)).or_default().push(task);
    }
    pending.values_mut().for_each(|alike| alike.sort_by_key(|task| task.place()));
    let mut pending: Vec<_> = pending.into_iter().collect();
    pending.sort_by_cached_key(|((service, _), _)| state.services.get(service).map(|service| &service.spec.name));
    pending
}

/// The scheduling view of all nodes.
struct Nodes<'a> {
    state: &'a State,
    free: BTreeMap<NodeId, Free<'a>>,
    /// The nodes that have neither a task of the current service nor its image, fewest tasks first. All services share
    /// this set, so placing a task stays cheap however many nodes there are.
    order: BTreeSet<(usize, NodeId)>,
    images: Images<'a>,
}

impl<'a> Nodes<'a> {
    fn of(state: &'a State) -> Self {
        let free: BTreeMap<_, _> = state.nodes.values().map(|node| (node.id, Free::of(state, node))).collect();
        let order = free.iter().map(|(node, free)| (free.tasks(), *node)).collect();
        Self { state, free, order, images: Images::of(state) }
    }

    fn tasks(&self, node: NodeId) -> usize {
        self.free.get(&node).map_or(0, Free::tasks)
    }
}

/// Scheduling state for placing the tasks of one service in sequence.
struct Group<'a, 'b> {
    nodes: &'b mut Nodes<'a>,
    /// Number of the service's tasks on each node, including tasks that are shutting down.
    own: BTreeMap<NodeId, usize>,
    /// Number of the service's tasks on each node that are meant to keep running.
    staying: BTreeMap<NodeId, usize>,
    /// The node of the live task in each slot. A new task for that slot replaces this task.
    seats: BTreeMap<Place, NodeId>,
    /// The nodes that have the service's image.
    holders: BTreeSet<NodeId>,
    /// The nodes that hold the service's volumes, if tasks are restricted to them.
    homes: Option<Homes>,
    /// The nodes that have the image or a live task of the service, in rank order.
    order: BTreeSet<Rank>,
    /// Nodes that were unsuitable for a task. They are unsuitable for all tasks with the same spec, because no
    /// resources are freed during a pass.
    refused: BTreeSet<NodeId>,
    reasons: BTreeMap<String, usize>,
    preferences: &'a [Attribute],
}

impl<'a, 'b> Group<'a, 'b> {
    fn new(nodes: &'b mut Nodes<'a>, service: ServiceId, image: &str) -> Self {
        let state = nodes.state;
        let (mut own, mut seats) = (BTreeMap::<NodeId, usize>::new(), BTreeMap::new());
        let mut staying: BTreeMap<NodeId, usize> = BTreeMap::new();
        for task in state.tasks_of(service).filter(|task| !task.status.state.is_terminal()) {
            let Some(node) = task.node else { continue };
            *own.entry(node).or_default() += 1;
            if task.is_live() {
                *staying.entry(node).or_default() += 1;
                seats.insert(task.place(), node);
            }
        }
        let service = state.services.get(&service);
        let preferences = service.map_or(&[][..], |service| &service.spec.placement.preferences);
        let homes = service.filter(|service| service.spec.placement.node.is_none());
        let homes = homes.and_then(|service| homes::homes(state, service));
        let (order, refused, reasons) = Default::default();
        let holders = nodes.images.holders(state, image);
        let special: BTreeSet<NodeId> = staying.keys().chain(&holders).copied().collect();
        let mut group = Self { nodes, own, staying, seats, holders, homes, order, refused, reasons, preferences };
        for node in special.into_iter().filter(|node| state.nodes.contains_key(node)) {
            group.nodes.order.remove(&(group.nodes.tasks(node), node));
            group.join(node);
        }
        group
    }

    /// Inserts a node into the shared or the per-service candidate order.
    fn join(&mut self, node: NodeId) {
        let rank = self.rank(node);
        if rank.own == 0 && !self.holders.contains(&node) {
            self.nodes.order.insert((self.nodes.tasks(node), node));
        } else {
            self.order.insert(rank);
        }
    }

    fn rank(&self, node: NodeId) -> Rank {
        let own = self.staying.get(&node).copied().unwrap_or_default();
        Rank { own, load: self.nodes.tasks(node) + usize::from(!self.holders.contains(&node)), node }
    }

    fn refusal(&self, task: &Task, node: NodeId) -> Option<String> {
        if let Some(homes) = self.homes.as_ref().filter(|homes| !homes.nodes.contains(&node)) {
            return Some(homes.reason.clone());
        }
        let own = self.own.get(&node).copied().unwrap_or_default();
        refusal(self.nodes.state, task, node, self.nodes.free.get(&node), own)
    }

    /// Assigns a task to a node, or returns the reason why no node is suitable.
    fn place(&mut self, task: &'a Task) -> Result<NodeId, String> {
        let node = self.find(task)?;
        self.give(task, node);
        Ok(node)
    }

    /// Finds the best node for a task, or returns the reason why no node is suitable.
    fn find(&mut self, task: &Task) -> Result<NodeId, String> {
        if let Some(network) = unallocated(self.nodes.state, task) {
            return Err(match exhausted_pools(self.nodes.state) {
                None if self.nodes.free.is_empty() => explain(&self.reasons),
                None => format!("network {network} has no subnet yet"),
                Some(pools) => format!(
                    "network {network} has no subnet because the cluster's address pools are exhausted ({pools}): remove unused networks or specify a subnet"
                ),
            });
        }
        let service = self.nodes.state.services.get(&task.service);
        if let Some(network) = service.and_then(|service| without_address(self.nodes.state, service)) {
            return Err(format!(
                "network {} has no address left for the service: use a larger subnet or set `endpoint_mode: dnsrr` on the service",
                network.spec.name
            ));
        }
        let found = match (task.bound, self.preferences) {
            (Some(node), _) => match self.refusal(task, node) {
                Some(reason) => return Err(format!("the task's node is not suitable: {reason}")),
                None => Some(node),
            },
            (None, []) => {
                // The task being replaced will stop, so its node counts as having one task fewer.
                let seat = self.seats.get(&task.place()).copied();
                let seat = seat.filter(|seat| self.refusal(task, *seat).is_none()).map(|seat| self.rank(seat));
                self.first(task).into_iter().chain(seat).min_by_key(|rank| self.left(task, *rank)).map(|rank| rank.node)
            }
            (None, preferences) => self.preferred(task, preferences),
        };
        found.ok_or_else(|| explain(&self.reasons))
    }

    /// Returns the rank that a node will have once the task that `task` replaces has stopped.
    fn left(&self, task: &Task, rank: Rank) -> Rank {
        match self.seats.get(&task.place()) == Some(&rank.node) {
            true => Rank { own: rank.own.saturating_sub(1), load: rank.load.saturating_sub(1), ..rank },
            false => rank,
        }
    }

    /// Returns the best-ranked suitable node. Unsuitable nodes ranked before it are not checked again.
    fn first(&mut self, task: &Task) -> Option<Rank> {
        loop {
            let others = self.nodes.order.first().map(|(_, node)| self.rank(*node));
            let rank = others.into_iter().chain(self.order.first().copied()).min()?;
            match self.refusal(task, rank.node) {
                None => return Some(rank),
                Some(reason) => self.refuse(rank, reason),
            }
        }
    }

    fn refuse(&mut self, rank: Rank, reason: String) {
        self.leave(rank);
        self.refused.insert(rank.node);
        *self.reasons.entry(reason).or_default() += 1;
    }

    /// Removes a node from the candidate orders.
    fn leave(&mut self, rank: Rank) {
        self.nodes.order.remove(&(self.nodes.tasks(rank.node), rank.node));
        self.order.remove(&rank);
    }

    fn give(&mut self, task: &'a Task, node: NodeId) {
        self.leave(self.rank(node));
        *self.own.entry(node).or_default() += 1;
        *self.staying.entry(node).or_default() += 1;
        if let Some(free) = self.nodes.free.get_mut(&node) {
            free.take(task);
        }
        self.join(node);
    }

    /// Makes the rejected nodes candidates again.
    fn readmit(&mut self) {
        self.reasons.clear();
        std::mem::take(&mut self.refused).into_iter().for_each(|node| self.join(node));
    }

    /// Returns all nodes to the shared order, ready for the next service.
    fn end(mut self) {
        self.readmit();
        let theirs = self.order.iter().map(|rank| (self.nodes.tasks(rank.node), rank.node));
        let theirs: Vec<_> = theirs.collect();
        self.nodes.order.extend(theirs);
    }

    /// Returns the suitable node that best spreads the service over the placement preferences: the one whose preference
    /// values are shared by the fewest tasks of the service.
    fn preferred(&mut self, task: &Task, preferences: &[Attribute]) -> Option<NodeId> {
        let all = self.nodes.order.iter().map(|(_, node)| self.rank(*node)).chain(self.order.iter().copied());
        let asked: Vec<(Rank, Option<String>)> = all.map(|rank| (rank, self.refusal(task, rank.node))).collect();
        let (branches, seat) = (self.branches(preferences), self.seats.get(&task.place()).copied());
        let fits = asked.iter().filter(|(_, reason)| reason.is_none()).map(|(rank, _)| *rank);
        let load = |rank: &Rank| (self.load(rank.node, seat, preferences, &branches), self.left(task, *rank));
        let found = fits.min_by_key(load).map(|rank| rank.node);
        for (rank, reason) in asked {
            reason.into_iter().for_each(|reason| self.refuse(rank, reason));
        }
        found
    }

    /// Counts the service's live tasks for each prefix of placement preference values.
    fn branches(&self, preferences: &[Attribute]) -> BTreeMap<Vec<String>, usize> {
        let mut branches: BTreeMap<Vec<String>, usize> = BTreeMap::new();
        for (node, own) in self.staying.iter().filter(|(node, _)| self.nodes.free.contains_key(node)) {
            let path = self.path(*node, preferences);
            for level in 1..=path.len() {
                *branches.entry(path[..level].to_vec()).or_default() += own;
            }
        }
        branches
    }

    fn path(&self, node: NodeId, preferences: &[Attribute]) -> Vec<String> {
        let node = self.nodes.state.nodes.get(&node);
        preferences.iter().map(|attribute| node.map_or_else(String::new, |n| attribute.of(n).into_owned())).collect()
    }

    /// Returns the service's task count in the node's branch at each preference level, excluding the task being
    /// replaced.
    fn load(
        &self,
        node: NodeId,
        seat: Option<NodeId>,
        preferences: &[Attribute],
        branches: &BTreeMap<Vec<String>, usize>,
    ) -> Vec<usize> {
        let path = self.path(node, preferences);
        let given_up = seat.map(|seat| self.path(seat, preferences)).unwrap_or_default();
        let load = |level: usize| {
            let count = branches.get(&path[..level]).copied().unwrap_or_default();
            count.saturating_sub(usize::from(given_up.get(..level) == Some(&path[..level])))
        };
        (1..=path.len()).map(load).collect()
    }
}

fn explain(reasons: &BTreeMap<String, usize>) -> String {
    if reasons.is_empty() {
        return "no node has joined yet".into();
    }
    let part = |(reason, count): (&String, &usize)| match count {
        1 => format!("1 node: {reason}"),
        _ => format!("{count} nodes: {reason}"),
    };
    format!("no suitable node ({})", reasons.iter().map(part).collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests;
