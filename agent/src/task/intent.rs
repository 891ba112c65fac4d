//! Tracks the requests to stop a container and to run it again.

use std::time::Duration;

use crate::clock::Now;

/// How long a hold lasts unless it is renewed.
pub(super) const HOLD_TIME: Duration = Duration::from_secs(10);

/// What a user has done to end the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UserStop {
    None,
    /// The current run got a termination signal. It may take any time to exit, and is not restarted.
    Signaled,
    /// The container stays stopped until a user starts it.
    Stopped,
    /// The container is being stopped with `SIGKILL`. Its exit counts as one that a user's signal has caused.
    Killed,
}

impl UserStop {
    fn new(is_stopped: bool, is_signaled: bool) -> Self {
        match (is_stopped, is_signaled) {
            (false, false) => Self::None,
            (false, true) => Self::Signaled,
            (true, false) => Self::Stopped,
            (true, true) => Self::Killed,
        }
    }
}

/// Whether a new run follows the current one, whatever the restart policy says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rerun {
    None,
    /// The new run starts as soon as the current one, if any, has exited.
    Due,
    /// A client delays the new run until this monotonic time. It is saved as `Due`: the client loses its daemon.
    Held {
        until: Duration,
    },
}

/// The requests that apply to a container in addition to its desired state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Intent {
    stop: UserStop,
    rerun: Rerun,
    /// The number of restarts that users have requested through the managers.
    restarts_requested: u64,
    restarts_done: u64,
}

impl Intent {
    /// Restores the requests that the previous daemon saved.
    pub fn resume(stopped: bool, user_signaled: bool, rerun: bool, restarts_done: u64) -> Self {
        Self {
            stop: UserStop::new(stopped, user_signaled),
            rerun: if rerun { Rerun::Due } else { Rerun::None },
            restarts_requested: restarts_done,
            restarts_done,
        }
    }

    pub fn is_stopped(&self) -> bool {
        matches!(self.stop, UserStop::Stopped | UserStop::Killed)
    }

    pub fn is_signaled(&self) -> bool {
        matches!(self.stop, UserStop::Signaled | UserStop::Killed)
    }

    pub fn wants_rerun(&self) -> bool {
        self.rerun != Rerun::None
    }

    /// Returns the monotonic time until which a client delays the next run.
    pub fn held_until(&self) -> Option<Duration> {
        match self.rerun {
            Rerun::Held { until } => Some(until),
            Rerun::None | Rerun::Due => None,
        }
    }

    pub fn restarts_done(&self) -> u64 {
        self.restarts_done
    }

    /// Records a request to stop the container, which cancels a restart.
    pub fn stop(&mut self) {
        self.stop = UserStop::Stopped;
        self.rerun = Rerun::None;
    }

    /// Records a request to kill the current run.
    pub fn kill(&mut self) {
        // As in Docker, a kill does not cancel a restart in progress. It only makes the restart happen sooner.
        if !self.wants_rerun() && self.stop != UserStop::Stopped {
            self.stop = UserStop::Killed;
        }
    }

    /// Records a termination signal to the current run, unless the run is already meant to end.
    pub fn signal(&mut self) {
        if self.stop == UserStop::None && !self.wants_rerun() {
            self.stop = UserStop::Signaled;
        }
    }

    /// Records a request to start the container, which overrides a stop, a signal and a hold.
    pub fn start(&mut self) {
        self.stop = UserStop::None;
        if self.wants_rerun() {
            self.rerun = Rerun::Due;
        }
    }

    /// Sets whether the container stays stopped until a user starts it.
    pub fn set_stopped(&mut self, is_stopped: bool) {
        self.stop = UserStop::new(is_stopped, self.is_signaled());
    }

    /// Forgets a user's signal, because the run that got it is over.
    pub fn clear_signal(&mut self) {
        self.stop = UserStop::new(self.is_stopped(), false);
    }

    /// Asks for a new run. A hold stays in effect.
    pub fn request_rerun(&mut self) {
        if self.rerun == Rerun::None {
            self.rerun = Rerun::Due;
        }
    }

    pub fn cancel_rerun(&mut self) {
        self.rerun = Rerun::None;
    }

    /// Asks for a new run that waits for [`HOLD_TIME`].
    pub fn hold(&mut self, now: Now) {
        self.rerun = Rerun::Held { until: now.monotonic + HOLD_TIME };
    }

    pub fn renew_hold(&mut self, now: Now) {
        if self.held_until().is_some() {
            self.hold(now);
        }
    }

    /// Ends a hold that was not renewed in time.
    pub fn expire_hold(&mut self, now: Now) {
        if self.held_until().is_some_and(|until| until <= now.monotonic) {
            self.rerun = Rerun::Due;
        }
    }

    /// Raises the number of requested restarts to the task's `count`.
    pub fn request_restarts(&mut self, count: u64) {
        self.restarts_requested = self.restarts_requested.max(count);
    }

    /// Counts all requested restarts as done.
    pub fn finish_restarts(&mut self) {
        self.restarts_done = self.restarts_requested;
    }

    /// Takes over the restart counter of a task that adopts the container. These restarts count as done.
    pub fn adopt_restarts(&mut self, count: u64) {
        self.restarts_requested = count;
        self.restarts_done = count;
    }

    /// Records that a process is about to start, which serves all requests for a new run.
    pub fn on_new_run(&mut self) {
        self.cancel_rerun();
        self.finish_restarts();
    }
}
