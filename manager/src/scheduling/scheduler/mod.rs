//! The scheduler: assigns tasks to nodes, and explains every task that it cannot place. Pure.

pub mod anti_affinity;
mod filter;
mod idle;
mod image_locality;
mod incremental;
mod keep_apart;
pub mod mobility;
mod node_info;
#[cfg(test)]
mod plugin_tests;
pub mod rebalance;
mod spread;
pub mod standby;
pub mod vacancy;
mod volume_affinity;
pub mod volume_move;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdSet;
use model::{Attribute, NodeId, Service, ServiceId, SlotKey, SlotVolume, Task, TaskId, TaskState, Timestamp};

use super::allocator::{exhausted_pools, network_missing_vip};
use crate::state::{Command, State, Volumes};
use anti_affinity::Neighbours;
use filter::{rejection_reason, unallocated_network};
use idle::IdleNeighbour;
use image_locality::ImageLocality;
use node_info::AvailableResources;
use spread::SpreadTree;

pub use incremental::{Scheduler, may_unblock};

/// The sort key that decides in which order nodes are tried: nodes without conditions first, then fewest live tasks of
/// the service, then fewest tasks overall. A condition never excludes a node, because the task may have no other.
///
/// A node that lacks the image counts as having one extra task. The preference is kept this weak so that services do
/// not crowd onto the nodes that already have their image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_conditions: bool,
    service_tasks: usize,
    load: usize,
    node: NodeId,
}

/// The result of a scheduling pass.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Schedule {
    /// Task assignments to propose to the Raft log.
    pub commands: Vec<Command>,
    /// The tasks that could not be placed, each with a human-readable reason.
    pub unschedulable: BTreeMap<TaskId, String>,
}

/// Assigns a node to each unassigned task. Among the nodes that are ready, satisfy the constraints and have enough
/// resources, picks the node with the fewest tasks of the service, preferring nodes that have the image.
pub fn schedule(state: &State) -> Schedule {
    schedule_some(state, state.unassigned_tasks())
}

/// Like [`schedule`], as if the unassigned ones among `tasks` were the only ones. The result is the same for them
/// whenever the leader has nothing left to assign.
pub fn schedule_some<'a>(state: &'a State, tasks: impl Iterator<Item = &'a Task>) -> Schedule {
    let mut tasks = tasks.filter(|task| state.is_schedulable(task)).peekable();
    match tasks.peek() {
        Some(_) => schedule_on(Nodes::new(state), tasks),
        None => Schedule::default(),
    }
}

fn schedule_on<'a>(mut nodes: Nodes<'a>, tasks: impl Iterator<Item = &'a Task>) -> Schedule {
    let mut schedule = Schedule::default();
    let mut tasks = pending(nodes.state, tasks).into_iter().peekable();
    while let Some(((service, _), mut same_spec)) = tasks.next() {
        let _subject = nodes.state.services.get(&service).map(super::crash_site::planning);
        let image = same_spec.first().map_or("", |task| task.spec.container.image.as_str());
        let mut group = ServiceScheduler::new(&mut nodes, service, image);
        group.vacated = vacancy::find(group.nodes.state, service).map(|it| it.nodes).unwrap_or_default();
        loop {
            for task in same_spec {
                match group.place(task) {
                    Ok(node) => {
                        schedule.commands.push(Command::AssignTask {
                            task: task.id,
                            node,
                            expected_version: task.meta.version,
                        });
                    }
                    Err(reason) => drop(schedule.unschedulable.insert(task.id, reason)),
                }
            }

            match tasks.next_if(|((next, _), _)| *next == service) {
                Some((_, next)) => same_spec = next,
                None => break,
            }

            // A node that was unsuitable for one spec may suit the next.
            group.reset_rejected();
        }

        if tasks.peek().is_some() {
            group.finish();
        }
    }
    schedule
}

/// Returns the predecessors that block their replacements: no node can run the replacement now, but one could if the
/// predecessor released its host ports, reservations and share of the per-node limit. `pairs` lists replacements that
/// have the same service, each with a predecessor.
pub fn blocking_predecessors(state: &State, pairs: &[(&Task, &Task)]) -> BTreeSet<TaskId> {
    let mut pairs = pairs.iter().filter(|(task, old)| fits_only_without(state, task, old)).peekable();
    let Some(service) = pairs.peek().map(|(task, _)| task.service) else { return BTreeSet::new() };
    let mut nodes = Nodes::new(state);
    let mut group = ServiceScheduler::new(&mut nodes, service, "");
    let mut version = None;
    let mut fits_nowhere = |task: &Task| {
        if version.replace(task.spec_version) != Some(task.spec_version) {
            group.reset_rejected();
        }
        group.find(task).is_err()
    };
    pairs.filter(|(task, _)| fits_nowhere(task)).map(|(_, old)| old.id).collect()
}

