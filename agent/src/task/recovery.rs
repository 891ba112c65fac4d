//! Decides which containers start with the daemon, and which failed starts are retried.

use std::time::Duration;

use model::{Health, RestartCondition, TaskState};

use super::{ContainerState, StateMachine};
use crate::clock::Now;

impl StateMachine {
    /// Sets how long a swarm task that cannot start at boot is retried, from its first failure. The task then fails.
    pub fn set_boot_grace(&mut self, grace: Duration) {
        self.boot_grace = grace;
    }

    /// Returns whether this Compose container starts at boot, and could use up its attempts without its dependencies.
    pub fn needs_dependencies_at_boot(&self) -> bool {
        self.is_starting_at_boot() && self.policy.restart.max_attempts.is_some()
    }

    /// Returns whether this Compose container should run, and has not started since the daemon did.
    pub fn is_starting_at_boot(&self) -> bool {
        self.is_restoring && self.should_run() && self.policy.stops_on_user_signal()
    }

    /// Returns whether the container is about to run or, if it `must_be_healthy`, has yet to pass its health check.
    pub fn is_pending_dependency(&self, must_be_healthy: bool) -> bool {
        match self.state {
            ContainerState::Running { .. } => {
                must_be_healthy && matches!(self.health(), Health::Starting | Health::Unhealthy | Health::Unready)
            }
            _ => self.is_active(),
        }
    }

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
    /// its error. A swarm task is left to the managers, except during its grace period at boot.
    pub(super) fn should_retry_start(&mut self, now: Now) -> bool {
        let failing_for = now.monotonic.saturating_sub(*self.first_failed_start.get_or_insert(now.monotonic));
        let has_grace = self.is_restoring && self.task_state == TaskState::Running && failing_for < self.boot_grace;
        let is_left_to_managers = !self.policy.stops_on_user_signal() && !has_grace;
        if !self.should_run() || self.user_signaled || is_left_to_managers {
            return false;
        }

        // At boot, a late disk would use up the policy's attempts within seconds.
        if self.is_restoring {
            return self.policy.should_restart(true, 0);
        }

        let restarts = self.counted_restarts(now.wall);
        self.is_policy_restart() && self.policy.should_restart(true, restarts)
    }
}
