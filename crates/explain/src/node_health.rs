//! The health of nodes, and the tasks that they still run. Pure.

use model::{Availability, Node, NodeState, Task};

use crate::health::Health;
use crate::snapshot::Snapshot;
use crate::state::ClusterState;

/// How a node is doing.
#[derive(Debug, Clone, Copy)]
pub struct NodeHealth {
    pub health: Health,
    /// The most urgent fact, such as `down`, the name of a condition, `draining` or `ready`.
    pub status: &'static str,
    /// `paused`, `draining` or `drained`, unless the node accepts tasks.
    pub restriction: Option<&'static str>,
}

impl NodeHealth {
    /// Judges `node`.
    pub fn new(snapshot: &Snapshot, node: &Node) -> Self {
        let restriction = match node.spec.availability {
            Availability::Active => None,
            Availability::Pause => Some((Health::Stopped, "paused")),
            Availability::Drain if is_draining(snapshot, node) => Some((Health::Starting, "draining")),
            Availability::Drain => Some((Health::Stopped, "drained")),
        };

        let condition = snapshot.conditions(node).active().next().map(|condition| condition.name);
        let (health, status) = match (node.state, condition) {
            (NodeState::Down, _) => (Health::Failing, "down"),
            _ if snapshot.unreachable.contains(&node.id) => (Health::Degraded, "unreachable"),
            (_, Some(name)) => (Health::Degraded, name),
            (NodeState::Unknown, None) => (Health::Starting, "unknown"),
            (NodeState::Ready, None) => restriction.unwrap_or((Health::Healthy, "ready")),
        };

        Self { health, status, restriction: restriction.map(|(_, word)| word) }
    }
}

/// Returns whether a task should stop, but its node has not reported its end yet.
pub fn is_stopping(state: &ClusterState, task: &Task) -> bool {
    let can_report = state.node_of(task).is_some_and(|node| node.state != NodeState::Down);
    !task.is_live() && !task.status.state.is_terminal() && can_report
}

/// Returns the tasks that are starting, running or stopping on `node`.
pub fn active_tasks<'a>(state: &'a ClusterState, node: &Node) -> Vec<&'a Task> {
    let is_active = |task: &&Task| task.is_live() && !task.status.state.is_terminal() || is_stopping(state, task);
    state.tasks_on(node.id).filter(is_active).collect()
}

/// Returns whether a drain has yet to end a task on `node`. It leaves the containers of Compose projects running.
pub fn is_draining(state: &ClusterState, node: &Node) -> bool {
    node.spec.availability == Availability::Drain
        && node.state != NodeState::Down
        && active_tasks(state, node).iter().any(|task| !task.is_compose_container())
}

#[cfg(test)]
mod tests {
    use model::TaskState;

    use super::*;
    use crate::test_fixture::{node, task};

    #[test]
    fn node_is_draining_until_its_last_task_has_ended() {
        let mut host = node(1, "n1");
        host.spec.availability = Availability::Drain;
        let mut snapshot = Snapshot::default();
        snapshot.state.put_node(host.clone());

        for (desired, state, expected) in [
            (TaskState::Running, TaskState::Running, "draining"),
            (TaskState::Shutdown, TaskState::Running, "draining"),
            (TaskState::Shutdown, TaskState::Shutdown, "drained"),
        ] {
            let mut last = Task { desired, ..task(1, 1, Some(host.id)) };
            last.status.state = state;
            snapshot.state.put_task(last, None);
            assert_eq!(NodeHealth::new(&snapshot, &host).status, expected, "{desired} {state}");
        }

        snapshot.state.put_task(Task { volumes_since: Some(1), ..task(2, 1, Some(host.id)) }, None);
        assert!(!is_draining(&snapshot, &host), "a project's container stays");
    }
}
