//! The row of a node in lists. Pure.

use explain::node_health::{NodeHealth, active_tasks};
use model::{Availability, Node, NodeRole, NodeState};
use serde::Serialize;

use super::Health;
use crate::cluster::Snapshot;

/// A node in a list.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct NodeSummary {
    pub id: String,
    pub name: String,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Variants<_>"))]
    pub role: NodeRole,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Variants<_>"))]
    pub state: NodeState,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Variants<_>"))]
    pub availability: Availability,
    #[cfg_attr(test, ts(type = "'leader' | 'reachable' | 'unreachable' | null"))]
    pub manager: Option<&'static str>,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    pub health: Health,
    /// The most urgent fact, such as `down`, the name of a condition, `draining` or `ready`.
    pub status: &'static str,
    /// `paused`, `draining` or `drained`, unless the node accepts tasks.
    pub restriction: Option<&'static str>,
    pub conditions: Vec<Condition>,
    pub address: String,
    pub version: String,
    /// Whether the dashboard is connected to this node.
    pub local: bool,
    /// The number of tasks that are starting, running or stopping.
    pub tasks: usize,
    pub cpu: Reserved,
    pub memory: Reserved,
}

/// An active condition of a node.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Condition {
    pub name: &'static str,
    pub message: &'static str,
}

/// How much of a resource the tasks reserve, in CPUs or in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Reserved {
    pub reserved: f64,
    pub total: f64,
}

impl std::iter::Sum for Reserved {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |a, b| Self { reserved: a.reserved + b.reserved, total: a.total + b.total })
    }
}

impl NodeSummary {
    /// Describes `node`, and adds up the reservations of its tasks.
    pub fn new(snapshot: &Snapshot, node: &Node) -> Self {
        let conditions = snapshot.conditions(node);
        let is_unreachable = snapshot.unreachable.contains(&node.id);
        let NodeHealth { health, status, restriction } = NodeHealth::new(snapshot, node);

        let tasks = active_tasks(snapshot, node);
        let reservations = tasks.iter().filter_map(|task| task.reservations());
        let (nano_cpus, memory) =
            reservations.fold((0.0, 0.0), |sum, it| (sum.0 + it.nano_cpus as f64, sum.1 + it.memory as f64));

        Self {
            id: node.id.to_string(),
            name: node.name(),
            role: snapshot.role_of(node),
            state: node.shown_state(),
            availability: node.spec.availability,
            manager: node.manager.as_ref().map(|_| match is_unreachable {
                _ if snapshot.current_leader() == Some(node.id) => "leader",
                true => "unreachable",
                false => "reachable",
            }),
            health,
            status,
            restriction,
            conditions: conditions.active().map(|it| Condition { name: it.name, message: it.message }).collect(),
            address: node.address.clone(),
            version: node.description.engine_version.clone(),
            local: snapshot.local_node == Some(node.id),
            tasks: tasks.len(),
            cpu: Reserved { reserved: nano_cpus / 1e9, total: node.description.nano_cpus as f64 / 1e9 },
            memory: Reserved { reserved: memory, total: node.description.memory as f64 },
        }
    }
}
