//! Measures how long the processes of a container have been able to run.

use std::time::{Duration, Instant};

use cgroup::Cgroup;

const SLEEP_MIN: Duration = Duration::from_millis(1);
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// The time since its creation, without the pauses of the container.
pub(super) struct Stopwatch<'a> {
    cgroup: &'a Cgroup,
    started_at: Instant,
}

impl<'a> Stopwatch<'a> {
    pub fn new(cgroup: &'a Cgroup) -> Self {
        Self { cgroup, started_at: Instant::now() }
    }

    pub fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Sleeps between two polls, for longer as time passes, and until the container is not paused.
    pub fn sleep(&mut self) {
        std::thread::sleep((self.elapsed() / 32).clamp(SLEEP_MIN, SLEEP_MAX));

        let paused_at = Instant::now();
        while self.cgroup.is_frozen() {
            std::thread::sleep(SLEEP_MAX);
        }
        self.started_at += paused_at.elapsed();
    }
}
