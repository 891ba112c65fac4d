//! Stops a run: sends its stop signal, and `SIGKILL` after the grace period.

use std::time::Duration;

use super::event::{Action, StopOptions};
use super::policy::Policy;
use crate::clock::Now;

/// Delay before `SIGKILL` is resent, in case the first one was lost.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The progress of a stop, after the `pre_stop` hooks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    NotSignaled,
    /// The run has had its stop signal, or gets none. It is sent `SIGKILL` at this monotonic time.
    Signaled { kill_at: Duration },
}

/// Which daemon has asked for the stop. Many programs quit immediately on a second signal, so a stop that this daemon
/// only resumes does not repeat it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Origin {
    #[default]
    Unknown,
    /// A previous daemon has delivered the stop signal of this run.
    PreviousDaemon { generation: u64 },
    /// This daemon has had a request to stop or restart the container.
    ThisDaemon,
}

/// The current or next stop of a container. None of it is saved.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Stop {
    options: StopOptions,
    phase: Phase,
    origin: Origin,
}

impl Stop {
    pub fn options(&self) -> StopOptions {
        self.options
    }

    pub fn set_options(&mut self, options: StopOptions) {
        self.options = options;
    }

    pub fn set_grace(&mut self, grace: Duration) {
        self.options.grace = Some(grace);
    }

    /// Returns to the stop signal and the grace period of the policy.
    pub fn clear_options(&mut self) {
        self.options = StopOptions::default();
    }

    /// Returns the time between the stop signal and `SIGKILL`.
    pub fn grace(&self, policy: &Policy) -> Duration {
        self.options.grace.unwrap_or(policy.grace)
    }

    /// Returns the monotonic time at which the run is sent `SIGKILL`, once it has had its stop signal.
    pub fn kill_at(&self) -> Option<Duration> {
        match self.phase {
            Phase::NotSignaled => None,
            Phase::Signaled { kill_at } => Some(kill_at),
        }
    }

    pub fn is_signaled(&self) -> bool {
        self.kill_at().is_some()
    }

    /// Records that a previous daemon delivered the stop signal of a run.
    pub fn adopt_signal(&mut self, generation: u64) {
        if self.origin != Origin::ThisDaemon {
            self.origin = Origin::PreviousDaemon { generation };
        }
    }

    /// Records that this daemon has had a request to stop or restart the container.
    pub fn on_request(&mut self) {
        self.origin = Origin::ThisDaemon;
    }

    /// Forgets the stop signal, so that the next stop begins with a new one.
    pub fn clear_signal(&mut self) {
        self.phase = Phase::NotSignaled;
    }

    /// Begins the grace period of run `generation`. Returns its stop signal, unless that has been delivered. If the
    /// run `is_killed`, the signal is `SIGKILL` already, and only needs repeating.
    pub fn signal(&mut self, generation: u64, is_killed: bool, policy: &Policy, now: Now) -> Option<Action> {
        let grace = if is_killed { KILL_RETRY_INTERVAL } else { self.grace(policy) };
        self.phase = Phase::Signaled { kill_at: now.monotonic.saturating_add(grace) };

        let signal = self.options.signal.unwrap_or(policy.stop_signal);
        (self.origin != Origin::PreviousDaemon { generation }).then_some(Action::Signal(signal))
    }

    /// Skips the stop signal and the grace period.
    pub fn force(&mut self, now: Now) {
        self.phase = Phase::Signaled { kill_at: now.monotonic };
    }

    /// Returns the action that kills the run if that is due, and schedules its repetition.
    pub fn kill_if_due(&mut self, now: Now) -> Option<Action> {
        if self.kill_at()? > now.monotonic {
            return None;
        }

        self.phase = Phase::Signaled { kill_at: now.monotonic + KILL_RETRY_INTERVAL };
        Some(Action::Kill)
    }
}
