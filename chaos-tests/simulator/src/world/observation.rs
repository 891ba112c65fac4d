//! The occurrences after which the invariants are checked.

use manager::state::{Entry, Event, State};
use model::{ContainerId, TaskId};

use crate::event::Author;

/// An occurrence after which the invariants are checked. `node` is an index into the nodes of the world.
#[derive(Debug, Clone, Copy)]
pub enum Observation<'a> {
    /// A log entry has changed the state.
    Entry {
        /// The state before the entry was applied.
        before: &'a State,
        /// The state on which the proposal was based, which may be older than `before`.
        base_state: &'a State,
        entry: &'a Entry,
        author: Author,
        /// The objects that the entry changed.
        touched: &'a [Event],
    },
    /// An event was handled on this node.
    Node(usize),
    /// The leader has brought this node's assignments up to date.
    Dispatched(usize),
    /// A manager has notified this node that it was removed from the cluster.
    RemovalReported(usize),
    /// A node has learned that this task must stop.
    StopRequested(TaskId),
    /// The state has been replaced with a backup.
    Restored,
    /// A container has been created.
    Created { node: usize, container: ContainerId },
    /// A container's process has started.
    Started { node: usize, container: ContainerId },
    /// An agent has noticed a new process of a service that publishes a port.
    PortPublished { node: usize, container: ContainerId },
    /// A container's process has exited.
    Exited { node: usize, container: ContainerId, code: i32 },
    /// A health check has passed.
    HealthCheckPassed { node: usize, container: ContainerId },
    /// The leader has found nothing to do in the current state.
    LeaderIdle,
    /// The cluster has converged.
    Converged,
}
