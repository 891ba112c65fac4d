//! The latest assignments of the swarm's managers and of the project manager. Pure.

use std::sync::Arc;

use model::{Assignments, NodeId};

use crate::worker::{is_of_project, with_projects};

/// The manager with which a session is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A manager of the swarm, or the only manager of a standalone node.
    Primary,
    /// The manager of the Compose projects of a swarm member.
    Projects,
}

/// Identifies an assignments message of one source. The default stands for no message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MessageId {
    /// The session number, counted from the agent's start.
    pub session: u64,
    /// The message's sequence number within the session.
    pub sequence: u64,
}

/// The assignments of one source.
#[derive(Debug, Clone)]
pub struct Part {
    /// The message that delivered the latest change.
    pub message: MessageId,
    pub assignments: Arc<Assignments>,
    /// Whether these are the assignments that the previous daemon stored. They may be outdated, and lack secrets.
    pub is_stored: bool,
}

impl Part {
    /// Wraps assignments that are current.
    pub fn new(message: MessageId, assignments: Arc<Assignments>) -> Self {
        Self { message, assignments, is_stored: false }
    }
}

/// The latest assignments received from the managers.
#[derive(Debug, Clone)]
pub struct ManagerUpdates {
    /// The node ID to which the primary assignments were sent.
    pub node: NodeId,
    pub primary: Part,
    pub projects: Part,
    /// Both parts combined.
    pub assignments: Arc<Assignments>,
}

impl ManagerUpdates {
    /// Wraps the assignments that the previous daemon stored.
    pub fn restored(node: NodeId, assignments: Assignments) -> Self {
        Self::from_one_source(node, Part { is_stored: true, ..Part::new(MessageId::default(), Arc::new(assignments)) })
    }

    /// Wraps assignments that include the projects, as those of a standalone node do.
    pub fn from_one_source(node: NodeId, primary: Part) -> Self {
        let projects = Part { message: MessageId::default(), ..primary.clone() };
        Self { node, assignments: primary.assignments.clone(), primary, projects }
    }

    /// Returns the assignments of `source`.
    pub fn part(&self, source: Source) -> &Part {
        match source {
            Source::Primary => &self.primary,
            Source::Projects => &self.projects,
        }
    }

    /// Replaces the assignments of `source`, which knows this node as `node`.
    pub fn set(&mut self, source: Source, node: NodeId, part: Part) {
        match source {
            Source::Primary => {
                self.node = node;
                self.primary = part;
            }
            Source::Projects => self.projects = part,
        }
        self.assignments = with_projects(&self.primary.assignments, &self.projects.assignments, self.node);
    }

    /// Returns whether `source` has routes that it has not confirmed since the daemon started.
    pub fn has_stored_routes(&self, source: Source) -> bool {
        let mut routed = self.assignments.endpoints.values().filter(|endpoint| !endpoint.routes.is_empty());
        self.part(source).is_stored && routed.any(|endpoint| is_of_project(endpoint) == (source == Source::Projects))
    }
}

/// The last messages that were passed to the network controller.
#[derive(Debug, Clone, Copy, Default)]
pub struct Submitted {
    pub primary: MessageId,
    pub projects: MessageId,
    /// The sequence number of the apply request that covers them.
    pub request: u64,
}

impl Submitted {
    /// Returns the last message of `source`.
    pub fn message(&self, source: Source) -> MessageId {
        match source {
            Source::Primary => self.primary,
            Source::Projects => self.projects,
        }
    }
}
