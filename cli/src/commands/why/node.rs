//! Explains the state of a node: when and by whom the node was changed, which tasks moved to other nodes, and which
//! tasks reserve its resources.

use std::fmt::Write;

use api::types::AuditEvent;
use model::{Availability, Node, NodeState, Task, Timestamp};

use crate::clock;
use crate::commands::node::{DUPLICATE_ADDRESS_HINT, find_duplicate_address};
use crate::output::human;

/// The number of tasks to list when a resource is nearly exhausted, largest reservation first.
const TOP_TASKS: usize = 3;

/// Explains the state of a node from its current and former tasks and the audit log.
pub fn explain(node: &Node, nodes: &[Node], tasks: &[Task], audit_log: &[AuditEvent]) -> String {
    let ago = |at: Timestamp| human::ago(at, clock::now());
    let id = node.id.to_string();
    let changed = |key: &str, value: &str| {
        let matches =
            |event: &&AuditEvent| event.id == id && event.attributes.get(key).is_some_and(|found| found == value);
        audit_log.iter().rev().find(matches)
    };
    let name = &node.description.hostname;
    let mut text = match node.state {
        NodeState::Ready => format!("Node {name} ({}) is ready.\n", node.spec.role),
        NodeState::Unknown => format!("Node {name} ({}) has not sent a heartbeat yet.\n", node.spec.role),
        NodeState::Down => {
            let since = changed("state.new", "down").map_or(node.meta.updated_at, |event| Timestamp(event.at));
            let role = node.spec.role;
            format!("Node {name} ({role}) is down: it stopped sending heartbeats and was marked down {}.\n", ago(since))
        }
    };
    let conditions = node.conditions(nodes);
    for condition in conditions.active() {
        let _ = writeln!(text, "The node has the condition {}: {}.", condition.name, condition.message);
    }
    if !conditions.is_empty() {
        text.push_str("New tasks go to other nodes where possible.\n");
    }
    if let Some((other, at)) = find_duplicate_address(nodes, node) {
        let _ = writeln!(
            text,
            "Node {} also advertises the address {at}: {DUPLICATE_ADDRESS_HINT}.",
            other.description.hostname
        );
    }
    let what = match node.spec.availability {
        Availability::Active => None,
        Availability::Pause => Some("accepts no new tasks: it was paused"),
        Availability::Drain => Some("accepts no tasks: it was drained"),
    };
    if let Some(what) = what {
        let changed_by = changed("availability.new", node.spec.availability.as_str());
        let changed_by =
            changed_by.map(|event| format!(" by {} {}", event.actor, ago(Timestamp(event.at)))).unwrap_or_default();
        let _ = writeln!(text, "The node {what}{changed_by}.");
    }
    let node_tasks: Vec<&Task> = tasks.iter().filter(|task| task.node == Some(node.id)).collect();
    for task in &node_tasks {
        let Some(next) = successor(task, tasks) else { continue };
        let destination = nodes.iter().find(|node| Some(node.id) == next.node);
        let destination = destination.map_or("(not scheduled yet)", |node| node.description.hostname.as_str());
        let _ = writeln!(text, "- {} moved to {destination} {}", short_name(task), ago(next.meta.created_at));
    }
    let remaining: Vec<&Task> =
        node_tasks.into_iter().filter(|task| task.is_live() && !task.status.state.is_terminal()).collect();
    if node.state == NodeState::Down {
        for task in &remaining {
            let _ = writeln!(text, "- {} is pinned to this node and waits for it to return", short_name(task));
        }
    }
    text.push_str(&describe_reservations(node, &remaining));
    text
}

/// Returns the task that replaced `task` on another node.
fn successor<'a>(task: &Task, tasks: &'a [Task]) -> Option<&'a Task> {
    let is_next = |other: &&Task| {
        other.service == task.service
            && other.slot_key() == task.slot_key()
            && other.meta.created_at > task.meta.created_at
            && other.is_live()
            && other.spec_version == task.spec_version
    };
    tasks.iter().find(is_next).filter(|next| next.node != task.node && !task.is_live())
}

/// Returns the name of a task without its ID suffix.
fn short_name(task: &Task) -> &str {
    task.name.strip_suffix(&format!(".{}", task.id)).unwrap_or(&task.name)
}

