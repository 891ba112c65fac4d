//! Rate-limits log messages that a remote peer can trigger.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

const INTERVAL: Duration = Duration::from_secs(10);

/// Rate-limits one kind of log line to once every 10 seconds.
#[derive(Default)]
pub(super) struct Throttle(Mutex<(Option<Instant>, u64)>);

impl Throttle {
    /// Counts an event. If it should be logged, returns the number of events since the last line, including this one.
    pub fn count(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock();
        let (logged_at, count) = &mut *state;
        *count += 1;
        if logged_at.is_some_and(|at| now.duration_since(at) < INTERVAL) {
            return None;
        }
        *logged_at = Some(now);
        Some(std::mem::take(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_logged_once_per_interval_with_count() {
        let throttle = Throttle::default();
        let start = Instant::now();
        let lines = (0..=2000).filter_map(|step| throttle.count(start + Duration::from_millis(10) * step));
        assert_eq!(lines.collect::<Vec<_>>(), [1, 1000, 1000]);
    }
}
