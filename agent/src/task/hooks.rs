//! Lifecycle hooks: commands that run in a container after it starts and before its stop signal.
//!
//! Hooks run sequentially. If the daemon dies, the next daemon reruns the hook that was in progress, but not those that
//! had finished.

use std::time::Duration;

use super::{Action, Machine, Now, Stage};
use crate::health::Monitor;

/// Timeout for a `post_start` hook of a service task. It equals the time that Kubernetes waits for a stalled rollout.
const POST_START_MAX: Duration = Duration::from_secs(600);

/// Timeout for a `pre_stop` hook if the grace period is zero. With no grace period, the user may rely on the hook to
/// stop the process cleanly.
const PRE_STOP_ALONE: Duration = Duration::from_secs(10);

/// The point in a container's lifecycle at which a hook runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// After the container's process has started.
    PostStart,
    /// Before the container is sent its stop signal.
    PreStop,
}

impl std::fmt::Display for Turn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::PostStart => "post_start",
            Self::PreStop => "pre_stop",
        })
    }
}

/// The result of running a hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookEnd {
    /// The hook exited with code 0.
    Passed,
    /// The hook failed with this error.
    Failed(String),
    /// The hook was killed, for example because the container exited.
    Cut(String),
}

/// The number of hooks that a container has in each phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hooks {
    /// The number of hooks that run after the start.
    pub post_start: u32,
    /// The number of hooks that run before the stop signal. Draining the container's connections counts as one extra,
    /// final hook.
    pub pre_stop: u32,
}

impl Hooks {
    /// Counts the hooks in `spec`, plus the drain step if `drains` is set.
    pub fn of(spec: &model::ContainerSpec, drains: bool) -> Self {
        let count = |hooks: &[model::Hook]| u32::try_from(hooks.len()).unwrap_or(u32::MAX);
        let pre_stop = count(&spec.pre_stop).saturating_add(drains.into());
        Self { post_start: count(&spec.post_start), pre_stop }
    }
}

impl Machine {
    /// Returns whether all `post_start` hooks of the current run have passed.
    pub(super) fn is_begun(&self) -> bool {
        self.post_started >= self.policy.hooks.post_start
    }

    /// Returns the action for the next `post_start` hook, unless all have passed or a hook is running.
    pub(super) fn post_start(&mut self) -> Option<Action> {
        if self.is_begun() || self.hook.is_some() {
            return None;
        }
        self.hook = Some((Turn::PostStart, self.post_started));
        Some(Action::Hook { turn: Turn::PostStart, index: self.post_started, thaw: false })
    }

    /// Returns the actions to take before the stop signal, or `None` once the signal may be sent.
    pub(super) fn pre_stop(&mut self) -> Option<Vec<Action>> {
        if self.pre_stopped >= self.policy.hooks.pre_stop {
            return None;
        }
        if matches!(self.hook, Some((Turn::PreStop, _))) {
            return Some(Vec::new());
        }
        self.hook = Some((Turn::PreStop, self.pre_stopped));
        let thaw = std::mem::take(&mut self.paused);
        Some(vec![Action::Hook { turn: Turn::PreStop, index: self.pre_stopped, thaw }])
    }

    /// Returns the timeout for a hook. A hung hook of a service task must not block a rollout. Hooks of containers
    /// started by `up` have no timeout, as in Docker Compose.
    pub fn hook_limit(&self, turn: Turn) -> Duration {
        match turn {
            _ if !self.policy.restart.ends_unhealthy => Duration::MAX,
            Turn::PostStart => POST_START_MAX,
            Turn::PreStop => {
                let grace = self.options.grace.unwrap_or_default().max(self.policy.grace);
                if grace.is_zero() { PRE_STOP_ALONE } else { grace }
            }
        }
    }

    /// Handles a finished hook. A failed `post_start` hook fails the container. A failed `pre_stop` hook does not
    /// prevent it from stopping.
    pub(super) fn hooked(&mut self, turn: Turn, index: u32, end: HookEnd) {
        if self.hook != Some((turn, index)) || !matches!(self.stage, Stage::Running { .. }) {
            return;
        }
        self.hook = None;
        match (turn, end) {
            (Turn::PostStart, HookEnd::Passed) => self.post_started += 1,
            (Turn::PostStart, HookEnd::Failed(error)) => {
                self.error = Some(error);
                self.spoiled = true;
            }
            (Turn::PostStart, HookEnd::Cut(error)) => {
                self.error = Some(error);
                self.cut = true;
            }
            (Turn::PreStop, end) => {
                self.pre_stopped += 1;
                // If the container is stopping because it is unhealthy, keep that more informative error.
                if let HookEnd::Failed(error) | HookEnd::Cut(error) = end
                    && !self.ails()
                {
                    self.error = Some(error);
                }
            }
        }
    }

    /// Returns whether an unhealthy container has used up its time for `pre_stop` hooks. The limit exists because a
    /// hook in an unresponsive container may never finish.
    pub(super) fn has_ailed_for_long(&mut self, now: Now) -> bool {
        if !self.ails() {
            return false;
        }
        if self.patience.is_none() {
            self.error = self.monitor.as_ref().map(Monitor::complaint);
        }
        *self.patience.get_or_insert(now.monotonic.saturating_add(self.policy.grace)) <= now.monotonic
    }

    /// Resets the hook state when a run starts or ends.
    pub(super) fn forget_hooks(&mut self) {
        (self.hook, self.cut, self.spoiled, self.patience) = (None, false, false, None);
        (self.post_started, self.pre_stopped) = (0, 0);
    }
}
