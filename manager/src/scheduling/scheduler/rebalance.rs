//! Rebalancing: finds the tasks that the scheduler would now place on a less loaded node.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use model::{NodeId, Service, ServiceId, Task, TaskId};

use super::{Nodes, Rank, ServiceScheduler};
use crate::state::State;

/// A proposed move of a task to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Move {
    pub task: TaskId,
    /// The task's current node.
    pub from: NodeId,
    /// The node that the task would move to.
    pub to: NodeId,
    /// Number of tasks of the same service on the source and the target node.
    pub service_tasks: (usize, usize),
    /// Number of tasks of all services on the source and the target node.
    pub tasks: (usize, usize),
}

/// Returns the next task move that spreads a service more evenly, if any. Picks the first movable task on the node with
/// the most tasks of the service.
pub fn next_move(state: &State, service: &Service) -> Option<Move> {
    let mut nodes = Nodes::new(state);
    let mut group = ServiceScheduler::new(&mut nodes, service.id, &service.spec.container.image);
    let runs = |task: &&Task| task.is_live() && !task.status.state.is_terminal() && !task.intent.stopped;
    let mut tasks = Vec::from_iter(state.tasks_of(service.id).filter(runs));
    tasks.sort_by_cached_key(|task| Reverse(task.node.and_then(|node| group.live_counts.get(&node).copied())));
    let branches = group.branch_counts(group.preferences);
    tasks.into_iter().find_map(|task| group.find_better_node(task, &branches))
}

/// Returns all moves needed to rebalance `services`, in order.
pub fn plan_moves(state: &State, services: &[ServiceId]) -> Vec<Move> {
    let mut draft = state.clone();
    let mut moves = Vec::new();
    for service in services.iter().filter_map(|id| state.services.get(id)) {
        // Each move improves the spread, so the task count bounds the number of moves.
        for _ in state.tasks_of(service.id) {
            let Some(found) = next_move(&draft, service) else { break };
            let Some(task) = draft.tasks.get(&found.task).cloned() else { break };
            draft.put_task(Task { node: Some(found.to), ..Task::clone(&task) });
            moves.push(found);
        }
    }
    moves
}

impl ServiceScheduler<'_, '_> {
    /// Returns a move for the task if another node ranks better than its current one.
    fn find_better_node(&mut self, task: &Task, branches: &BTreeMap<Vec<String>, usize>) -> Option<Move> {
        let from = task.node?;
        let to = self
            .find(task)
            .ok()
            .filter(|to| !self.nodes.has_conditions(*to) && self.blocked_idle_services(*to) == 0)?;
        // The load on a node, not counting this task.
        let load = |node: NodeId| {
            let Rank { service_tasks, load, .. } = self.rank_after_replacement(task, self.rank(node));
            let branch_loads = self.branch_loads(node, Some(from), self.preferences, branches);
            (self.penalty(task, node), branch_loads, service_tasks, load)
        };
        let service_tasks = |node: NodeId| self.live_counts.get(&node).copied().unwrap_or_default();
        let tasks = (self.nodes.tasks(from), self.nodes.tasks(to));

        (load(to) < load(from)).then(|| Move {
            task: task.id,
            from,
            to,
            service_tasks: (service_tasks(from), service_tasks(to)),
            tasks,
        })
    }
}

#[cfg(test)]
mod tests {
    use model::ServiceSpec;

    use super::*;
    use crate::state::Command;
    use crate::test_fixture::{TestCluster, description, node, replicas, rolling, stack};

    fn spread(world: &TestCluster) -> Vec<usize> {
        world.state.nodes.keys().map(|node| world.state.tasks_on(*node).filter(|task| task.is_live()).count()).collect()
    }

    /// Returns a cluster where `web` has six tasks on two nodes and a third node has just joined.
    fn crowded() -> TestCluster {
        let mut world = TestCluster::new(2);
        world.up(stack([ServiceSpec { mode: replicas(6), ..rolling("web", |_| ()) }])).unwrap();
        world.finish();
        world.apply([Command::RegisterNode { node: node(3), description: description() }]);
        world
    }

    #[test]
    fn plan_spreads_tasks_without_changing_state() {
        let world = crowded();
        let moves = plan_moves(&world.state, &[world.service("web").id]);
        assert_eq!(moves.iter().map(|found| found.to).collect::<Vec<_>>(), [node(3); 2]);
        assert_ne!(moves[0].from, moves[1].from);
        assert_eq!(spread(&world), [3, 3, 0]);
    }

    #[test]
    fn tasks_move_one_at_a_time_until_balanced() {
        let mut world = crowded();
        let service = world.service("web").clone();
        world.finish();
        assert_eq!(spread(&world), [3, 3, 0], "no rebalance was requested");
        world.apply([Command::SetRebalance { service: service.id, on: true, expected_version: service.meta.version }]);
        world.reconcile();
        assert_eq!(world.live("web").len(), 7, "the replacement starts before the old task stops");
        world.finish();
        assert_eq!(spread(&world), [2, 2, 2]);
        assert!(!world.service("web").rebalances);
        assert_eq!(next_move(&world.state, world.service("web")), None);
    }

    #[test]
    fn auto_rebalance_spreads_tasks_when_node_joins() {
        let mut world = crowded();
        let spec = model::ClusterSpec { rebalance: true, ..world.state.cluster.as_ref().unwrap().spec.clone() };
        world.apply([Command::UpdateCluster { spec }]);
        world.finish();
        assert_eq!(spread(&world), [3, 3, 0]);
        world.apply([Command::RegisterNode { node: node(4), description: description() }]);
        world.finish();
        let mut counts = spread(&world);
        counts.sort_unstable();
        assert_eq!(counts, [1, 1, 2, 2]);
    }

    #[test]
    fn single_replica_services_are_rebalanced_too() {
        let mut world = TestCluster::new(1);
        world.up(stack(["a", "b", "c"].map(|key| rolling(key, |_| ())))).unwrap();
        world.finish();
        world.apply([Command::RegisterNode { node: node(2), description: description() }]);
        let services = ["a", "b", "c"].map(|key| world.service(key).id);
        assert_eq!(plan_moves(&world.state, &services).len(), 1);
    }
}
