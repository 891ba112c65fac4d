//! Explains the state of a node: when and by whom it was changed, which tasks moved away, and what reserves its
//! resources.

use std::fmt::Write;

use api::types::Note;
use model::{Availability, Node, NodeState, Task, Timestamp};

use crate::clock;
use crate::node::{TWINS, twin};
use crate::output::human;

/// The number of tasks to list when a resource is nearly exhausted, largest reservation first.
const LARGEST: usize = 3;

/// Explains the state of a node from its current and former tasks and the audit log.
pub fn explain(node: &Node, nodes: &[Node], tasks: &[Task], journal: &[Note]) -> String {
    let ago = |at: Timestamp| human::ago(at, clock::now());
    let id = node.id.to_string();
    let changed = |key: &str, value: &str| {
        let is_meant = |note: &&Note| note.id == id && note.attributes.get(key).is_some_and(|found| found == value);
        journal.iter().rev().find(is_meant)
    };
    let name = &node.description.hostname;
    let mut text = match node.state {
        NodeState::Ready => format!("Node {name} ({}) is ready.\n", node.spec.role),
        NodeState::Unknown => format!("Node {name} ({}) has not sent a heartbeat yet.\n", node.spec.role),
        NodeState::Down => {
            let since = changed("state.new", "down").map_or(node.meta.updated_at, |note| Timestamp(note.at));
            let role = node.spec.role;
            format!("Node {name} ({role}) is down: it stopped sending heartbeats and was marked down {}.\n", ago(since))
        }
    };
    if let Some((other, at)) = twin(nodes, node) {
        let _ = writeln!(text, "Node {} also advertises the address {at}: {TWINS}.", other.description.hostname);
    }
    let what = match node.spec.availability {
        Availability::Active => None,
        Availability::Pause => Some("accepts no new tasks: it was paused"),
        Availability::Drain => Some("accepts no tasks: it was drained"),
    };
    if let Some(what) = what {
        let who = changed("availability.new", node.spec.availability.word());
        let who = who.map(|note| format!(" by {} {}", note.by, ago(Timestamp(note.at)))).unwrap_or_default();
        let _ = writeln!(text, "The node {what}{who}.");
    }
    let own: Vec<&Task> = tasks.iter().filter(|task| task.node == Some(node.id)).collect();
    for task in &own {
        let Some(next) = successor(task, tasks) else { continue };
        let place = nodes.iter().find(|node| Some(node.id) == next.node);
        let place = place.map_or("(not scheduled yet)", |node| node.description.hostname.as_str());
        let _ = writeln!(text, "- {} moved to {place} {}", short(task), ago(next.meta.created_at));
    }
    let stay: Vec<&Task> = own.into_iter().filter(|task| task.is_live() && !task.status.state.is_terminal()).collect();
    if node.state == NodeState::Down {
        for task in &stay {
            let _ = writeln!(text, "- {} is pinned to this node and waits for it to return", short(task));
        }
    }
    text.push_str(&fill(node, &stay));
    text
}

/// Returns the task that replaced `task` on another node.
fn successor<'a>(task: &Task, tasks: &'a [Task]) -> Option<&'a Task> {
    let is_next = |other: &&Task| {
        other.service == task.service
            && other.place() == task.place()
            && other.meta.created_at > task.meta.created_at
            && other.is_live()
            && other.spec_version == task.spec_version
    };
    tasks.iter().find(is_next).filter(|next| next.node != task.node && !task.is_live())
}

/// Returns the name of a task without its ID suffix.
fn short(task: &Task) -> &str {
    task.name.strip_suffix(&format!(".{}", task.id)).unwrap_or(&task.name)
}

/// Describes the reserved resources of a node. If at least 90% of a resource is reserved, also lists the tasks that
/// reserve the most.
fn fill(node: &Node, tasks: &[&Task]) -> String {
    let reserved = |task: &Task| task.spec.container.resources.reservations.clone();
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
    let mut name = |what: &str, amount: &dyn Fn(&Task) -> u64, words: &dyn Fn(u64) -> String| {
        let mut largest: Vec<&&Task> = tasks.iter().filter(|task| amount(task) > 0).collect();
        largest.sort_by_key(|task| std::cmp::Reverse(amount(task)));
        let largest = largest.into_iter().take(LARGEST);
        let largest: Vec<String> = largest.map(|task| format!("{} {}", short(task), words(amount(task)))).collect();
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
    use crate::why::tests::{node, task};
    use model::TaskState;

    #[test]
    fn it_says_who_what_and_where_to() {
        let (mut gone, other) = (node(1, "host1"), node(2, "host2"));
        (gone.state, gone.spec.availability) = (NodeState::Down, Availability::Drain);
        let note = |key: &str, value: &str, by: &str| Note {
            at: clock::now().0,
            id: gone.id.to_string(),
            by: by.into(),
            attributes: [(key.to_owned(), value.to_owned())].into(),
            ..Note::default()
        };
        let journal = [note("availability.new", "drain", "ann@host2"), note("state.new", "down", "")];
        let mut before = task(1, 1, Some(gone.id));
        (before.desired, before.status.state) = (TaskState::Shutdown, TaskState::Orphaned);
        let mut after = task(2, 1, Some(other.id));
        after.meta.created_at = Timestamp(before.meta.created_at.0 + 1);
        std::sync::Arc::make_mut(&mut after.spec).container.resources.reservations.memory = 950;
        let tasks = [before, after];
        let nodes = [gone.clone(), other.clone()];
        let text = explain(&gone, &nodes, &tasks, &journal);
        for expected in
            ["host1 (worker) is down:", "drained by ann@host2", "- web.1 moved to host2", "0 tasks on this node"]
        {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        let text = explain(&other, &nodes, &tasks, &journal);
        assert!(text.contains("memory is reserved: web.1 950B.") && !text.contains("also advertises"), "{text}");
    }

    #[test]
    fn it_names_a_node_that_says_that_it_is_at_the_same_place() {
        let nodes = [1, 2].map(|number| {
            let mut node = node(number, &format!("host{number}"));
            let key = model::MeshKey::new([number as u8; 32]);
            let end = model::MeshEnd { key, address: [192, 0, 2, 1].into(), port: 2378, images: None, mtu: None };
            (node.key, node.description.mesh) = (vec![1], Some(end));
            node
        });
        let text = explain(&nodes[0], &nodes, &[], &[]);
        assert!(text.contains("host2 also advertises the address 192.0.2.1:2378: if one of the nodes"), "{text}");
    }
}
