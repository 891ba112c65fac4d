//! Counters that all I/O threads update.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use http::StatusCode;
use model::proxy::{LATENCY_BOUNDS_MICROS, RequestCounts};
use parking_lot::Mutex;

/// The status classes and latencies of a set of requests. The lock keeps the totals of a snapshot consistent.
#[derive(Default)]
pub struct Recorder(Mutex<RequestCounts>);

impl Recorder {
    pub fn record(&self, status: StatusCode, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let bucket = LATENCY_BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        // A task may send any status up to 999.
        let class = usize::from(status.as_u16() / 100).clamp(1, 5) - 1;
        let mut counts = self.0.lock();
        counts.responses[class] += 1;
        counts.latencies[bucket] += 1;
        counts.latency_sum_micros = counts.latency_sum_micros.saturating_add(micros);
    }

    pub fn snapshot(&self) -> RequestCounts {
        *self.0.lock()
    }
}

/// A number that only increases.
#[derive(Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `amount` and returns the previous value.
    pub fn add(&self, amount: u64) -> u64 {
        self.0.fetch_add(amount, Relaxed)
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The number of live [`GaugeGuard`]s. Clones share the number.
#[derive(Clone, Default)]
pub struct Gauge(Arc<AtomicU64>);

impl Gauge {
    pub fn enter(&self) -> GaugeGuard {
        self.0.fetch_add(1, SeqCst);
        GaugeGuard(Arc::clone(&self.0))
    }

    pub fn get(&self) -> u64 {
        self.0.load(SeqCst)
    }
}

pub struct GaugeGuard(Arc<AtomicU64>);

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}
