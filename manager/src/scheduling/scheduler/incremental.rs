//! Carries the scheduler's work over from one state to the next.

use std::collections::BTreeSet;

use imbl::OrdSet;
use model::Task;

use super::{Nodes, OrderKey, node_order, order_key, schedule_on};
use crate::state::{Command, State};

/// Assigns tasks like [`schedule`](super::schedule), but does not examine all nodes in every pass. The states may come
/// in any order, so it does not matter whether an earlier result was committed.
#[derive(Debug, Clone, Default)]
pub struct Scheduler {
    /// The state of the previous pass.
    state: State,
    /// The order of the nodes in `state`, if a pass has needed it since the nodes last changed.
    order: Option<OrdSet<OrderKey>>,
    /// Whether `state` has pending tasks, of which none can be placed.
    is_stuck: bool,
}

impl Scheduler {
    /// Returns the commands that assign the pending tasks of `state`.
    pub fn assign(&mut self, state: &State) -> Vec<Command> {
        self.advance(state);
        if self.is_stuck || state.unassigned_tasks().next().is_none() {
            return Vec::new();
        }
        let order = self.order.get_or_insert_with(|| node_order(state)).clone();
        let commands = schedule_on(Nodes::with_order(state, order), state.schedulable_tasks()).commands;
        self.is_stuck = commands.is_empty();
        commands
    }

    fn advance(&mut self, state: &State) {
        let before = std::mem::replace(&mut self.state, state.clone());
        self.is_stuck = self.is_stuck && !may_unblock(&before, state);
        // The conditions of a node depend on the other nodes.
        self.order.take_if(|_| !before.nodes.ptr_eq(&state.nodes));
        let Some(order) = &mut self.order else { return };
        let changes = before.tasks.changes(&state.tasks).filter(|(old, new)| affects_placement(*old, *new));
        let nodes = BTreeSet::from_iter(changes.flat_map(|(old, new)| [old, new]).filter_map(|task| task?.node));
        for node in nodes.iter().filter_map(|id| state.nodes.get(id)) {
            order.remove(&order_key(&before, node));
            order.insert(order_key(state, node));
        }
    }
}

/// Returns whether a task may fit on a node in `after` even though none did in `before`.
pub fn may_unblock(before: &State, after: &State) -> bool {
    !before.nodes.ptr_eq(&after.nodes)
        || !before.services.ptr_eq(&after.services)
        || !before.networks.ptr_eq(&after.networks)
        || before.previews != after.previews
        || before.backups.rebuild.as_ref().map(|it| it.awaited_nodes)
            != after.backups.rebuild.as_ref().map(|it| it.awaited_nodes)
        || (&before.cluster, &before.volumes, &before.moves) != (&after.cluster, &after.volumes, &after.moves)
        || before
            .tasks
            .changes(&after.tasks)
            .any(|(old, new)| affects_placement(old, new) || has_lan_address(after, old) != has_lan_address(after, new))
}

/// Returns whether a task has reported its address on a LAN, which shows that its node's other addresses are idle.
fn has_lan_address(state: &State, task: Option<&Task>) -> bool {
    let mut attachments = task.iter().flat_map(|task| &task.status.container).flat_map(|it| &it.attachments);
    attachments.any(|on| {
        !on.addresses.is_empty() && state.networks.get(&on.network).is_some_and(|network| network.spec.bypasses_host())
    })
}

/// Returns `false` for the progress of an assigned task, which is most of all changes.
fn affects_placement(old: Option<&Task>, new: Option<&Task>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return true };
    let key = |task: &Task| (task.service, task.node, task.status.state.is_terminal());
    new.node.is_none() || key(old) != key(new) || old.spec != new.spec
}

#[cfg(test)]
mod tests {
    use model::{Health, ServiceSpec, TaskState};

    use super::*;
    use crate::test_fixture::{TestCluster, replicas, rolling, stack};

    #[test]
    fn unschedulable_task_is_retried_only_when_a_node_may_have_room() {
        let mut world = TestCluster::new(2);
        let mut scheduler = Scheduler::default();
        let mut web = ServiceSpec { mode: replicas(3), ..rolling("web", |_| ()) };
        web.placement.max_replicas = 1;
        world.up(stack([web])).unwrap();
        world.reconcile();

        // The first start also changes the service.
        world.run(&world.tasks("web")[1], Health::None);
        assert_eq!(scheduler.assign(&world.state), []);
        let placed = world.tasks("web").remove(0);
        world.run(&placed, Health::None);
        scheduler.advance(&world.state);
        assert!(scheduler.is_stuck);

        world.exit(&placed, TaskState::Failed, 1);
        scheduler.advance(&world.state);
        assert_eq!(scheduler.order, Some(node_order(&world.state)));
        assert_eq!(scheduler.assign(&world.state).len(), 1);
    }
}
