//! Decides which containers start with the daemon, and which failed starts are retried.

use model::{RestartCondition, Timestamp};

use super::{ContainerState, StateMachine};

impl StateMachine {
    /// Starts an exited standalone container if Docker would start it with the daemon. The managers decide for tasks.
    pub(super) fn restore_intent(&mut self) {
        // A container that has never run stays as it is, even if a user has tried to start it.
        let Some(exit) = self.last_exit.filter(|exit| exit.finished_at.is_set()) else { return };
        let is_wanted = match self.policy.restart.condition {
            RestartCondition::Always => true,
            _ => !self.stopped && self.policy.should_restart(exit.code != 0, self.restart_count.into()),
        };

        if is_wanted && self.policy.standalone && self.state == ContainerState::Exited {
            self.handle_start_request();
            self.is_restoring = true;
        }
    }

    /// Returns whether to retry a start that has just failed. A user's own start is not retried, because the user gets
    /// its error. Neither is that of a swarm task, which the managers may replace on another node.
    pub(super) fn should_retry_start(&mut self, now: Timestamp) -> bool {
        if !self.should_run() || self.user_signaled || !self.policy.stops_on_user_signal() {
            return false;
        }

        // At boot, a late disk would use up the policy's attempts within seconds.
        if self.is_restoring {
            return self.policy.should_restart(true, 0);
        }

        let restarts = self.counted_restarts(now);
        self.is_policy_restart() && self.policy.should_restart(true, restarts)
    }
}
