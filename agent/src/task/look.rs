//! Accessors for the status of the container state machine.

use std::time::Duration;

use model::{ContainerPhase, Health, TaskState};

use super::{Exit, Goal, Machine, Policy, Stage, Turn};
use crate::health::Monitor;

impl Machine {
    /// Returns the monotonic time at which the next [`Event::Tick`] should be sent.
    pub fn deadline(&self) -> Option<Duration> {
        match self.stage {
            Stage::Waiting { until } => Some(until),
            Stage::Running { .. } => match self.ending {
                Some(ending) => Some(ending.kill_at),
                None if self.ails() => self.patience,
                // No health probes run in these states.
                None if self.paused || matches!(self.hook, Some((Turn::PreStop, _))) => None,
                None => self.monitor.as_ref().and_then(Monitor::deadline),
            },
            _ => self.retry,
        }
    }

    /// Returns whether the current run must be stopped because it is unhealthy. A user's stop or restart request takes
    /// precedence.
    pub fn ails(&self) -> bool {
        let health = self.monitor.as_ref().map_or(self.verdict, Monitor::health);
        self.policy.restart.ends_unhealthy && health == Health::Unhealthy && self.is_wanted() && !self.rerun
    }

    /// Returns whether the current run is being stopped.
    pub fn is_ending(&self) -> bool {
        self.ending.is_some() || self.pre_stopped > 0 || matches!(self.hook, Some((Turn::PreStop, _)))
    }

    /// Returns the phase and zero-based index of the running hook.
    pub fn hook(&self) -> Option<(Turn, u32)> {
        self.hook
    }

    /// Returns whether the container should be running.
    pub fn is_wanted(&self) -> bool {
        matches!(self.goal, Goal::Run) && !self.stopped
    }

    /// Returns the task's state, which only moves forward.
    pub fn task_state(&self) -> TaskState {
        self.reached
    }

    /// Returns the container's current state.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Returns the container's desired state.
    pub fn goal(&self) -> Goal {
        self.goal
    }

    /// Returns whether a user has stopped the container.
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Returns whether the container is paused.
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Returns whether a user is killing the container with `SIGKILL` instead of stopping it.
    pub fn is_killed(&self) -> bool {
        (self.stopped || self.rerun) && self.options.is_kill()
    }

    /// Returns whether a user has sent a termination signal to the current run.
    pub fn is_dismissed(&self) -> bool {
        self.dismissed
    }

    /// Returns whether the container is running or about to run, and so holds its addresses, ports and volumes.
    pub fn is_active(&self) -> bool {
        matches!(self.stage, Stage::Starting | Stage::Running { .. } | Stage::Waiting { .. })
    }

    /// Returns the container's status as Docker reports it.
    pub fn phase(&self) -> ContainerPhase {
        match self.stage {
            Stage::New | Stage::Preparing | Stage::Prepared | Stage::Rejected => ContainerPhase::Created,
            Stage::Starting if self.generation > 1 => ContainerPhase::Restarting,
            Stage::Starting => ContainerPhase::Created,
            Stage::Running { .. } if self.paused => ContainerPhase::Paused,
            Stage::Running { .. } => ContainerPhase::Running,
            Stage::Waiting { .. } => ContainerPhase::Restarting,
            Stage::Exited if self.retry.is_some() => ContainerPhase::Dead,
            Stage::Exited if !self.ever_ran() => ContainerPhase::Created,
            Stage::Exited => ContainerPhase::Exited,
            Stage::Removing | Stage::Removed => ContainerPhase::Removing,
        }
    }

    fn ever_ran(&self) -> bool {
        self.last_exit.is_none_or(|exit| exit.started_at.is_set()) || self.generation > 1
    }

    /// Returns the health of the current run, or `Unhealthy` if the last run was stopped for failing its health check.
    pub fn health(&self) -> Health {
        let last = if self.ailed { Health::Unhealthy } else { Health::None };
        self.monitor.as_ref().map_or(last, Monitor::health)
    }

    /// Returns the health monitor of the current run.
    pub fn monitor(&self) -> Option<&Monitor> {
        self.monitor.as_ref()
    }

    /// Returns the number of the current or last run, or 0 before the first.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns how many times the restart policy has restarted the container.
    pub fn restart_count(&self) -> u32 {
        self.restart_count
    }

    /// Returns the number of user-requested restarts that have been performed.
    pub fn restarts_done(&self) -> u64 {
        self.restarts_done
    }

    /// Returns the exit status of the last run.
    pub fn last_exit(&self) -> Option<Exit> {
        self.last_exit
    }

    /// Returns the most recent error.
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Replaces the policy with that of another task. It applies from the next step.
    pub fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
    }

    /// Returns the container's restart, stop and health check settings.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }
}
