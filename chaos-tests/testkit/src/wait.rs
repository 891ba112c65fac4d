//! Polling for a condition.

use std::time::{Duration, Instant};

/// How long a test waits for a daemon or a cluster before it fails.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// How long and how often to check a condition.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    timeout: Duration,
    first_pause: Duration,
    longest_pause: Duration,
}

impl Wait {
    /// A wait for a condition that runs the CLI or asks a daemon. Such a check takes tens of milliseconds of CPU time,
    /// which other tests need, so the checks become less frequent over time.
    pub const BACKING_OFF: Self = Self { longest_pause: Duration::from_millis(300), ..Self::every_millis(25) };

    /// Creates a wait that pauses for `millis` between checks, and gives up after [`TIMEOUT`].
    pub const fn every_millis(millis: u64) -> Self {
        let pause = Duration::from_millis(millis);
        Self { timeout: TIMEOUT, first_pause: pause, longest_pause: pause }
    }

    /// Replaces the timeout.
    pub const fn for_secs(self, secs: u64) -> Self {
        Self { timeout: Duration::from_secs(secs), ..self }
    }

    /// Polls `done`, and returns whether it became true before the timeout.
    pub fn poll(self, mut done: impl FnMut() -> bool) -> bool {
        let start = Instant::now();
        while !done() {
            if start.elapsed() >= self.timeout {
                return false;
            }
            std::thread::sleep(self.pause_after(start.elapsed()));
        }
        true
    }

    fn pause_after(self, waited: Duration) -> Duration {
        (waited / 3).clamp(self.first_pause, self.longest_pause)
    }

    /// Polls until `done` returns true. Panics with the description `what` on timeout.
    #[track_caller]
    pub fn until(self, what: &str, done: impl FnMut() -> bool) {
        assert!(self.poll(done), "timed out after {:?} waiting until {what}", self.timeout);
    }
}

#[test]
fn condition_is_checked_before_the_timeout() {
    let wait = Wait::every_millis(1).for_secs(0);
    assert!(wait.poll(|| true));
    assert!(!wait.poll(|| false));
}

#[test]
fn only_a_wait_that_backs_off_lengthens_its_pauses() {
    let pauses = |wait: Wait| [0, 300, 9000].map(|waited| wait.pause_after(Duration::from_millis(waited)).as_millis());
    assert_eq!(pauses(Wait::BACKING_OFF), [25, 100, 300]);
    assert_eq!(pauses(Wait::every_millis(5)), [5, 5, 5]);
}