/// Checks that a node could run `task`, which need not exist yet, once its `predecessors` have stopped.
///
/// # Errors
/// Returns the reason why no node is suitable.
pub fn check_fit(state: &State, task: &Task, predecessors: &[&Task]) -> Result<(), String> {
    let state = with_stopped(state, predecessors);
    ServiceScheduler::new(&mut Nodes::new(&state), task.service, "").find(task).map(drop)
}

/// Returns whether a node other than its own could run `task`.
pub fn fits_elsewhere(state: &State, task: &Task) -> bool {
    let neighbours = Neighbours::of(state, task);
    let mut others = state.nodes.values().filter(|node| Some(node.id) != task.node);
    others.any(|node| fits_on(state, task, node) && neighbours.conflict(task, node.id).is_none())
}

fn fits_on(state: &State, task: &Task, node: &model::Node) -> bool {
    let own = state.tasks_on(node.id).filter(|it| it.service == task.service && !it.status.state.is_terminal());
    rejection_reason(state, task, node.id, Some(&AvailableResources::new(state, node)), own.count(), &[]).is_none()
}

/// Returns the state as it will be when `tasks` have stopped.
fn with_stopped(state: &State, tasks: &[&Task]) -> State {
    let mut state = state.clone();
    for task in tasks.iter().filter(|task| !task.status.state.is_terminal()) {
        let mut stopped = Task::clone(task);
        stopped.status.state = TaskState::Shutdown;
        state.put_task(stopped);
    }
    state
}

/// Returns whether the node of `old` can run `task` once `old` has stopped, but not before.
fn fits_only_without(state: &State, task: &Task, old: &Task) -> bool {
    let Some(node) = old.node.and_then(|node| state.nodes.get(&node)) else { return false };
    if fits_on(state, task, node) || check_prerequisites(state, &state.volumes, task).is_err() {
        return false;
    }
    let service = state.services.get(&task.service);
    let affinity = service.and_then(|service| volume_affinity::required(state, &state.volumes, service, task));
    let is_too_close =
        affinity.is_none() && task.pinned_node.is_none() && Neighbours::of(state, task).is_too_close(old);

    !is_too_close
        && fits_on(&with_stopped(state, &[old]), task, node)
        && affinity.is_none_or(|affinity| affinity.nodes.contains(&node.id))
}

/// Returns the sort key for placing services. As in Swarm, global services come first, because their tasks cannot use
/// another node. The key avoids the random IDs, so that planning the same change twice picks the same nodes.
pub fn priority(service: &Service) -> (bool, &str) {
    (!service.spec.mode.is_global(), &service.spec.name)
}

/// Returns `tasks` grouped by spec, ordered by [`priority`] and then by slot.
fn pending<'a>(state: &State, tasks: impl Iterator<Item = &'a Task>) -> Vec<((ServiceId, u64), Vec<&'a Task>)> {
    let mut pending: BTreeMap<(ServiceId, u64), Vec<&Task>> = BTreeMap::new();
    for task in tasks {
        pending.entry((task.service, task.spec_version)).or_default().push(task);
    }

    pending.values_mut().for_each(|same_spec| same_spec.sort_by_key(|task| task.slot_key()));
    let mut pending: Vec<_> = pending.into_iter().collect();
    pending.sort_by_cached_key(|((service, _), _)| {
        let service = state.services.get(service)?;
        // Among services that exclude each other, one that could spread over all nodes goes last.
        let reach = state
            .is_kept_apart(service)
            .then_some((service.spec.placement.constraints.is_empty(), service.spec.mode.slots()));

        // A task that can run anywhere must not take the room of one whose data is on a returning node.
        let (is_replicated, name) = priority(service);
        Some((is_replicated, state.volumes.of_service(name).next().is_none(), reach, name))
    });
    pending
}

/// Whether a node has conditions, its number of tasks, and its ID.
type OrderKey = ((bool, usize), NodeId);

/// Returns the position of a node among those without tasks of the service being scheduled.
fn order_key(state: &State, node: &model::Node) -> OrderKey {
    let resources = AvailableResources::new(state, node);
    ((resources.has_conditions, resources.tasks()), node.id)
}

