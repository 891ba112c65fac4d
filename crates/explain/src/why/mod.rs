//! Explains why a service, task, node or container is in its current state.

pub mod container;
mod node;
pub mod routes;
mod scheduling;
mod service;
mod task;

use std::collections::BTreeMap;
use std::fmt;

use model::{TaskId, Timestamp};

use crate::state::ClusterState;

/// Writes explanations for one state of the cluster.
pub struct Explainer<'a> {
    state: &'a ClusterState,
    now: Timestamp,
    /// Descriptions of the image pulls that tasks are waiting for.
    pub pulls: BTreeMap<TaskId, String>,
    /// The maximum number of items in an explanation.
    pub limit: usize,
}

impl<'a> Explainer<'a> {
    /// Creates an explainer that knows of no image pulls and omits no items.
    pub fn new(state: &'a ClusterState, now: Timestamp) -> Self {
        Self { state, now, pulls: BTreeMap::new(), limit: usize::MAX }
    }

    fn ago(&self, at: Timestamp) -> String {
        crate::text::ago(at, self.now)
    }
}

/// The explanation of a service or node. It displays as the output of `orca why`.
#[derive(Debug, Default)]
pub struct Explanation {
    /// Sentences about the object as a whole.
    pub lines: Vec<String>,
    /// Sentences about its tasks.
    pub items: Vec<(TaskId, String)>,
    /// The number of items beyond [`Explainer::limit`].
    pub omitted: usize,
    /// Background that follows the items.
    pub notes: Vec<String>,
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        self.items.iter().try_for_each(|(_, item)| writeln!(f, "- {item}"))?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}
