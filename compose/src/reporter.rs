//! The interface through which workflows report their progress to the user.

use std::collections::BTreeMap;

use api::client::retry::ConnectionEvent;
use model::{Task, TaskId};

use crate::plan::{DryRunStep, Plan};

/// Receives the progress and warnings of workflows.
///
/// Names and messages can come from images and nodes, so they are untrusted.
pub trait Reporter: Send + Sync {
    /// Reports a problem that does not stop the workflow.
    fn warn(&self, message: &str);

    /// Reports a completed step in Compose's wording, such as kind `Volume` and status `Removed`.
    fn done(&self, kind: &str, name: &str, status: &str);

    /// Reports that the managers have accepted the changes in `plan`.
    fn submitted(&self, plan: &Plan);

    /// Reports a step that a dry run would have performed.
    fn dry_run_step(&self, step: &DryRunStep);

    /// Reports that the connection to the managers was lost or restored.
    fn connection(&self, event: ConnectionEvent);

    /// Opens a progress display for the tasks of one operation. Dropping the returned value closes the display.
    fn task_progress(&self) -> Box<dyn TaskProgress>;

    /// Makes a line of container output safe to include in an error message.
    fn sanitize(&self, line: &str) -> String;
}

/// Shows how the tasks of one operation change over time.
pub trait TaskProgress: Send {
    /// Shows the latest snapshot. `waiting` holds the reason why each waiting task has not started yet.
    fn update(&mut self, tasks: &[Task], waiting: &BTreeMap<TaskId, String>);
}
