//! Applies what users, managers and the node ask of a container.

use model::{RestartCondition, TaskState};

use super::StateMachine;
use crate::clock::Now;
use crate::task::event::StopOptions;
use crate::task::recovery::Recovery;
use crate::task::state::{ContainerState, DesiredState};

impl StateMachine {
    /// Ends a task that should stop and whose processes are gone, although its exit cannot be recorded. A start in
    /// progress must then check [`is_shut_down`](Self::is_shut_down).
    pub fn confirm_shutdown(&mut self) {
        if self.is_ending() {
            self.advance(TaskState::Shutdown);
        }
    }

    pub(super) fn set_desired_state(&mut self, desired_state: DesiredState) {
        self.remove_retry_at = None;

        // A removal cannot be cancelled, but it can become forced.
        let is_removal = |state| matches!(state, DesiredState::Remove { .. });
        if is_removal(self.desired_state) && !is_removal(desired_state) || self.desired_state == desired_state {
            return;
        }

        // A container that was only waiting for a lease or a volume starts again regardless of its restart policy.
        let was_waiting = matches!(self.desired_state, DesiredState::AwaitLease | DesiredState::AwaitVolumes { .. });
        let may_run = desired_state == DesiredState::Run && !self.is_stopped() && !self.is_task_finished();
        if was_waiting && may_run && (self.state == ContainerState::Exited || self.is_stopping()) {
            self.intent.request_rerun();
        }

        self.desired_state = desired_state;
        if desired_state.is_forced_removal() {
            self.stop.clear_signal();
        }
    }

    pub(super) fn is_task_finished(&self) -> bool {
        !self.policy.standalone && (self.task_state.is_terminal() || self.hooks.fails_task())
    }

    /// Handles a user's request to start the container.
    pub(super) fn on_start_request(&mut self) {
        if self.desired_state == DesiredState::Created {
            self.desired_state = DesiredState::Run;
        }
        if self.policy.standalone && self.task_state.is_terminal() {
            self.task_state = TaskState::Ready;
        }
        self.start_afresh();
    }

    pub(super) fn on_restart_request(&mut self, count: Option<u64>, options: StopOptions) {
        if let Some(count) = count {
            self.intent.request_restarts(count);
        }

        // If a stop is in progress, default options do not override its grace period.
        if !self.is_stopping() || options != StopOptions::default() {
            self.stop.set_options(options);
        }

        self.on_start_request();
        self.intent.request_rerun();
    }

    /// Hands the container to another task, whose restart counter is `restarts`.
    pub(super) fn on_adopted(&mut self, restarts: u64) {
        self.task_state = TaskState::Accepted;
        self.desired_state = DesiredState::Ready;
        self.error = None;
        self.intent.adopt_restarts(restarts);
        self.hooks.on_adopted();
        self.start_afresh();
    }

    /// Forgets earlier stops, restarts and rejections. Asks for a new run if the last one has ended, or is about to.
    fn start_afresh(&mut self) {
        self.intent.start();
        self.restarts.reset();
        self.recovery = Recovery::Done;

        if matches!(self.state, ContainerState::Exited | ContainerState::Waiting { .. }) || self.is_stopping() {
            self.intent.request_rerun();
        }
        if self.state == ContainerState::Rejected {
            self.state = ContainerState::New;
        }
    }

    /// Starts an exited standalone container if Docker would start it with the daemon. The managers decide for tasks.
    pub(super) fn on_recovered(&mut self) {
        // As in Docker, because the client that would start this container has lost its daemon.
        if self.policy.auto_remove && self.desired_state == DesiredState::Created {
            self.desired_state = DesiredState::Remove { volumes: true, force: false };
            return;
        }

        // Any other container that has never run stays as it is, even if a user has tried to start it.
        let Some(exit) = self.last_exit.filter(|exit| exit.finished_at.is_set()) else { return };
        let is_wanted = match self.policy.restart.condition {
            RestartCondition::Always => true,
            _ => !self.is_stopped() && self.policy.should_restart(exit.code != 0, self.restarts.count().into()),
        };

        if is_wanted && self.policy.standalone && self.state == ContainerState::Exited {
            self.on_start_request();
            self.recovery = Recovery::Pending;
        }
    }

    /// Handles a user's request to stop the container or to kill its current run.
    pub(super) fn on_stop_request(&mut self, options: StopOptions) {
        if !options.is_kill() {
            self.intent.stop();
        } else if self.has_process() {
            self.intent.kill();
        } else {
            return self.on_user_signal();
        }

        // Every request sends a new signal, as a second `docker stop` does.
        self.stop.set_options(options);
        self.stop.clear_signal();
    }

    /// Begins a restart whose new run waits until the hold ends. A container that would not run anyway is not held.
    pub(super) fn on_hold_request(&mut self, options: StopOptions, now: Now) {
        if self.is_active() && self.should_run() {
            self.intent.hold(now);
            self.stop.set_options(options);
        }
    }

    /// Handles a termination signal from a user. Does nothing if the container is neither running nor about to run.
    pub(super) fn on_user_signal(&mut self) {
        match self.state {
            ContainerState::Waiting { .. } if self.policy.stops_on_user_signal() => {
                self.state = ContainerState::Exited;
                self.intent.set_stopped(self.policy.standalone);
                if !self.policy.standalone {
                    self.advance(TaskState::Failed);
                }
            }
            ContainerState::Starting | ContainerState::Running { .. } => self.intent.signal(),
            _ => {}
        }
    }

    pub(super) fn on_mount_lost(&mut self) {
        let is_ending = self.is_stopping() || self.is_user_signaled() || self.interruption.is_pending();
        if self.state.is_running() && self.should_run() && !is_ending {
            self.intent.request_rerun();
            // No user waits for this start, so the restart policy retries it if it fails.
            self.restarts.record_uncounted();
        }
    }

    pub(super) fn on_interrupt(&mut self) {
        if self.has_process() || self.awaits_completion() {
            self.interruption.begin();
        }
    }

    pub(super) fn on_interrupt_saved(&mut self) {
        self.interruption.on_saved();
        // The stop may make this hook fail.
        self.hooks.abandon_post_start();
    }
}
