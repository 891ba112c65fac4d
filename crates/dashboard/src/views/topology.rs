//! The `topology` view: every node with its tasks. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use docker_types::convert::human::natural_key;
use model::{Node, NodeId, Service, Task, TaskState};
use serde::Serialize;

use super::rows::{Health, NodeSummary, ServiceSummary, is_outdated, task_health};
use crate::cluster::Snapshot;

/// Nodes and services are sorted by name, and tasks by service and slot.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Topology {
    services: Vec<ServiceSummary>,
    nodes: Vec<TopologyNode>,
    /// The tasks that have no node yet.
    unassigned: Vec<TopologyTask>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TopologyNode {
    node: NodeSummary,
    tasks: Vec<TopologyTask>,
}

/// The ID, index of the service, name, health, state, and whether the task is outdated. Field names would double the
/// size of the view.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TopologyTask(
    String,
    usize,
    String,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))] Health,
    Cow<'static, str>,
    bool,
);

/// Builds the view.
pub fn topology(snapshot: &Snapshot) -> Topology {
    let mut services: Vec<&Service> = snapshot.services().collect();
    services.sort_by_cached_key(|&service| natural_key(&service.spec.name));
    let mut tasks: BTreeMap<Option<NodeId>, Vec<TopologyTask>> = BTreeMap::new();
    for (index, service) in services.iter().enumerate() {
        for task in snapshot.tasks_of(service.id).filter(|task| is_shown(task)) {
            let (health, state) = task_health(snapshot, task);
            let name = explain::short_name(service, task);
            let shown = TopologyTask(task.id.to_string(), index, name, health, state, is_outdated(service, task));
            tasks.entry(task.node).or_default().push(shown);
        }
    }

    let mut nodes: Vec<&Node> = snapshot.nodes().collect();
    nodes.sort_by_cached_key(|&node| natural_key(&node.description.hostname));
    let unassigned = tasks.remove(&None).unwrap_or_default();
    let with_tasks = |node: &Node| TopologyNode {
        node: NodeSummary::new(snapshot, node),
        tasks: tasks.remove(&Some(node.id)).unwrap_or_default(),
    };

    Topology {
        services: services.into_iter().map(|service| ServiceSummary::new(snapshot, service)).collect(),
        nodes: nodes.into_iter().map(with_tasks).collect(),
        unassigned,
    }
}

/// Returns whether a task occupies its node, waits for one, or has failed without being replaced.
fn is_shown(task: &Task) -> bool {
    match task.status.state {
        TaskState::Failed | TaskState::Rejected => task.is_live() && task.run.is_none(),
        state => !state.is_terminal() && (task.is_live() || task.node.is_some()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::test_fixture::{cluster, node, pending_task, running_task};

    #[test]
    fn groups_tasks_by_node_and_omits_the_history() {
        let mut snapshot = cluster();
        let mut ended = running_task(1, 3);
        let pending = pending_task(1, 4);
        (ended.desired, ended.status.state) = (TaskState::Shutdown, TaskState::Failed);
        snapshot.state.put_task(ended, None);
        snapshot.state.put_task(pending.clone(), Some("no node".into()));
        snapshot.state.put_node(node(10));
        let view = topology(&snapshot);
        let nodes: Vec<_> = view.nodes.iter().map(|it| (it.node.name.as_str(), it.tasks.len())).collect();
        assert_eq!(nodes, [("n1", 1), ("n2", 1), ("n3", 0), ("n10", 0)]);

        let name = format!("{}.4", view.services[0].name);
        assert_eq!(json!(view.unassigned), json!([[pending.id.to_string(), 0, name, "degraded", "pending", false]]));
    }
}