fn node_order(state: &State) -> OrdSet<OrderKey> {
    state.nodes.values().map(|node| order_key(state, node)).collect()
}

/// The scheduler's view of all nodes: their available resources, load and images.
struct Nodes<'a> {
    state: &'a State,
    /// The nodes to which this pass has assigned tasks.
    resources: BTreeMap<NodeId, AvailableResources<'a>>,
    /// The nodes that have neither a task nor the image of the service being scheduled, in rank order. The set is
    /// reused for all services, so placing a task stays cheap in a large cluster.
    order: OrdSet<OrderKey>,
    images: ImageLocality,
    /// The volume records, including the slots that this pass has bound.
    volumes: Volumes,
    /// The tasks that this pass has assigned.
    placed: Vec<&'a Task>,
}

impl<'a> Nodes<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self::with_order(state, node_order(state))
    }

    fn with_order(state: &'a State, order: OrdSet<OrderKey>) -> Self {
        let resources = BTreeMap::new();
        let images = ImageLocality::default();
        Self { state, resources, order, images, volumes: state.volumes.clone(), placed: Vec::new() }
    }

    fn resources(&self, node: NodeId) -> Option<Cow<'_, AvailableResources<'a>>> {
        let state = self.state;
        match self.resources.get(&node) {
            Some(resources) => Some(Cow::Borrowed(resources)),
            None => Some(Cow::Owned(AvailableResources::new(state, state.nodes.get(&node)?))),
        }
    }

    fn has_conditions(&self, node: NodeId) -> bool {
        self.resources(node).is_some_and(|resources| resources.has_conditions)
    }

    /// Returns the node's entry in `order`.
    fn order_key(&self, node: NodeId) -> OrderKey {
        (self.resources(node).map(|it| (it.has_conditions, it.tasks())).unwrap_or_default(), node)
    }

    fn tasks(&self, node: NodeId) -> usize {
        self.resources(node).map_or(0, |resources| resources.tasks())
    }
}

/// Scheduling state for placing the tasks of one service in sequence.
struct ServiceScheduler<'a, 'b> {
    nodes: &'b mut Nodes<'a>,
    /// Number of the service's tasks on each node, including tasks that are shutting down.
    task_counts: BTreeMap<NodeId, usize>,
    /// Number of the service's tasks on each node that are meant to keep running.
    live_counts: BTreeMap<NodeId, usize>,
    /// The node of each slot's live task, which a new task for the slot will replace.
    slot_nodes: BTreeMap<SlotKey, NodeId>,
    /// The time at which a task of the service last failed on each node, as far as the task history shows.
    last_failures: BTreeMap<NodeId, Timestamp>,
    /// The nodes that have the service's image.
    image_nodes: BTreeSet<NodeId>,
    /// The nodes that have the image or a live task of the service, in rank order.
    order: BTreeSet<Rank>,
    /// Nodes that were unsuitable for a task. These nodes are skipped for other tasks with the same spec, because no
    /// resources are freed during a scheduling pass.
    rejected: BTreeSet<NodeId>,
    reasons: BTreeMap<String, usize>,
    preferences: &'a [Attribute],
    /// The candidates by placement preference, for first attempts (`false`) and for retries. Built on first use.
    trees: BTreeMap<bool, SpreadTree>,
    /// What the tasks of the revision `neighbours_version` stay away from, if any anti-affinity rule applies.
    neighbours: Option<Neighbours<'a>>,
    neighbours_version: Option<u64>,
    idle_neighbours: Vec<IdleNeighbour<'a>>,
    /// Why no node is left for a further replica of that revision.
    refusal: Option<String>,
    /// The nodes that the service is leaving to a pending task. They rank last.
    vacated: BTreeSet<NodeId>,
}

