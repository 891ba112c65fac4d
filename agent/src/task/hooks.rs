//! Lifecycle hooks: commands that run in a container after it starts and before its stop signal.
//!
//! Hooks run sequentially. After a daemon restart, the latest hook is run again unless its result was saved. Earlier
//! hooks are not.

use std::time::Duration;

use model::ErrorText;

use super::{Action, ContainerState, DesiredState, StateMachine};
use crate::clock::Now;
use crate::health::Monitor;

/// Timeout for a `post_start` hook of a service task. It equals the time that Kubernetes waits for a stalled rollout.
const POST_START_TIMEOUT: Duration = Duration::from_secs(600);

/// Timeout for a `pre_stop` hook if the grace period is zero. The hook still gets time to run, because the user may
/// rely on it to stop the process cleanly.
const ZERO_GRACE_PRE_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a `pre_stop` hook in a restart under `up`. The node also restarts a container that has lost a mount or a
/// namespace. That may follow from a user's command, so the hook gets ample time.
const RESTART_PRE_STOP_TIMEOUT: Duration = Duration::from_secs(600);

/// The point in a container's lifecycle at which a hook runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HookPhase {
    /// After the container's process has started.
    PostStart,
    /// Before the container is sent its stop signal.
    PreStop,
}

impl std::fmt::Display for HookPhase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::PostStart => "post_start",
            Self::PreStop => "pre_stop",
        })
    }
}

/// The result of running a hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookResult {
    /// The hook exited with code 0.
    Passed,
    /// The hook failed with this error.
    Failed(ErrorText),
    /// The hook was killed, for example because the container exited.
    Killed(ErrorText),
}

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

fn pre_stop_timeout(grace: Duration) -> Duration {
    if grace.is_zero() { ZERO_GRACE_PRE_STOP_TIMEOUT } else { grace }
}

impl StateMachine {
    /// Returns whether all `post_start` hooks of the current run have passed.
    pub(super) fn is_post_start_done(&self) -> bool {
        self.post_start_passed >= self.policy.hooks.post_start
    }

    /// Returns the action for the next `post_start` hook, unless all have passed or a hook is running.
    pub(super) fn post_start(&mut self) -> Option<Action> {
        if self.is_post_start_done() || self.hook.is_some() {
            return None;
        }
        self.hook = Some((HookPhase::PostStart, self.post_start_passed));
        Some(Action::Hook { phase: HookPhase::PostStart, index: self.post_start_passed, thaw: false })
    }

    /// Returns the actions to take before the stop signal, or `None` once the signal may be sent.
    pub(super) fn pre_stop(&mut self) -> Option<Vec<Action>> {
        if self.is_in_pre_stop() {
            return Some(Vec::new());
        }

        let index = self.next_pre_stop()?;
        self.hook = Some((HookPhase::PreStop, index));
        Some(vec![Action::Hook { phase: HookPhase::PreStop, index, thaw: std::mem::take(&mut self.paused) }])
    }

    /// Returns whether a `pre_stop` hook or the drain is in progress.
    pub(super) fn is_in_pre_stop(&self) -> bool {
        matches!(self.hook, Some((HookPhase::PreStop, _)))
    }

    /// Returns the index of the next step before the stop signal.
    pub(super) fn next_pre_stop(&self) -> Option<u32> {
        let next = Some(self.pre_stop_finished).filter(|next| *next < self.policy.hooks.pre_stop)?;
        // At the end of a lease, the members wait for nothing, and a drain could leave no time for the hooks.
        if !self.policy.stops_together || self.needs_members() || self.desired_state == DesiredState::AwaitLease {
            return Some(next);
        }

        // A hook may wait for a member, which stops only after the drain.
        let drain = self.policy.hooks.pre_stop - 1;
        if self.is_drained() { (next != drain).then_some(next) } else { Some(drain) }
    }

    /// Returns the timeout for a hook. Hooks of service tasks have a timeout, so that a hung hook cannot block a
    /// rollout. Hooks of containers started by `up` have none, as in Docker Compose, unless no user may be there to
    /// end them. `is_automatic` says that an autoscaler or a schedule starts and stops the container.
    pub fn hook_timeout(&self, phase: HookPhase, is_automatic: bool) -> Duration {
        let is_unattended = is_automatic && !self.stopped && !self.rerun || self.is_interrupted();
        let is_limited = self.policy.restart.ends_unhealthy || is_unattended;
        let grace = self.options.grace.unwrap_or_default().max(self.policy.grace);

        match phase {
            HookPhase::PostStart if is_limited => POST_START_TIMEOUT,
            HookPhase::PreStop if is_limited => pre_stop_timeout(grace),
            HookPhase::PreStop if self.rerun && !self.is_held() => grace.max(RESTART_PRE_STOP_TIMEOUT),
            _ => Duration::MAX,
        }
    }

    /// Returns how long the current stop waits for the proxy's requests.
    pub fn drain_timeout(&self) -> Duration {
        self.options.grace.unwrap_or(self.policy.grace)
    }

    /// Returns whether the managers have ended the running task, and neither a user nor the node waits for its exit.
    pub fn may_delay_stop(&self) -> bool {
        !self.is_drained() && self.is_ending() && !self.stopped && !self.is_interrupted()
    }

    /// Handles a finished hook. A failed `post_start` hook fails the container, except that a container of `up` keeps
    /// running, as in Docker Compose. A failed `pre_stop` hook does not prevent the container from stopping.
    pub(super) fn on_hook_finished(&mut self, phase: HookPhase, index: u32, result: HookResult) {
        if self.hook != Some((phase, index)) || !matches!(self.state, ContainerState::Running { .. }) {
            return;
        }

        self.hook = None;
        match (phase, result) {
            (HookPhase::PostStart, HookResult::Passed) => self.post_start_passed += 1,
            (HookPhase::PostStart, HookResult::Failed(error)) => {
                self.error = Some(error);
                match self.policy.standalone || self.policy.restart.ends_unhealthy {
                    true => self.post_start_failed = true,
                    false => self.post_start_passed = self.policy.hooks.post_start,
                }
            }
            (HookPhase::PostStart, HookResult::Killed(error)) => {
                self.error = Some(error);
                self.post_start_killed = true;
            }
            // The drain has run ahead of the hooks.
            (HookPhase::PreStop, _) if index > self.pre_stop_finished => self.mark_drained(),
            (HookPhase::PreStop, result) => {
                self.pre_stop_finished += 1;
                // If the container is stopping because it is unhealthy, keep that more informative error.
                if let HookResult::Failed(error) | HookResult::Killed(error) = result
                    && !self.must_stop_unhealthy()
                {
                    self.error = Some(error);
                }
            }
        }
    }

    /// Returns whether an unhealthy container has used up its time for `pre_stop` hooks. The limit exists because a
    /// hook in an unresponsive container may never finish.
    pub(super) fn is_pre_stop_overdue(&mut self, now: Now) -> bool {
        if !self.must_stop_unhealthy() {
            return false;
        }
        if self.pre_stop_deadline.is_none() {
            self.error = self.monitor.as_ref().map(Monitor::failure_message);
        }

        let deadline = now.monotonic.saturating_add(pre_stop_timeout(self.policy.grace));
        *self.pre_stop_deadline.get_or_insert(deadline) <= now.monotonic
    }

    /// Resets the hook state when a run starts or ends.
    pub(super) fn reset_hooks(&mut self) {
        (self.hook, self.post_start_killed, self.post_start_failed, self.pre_stop_deadline) =
            (None, false, false, None);
        (self.post_start_passed, self.pre_stop_finished) = (0, 0);
    }
}
