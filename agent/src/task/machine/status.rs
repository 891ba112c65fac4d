//! Accessors for the status of the container state machine.

use std::time::Duration;

use model::{ContainerPhase, ErrorText, Health, TaskState};

use super::StateMachine;
use crate::task::interruption::Interruption;
use crate::task::policy::Policy;
use crate::task::state::{ContainerState, DesiredState, Exit};

impl StateMachine {
    /// Returns the monotonic time at which the next [`Event::Tick`](crate::task::Event::Tick) should be sent.
    pub fn deadline(&self) -> Option<Duration> {
        match self.state {
            ContainerState::Waiting { .. } if self.are_starts_suspended() => None,
            ContainerState::Waiting { until } => Some(until),
            ContainerState::Running { .. } => match self.stop.kill_at() {
                Some(kill_at) => Some(kill_at),
                None if self.awaits_later_sidecars() => None,
                None if self.must_stop_unhealthy() => self.hooks.pre_stop_deadline(),
                // No health probes run in these states.
                None if self.paused || self.hooks.is_in_pre_stop() => None,
                None if self.supervision.is_passive() => self.listen_wait.as_ref()?.deadline,
                None => {
                    let probe = self.health.deadline().filter(|_| self.may_probe());
                    probe.into_iter().chain(self.listen_wait.as_ref().and_then(|wait| wait.deadline)).min()
                }
            },
            _ => self.remove_retry_at.or(self.intent.held_until()),
        }
    }

    /// Returns whether the current run is being stopped.
    pub fn is_stopping(&self) -> bool {
        self.stop.is_signaled() || self.hooks.has_begun_pre_stop()
    }

    /// Returns whether the container should be running.
    pub fn should_run(&self) -> bool {
        matches!(self.desired_state, DesiredState::Run) && !self.is_stopped()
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
        self.intent.is_stopped()
    }

    /// Returns whether the container starts again as soon as the current run has exited.
    pub fn is_restarting(&self) -> bool {
        self.intent.wants_rerun()
    }

    /// Returns whether a client keeps the container stopped for the duration of a command.
    pub fn is_held(&self) -> bool {
        self.intent.held_until().is_some()
    }

    /// Returns whether the restart policy, and not a user, made the latest start.
    pub fn is_policy_restart(&self) -> bool {
        self.restarts.attempts() > 0
    }

    /// Returns whether the container is paused.
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Returns whether a user is killing the container with `SIGKILL` instead of stopping it.
    pub fn is_killed(&self) -> bool {
        (self.is_stopped() || self.is_restarting()) && self.stop.options().is_kill()
    }

    /// Returns whether a user has sent a termination signal to the current run.
    pub fn is_user_signaled(&self) -> bool {
        self.intent.is_signaled()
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

    /// Returns the number of the current or last run, or 0 before the first.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns how many times the restart policy has restarted the container.
    pub fn restart_count(&self) -> u32 {
        self.restarts.count()
    }

    /// Returns the number of user-requested restarts that have been performed.
    pub fn restarts_done(&self) -> u64 {
        self.intent.restarts_done()
    }

    /// Returns the exit status of the last run.
    pub fn last_exit(&self) -> Option<Exit> {
        self.last_exit
    }

    /// Returns the most recent error.
    pub fn error(&self) -> Option<&ErrorText> {
        self.error.as_ref()
    }

    /// Returns the container's restart, stop and health check settings.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns whether the run with this number has started, and has not exited.
    pub fn is_running(&self, generation: u64) -> bool {
        generation == self.generation && self.state.is_running()
    }

    /// Returns whether the container has a process, or is getting one.
    pub fn has_process(&self) -> bool {
        matches!(self.state, ContainerState::Starting | ContainerState::Running { .. })
    }

    /// Returns whether the container should be shut down or removed.
    pub fn is_ending(&self) -> bool {
        matches!(self.desired_state, DesiredState::Shutdown | DesiredState::Remove { .. })
    }

    /// Returns whether the task has ended as ordered, so that its replacement may be running.
    pub fn is_shut_down(&self) -> bool {
        self.is_ending() && self.task_state == TaskState::Shutdown
    }

    /// Returns whether starts are left to the next daemon.
    pub fn are_starts_suspended(&self) -> bool {
        self.supervision.are_starts_suspended()
    }

    /// Returns whether a shutdown of the node is stopping the current run.
    pub fn is_interrupted(&self) -> bool {
        self.interruption == Interruption::Saved
    }

    /// Returns whether the exit of this Compose container is left for the next daemon to report, as after a power cut.
    /// At boot, the managers run a migration again only if they last saw it running.
    pub fn defers_exit_report(&self) -> bool {
        let has_failed_task = self.interruption == Interruption::FailedTask;
        has_failed_task && self.should_run() && !self.policy.standalone && self.policy.stops_on_user_signal()
    }

    /// Returns why the container is left alone, if it is.
    pub fn passive_reason(&self) -> Option<&'static str> {
        self.supervision.passive_reason()
    }

    /// Returns whether this Compose container should run, and has not started since the daemon did.
    pub fn is_starting_at_boot(&self) -> bool {
        self.recovery.is_restoring() && self.should_run() && self.policy.stops_on_user_signal()
    }

    /// Returns whether this Compose container starts at boot, and could use up its attempts without its dependencies.
    pub fn needs_dependencies_at_boot(&self) -> bool {
        self.is_starting_at_boot() && self.policy.restart.max_attempts.is_some()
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
}
