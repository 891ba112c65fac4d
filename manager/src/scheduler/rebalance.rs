//! Rebalancing: finds the tasks that the scheduler would now place on a less loaded node.

use std::cmp::Reverse;

use model::{NodeId, Service, ServiceId, Task, TaskId};

use super::{Group, Nodes, Rank};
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
    pub own: (usize, usize),
    /// Number of tasks of all services on the source and the target node.
    pub tasks: (usize, usize),
}

/// Returns the next move that improves a service's spread. It picks the first movable task on the node with the most
/// tasks of the service.
pub fn next(state: &State, service: &Service) -> Option<Move> {
    let mut nodes = Nodes::of(state);
    let mut group = Group::new(&mut nodes, service.id, &service.spec.container.image);
    let runs = |task: &&Task| task.is_live() && !task.status.state.is_terminal() && !task.intent.stopped;
    let moves = state.tasks_of(service.id).filter(runs).filter_map(|task| group.better(task));
    moves.min_by_key(|found| Reverse(found.own.0))
}

/// Returns all moves needed to rebalance `services`, in order.
pub fn all(state: &State, services: &[ServiceId]) -> Vec<Move> {
    let (mut draft, mut moves) = (state.clone(), Vec::new());
    for service in services.iter().filter_map(|id| state.services.get(id)) {
        // Each move improves the spread, so the task count bounds the number of moves.
        for _ in state.tasks_of(service.id) {
            let Some(found) = next(&draft, service) else { break };
            let Some(task) = draft.tasks.get(&found.task).cloned() else { break };
            draft.put_task(Task { node: Some(found.to), ..Task::clone(&task) });
            moves.push(found);
        }
    }
    moves
}

impl Group<'_, '_> {
    /// Returns a move for the task if another node ranks better than its current one.
    fn better(&mut self, task: &Task) -> Option<Move> {
        let from = task.node?;
        let to = self.find(task).ok()?;
        let branches = self.branches(self.preferences);
        // The load on a node, not counting this task.
        let load = |node: NodeId| {
            let Rank { own, load, .. } = self.left(task, self.rank(node));
            (self.load(node, Some(from), self.preferences, &branches), own, load)
        };
        let own = |node: NodeId| self.staying.get(&node).copied().unwrap_or_default();
        let tasks = (self.nodes.tasks(from), self.nodes.tasks(to));
        (load(to) < load(from)).then(|| Move { task: task.id, from, to, own: (own(from), own(to)), tasks })
    }
}

#[cfg(test)]
mod tests {
    use model::ServiceSpec;

    use super::*;
    use crate::state::Command;
    use crate::world::{World, description, node, replicas, rolling, stack};

    fn spread(world: &World) -> Vec<usize> {
        world.state.nodes.keys().map(|node| world.state.tasks_on(*node).filter(|task| task.is_live()).count()).collect()
    }

    /// Returns a cluster where `web` has six tasks on two nodes and a third node has just joined.
    fn crowded() -> World {
        let mut world = World::new(2);
        world.up(stack([ServiceSpec { mode: replicas(6), ..rolling("web", |_| ()) }])).unwrap();
        world.finish();
        world.take([Command::RegisterNode { node: node(3), description: description() }]);
        world
    }

    #[test]
    fn a_plan_spreads_tasks_and_changes_nothing() {
        let world = crowded();
        let moves = all(&world.state, &[world.service("web").id]);
        assert_eq!(moves.iter().map(|found| found.to).collect::<Vec<_>>(), [node(3); 2]);
        assert_ne!(moves[0].from, moves[1].from);
        assert_eq!(spread(&world), [3, 3, 0]);
    }

    #[test]
    fn tasks_move_one_by_one_until_none_would_be_better_off() {
        let mut world = crowded();
        let service = world.service("web").clone();
        world.finish();
        assert_eq!(spread(&world), [3, 3, 0], "no rebalance was requested");
        world.take([Command::SetRebalance { service: service.id, on: true, seen: service.meta.version }]);
        world.settle();
        assert_eq!(world.live("web").len(), 7, "the replacement starts before the old task stops");
        world.finish();
        assert_eq!(spread(&world), [2, 2, 2]);
        assert!(!world.service("web").rebalances);
        assert_eq!(next(&world.state, world.service("web")), None);
    }

    #[test]
    fn a_cluster_may_be_set_to_spread_tasks_when_a_node_joins() {
        let mut world = crowded();
        let spec = model::ClusterSpec { rebalance: true, ..world.state.cluster.as_ref().unwrap().spec };
        world.take([Command::UpdateCluster { spec }]);
        world.finish();
        assert_eq!(spread(&world), [3, 3, 0]);
        world.take([Command::RegisterNode { node: node(4), description: description() }]);
        world.finish();
        let mut counts = spread(&world);
        counts.sort_unstable();
        assert_eq!(counts, [1, 1, 2, 2]);
    }

    #[test]
    fn services_that_run_once_share_nodes_too() {
        let mut world = World::new(1);
        world.up(stack(["a", "b", "c"].map(|key| rolling(key, |_| ())))).unwrap();
        world.finish();
        world.take([Command::RegisterNode { node: node(2), description: description() }]);
        let services = ["a", "b", "c"].map(|key| world.service(key).id);
        assert_eq!(all(&world.state, &services).len(), 1);
    }
}
