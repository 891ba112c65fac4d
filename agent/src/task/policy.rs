//! The restart, stop and health check settings from a container's spec.

use std::time::Duration;

use model::{ProbeKind, RestartCondition, RestartPolicy, signal};

use crate::health::Check;

/// Docker's initial delay before a restart. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A run that lasts at least this long resets the restart backoff, as in Docker.
pub(super) const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);
/// The same for a run that fails a probe, as in Kubernetes. Detecting the failure alone often takes half a minute.
pub(super) const PROBE_BACKOFF_RESET_AFTER: Duration = Duration::from_secs(600);

/// The number of hooks that a container has in each phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HookCounts {
    /// The number of hooks that run after the start.
    pub post_start: u32,
    /// The number of hooks that run before the stop signal. Draining the container's connections counts as one extra,
    /// final hook. It runs first if the whole group stops together.
    pub pre_stop: u32,
}

impl HookCounts {
    /// Counts the hooks in `spec`, plus the drain step if `drains` is set.
    pub fn from_spec(spec: &model::ContainerSpec, drains: bool) -> Self {
        let count = |hooks: &[model::Hook]| u32::try_from(hooks.len()).unwrap_or(u32::MAX);
        let pre_stop = count(&spec.pre_stop).saturating_add(drains.into());
        Self { post_start: count(&spec.post_start), pre_stop }
    }
}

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

    /// Returns whether a run that has failed a probe restarts in place. Only a swarm task needs a restart
    /// condition for that, but the limit always applies.
    pub(super) fn restarts_after_probe(&self, restarts: u64) -> bool {
        if self.restart.ends_unhealthy {
            return self.should_restart(true, restarts);
        }
        self.restart.max_attempts.is_none_or(|max| restarts < max)
    }

    /// Returns whether the container runs again after a shutdown, which uses up none of its attempts.
    pub(super) fn survives_shutdown(&self) -> bool {
        self.should_restart(true, 0)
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

    /// Returns whether a health check or a probe decides when the container gets traffic.
    pub(super) fn checks_readiness(&self) -> bool {
        self.health.is_some() || self.probes.iter().any(|it| it.kind != Some(ProbeKind::Liveness))
    }

    pub(super) fn has_startup_probe(&self) -> bool {
        self.probes.iter().any(|it| it.kind == Some(ProbeKind::Startup))
    }
}