/// Describes the reserved resources of a node. If at least 90% of a resource is reserved, also lists the tasks that
/// reserve the most.
fn describe_reservations(node: &Node, tasks: &[&Task]) -> String {
    let reserved = |task: &Task| task.reservations().cloned().unwrap_or_default();
    let cpus = |task: &Task| reserved(task).nano_cpus;
    let memory = |task: &Task| reserved(task).memory;
    let (all_cpus, all_memory) = (node.description.nano_cpus, node.description.memory);
    let (used_cpus, used_memory): (u64, u64) =
        (tasks.iter().map(|task| cpus(task)).sum(), tasks.iter().map(|task| memory(task)).sum());
    let in_cpus = |nano: u64| format!("{:.2}", nano as f64 / 1e9);
    let mut text = format!(
        "{} tasks on this node reserve {} of {} CPUs and {} of {} of memory.\n",
        tasks.len(),
        in_cpus(used_cpus),
        in_cpus(all_cpus),
        human::size(used_memory),
        human::size(all_memory),
    );
    let is_full = |used: u64, all: u64| all > 0 && used.saturating_mul(10) >= all.saturating_mul(9);
    let mut name = |what: &str, amount: &dyn Fn(&Task) -> u64, format_amount: &dyn Fn(u64) -> String| {
        let mut largest: Vec<&&Task> = tasks.iter().filter(|task| amount(task) > 0).collect();
        largest.sort_by_key(|task| std::cmp::Reverse(amount(task)));
        let largest = largest.into_iter().take(TOP_TASKS);
        let largest: Vec<String> =
            largest.map(|task| format!("{} {}", short_name(task), format_amount(amount(task)))).collect();
        let _ = writeln!(text, "At least 90% of the node's {what} is reserved: {}.", largest.join(", "));
    };
    if is_full(used_cpus, all_cpus) {
        name("CPU", &cpus, &in_cpus);
    }
    if is_full(used_memory, all_memory) {
        name("memory", &memory, &human::size);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::why::tests::{node, task};
    use model::TaskState;

    #[test]
    fn explains_down_drained_and_full_nodes() {
        let (mut gone, other) = (node(1, "host1"), node(2, "host2"));
        (gone.state, gone.spec.availability) = (NodeState::Down, Availability::Drain);
        let event = |key: &str, value: &str, by: &str| AuditEvent {
            at: clock::now().0,
            id: gone.id.to_string(),
            actor: by.into(),
            attributes: [(key.to_owned(), value.to_owned())].into(),
            ..AuditEvent::default()
        };
        let audit_log = [event("availability.new", "drain", "ann@host2"), event("state.new", "down", "")];
        let mut before = task(1, 1, Some(gone.id));
        (before.desired, before.status.state) = (TaskState::Shutdown, TaskState::Orphaned);
        let mut after = task(2, 1, Some(other.id));
        after.meta.created_at = Timestamp(before.meta.created_at.0 + 1);
        std::sync::Arc::make_mut(&mut after.spec).container.resources.reservations.memory = 950;
        let tasks = [before, after];
        let nodes = [gone.clone(), other.clone()];
        let text = explain(&gone, &nodes, &tasks, &audit_log);
        for expected in
            ["host1 (worker) is down:", "drained by ann@host2", "- web.1 moved to host2", "0 tasks on this node"]
        {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        let text = explain(&other, &nodes, &tasks, &audit_log);
        assert!(text.contains("memory is reserved: web.1 950B.") && !text.contains("also advertises"), "{text}");
    }

    #[test]
    fn reports_node_with_duplicate_address() {
        let nodes = [1, 2].map(|number| {
            let mut node = node(number, &format!("host{number}"));
            let key = model::MeshKey::new([number as u8; 32]);
            let end =
                model::WireGuardEndpoint { key, address: [192, 0, 2, 1].into(), port: 2378, images: None, mtu: None };
            (node.key, node.description.mesh) = (vec![1], Some(end));
            node
        });
        let text = explain(&nodes[0], &nodes, &[], &[]);
        assert!(text.contains("host2 also advertises the address 192.0.2.1:2378: if one of the nodes"), "{text}");
    }
}
