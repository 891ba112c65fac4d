//! Handles a user's requests to stop or kill a container.

use std::time::Duration;

use model::TaskState;

use super::{ContainerState, DesiredState, StateMachine, StopOptions};
use crate::clock::Now;

/// How long a hold lasts unless it is renewed.
pub(super) const HOLD_TIME: Duration = Duration::from_secs(10);

impl StateMachine {
    /// Handles a user's request to stop the container or to kill its current run.
    pub(super) fn stop(&mut self, options: StopOptions) {
        let runs = matches!(self.state, ContainerState::Starting | ContainerState::Running { .. });
        if options.is_kill() && !runs {
            return self.on_user_signal();
        }

        // As in Docker, a kill does not cancel a restart in progress. It only makes the restart happen sooner.
        if !(options.is_kill() && self.rerun) {
            let was_stopped = std::mem::replace(&mut self.stopped, true) && !self.user_signaled;
            self.rerun = false;
            self.user_signaled = options.is_kill() && !was_stopped;
        }

        // Every request sends a new signal, as a second `docker stop` does.
        (self.options, self.stopping) = (options, None);
    }

    /// Begins a restart whose new run waits until the hold ends. A container that would not run anyway is not held.
    pub(super) fn hold(&mut self, options: StopOptions, now: Now) {
        if self.is_active() && self.should_run() {
            self.rerun = true;
            self.options = options;
            self.held_until = Some(now.monotonic + HOLD_TIME);
        }
    }

    pub(super) fn renew_hold(&mut self, now: Now) {
        self.held_until = self.held_until.map(|_| now.monotonic + HOLD_TIME);
    }

    /// Handles a termination signal from a user. Does nothing if the container is neither running nor about to run.
    pub(super) fn on_user_signal(&mut self) {
        match self.state {
            ContainerState::Waiting { .. } if self.policy.stops_on_user_signal() => {
                (self.state, self.stopped) = (ContainerState::Exited, self.policy.standalone);
                if !self.stopped {
                    self.advance(TaskState::Failed);
                }
            }
            ContainerState::Starting | ContainerState::Running { .. } => {
                self.user_signaled = self.user_signaled || !self.stopped && !self.rerun;
            }
            _ => {}
        }
    }

    /// Ends a task that should stop and whose processes are gone, although its exit cannot be recorded. A start in
    /// progress must then check [`is_shut_down`](Self::is_shut_down).
    pub fn confirm_shutdown(&mut self) {
        if self.is_ending() {
            self.advance(TaskState::Shutdown);
        }
    }

    /// Returns whether the task has ended as ordered, so that its replacement may be running.
    pub fn is_shut_down(&self) -> bool {
        self.is_ending() && self.task_state == TaskState::Shutdown
    }

    /// Returns whether the container should be shut down or removed.
    pub fn is_ending(&self) -> bool {
        matches!(self.desired_state, DesiredState::Shutdown | DesiredState::Remove { .. })
    }
}
