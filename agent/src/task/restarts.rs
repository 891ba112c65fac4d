//! Counts the restarts by a restart policy, for its backoff and for its limit.

use model::Timestamp;

use super::policy::Policy;
use crate::clock::Now;

/// Smallest shift of the wall clock relative to the monotonic clock, in nanoseconds, that counts as a clock change.
const MIN_CLOCK_JUMP_NANOS: u64 = 1_000_000_000;

/// The counters of a restart policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Restarts {
    /// The number of consecutive restarts, which determines the backoff.
    attempts: u64,
    /// The number of restarts since the container was last started by a user or at daemon startup.
    count: u32,
    /// The times of recent restarts, for a restart policy with a window.
    times: Vec<Timestamp>,
    /// The wall clock minus the monotonic clock, in nanoseconds. A change in this offset means that the wall clock was
    /// set, and `times` is then shifted to match.
    clock_offset: Option<i64>,
}

impl Restarts {
    /// Restores the counters that the previous daemon saved.
    pub fn resume(attempts: u64, count: u32, times: Vec<Timestamp>) -> Self {
        Self { attempts, count, times, clock_offset: None }
    }

    pub fn attempts(&self) -> u64 {
        self.attempts
    }

    pub fn count(&self) -> u32 {
        self.count
    }

    pub fn times(&self) -> &[Timestamp] {
        &self.times
    }

    /// Records that the restart policy restarts a run that ended at `ended_at`.
    pub fn record(&mut self, ended_at: Timestamp, policy: &Policy) {
        self.attempts += 1;
        self.count = self.count.saturating_add(1);
        self.times.extend(policy.window().map(|_| ended_at));
    }

    /// Makes the next start one by the restart policy, which has the shortest backoff and uses up no attempt.
    pub fn record_uncounted(&mut self) {
        self.attempts = 1;
    }

    /// Returns the number of restarts that count toward the maximum for a run that exited at `ended_at`.
    pub fn counted(&mut self, ended_at: Timestamp, policy: &Policy) -> u64 {
        let Some(window) = policy.window() else { return self.count.into() };

        // Restarts that appear to be in the future predate a clock change made while no daemon was running.
        self.times.retain(|at| *at <= ended_at && ended_at.since(*at) < window);
        self.times.len() as u64
    }

    pub fn reset_backoff(&mut self) {
        self.attempts = 0;
    }

    pub fn reset_count(&mut self) {
        self.count = 0;
    }

    /// Forgets all restarts.
    pub fn reset(&mut self) {
        self.reset_backoff();
        self.reset_count();
        self.times.clear();
    }

    /// Shifts the recorded restart times when the wall clock is changed, so that their ages stay the same.
    pub fn adjust_for_clock_change(&mut self, now: Now) {
        let offset = now.wall.0.saturating_sub(i64::try_from(now.monotonic.as_nanos()).unwrap_or(i64::MAX));
        let jump = offset.saturating_sub(*self.clock_offset.get_or_insert(offset));

        // Ignore small differences, because the two clocks cannot be read simultaneously.
        if jump.unsigned_abs() >= MIN_CLOCK_JUMP_NANOS {
            self.clock_offset = Some(offset);
            self.times.iter_mut().for_each(|at| at.0 = at.0.saturating_add(jump));
        }
    }
}
