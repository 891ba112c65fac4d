//! Enforces a minimum transfer rate on peer nodes, so that a node cannot stall a download by sending one byte at a
//! time.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::peer_selection::MinimumRate;

/// Measures the download rate from one node and compares it with a [`MinimumRate`]. Only time spent waiting for the
/// node counts, not time spent on disk I/O.
pub struct RateMeter {
    minimum: MinimumRate,
    /// How much longer the download may lag behind the minimum rate. Once this reaches zero, it stays zero.
    remaining: Mutex<Duration>,
}

impl RateMeter {
    /// Creates a meter with the full grace period remaining.
    pub fn new(minimum: MinimumRate) -> RateMeter {
        RateMeter { minimum, remaining: Mutex::new(minimum.grace) }
    }

    /// Returns whether the node has fallen too far behind the minimum rate.
    pub fn is_exhausted(&self) -> bool {
        self.remaining.lock().is_zero()
    }

    /// Awaits `receive` and records how long it took. `bytes` returns the number of bytes in its output. Returns `None`
    /// if the node is too slow.
    pub async fn measure<T>(&self, receive: impl Future<Output = T>, bytes: impl FnOnce(&T) -> usize) -> Option<T> {
        let (remaining, start) = (*self.remaining.lock(), Instant::now());
        if remaining.is_zero() {
            return None;
        }
        let received = tokio::time::timeout(remaining, receive).await.ok();
        match &received {
            Some(received) => self.record(start.elapsed(), bytes(received)),
            None => *self.remaining.lock() = Duration::ZERO,
        }
        received
    }

    fn record(&self, waited: Duration, bytes: usize) {
        let credit = Duration::from_secs(bytes as u64) / self.minimum.bytes_per_second;
        let mut remaining = self.remaining.lock();
        if !remaining.is_zero() {
            *remaining = (*remaining + credit).saturating_sub(waited).min(self.minimum.grace);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_start_does_not_offset_later_slow_transfer() {
        let second = Duration::from_secs(1);
        let meter = RateMeter::new(MinimumRate { bytes_per_second: 1000, grace: 3 * second });
        meter.record(Duration::ZERO, 1 << 30);
        (0..100).for_each(|_| meter.record(second, 1000));
        (0..3).for_each(|_| meter.record(second, 1));
        assert!(!meter.is_exhausted());
        meter.record(second, 1);
        meter.record(Duration::ZERO, 1 << 30);
        assert!(meter.is_exhausted());
    }
}
