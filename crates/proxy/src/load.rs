//! Measures the requests of autoscaled services, and bounds those that wait for a task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use model::load::{REPORT_INTERVAL, RequestLoad};
use parking_lot::{Condvar, Mutex};

use crate::counts::{Gauge, GaugeGuard};
use crate::source::{Source, exceeds_share};

/// The shortest period of a mean. An earlier reading repeats the last mean, so readers do not disturb each other.
const PERIOD_MIN: Duration = REPORT_INTERVAL.saturating_sub(Duration::from_millis(100));
/// One in this many connections may have a waiting request.
const TOTAL_SHARE: usize = 4;
/// The same for one service.
const SERVICE_SHARE: usize = 16;

/// The requests of one service. Consecutive configurations share it.
pub struct Meter {
    concurrency: Mutex<Concurrency>,
    waiting: Gauge,
}

impl Default for Meter {
    fn default() -> Self {
        Self { concurrency: Mutex::new(Concurrency::new(Instant::now())), waiting: Gauge::default() }
    }
}

impl Meter {
    /// Counts a request until the result is dropped.
    pub fn enter(self: &Arc<Self>) -> MeterGuard {
        self.concurrency.lock().change(1, Instant::now());
        MeterGuard(Arc::clone(self))
    }

    /// Returns the current load.
    pub fn read(&self) -> RequestLoad {
        let waiting = u32::try_from(self.waiting.get()).unwrap_or(u32::MAX);
        RequestLoad { waiting, ..self.concurrency.lock().read(Instant::now()) }
    }
}

/// A request that its service's [`Meter`] counts.
pub struct MeterGuard(Arc<Meter>);

impl Drop for MeterGuard {
    fn drop(&mut self) {
        self.0.concurrency.lock().change(-1, Instant::now());
    }
}

/// Integrates the number of requests over time. Samples would miss short requests.
struct Concurrency {
    active: u32,
    changed: Instant,
    period_start: Instant,
    /// The time that all requests have taken in this period, up to `changed`.
    busy: Duration,
    /// The mean of the previous period, in thousandths.
    mean: u64,
}

impl Concurrency {
    fn new(now: Instant) -> Self {
        Self { active: 0, changed: now, period_start: now, busy: Duration::ZERO, mean: 0 }
    }

    fn busy_until(&self, now: Instant) -> Duration {
        let unchanged = now - self.changed.max(self.period_start);
        self.busy.saturating_add(unchanged.saturating_mul(self.active))
    }

    fn change(&mut self, difference: i32, now: Instant) {
        self.busy = self.busy_until(now);
        self.changed = now;
        self.active = self.active.saturating_add_signed(difference);
    }

    fn read(&mut self, now: Instant) -> RequestLoad {
        let period = now - self.period_start;
        if period >= PERIOD_MIN {
            self.mean = (self.busy_until(now).div_duration_f64(period) * 1000.0).round() as u64;
            self.busy = Duration::ZERO;
            self.period_start = now;
        }

        let idle = if self.active == 0 { now - self.changed } else { Duration::ZERO };
        RequestLoad { milli_concurrency: self.mean, waiting: 0, idle }
    }
}

/// The waiting requests of all services.
#[derive(Default)]
pub struct WaitQueue {
    total: Gauge,
    /// How often a service has begun to have waiting requests. The lock also serializes admissions.
    demands: Mutex<u64>,
    new_demand: Condvar,
}

/// Counts a request as waiting for its service, its source and the whole proxy.
pub type WaitPermit = [GaugeGuard; 3];

impl WaitQueue {
    /// Lets a request wait, unless too many do. Neither one source nor a few services can take all permits.
    pub fn admit(&self, service: &Meter, source: &Source, max_connections: usize) -> Option<WaitPermit> {
        let is_full = |part: &Gauge, whole: &Gauge, share: usize| {
            let limit = max_connections.div_ceil(share);
            whole.get() >= limit as u64 || exceeds_share(part.get(), whole.get(), limit)
        };

        let mut demands = self.demands.lock();
        if is_full(&source.waiting_requests, &service.waiting, SERVICE_SHARE)
            || is_full(&service.waiting, &self.total, TOTAL_SHARE)
        {
            return None;
        }

        let permit = [service.waiting.enter(), source.waiting_requests.enter(), self.total.enter()];
        if service.waiting.get() == 1 {
            *demands += 1;
            self.new_demand.notify_all();
        }
        Some(permit)
    }

    /// Returns how often a service has begun to have waiting requests.
    pub fn demands(&self) -> u64 {
        *self.demands.lock()
    }

    /// Blocks until [`demands`](Self::demands) differs from `seen`, for at most `timeout`.
    pub fn await_demand(&self, seen: u64, timeout: Duration) {
        self.new_demand.wait_while_for(&mut self.demands.lock(), |demands| *demands == seen, timeout);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mean_includes_short_and_unfinished_requests() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut concurrency = Concurrency::new(start);
        for (difference, millis) in [(1, 0), (1, 100), (-1, 350)] {
            concurrency.change(difference, at(millis));
        }

        let busy = RequestLoad { milli_concurrency: 1250, ..RequestLoad::default() };
        assert_eq!(concurrency.read(at(1000)), busy);
        assert_eq!(concurrency.read(at(1010)), busy);

        concurrency.change(-1, at(1500));
        assert_eq!(concurrency.read(at(2000)).milli_concurrency, 500);
        assert_eq!(concurrency.read(at(3500)).idle, Duration::from_secs(2));
    }

    #[test]
    fn floods_leave_room_for_other_sources_and_services() {
        let queue = WaitQueue::default();
        let flooder = Source::default();
        let services: [Meter; 5] = Default::default();
        let flood = |service: &Meter| Vec::from_iter((0..256).map_while(|_| queue.admit(service, &flooder, 256)));

        let first = flood(&services[0]);
        assert_eq!(first.len(), 14);
        assert!(queue.admit(&services[0], &Source::default(), 256).is_some());

        let others = Vec::from_iter(services[1..].iter().map(flood));
        assert_eq!(Vec::from_iter(others.iter().map(Vec::len)), [14, 14, 14, 1]);
        assert_eq!(queue.demands(), 5);
    }
}
