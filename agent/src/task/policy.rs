//! The restart, stop and health check settings from a container's spec.

use std::time::Duration;

use model::{RestartCondition, RestartPolicy};

use super::HookCounts;
use crate::health::Check;
use crate::signal;

/// Docker's initial delay before a restart. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A run that lasts at least this long resets the restart backoff, as in Docker.
pub(super) const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);
/// The same for a run that fails a probe, as in Kubernetes. Detecting the failure alone often takes half a minute.
pub(super) const PROBE_BACKOFF_RESET_AFTER: Duration = Duration::from_secs(600);

/// The settings that control how a container is restarted, stopped and health-checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// The restart policy from the spec.
    pub restart: RestartPolicy,
    /// The number of the stop signal.
    pub stop_signal: i32,
    /// The grace period between the stop signal and `SIGKILL`.
    pub grace: Duration,
    pub health: Option<Check>,
    /// The startup, readiness and liveness probes. If there are any, `health` is `None`.
    pub probes: Vec<Check>,
    /// The number of `post_start` and `pre_stop` hooks.
    pub hooks: HookCounts,
    /// Whether this is the main container of a group with [`model::TaskGroup::stops_together`].
    pub stops_together: bool,
    /// Whether to remove the container once it has stopped.
    pub auto_remove: bool,
    /// Whether the container is standalone (belongs to no task). A standalone container can be started again after it
    /// has finished.
    pub standalone: bool,
}

impl Policy {
    /// Returns whether to restart an exited container, given the number of `restarts` that count toward the maximum.
    pub fn should_restart(&self, failed: bool, restarts: u64) -> bool {
        let condition = match self.restart.condition {
            RestartCondition::No => false,
            RestartCondition::OnFailure => failed,
            RestartCondition::Always | RestartCondition::UnlessStopped => true,
        };
        condition && self.restart.max_attempts.is_none_or(|max| restarts < max)
    }

    /// Returns whether `signal` asks the container to terminate. Unlike in Docker, other signals, such as a `SIGHUP` to
    /// reload configuration, do not affect the restart policy.
    pub fn is_termination_signal(&self, signal: i32) -> bool {
        // With another stop signal, `SIGTERM` and `SIGINT` are ordinary signals, as in Docker.
        signal == signal::KILL
            || signal == self.stop_signal
            || signal == signal::INT && self.stop_signal == signal::TERM
    }

    /// Returns whether a container stays stopped after a user's signal terminates it, as in Docker and Compose. False
    /// for a Swarm task, whose exit is then treated like any other crash.
    pub fn stops_on_user_signal(&self) -> bool {
        !self.restart.ends_unhealthy
    }

    /// Returns the delay before consecutive restart number `attempt`, counted from 1.
    pub fn delay(&self, attempt: u64) -> Duration {
        let doublings = u32::try_from(attempt.saturating_sub(1)).unwrap_or(u32::MAX).min(16);
        self.restart.delay.unwrap_or_else(|| (BACKOFF_MIN * (1 << doublings)).min(BACKOFF_MAX))
    }

    /// Returns the time window within which restarts count toward `max_attempts`, as in Swarm. `None` means that all
    /// restarts count until a user starts the container again, as in Docker.
    pub fn window(&self) -> Option<Duration> {
        self.restart.max_attempts.and(self.restart.window).filter(|window| !window.is_zero())
    }
}
