//! Explains the state of a node: when and by whom the node was changed, which tasks moved to other nodes, and which
//! tasks reserve its resources.

use std::collections::BTreeSet;

use api::types::AuditEvent;
use docker_types::convert::human;
use model::{Availability, Node, NodeState, Task, TaskState, Timestamp};

use super::{Explainer, Explanation};
use crate::conflicts::{DUPLICATE_ADDRESS_HINT, find_duplicate_address};
use crate::node_health::{active_tasks, is_draining};
use crate::protection::lost;

/// The number of tasks to list when a resource is nearly exhausted, largest reservation first.
const TOP_TASKS: usize = 3;

impl Explainer<'_> {
    /// Explains the state of a node from its current and former tasks and the audit log.
    pub fn node(&self, node: &Node) -> Explanation {
        let active = active_tasks(self.state, node);
        let remaining = Vec::from_iter(active.iter().filter_map(|task| Some((task.id, self.remaining(node, task)?))));

        // Several former tasks of a slot have the same successor, which has not taken over while one of them runs.
        let mut listed = BTreeSet::from_iter(active.iter().filter_map(|task| Some(self.successor(task)?.id)));
        // A task that had stopped before its node went down has moved for another reason.
        let is_lost = node.state == NodeState::Down && node.spec.availability != Availability::Drain;
        let has_stopped = |task: &Task| task.status.state.is_terminal() && task.status.state != TaskState::Orphaned;
        let moved = self.state.tasks_on(node.id).filter(|task| !is_lost || !has_stopped(task)).filter_map(|task| {
            let next = self.successor(task).filter(|next| listed.insert(next.id))?;
            let text = match self.state.node_of(next) {
                Some(to) => format!("{} moved to {} {}", short_name(task), to.name(), self.ago(next.meta.created_at)),
                None => format!("{} is waiting for a node", short_name(task)),
            };
            Some((next.id, text))
        });

        let mut all = remaining.into_iter().chain(moved);
        let items = all.by_ref().take(self.limit).collect();
        let omitted = all.count();
        let mut lines = self.describe_node(node);
        if node.state == NodeState::Down {
            lines.extend(lost::describe_node(self.state, node, self.now));
            lines.push(format!("If the server is gone for good, run `orca node retire {}`.", node.name()));
        }
        Explanation { lines, items, omitted, notes: describe_reservations(node, &active) }
    }

    /// Explains why an active task has not left `node` yet. Returns `None` if it need not.
    fn remaining(&self, node: &Node, task: &Task) -> Option<String> {
        let is_evicted = node.spec.availability == Availability::Drain && !task.is_compose_container();
        let destination = || self.state.node_of(self.successor(task)?);

        let what = match self.state.waiting(task.id) {
            _ if !task.is_live() => match destination() {
                Some(to) => format!("is still stopping, and is moving to {}", to.name()),
                None => "is still stopping".to_owned(),
            },
            _ if node.state != NodeState::Down && !is_evicted => return None,
            Some(reason) => format!("has not moved yet: {reason}"),
            None if node.state == NodeState::Down => "is pinned to this node and waits for it to return".to_owned(),
            None => "runs until its replacement is ready, or until it completes".to_owned(),
        };
        Some(format!("{} {what}", short_name(task)))
    }

    fn describe_node(&self, node: &Node) -> Vec<String> {
        let state = match node.state {
            NodeState::Ready if node.has_failed_assignments() => "is connected, but not ready".into(),
            NodeState::Ready => "is ready".into(),
            NodeState::Unknown => "has not sent a heartbeat yet".into(),
            NodeState::Down => {
                let event = self.last_change(node, "state.new", "down");
                let since = event.map_or(node.meta.updated_at, |event| Timestamp(event.at));
                format!("is down: it stopped sending heartbeats and was marked down {}", self.ago(since))
            }
        };

        let mut lines = vec![format!("Node {} ({}) {state}.", node.name(), node.spec.role)];
        for (name, message) in node.describe_conditions(self.state.nodes()) {
            lines.push(format!("The node has the condition {name}: {message}."));
        }

        for driver in node.missing_volume_plugins() {
            lines.push(format!(
                "Volume driver {driver} does not respond. Start it, and Orca restarts containers that lost a mount."
            ));
        }

        if node.has_failed_disk() {
            lines.push("The node gets no new tasks until its disk works again.".into());
        } else if node.has_failed_assignments() {
            lines.push("The node gets no new tasks until it has applied its assignments.".into());
        } else if node.is_stopping() || node.description.conditions.safe_mode {
            lines.push("The node gets no new tasks until its daemon starts again.".into());
        } else if node.is_impaired(self.state.nodes()) {
            lines.push("New tasks go to other nodes where possible.".into());
        }

        if let Some((other, at)) = find_duplicate_address(self.state.nodes(), node) {
            lines.push(format!("Node {} also advertises the address {at}: {DUPLICATE_ADDRESS_HINT}.", other.name()));
        }

        let what = match node.spec.availability {
            Availability::Active => return lines,
            Availability::Pause => "accepts no new tasks: it was paused",
            Availability::Drain if is_draining(self.state, node) => {
                "is draining, and still runs tasks: the drain was started"
            }
            Availability::Drain => "accepts no tasks: it was drained",
        };

        let event = self.last_change(node, "availability.new", node.spec.availability.as_str());
        let changed_by = event.map(|event| format!(" by {} {}", event.actor, self.ago(Timestamp(event.at))));
        lines.push(format!("The node {what}{}.", changed_by.unwrap_or_default()));
        lines
    }

    /// Returns the node's latest audit event whose attribute `key` is `value`.
    fn last_change(&self, node: &Node, key: &str, value: &str) -> Option<&AuditEvent> {
        let id = node.id.to_string();
        self.state.events().rfind(|event| event.id == id && event.attributes.get(key).is_some_and(|it| it == value))
    }

    /// Returns the task that replaced `task` on another node, unless it has been replaced too.
    fn successor(&self, task: &Task) -> Option<&Task> {
        let mut later = self.state.tasks_in_slot(task).filter(|other| other.meta.created_at > task.meta.created_at);
        let next = later.find(|other| other.is_live() || other.node != task.node && other.status.has_run())?;
        let has_moved = next.node != task.node && next.spec_version == task.spec_version;
        (has_moved && next.is_live() && !task.is_live()).then_some(next)
    }
}