impl<'a, 'b> ServiceScheduler<'a, 'b> {
    pub(crate) fn new(nodes: &'b mut Nodes<'a>, service: ServiceId, image: &str) -> Self {
        let state = nodes.state;
        let mut task_counts = BTreeMap::<NodeId, usize>::new();
        let mut slot_nodes = BTreeMap::new();
        let mut live_counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut last_failures: BTreeMap<NodeId, Timestamp> = BTreeMap::new();
        for task in state.tasks_of(service) {
            let Some(node) = task.node else { continue };
            let has_crashed = !task.is_live() && task.status.restart_count() > 0;
            if has_crashed || matches!(task.status.state, TaskState::Failed | TaskState::Rejected) {
                let last = last_failures.entry(node).or_default();
                *last = task.status.at.max(*last);
            }

            if task.status.state.is_terminal() {
                continue;
            }

            *task_counts.entry(node).or_default() += 1;
            if task.is_live() {
                *live_counts.entry(node).or_default() += 1;
                slot_nodes.insert(task.slot_key(), node);
            }
        }

        let service = state.services.get(&service);
        let preferences = service.map_or(&[][..], |service| &service.spec.placement.preferences);
        let (order, rejected, reasons) = Default::default();
        let image_nodes = nodes.images.nodes_with_image(state, image);
        let special: BTreeSet<NodeId> = live_counts.keys().chain(&image_nodes).copied().collect();
        let mut group = Self {
            nodes,
            task_counts,
            live_counts,
            slot_nodes,
            last_failures,
            image_nodes,
            order,
            rejected,
            reasons,
            preferences,
            trees: BTreeMap::new(),
            neighbours: None,
            neighbours_version: None,
            idle_neighbours: Vec::new(),
            refusal: None,
            vacated: BTreeSet::new(),
        };

        for node in special.into_iter().filter(|node| state.nodes.contains_key(node)) {
            group.nodes.order.remove(&group.nodes.order_key(node));
            group.add_candidate(node);
        }
        group
    }

    /// Inserts a node into the shared or the per-service candidate order.
    fn add_candidate(&mut self, node: NodeId) {
        let rank = self.rank(node);
        if rank.service_tasks == 0 && !self.image_nodes.contains(&node) {
            self.nodes.order.insert(self.nodes.order_key(node));
        } else {
            self.order.insert(rank);
        }
        self.update_trees(rank, true);
    }

    fn rank(&self, node: NodeId) -> Rank {
        let service_tasks = self.live_counts.get(&node).copied().unwrap_or_default();
        let ((has_conditions, tasks), _) = self.nodes.order_key(node);
        Rank { has_conditions, service_tasks, load: tasks + usize::from(!self.image_nodes.contains(&node)), node }
    }

    fn rejection_reason(&self, task: &Task, node: NodeId) -> Option<String> {
        let own = self.task_counts.get(&node).copied().unwrap_or_default();
        rejection_reason(self.nodes.state, task, node, self.nodes.resources(node).as_deref(), own, &self.nodes.placed)
            .or_else(|| self.anti_affinity_conflict(task, node))
    }

    /// Assigns a task to a node, or returns the reason why no node is suitable.
    fn place(&mut self, task: &'a Task) -> Result<NodeId, String> {
        let node = self.find(task)?;
        self.assign(task, node);
        self.nodes.placed.push(task);
        Ok(node)
    }

    /// Explains why a task waits for the node `home`, which rejects it for `reason`.
    fn waiting_for_home(&self, task: &Task, home: NodeId, reason: &str) -> String {
        let state = self.nodes.state;
        let wait = state.nodes.get(&home).map(|node| task.describe_wait(state.services.get(&task.service), node));
        format!("its node is not suitable ({reason}); {}", wait.unwrap_or_default())
    }

    /// Finds the best node for a task, or returns the reason why no node is suitable.
    pub(crate) fn find(&mut self, task: &Task) -> Result<NodeId, String> {
        check_prerequisites(self.nodes.state, &self.nodes.volumes, task)?;
        self.load_neighbours(task);
        let service = self.nodes.state.services.get(&task.service);
        if let Some(found) = service.and_then(|service| self.find_near_volumes(service, task)) {
            return found;
        }

        if let Some(home) = self.nodes.state.home_of(task) {
            let Some(reason) = self.rejection_reason(task, home) else { return Ok(home) };
            return Err(self.waiting_for_home(task, home, &reason));
        }

        let found = match (task.pinned_node, self.preferences) {
            (Some(node), _) => match self.rejection_reason(task, node) {
                Some(reason) => return Err(format!("the task's node is not suitable: {reason}")),
                None => Some(node),
            },
            (None, _) if self.neighbours.is_some() => return self.find_apart(task),
            (None, []) if task.failed_attempts == 0 => {
                // The task being replaced will stop, so its node counts as having one task fewer.
                let current = self.slot_nodes.get(&task.slot_key()).copied();
                let current = current
                    .filter(|current| self.rejection_reason(task, *current).is_none())
                    .map(|current| self.rank(current));
                self.first_suitable(task)
                    .into_iter()
                    .chain(current)
                    .min_by_key(|rank| self.rank_after_replacement(task, *rank))
                    .map(|rank| rank.node)
            }
            (None, _) => self.best_of_all(task),
        };
        found.ok_or_else(|| explain(&self.reasons))
    }

