//! The configuration and status of rolling updates.

mod availability;
mod canary;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{ErrorText, Timestamp, string_enum};
pub use canary::*;

/// The settings of a rolling update or rollback.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateConfig {
    /// The number of tasks to update simultaneously. 0 updates all of them together.
    pub parallelism: u32,
    /// How long to wait after a new task is running before the next task is replaced.
    pub delay: Duration,
    /// The action to take when failures exceed `max_failure_ratio`.
    pub failure_action: FailureAction,
    /// How long the new tasks are monitored for failure after the last of them starts running.
    pub monitor: Duration,
    /// The tolerated fraction of failed tasks, in millionths.
    pub max_failure_ratio: u32,
    /// Whether the old task stops before the new one starts, or after.
    pub order: UpdateOrder,
    /// How long an update may make no progress before it has failed, and how long a drain waits for a replacement.
    pub progress_deadline: Duration,
    /// Whether the update waits for a new task whose containers restart, instead of counting it as failed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tolerate_restarts: bool,
    /// If set, a new version must pass as a canary before it replaces any task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<crate::CanaryConfig>,
}

impl Default for UpdateConfig {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: FailureAction::Pause,
            monitor: Duration::from_secs(5),
            max_failure_ratio: 0,
            order: UpdateOrder::Auto,
            progress_deadline: Duration::from_secs(600),
            tolerate_restarts: false,
            canary: None,
        }
    }
}

/// The action to take when an update fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailureAction {
    /// Pause the update and leave the remaining tasks unchanged.
    #[default]
    Pause,
    /// Continue the update.
    Continue,
    /// Roll back, even if the new version has written to exclusive storage.
    Rollback,
    /// A stack file has chosen none. A failed release is rolled back, except on storage that it may have changed. Any
    /// other update pauses.
    Auto,
}

/// The order in which an update stops the old task and starts the new one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpdateOrder {
    /// No order was chosen, so [`crate::ServiceSpec::default_order`] applies.
    #[default]
    Auto,
    /// Start the new task after the old one has stopped.
    StopFirst,
    /// Stop the old task once the new one can receive traffic.
    StartFirst,
}

string_enum!(
    FailureAction,
    "pause, continue or rollback",
    Pause = "pause",
    Continue = "continue",
    Rollback = "rollback",
    Auto = ""
);
string_enum!(UpdateOrder, "stop-first or start-first", Auto = "", StopFirst = "stop-first", StartFirst = "start-first");

/// The status of a rolling update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started_at: Timestamp,
    pub completed_at: Timestamp,
    /// A human-readable explanation of the state.
    pub message: ErrorText,
    /// What a running update waits for, or the failure that has paused it or caused its rollback.
    pub reason: Option<ErrorText>,
    /// The canary release with which the update began. A rollback of the canary keeps it as evidence.
    pub canary: Option<Box<crate::CanaryStatus>>,
}

impl UpdateStatus {
    /// Returns the status of an update or rollback that starts at `now`.
    pub fn started(state: UpdateState, now: Timestamp) -> Self {
        let message = if state == UpdateState::Updating { "update in progress" } else { "rollback in progress" };
        Self {
            state,
            started_at: now,
            completed_at: Timestamp::NEVER,
            message: message.into(),
            reason: None,
            canary: None,
        }
    }

    /// Sets the reason of a running update or rollback, and shows it in the message.
    pub fn with_reason(self, reason: ErrorText) -> Self {
        let what = if self.state.is_rollback() { "rollback" } else { "update" };
        Self { message: reason.quote(|reason| format!("{what} in progress: {reason}")), reason: Some(reason), ..self }
    }
}

/// The state of a rolling update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateState {
    /// The update is in progress.
    #[default]
    Updating,
    /// The update is paused because too many tasks failed. A user must intervene.
    Paused,
    /// All tasks use the new spec.
    Completed,
    /// A rollback is in progress.
    RollbackStarted,
    /// The rollback is paused because too many tasks failed.
    RollbackPaused,
    /// All tasks use the previous spec again.
    RollbackCompleted,
}

string_enum!(
    UpdateState,
    "an update state",
    Updating = "updating",
    Paused = "paused",
    Completed = "completed",
    RollbackStarted = "rollback_started",
    RollbackPaused = "rollback_paused",
    RollbackCompleted = "rollback_completed"
);

impl UpdateState {
    /// Returns whether an update or rollback is currently replacing tasks.
    pub fn is_in_progress(self) -> bool {
        matches!(self, Self::Updating | Self::RollbackStarted)
    }

    /// Returns whether the update or rollback is paused and needs user action.
    pub fn is_paused(self) -> bool {
        matches!(self, Self::Paused | Self::RollbackPaused)
    }

    /// Returns whether the update or rollback has completed.
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Completed | Self::RollbackCompleted)
    }

    /// Returns whether this is one of the rollback states.
    pub fn is_rollback(self) -> bool {
        matches!(self, Self::RollbackStarted | Self::RollbackPaused | Self::RollbackCompleted)
    }
}
