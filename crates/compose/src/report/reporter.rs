//! The interface through which workflows report their progress to the user.

use api::client::retry::ConnectionEvent;

use super::plan::DryRunStep;

/// Receives the progress and warnings of workflows.
///
/// Names and messages can come from images and nodes, so they are untrusted.
pub trait Reporter: Send + Sync {
    /// Reports a problem that does not stop the workflow.
    fn warn(&self, message: &str);

    /// Shows a line of text, regardless of the progress mode.
    fn message(&self, line: &str);

    /// Reports that a step has begun, such as kind `Volume` and status `Removing`.
    fn working(&self, kind: &str, name: &str, status: &str);

    /// Reports a completed step in Compose's wording, such as kind `Volume` and status `Removed`.
    fn done(&self, kind: &str, name: &str, status: &str);

    /// Reports a step that a dry run would have performed.
    fn dry_run_step(&self, step: &DryRunStep);

    /// Reports that the connection to the managers was lost or restored.
    fn connection(&self, event: ConnectionEvent);

    /// Opens a progress display for the steps of one operation. Dropping the returned value closes the display.
    fn display(&self) -> Box<dyn StepDisplay>;

    /// Makes a line of container output safe to include in an error message.
    fn sanitize(&self, line: &str) -> String;
}

/// Shows the steps of one operation.
pub trait StepDisplay: Send {
    /// Shows the latest step of a container in Compose's wording, such as `Starting`.
    fn step(&mut self, container: &str, text: &str, status: StepStatus);

    /// Stops updating earlier lines in place, because other output follows.
    fn stop_redrawing(&mut self);
}

/// The outcome of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepStatus {
    Working,
    Done,
    Failed,
}

/// Discards all reports.
pub(crate) struct Silent;

impl Reporter for Silent {
    fn warn(&self, _: &str) {}
    fn message(&self, _: &str) {}
    fn working(&self, _: &str, _: &str, _: &str) {}
    fn done(&self, _: &str, _: &str, _: &str) {}
    fn dry_run_step(&self, _: &DryRunStep) {}
    fn connection(&self, _: ConnectionEvent) {}

    fn display(&self) -> Box<dyn StepDisplay> {
        Box::new(Self)
    }

    fn sanitize(&self, line: &str) -> String {
        line.replace(char::is_control, " ")
    }
}

impl StepDisplay for Silent {
    fn step(&mut self, _: &str, _: &str, _: StepStatus) {}
    fn stop_redrawing(&mut self) {}
}