    /// Finds the best node among those that the task's volumes allow. Returns `None` if the volumes do not matter.
    fn find_near_volumes(&self, service: &Service, task: &Task) -> Option<Result<NodeId, String>> {
        let Nodes { state, volumes, .. } = &*self.nodes;
        let home = state.home_of(task);
        let Some(affinity) = volume_affinity::required(state, volumes, service, task) else {
            // The data on the slot's own node outweighs any preference.
            let preferred = volume_affinity::preferred(state, volumes, service, task).filter(|_| home.is_none())?;
            return self.best_of(task, preferred).map(Ok);
        };
        if affinity.nodes.len() > 1 && home.is_some_and(|home| affinity.nodes.contains(&home)) {
            return None;
        }

        Some(self.best_of(task, affinity.nodes.iter().copied()).ok_or_else(|| {
            let reasons = affinity.nodes.iter().filter_map(|node| self.rejection_reason(task, *node));
            let reasons = Vec::from_iter(reasons.collect::<BTreeSet<_>>()).join("; ");
            let reasons = if reasons.is_empty() { reasons } else { format!(" ({reasons})") };
            format!("{}{reasons}; {}", affinity.location, affinity.remedy)
        }))
    }

    /// Returns the suitable candidate that best spreads the service according to its placement preferences. For
    /// example, with a rack label as the preference, picks a node in the rack with the fewest tasks of the service.
    fn best_of(&self, task: &Task, candidates: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
        let branches = self.branch_counts(self.preferences);
        let current = self.slot_nodes.get(&task.slot_key()).copied();
        candidates.into_iter().filter(|node| self.rejection_reason(task, *node).is_none()).min_by_key(|node| {
            let loads = self.branch_loads(*node, current, self.preferences, &branches);
            // A retry tries the nodes without a failure first, and then the node that failed longest ago.
            let failure = self.last_failures.get(node).filter(|_| task.failed_attempts > 0);
            let rank = self.rank_after_replacement(task, self.rank(*node));
            // A replica that is down because it has failed elsewhere may come back.
            let is_vacated = self.vacated.contains(node) && (task.failed_attempts == 0 || current.is_some());
            let blocked = self.blocked_idle_services(*node);
            (is_vacated, failure, blocked, self.nodes.has_conditions(*node), self.penalty(task, *node), loads, rank)
        })
    }

    /// Returns the rank that a node will have once the task that `task` replaces has stopped.
    fn rank_after_replacement(&self, task: &Task, rank: Rank) -> Rank {
        match self.slot_nodes.get(&task.slot_key()) == Some(&rank.node) {
            true => {
                Rank { service_tasks: rank.service_tasks.saturating_sub(1), load: rank.load.saturating_sub(1), ..rank }
            }
            false => rank,
        }
    }

    /// Returns the best-ranked suitable node. Unsuitable nodes ranked before it are not checked again.
    fn first_suitable(&mut self, task: &Task) -> Option<Rank> {
        loop {
            let others = self.nodes.order.get_min().map(|(_, node)| self.rank(*node));
            let rank = others.into_iter().chain(self.order.first().copied()).min()?;
            match self.rejection_reason(task, rank.node) {
                None => return Some(rank),
                Some(reason) => self.reject(rank, reason),
            }
        }
    }

    fn reject(&mut self, rank: Rank, reason: String) {
        self.remove_candidate(rank);
        self.rejected.insert(rank.node);
        *self.reasons.entry(reason).or_default() += 1;
    }

    /// Removes a node from the candidate orders.
    fn remove_candidate(&mut self, rank: Rank) {
        self.nodes.order.remove(&self.nodes.order_key(rank.node));
        self.order.remove(&rank);
        self.update_trees(rank, false);
    }

    fn assign(&mut self, task: &'a Task, node: NodeId) {
        self.remove_candidate(self.rank(node));
        if let Some(neighbours) = &mut self.neighbours {
            neighbours.add(task, node);
        }

        *self.task_counts.entry(node).or_default() += 1;
        *self.live_counts.entry(node).or_default() += 1;
        let state = self.nodes.state;
        if let Some(known) = state.nodes.get(&node) {
            self.nodes.resources.entry(node).or_insert_with(|| AvailableResources::new(state, known)).reserve(task);
            self.idle_neighbours.iter_mut().for_each(|idle| idle.exclude(known));
        }

        if let (Some(service), Some(node)) = (state.services.get(&task.service), state.nodes.get(&node)) {
            for wanted in SlotVolume::of_task(service, task) {
                self.nodes.volumes.bind(&wanted, node);
            }
        }
        self.add_candidate(node);
    }

