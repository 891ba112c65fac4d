//! Finds the best node for a task with placement preferences, or for a retry, without comparing all nodes.
//!
//! The nodes are the leaves of a tree with one level per preference, such as zone and rack. Each branch keeps the best
//! candidate of each of its children, so a change of one node updates only the path from that node to the root.

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, Task, Timestamp};

use super::{Rank, ServiceScheduler};

/// The sort key of a node, as in [`ServiceScheduler::best_of`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    last_failure: Option<Timestamp>,
    has_conditions: bool,
    /// The service's task count in each branch on the way down to the node.
    loads: Vec<usize>,
    rank: Rank,
}

#[derive(Default)]
struct Branch {
    parent: Option<usize>,
    tasks: usize,
    candidates: BTreeSet<Candidate>,
}

impl Branch {
    /// Returns the branch's entry among the candidates of its parent.
    fn best(&self) -> Option<Candidate> {
        let mut best = self.candidates.first()?.clone();
        best.loads.insert(0, self.tasks);
        Some(best)
    }
}

struct Leaf {
    branch: usize,
    last_failure: Option<Timestamp>,
    tasks: usize,
    candidate: Option<Candidate>,
}

/// The candidates for the tasks of one service.
pub(super) struct SpreadTree {
    /// The first branch is the root.
    branches: Vec<Branch>,
    leaves: BTreeMap<NodeId, Leaf>,
}

impl SpreadTree {
    fn new(group: &ServiceScheduler<'_, '_>, is_retry: bool) -> Self {
        let mut tree = Self { branches: vec![Branch::default()], leaves: BTreeMap::new() };
        let mut children = BTreeMap::new();
        for &node in group.nodes.state.nodes.keys() {
            let branch = group.path(node, group.preferences).into_iter().fold(0, |parent, value| {
                *children.entry((parent, value)).or_insert_with(|| {
                    tree.branches.push(Branch { parent: Some(parent), ..Branch::default() });
                    tree.branches.len() - 1
                })
            });
            let last_failure = group.last_failures.get(&node).copied().filter(|_| is_retry);
            tree.leaves.insert(node, Leaf { branch, last_failure, tasks: 0, candidate: None });
            tree.set(group.rank(node), !group.rejected.contains(&node));
        }
        tree
    }

    /// Records the rank of a node. Its tasks count towards its branches even if it is not a candidate.
    fn set(&mut self, rank: Rank, is_candidate: bool) {
        let Some(leaf) = self.leaves.get_mut(&rank.node) else { return };
        let last_failure = leaf.last_failure;
        let has_conditions = rank.has_conditions;
        let mut new = is_candidate.then_some(Candidate { last_failure, has_conditions, loads: Vec::new(), rank });
        let mut old = std::mem::replace(&mut leaf.candidate, new.clone());
        let old_tasks = std::mem::replace(&mut leaf.tasks, rank.service_tasks);
        let mut next = Some(leaf.branch);
        while let Some(index) = next {
            let branch = &mut self.branches[index];
            let old_best = branch.best();
            if let Some(old) = &old {
                branch.candidates.remove(old);
            }
            branch.candidates.extend(new);
            branch.tasks = branch.tasks + rank.service_tasks - old_tasks;
            (old, new, next) = (old_best, branch.best(), branch.parent);
        }
    }

    fn best(&self) -> Option<NodeId> {
        Some(self.branches.first()?.candidates.first()?.rank.node)
    }
}

impl ServiceScheduler<'_, '_> {
    pub(super) fn update_trees(&mut self, rank: Rank, is_candidate: bool) {
        self.trees.values_mut().for_each(|tree| tree.set(rank, is_candidate));
    }

    /// Returns what [`best_of`](Self::best_of) would for all nodes. If no node is suitable, records the reasons.
    pub(super) fn best_of_all(&mut self, task: &Task) -> Option<NodeId> {
        let is_retry = task.failed_attempts > 0;
        let tree = self.trees.remove(&is_retry).unwrap_or_else(|| SpreadTree::new(self, is_retry));
        self.trees.insert(is_retry, tree);
        loop {
            let node = self.best_candidate(task, is_retry)?;
            match self.rejection_reason(task, node) {
                None => return Some(node),
                Some(reason) => self.reject(self.rank(node), reason),
            }
        }
    }

    /// Returns the best candidate as if the task that `task` replaces had stopped.
    fn best_candidate(&mut self, task: &Task, is_retry: bool) -> Option<NodeId> {
        let Some(&current) = self.slot_nodes.get(&task.slot_key()) else { return self.trees.get(&is_retry)?.best() };
        let rank = self.rank(current);
        let is_candidate = !self.rejected.contains(&current);
        self.update_trees(self.rank_after_replacement(task, rank), is_candidate);
        let best = self.trees.get(&is_retry).and_then(SpreadTree::best);
        self.update_trees(rank, is_candidate);
        best
    }
}

#[cfg(test)]
mod tests {
    use model::{NodeDescription, ServiceSpec};

    use super::*;
    use crate::scheduling::scheduler::Nodes;
    use crate::state::Command;
    use crate::test_fixture::{TestCluster, description, node, replicas, rolling, stack};

    #[test]
    fn tree_picks_the_same_nodes_as_comparing_all() {
        for levels in [&[][..], &["zone"], &["zone", "rack"], &["rack", "missing", "zone"]] {
            let mut world = TestCluster::new(0);
            for id in 1..=23 {
                let labels = [("zone", id * id % 5), ("rack", id % 4)].map(|(key, it)| (key.into(), it.to_string()));
                let mut description = NodeDescription { labels: labels.into(), ..description() };
                description.conditions.mesh_unreachable = id % 7 == 0;
                world.apply([Command::RegisterNode { node: node(id), description }]);
            }

            let mut web = ServiceSpec { mode: replicas(30), ..rolling("web", |_| ()) };
            web.placement.preferences =
                levels.iter().map(|it| format!("engine.labels.{it}").parse().unwrap()).collect();
            web.placement.max_replicas = 4;
            world.up(stack([web])).unwrap();
            world.reconcile();

            let first = world.tasks("web").remove(0);
            let tasks =
                Vec::from_iter((0..70).map(|i| Task { slot: i * 11 % 70, failed_attempts: i % 3, ..first.clone() }));
            let mut nodes = Nodes::new(&world.state);
            let mut group = ServiceScheduler::new(&mut nodes, first.service, "");
            group.last_failures = [(node(2), Timestamp(9)), (node(3), Timestamp(5))].into();

            for (index, task) in tasks.iter().enumerate() {
                let expected = group.best_of(task, world.state.nodes.keys().copied());
                assert_eq!(expected.is_some(), 30 + index < 23 * 4);
                assert_eq!(group.best_of_all(task), expected, "{levels:?}, task {index}");
                expected.into_iter().for_each(|node| group.assign(task, node));
            }
        }
    }
}
