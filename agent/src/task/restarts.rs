//! Counts the restarts within a restart policy's window.

use model::Timestamp;

use super::StateMachine;
use crate::clock::Now;

/// Smallest shift of the wall clock relative to the monotonic clock, in nanoseconds, that counts as a clock change.
const MIN_CLOCK_JUMP_NANOS: u64 = 1_000_000_000;

impl StateMachine {
    /// Shifts the recorded restart times when the wall clock is changed, so that their ages stay the same.
    pub(super) fn adjust_for_clock_change(&mut self, now: Now) {
        let offset = now.wall.0.saturating_sub(i64::try_from(now.monotonic.as_nanos()).unwrap_or(i64::MAX));
        let jump = offset.saturating_sub(*self.clock_offset.get_or_insert(offset));
        // Ignore small differences, because the two clocks cannot be read simultaneously.
        if jump.unsigned_abs() >= MIN_CLOCK_JUMP_NANOS {
            self.clock_offset = Some(offset);
            self.restarted_at.iter_mut().for_each(|at| at.0 = at.0.saturating_add(jump));
        }
    }

    /// Records that the restart policy restarts a run that ended at `ended_at`.
    pub(super) fn count_restart(&mut self, ended_at: Timestamp) {
        self.attempts += 1;
        self.restart_count = self.restart_count.saturating_add(1);
        self.restarted_at.extend(self.policy.window().map(|_| ended_at));
    }

    /// Returns the number of restarts that count toward the maximum for a run that exited at `ended_at`.
    pub(super) fn counted_restarts(&mut self, ended_at: Timestamp) -> u64 {
        let Some(window) = self.policy.window() else { return self.restart_count.into() };
        // Restarts that appear to be in the future predate a clock change made while no daemon was running.
        self.restarted_at.retain(|at| *at <= ended_at && ended_at.since(*at) < window);
        self.restarted_at.len() as u64
    }
}
