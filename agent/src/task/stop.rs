//! Handles a user's requests to stop or kill a container.

use model::TaskState;

use super::{Machine, Stage, StopOptions};

impl Machine {
    /// Handles a user's request to stop the container or to kill its current run.
    pub(super) fn stop(&mut self, options: StopOptions) {
        let runs = matches!(self.stage, Stage::Starting | Stage::Running { .. });
        if options.is_kill() && !runs {
            return self.dismiss();
        }
        // As in Docker, a kill does not cancel a restart in progress. It only makes the restart happen sooner.
        if !(options.is_kill() && self.rerun) {
            let was_stopped = std::mem::replace(&mut self.stopped, true) && !self.dismissed;
            self.rerun = false;
            self.dismissed = options.is_kill() && !was_stopped;
        }
        // Every request sends a new signal, as a second `docker stop` does.
        (self.options, self.ending) = (options, None);
    }

    /// Handles a termination signal from a user. It has no effect on a container that has already stopped for good.
    pub(super) fn dismiss(&mut self) {
        match self.stage {
            Stage::Waiting { .. } if self.policy.heeds_signals() => {
                (self.stage, self.stopped) = (Stage::Exited, self.policy.standalone);
                if !self.stopped {
                    self.advance(TaskState::Failed);
                }
            }
            Stage::Starting | Stage::Running { .. } => {
                self.dismissed = self.dismissed || !self.stopped && !self.rerun;
            }
            _ => {}
        }
    }
}
