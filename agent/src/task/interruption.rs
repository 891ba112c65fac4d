//! Ends a run because the node shuts down. Its exit code then says nothing about the program.

/// The progress of interrupting a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interruption {
    None,
    /// The run continues, because the next daemon would take its exit for the program's own.
    Unsaved,
    /// The run is being stopped. If the daemon is killed, the next one finishes the stop.
    Saved,
    /// The run has exited, which has made the task fail. This daemon starts no other run, and does not save this.
    FailedTask,
}

impl Interruption {
    /// Restores an interruption that the previous daemon saved.
    pub fn resume(interrupted: bool) -> Self {
        if interrupted { Self::Saved } else { Self::None }
    }

    /// Returns whether a shutdown of the node ends the current run, now or once that is saved.
    pub fn is_pending(self) -> bool {
        matches!(self, Self::Unsaved | Self::Saved)
    }

    pub fn begin(&mut self) {
        if !self.is_pending() {
            *self = Self::Unsaved;
        }
    }

    pub fn on_saved(&mut self) {
        if *self == Self::Unsaved {
            *self = Self::Saved;
        }
    }
}
