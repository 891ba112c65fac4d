//! Accessors for the status of the container state machine.

use std::time::Duration;

use model::{ContainerPhase, ErrorText, Health, TaskState, Timestamp};

use crate::health::Monitor;
use crate::task::{ContainerState, DesiredState, Exit, HookPhase, Policy, StateMachine};

impl StateMachine {
    /// Returns the monotonic time at which the next [`Event::Tick`] should be sent.
    pub fn deadline(&self) -> Option<Duration> {
        match self.state {
            ContainerState::Waiting { .. } if self.starts_suspended => None,
            ContainerState::Waiting { until } => Some(until),
            ContainerState::Running { .. } => match self.stopping {
                Some(ending) => Some(ending.kill_at),
                None if self.awaits_later_sidecars() => None,
                None if self.must_stop_unhealthy() => self.pre_stop_deadline,
                // No health probes run in these states.
                None if self.paused || self.is_in_pre_stop() => None,
                None if self.is_passive() => self.listen_wait.as_ref()?.deadline,
                None => {
                    let probe = self.monitor.as_ref().filter(|_| self.may_probe()).and_then(Monitor::deadline);
                    probe.into_iter().chain(self.listen_wait.as_ref().and_then(|wait| wait.deadline)).min()
                }
            },
            _ => self.remove_retry_at.or(self.held_until),
        }
    }

    /// Returns whether the current run must be stopped because it is unhealthy. A user's stop or restart request takes
    /// precedence.
    pub fn must_stop_unhealthy(&self) -> bool {
        let health = self.monitor.as_ref().map_or(self.restored_health, Monitor::health);
        let stays = self.should_run() && !self.rerun && self.interruption.is_none() && !self.is_passive();
        (self.policy.restart.ends_unhealthy || !self.policy.probes.is_empty()) && health == Health::Unhealthy && stays
    }

    /// Returns whether the current run is being stopped.
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some() || self.pre_stop_finished > 0 || self.is_in_pre_stop()
    }

    /// Returns the phase and zero-based index of the running hook.
    pub fn hook(&self) -> Option<(HookPhase, u32)> {
        self.hook
    }

    /// Returns whether the container should be running.
    pub fn should_run(&self) -> bool {
        matches!(self.desired_state, DesiredState::Run) && !self.stopped
    }

    /// Returns the task's state, which only moves forward.
    pub fn task_state(&self) -> TaskState {
        self.task_state
    }

    /// Returns the container's current state.
    pub fn state(&self) -> ContainerState {
        self.state
    }

    /// Returns the container's desired state.
    pub fn desired_state(&self) -> DesiredState {
        self.desired_state
    }

    /// Returns whether a user has stopped the container.
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Returns whether the container starts again as soon as the current run has exited.
    pub fn is_restarting(&self) -> bool {
        self.rerun
    }

    /// Returns whether a client keeps the container stopped for the duration of a command.
    pub fn is_held(&self) -> bool {
        self.held_until.is_some()
    }

    /// Returns whether the restart policy, and not a user, made the latest start.
    pub fn is_policy_restart(&self) -> bool {
        self.attempts > 0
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
    pub fn is_user_signaled(&self) -> bool {
        self.user_signaled
    }

    /// Returns whether the container is running or about to run. A main container stays active as long as its members.
    pub fn is_active(&self) -> bool {
        self.round().is_some()
            || matches!(
                self.state,
                ContainerState::Starting | ContainerState::Running { .. } | ContainerState::Waiting { .. }
            )
    }

    /// Returns whether the container holds its addresses, ports and volumes. It keeps them between two runs, but not
    /// after a failed start, because that may mean that another container has them.
    pub fn holds_resources(&self) -> bool {
        match self.state {
            ContainerState::Waiting { .. } => self.error.is_none() || self.round().is_some(),
            _ => self.is_active(),
        }
    }

    /// Returns whether the container runs, or could start without a change of its desired state.
    pub fn may_run(&self) -> bool {
        self.is_active() || self.desired_state == DesiredState::Run && !self.task_state.is_terminal()
    }

    /// Returns the container's status as Docker reports it.
    pub fn phase(&self) -> ContainerPhase {
        match self.state {
            ContainerState::New | ContainerState::Preparing | ContainerState::Prepared | ContainerState::Rejected => {
                ContainerPhase::Created
            }
            ContainerState::Starting if self.generation > 1 => ContainerPhase::Restarting,
            ContainerState::Starting => ContainerPhase::Created,
            ContainerState::Running { .. } if self.paused => ContainerPhase::Paused,
            ContainerState::Running { .. } => ContainerPhase::Running,
            ContainerState::Waiting { .. } => ContainerPhase::Restarting,
            ContainerState::Exited if self.remove_retry_at.is_some() => ContainerPhase::Dead,
            ContainerState::Exited if !self.ever_ran() => ContainerPhase::Created,
            ContainerState::Exited => ContainerPhase::Exited,
            ContainerState::Removing | ContainerState::Removed => ContainerPhase::Removing,
        }
    }

    fn ever_ran(&self) -> bool {
        let ran_before =
            |exit: Exit| if self.policy.standalone { exit.finished_at.is_set() } else { self.generation > 1 };
        self.last_exit.is_none_or(|exit| exit.started_at.is_set() || ran_before(exit))
    }

    /// Returns the exit status to record for a start that has just failed with `code`.
    pub(in crate::task) fn failed_start_exit(&self, code: i32, now: Timestamp) -> Exit {
        // As in Docker, the time of the last exit stays. A task needs a new time to distinguish its failures.
        let last = self.last_exit.map_or(Timestamp::NEVER, |exit| exit.finished_at);
        let finished_at = if self.policy.standalone { last } else { now };
        Exit { code, oom_killed: false, started_at: Timestamp::NEVER, finished_at }
    }

    /// Returns the health of the current run, or `Unhealthy` if the last run was stopped for failing its health check.
    pub fn health(&self) -> Health {
        let last = if self.stopped_unhealthy { Health::Unhealthy } else { Health::None };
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
    pub fn error(&self) -> Option<&ErrorText> {
        self.error.as_ref()
    }

    /// Replaces the container's policy. The new policy applies from the next [`step`](Self::step).
    pub fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
    }

    /// Returns the container's restart, stop and health check settings.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }
}