/// Returns the name of a task without its ID suffix.
fn short_name(task: &Task) -> &str {
    task.name.strip_suffix(&format!(".{}", task.id)).unwrap_or(&task.name)
}

/// Describes the reserved resources of a node. If at least 90% of a resource is reserved, also lists the tasks that
/// reserve the most.
fn describe_reservations(node: &Node, tasks: &[&Task]) -> Vec<String> {
    let reserved = |task: &Task| task.reservations().unwrap_or_default();
    let cpus = |task: &Task| reserved(task).nano_cpus;
    let memory = |task: &Task| reserved(task).memory;
    let all_cpus = node.description.nano_cpus;
    let all_memory = node.description.memory;
    let sum = |amount: &dyn Fn(&Task) -> u64| tasks.iter().map(|task| amount(task)).fold(0, u64::saturating_add);
    let used_cpus = sum(&cpus);
    let used_memory = sum(&memory);
    let in_cpus = |nano: u64| format!("{:.2}", nano as f64 / 1e9);
    let subject = if tasks.len() == 1 { "task on this node reserves" } else { "tasks on this node reserve" };
    let mut lines = vec![format!(
        "{} {subject} {} of {} CPUs and {} of {} of memory.",
        tasks.len(),
        in_cpus(used_cpus),
        in_cpus(all_cpus),
        human::binary_size(used_memory),
        human::binary_size(all_memory),
    )];

    let is_full = |used: u64, all: u64| all > 0 && used.saturating_mul(10) >= all.saturating_mul(9);
    let mut name = |what: &str, amount: &dyn Fn(&Task) -> u64, format_amount: &dyn Fn(u64) -> String| {
        let mut largest: Vec<&&Task> = tasks.iter().filter(|task| amount(task) > 0).collect();
        largest.sort_by_key(|task| std::cmp::Reverse(amount(task)));
        let largest = largest.into_iter().take(TOP_TASKS);
        let largest: Vec<String> =
            largest.map(|task| format!("{} {}", short_name(task), format_amount(amount(task)))).collect();
        lines.push(format!("At least 90% of the node's {what} is reserved: {}.", largest.join(", ")));
    };
    if is_full(used_cpus, all_cpus) {
        name("CPU", &cpus, &in_cpus);
    }
    if is_full(used_memory, all_memory) {
        name("memory", &memory, &human::binary_size);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{Objects, node, task};

    #[test]
    fn explains_down_drained_and_full_nodes() {
        let mut gone = node(1, "host1");
        let other = node(2, "host2");
        (gone.state, gone.spec.availability) = (NodeState::Down, Availability::Drain);
        let event = |key: &str, value: &str, by: &str| AuditEvent {
            at: 5,
            id: gone.id.to_string(),
            actor: by.into(),
            attributes: [(key.to_owned(), value.to_owned())].into(),
            ..AuditEvent::default()
        };

        let audit_log = vec![event("availability.new", "drain", "ann@host2"), event("state.new", "down", "")];
        let mut before = task(1, 1, Some(gone.id));
        (before.desired, before.status.state) = (TaskState::Shutdown, TaskState::Orphaned);
        let mut after = task(2, 1, Some(other.id));
        after.meta.created_at = Timestamp(before.meta.created_at.0 + 1);
        std::sync::Arc::make_mut(&mut after.spec).container.resources.reservations.memory = 950;

        let tasks = vec![before, after];
        let nodes = vec![gone.clone(), other.clone()];
        let state = Objects { nodes, tasks, audit_log, ..Objects::default() }.into_state();
        let explain = |node| Explainer::new(&state, Timestamp(10)).node(node).to_string();
        let text = explain(&gone);

        for expected in
            ["host1 (worker) is down:", "drained by ann@host2", "- web.1 moved to host2", "0 tasks on this node"]
        {
            assert!(text.contains(expected), "{expected}: {text}");
        }

        let text = explain(&other);
        assert!(text.contains("memory is reserved: web.1 950B."), "{text}");
        assert!(!text.contains("also advertises"), "{text}");
    }

    #[test]
    fn stopping_task_has_not_moved_even_if_an_earlier_one_has_ended() {
        let mut drained = node(1, "host1");
        drained.spec.availability = Availability::Drain;
        let other = node(2, "host2");

        let mut ended = Task { desired: TaskState::Shutdown, ..task(1, 1, Some(drained.id)) };
        ended.status.state = TaskState::Failed;
        let stopping = Task { desired: TaskState::Shutdown, ..task(2, 1, Some(drained.id)) };
        let mut next = task(3, 1, Some(other.id));
        next.meta.created_at = Timestamp(2);

        let tasks = vec![ended, stopping, next];
        let state = Objects { nodes: vec![drained.clone(), other], tasks, ..Objects::default() }.into_state();
        let text = Explainer::new(&state, Timestamp(10)).node(&drained).to_string();

        assert!(text.contains("The node is draining"), "{text}");
        assert!(text.contains("- web.1 is still stopping, and is moving to host2\n1 task on this node"), "{text}");
        assert!(!text.contains("moved to"), "{text}");
    }

    #[test]
    fn lost_node_lists_only_the_moves_that_its_loss_has_caused() {
        let lost = Node { state: NodeState::Down, ..node(1, "host1") };
        let nodes = vec![lost.clone(), node(2, "host2"), node(3, "host3")];
        let on = |number: u8, slot, host: u128, state| {
            let mut task = task(number.into(), slot, Some(model::NodeId::from_random(host)));
            task.meta.created_at = Timestamp(number.into());
            task.desired = if state == TaskState::Running { state } else { TaskState::Shutdown };
            task.status.state = state;
            task.status.container = Some(crate::test_fixture::started_container());
            task
        };

        let tasks = vec![
            on(1, 1, 1, TaskState::Shutdown),
            on(2, 1, 2, TaskState::Running),
            on(3, 2, 1, TaskState::Orphaned),
            on(4, 2, 2, TaskState::Shutdown),
            on(5, 2, 3, TaskState::Running),
            on(6, 3, 1, TaskState::Orphaned),
            on(7, 3, 2, TaskState::Running),
        ];
        let state = Objects { nodes, tasks, ..Objects::default() }.into_state();
        let items = Explainer::new(&state, Timestamp(10)).node(&lost).items;

        assert_eq!(items.len(), 1, "{items:?}");
        assert!(items[0].1.starts_with("web.3 moved to host2"), "{items:?}");
    }

    #[test]
    fn reports_node_with_duplicate_address() {
        let nodes = [1, 2].map(|number| {
            let mut node = node(number, &format!("host{number}"));
            let key = model::MeshKey::new([number as u8; 32]);
            let end = model::WireGuardEndpoint {
                key,
                address: [192, 0, 2, 1].into(),
                port: 2378,
                images: None,
                mtu: None,
                stale_since: None,
                terminates_tls: false,
            };

            (node.key, node.description.mesh) = (vec![1], Some(end));
            node
        });

        let state = Objects { nodes: nodes.to_vec(), ..Objects::default() }.into_state();
        let text = Explainer::new(&state, Timestamp(10)).node(&nodes[0]).to_string();
        assert!(text.contains("host2 also advertises the address 192.0.2.1:2378: if one of the nodes"), "{text}");
    }

    #[test]
    fn broken_link_names_the_peer_unless_it_is_down_and_does_not_affect_scheduling() {
        let mut nodes = vec![node(1, "host1"), node(2, "host2")];
        nodes[0].description.conditions.peer_unreachable = true;
        nodes[0].description.unreachable_peers = [nodes[1].id].into();
        let described = nodes[0].describe_conditions(&nodes);
        assert!(described[0].1.ends_with("(no response from host2)"), "{described:?}");
        assert!(!nodes[0].is_impaired(&nodes));

        nodes[1].state = NodeState::Down;
        assert!(nodes[0].conditions(&nodes).is_empty());
    }
}
