//! Decides which lifecycle hook runs next, and for how long it may.

use std::time::Duration;

use super::StateMachine;
use crate::clock::Now;
use crate::health::Monitor;
use crate::task::event::Action;
use crate::task::hooks::{HookPhase, HookResult};
use crate::task::state::DesiredState;

/// Timeout for a `post_start` hook of a service task. It equals the time that Kubernetes waits for a stalled rollout.
const POST_START_TIMEOUT: Duration = Duration::from_secs(600);

/// Timeout for a `pre_stop` hook if the grace period is zero. The hook still gets time to run, because the user may
/// rely on it to stop the process cleanly.
const ZERO_GRACE_PRE_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a `pre_stop` hook in a restart under `up`. The node also restarts a container that has lost a mount or a
/// namespace. That may follow from a user's command, so the hook gets ample time.
const RESTART_PRE_STOP_TIMEOUT: Duration = Duration::from_secs(600);

fn pre_stop_timeout(grace: Duration) -> Duration {
    if grace.is_zero() { ZERO_GRACE_PRE_STOP_TIMEOUT } else { grace }
}

impl StateMachine {
    /// Returns the phase and zero-based index of the running hook.
    pub fn hook(&self) -> Option<(HookPhase, u32)> {
        self.hooks.running()
    }

    /// Returns whether all `post_start` hooks of the current run have passed.
    pub(super) fn is_post_start_done(&self) -> bool {
        self.hooks.is_post_start_done(&self.policy)
    }

    /// Returns the action for the next `post_start` hook, unless all have passed or a hook is running.
    pub(super) fn post_start(&mut self) -> Option<Action> {
        let index = self.hooks.begin_post_start(&self.policy)?;
        Some(Action::Hook { phase: HookPhase::PostStart, index, thaw: false })
    }

    /// Returns the actions to take before the stop signal, or `None` once the signal may be sent.
    pub(super) fn pre_stop(&mut self) -> Option<Vec<Action>> {
        if self.hooks.is_in_pre_stop() {
            return Some(Vec::new());
        }

        let index = self.next_pre_stop()?;
        self.hooks.begin_pre_stop(index);
        Some(vec![Action::Hook { phase: HookPhase::PreStop, index, thaw: std::mem::take(&mut self.paused) }])
    }

    /// Returns the index of the next step before the stop signal.
    pub(super) fn next_pre_stop(&self) -> Option<u32> {
        let next = Some(self.hooks.pre_stop_finished()).filter(|next| *next < self.policy.hooks.pre_stop)?;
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
        let is_unattended = is_automatic && !self.is_stopped() && !self.is_restarting() || self.is_interrupted();
        let is_limited = self.policy.restart.ends_unhealthy || is_unattended;
        let grace = self.stop.options().grace.unwrap_or_default().max(self.policy.grace);

        match phase {
            HookPhase::PostStart if is_limited => POST_START_TIMEOUT,
            HookPhase::PreStop if is_limited => pre_stop_timeout(grace),
            HookPhase::PreStop if self.is_restarting() && !self.is_held() => grace.max(RESTART_PRE_STOP_TIMEOUT),
            _ => Duration::MAX,
        }
    }

    /// Returns how long the current stop waits for the proxy's requests.
    pub fn drain_timeout(&self) -> Duration {
        self.stop.grace(&self.policy)
    }

    /// Returns whether the managers have ended the running task, and neither a user nor the node waits for its exit.
    pub fn may_delay_stop(&self) -> bool {
        !self.is_drained() && self.is_ending() && !self.is_stopped() && !self.is_interrupted()
    }

    /// Handles a finished hook. A failed `pre_stop` hook does not prevent the container from stopping.
    pub(super) fn on_hook_finished(&mut self, phase: HookPhase, index: u32, result: HookResult) {
        if self.hook() != Some((phase, index)) || !self.state.is_running() {
            return;
        }

        match phase {
            HookPhase::PostStart => self.hooks.finish_post_start(&result, &self.policy),
            HookPhase::PreStop => {
                let was_in_turn = self.hooks.finish_pre_stop(index);
                if !was_in_turn {
                    return self.mark_drained();
                }

                // If the container is stopping because it is unhealthy, keep that more informative error.
                if self.must_stop_unhealthy() {
                    return;
                }
            }
        }

        if let Some(error) = result.into_error() {
            self.error = Some(error);
        }
    }

    /// Returns whether an unhealthy container has used up its time for `pre_stop` hooks. The limit exists because a
    /// hook in an unresponsive container may never finish.
    pub(super) fn is_pre_stop_overdue(&mut self, now: Now) -> bool {
        if !self.must_stop_unhealthy() {
            return false;
        }
        if self.hooks.pre_stop_deadline().is_none() {
            self.error = self.health.monitor().map(Monitor::failure_message);
        }

        let deadline = now.monotonic.saturating_add(pre_stop_timeout(self.policy.grace));
        self.hooks.limit_pre_stop(deadline) <= now.monotonic
    }
}