    /// Makes the rejected nodes candidates again.
    fn reset_rejected(&mut self) {
        self.reasons.clear();
        std::mem::take(&mut self.rejected).into_iter().for_each(|node| self.add_candidate(node));
    }

    /// Moves all nodes back into the shared candidate order, ready for the next service.
    pub(crate) fn finish(mut self) {
        self.trees.clear();
        self.reset_rejected();
        let theirs = self.order.iter().map(|rank| self.nodes.order_key(rank.node));
        let theirs: Vec<_> = theirs.collect();
        self.nodes.order.extend(theirs);
    }

    /// Counts the service's live tasks in each branch of the placement preference tree. A branch is a prefix of a
    /// node's preference values, such as `[zone]` or `[zone, rack]`.
    fn branch_counts(&self, preferences: &[Attribute]) -> BTreeMap<Vec<String>, usize> {
        let mut branches: BTreeMap<Vec<String>, usize> = BTreeMap::new();
        if preferences.is_empty() {
            return branches;
        }
        for (node, own) in self.live_counts.iter().filter(|(node, _)| self.nodes.state.nodes.contains_key(*node)) {
            let path = self.path(*node, preferences);
            for level in 1..=path.len() {
                *branches.entry(path[..level].to_vec()).or_default() += own;
            }
        }
        branches
    }

    fn path(&self, node: NodeId, preferences: &[Attribute]) -> Vec<String> {
        let node = self.nodes.state.nodes.get(&node);
        preferences.iter().map(|attribute| node.map_or_else(String::new, |n| attribute.value(n).into_owned())).collect()
    }

    /// Returns the service's task count in the node's branch at each preference level, excluding the task being
    /// replaced.
    fn branch_loads(
        &self,
        node: NodeId,
        current: Option<NodeId>,
        preferences: &[Attribute],
        branches: &BTreeMap<Vec<String>, usize>,
    ) -> Vec<usize> {
        let path = self.path(node, preferences);
        let replaced_path = current.map(|current| self.path(current, preferences)).unwrap_or_default();
        let load = |level: usize| {
            let count = branches.get(&path[..level]).copied().unwrap_or_default();
            count.saturating_sub(usize::from(replaced_path.get(..level) == Some(&path[..level])))
        };
        (1..=path.len()).map(load).collect()
    }
}

/// Fails with the reason if the task's networks or volumes keep it off every node.
fn check_prerequisites(state: &State, volumes: &Volumes, task: &Task) -> Result<(), String> {
    if let Some(reason) = state.rebuild_obstacle(task) {
        return Err(reason);
    }

    if let Some(network) = unallocated_network(state, task) {
        return Err(match exhausted_pools(state) {
            None if state.nodes.is_empty() => explain(&BTreeMap::new()),
            None => format!("network {network} has no subnet yet"),
            Some(pools) => format!(
                "network {network} has no subnet because the cluster's address pools are exhausted ({pools}): remove unused networks or specify a subnet"
            ),
        });
    }

    let service = state.services.get(&task.service);
    // A node would create an empty volume for the task.
    if let Some(reason) = service.and_then(|service| state.preview_hold(service)) {
        return Err(reason);
    }

    // The constraints of such a revision are gone too. Only the run of a scheduled job outlives its revision.
    if task.run.is_none() && service.is_some_and(|service| !service.may_run_revision(task.spec_version)) {
        return Err("its revision has been replaced".into());
    }

    if let Some(network) = service.and_then(|service| network_missing_vip(state, service)) {
        return Err(format!(
            "network {} has no address left for the service: use a larger subnet or set `endpoint_mode: dnsrr` on the service",
            network.spec.name
        ));
    }

    let wanted = service.into_iter().flat_map(|service| SlotVolume::of_task(service, task));
    match wanted.filter_map(|it| volumes.bound(&it)).find_map(|volume| state.blocking_move(task, volume.node)) {
        Some(moving) => Err(format!("volume {} is being moved: see `orca volume ls --cluster`", moving.names())),
        None => Ok(()),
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
mod condition_tests;
#[cfg(test)]
mod tests;
