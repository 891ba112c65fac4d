//! Limits the request rate of each source with a token bucket, stored as the time at which it is full again.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::RouteSpec;
use parking_lot::Mutex;

use crate::fingerprint::short_fingerprint;
use crate::rejection::Rejection;
use crate::source::source_of;

/// The most buckets in each of the two generations.
const GENERATION_MAX: usize = 50_000;

/// A [`RateLimiter::id`] and a source.
type Key = (u64, IpAddr);

/// The buckets of all routes. Those that were not used for a whole generation are forgotten, so a flood of addresses
/// neither locks out new clients nor frees one that keeps sending.
#[derive(Default)]
pub struct Buckets {
    current: HashMap<Key, Instant>,
    previous: HashMap<Key, Instant>,
}

impl Buckets {
    fn full_at(&mut self, key: Key, now: Instant) -> &mut Instant {
        if self.current.len() >= GENERATION_MAX {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.entry(key).or_insert_with(|| self.previous.remove(&key).unwrap_or(now))
    }
}

/// The rate limit of one route.
#[derive(Clone)]
pub struct RateLimiter {
    buckets: Arc<Mutex<Buckets>>,
    /// Identifies the route and its limit across tables.
    id: u64,
    /// The time in which a bucket regains one request.
    interval: Duration,
    /// How long a bucket with one request left takes to fill.
    tolerance: Duration,
}

impl RateLimiter {
    /// Returns the limiter of a route that has a limit.
    pub fn new(spec: &RouteSpec, buckets: &Arc<Mutex<Buckets>>) -> Option<Self> {
        let rate = spec.options.rate_limit?;
        let burst = spec.options.rate_burst.unwrap_or(rate.requests);
        let interval = rate.period / rate.requests.max(1);

        Some(Self {
            buckets: Arc::clone(buckets),
            id: short_fingerprint(&[format!("{} {rate} {burst}", spec.name()).as_bytes()]),
            interval,
            tolerance: interval.saturating_mul(burst.saturating_sub(1)),
        })
    }

    /// Takes one request from the bucket of `client`. A rejected request costs nothing.
    pub fn admit(&self, client: IpAddr, now: Instant) -> Result<(), Rejection> {
        let mut buckets = self.buckets.lock();
        let full_at = buckets.full_at((self.id, source_of(client)), now);

        let wait = full_at.saturating_duration_since(now).saturating_sub(self.tolerance);
        if !wait.is_zero() {
            return Err(Rejection::RateLimited { retry_after_secs: wait.as_secs_f64().ceil() as u32 });
        }

        *full_at = now.max(*full_at) + self.interval;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(limit: &str) -> RateLimiter {
        let spec: RouteSpec = format!("host=a.test,target=80,rate-limit={limit}").parse().unwrap();
        RateLimiter::new(&spec, &Arc::default()).unwrap()
    }

    #[test]
    fn bucket_refills_at_the_rate_and_holds_only_the_burst() {
        let limiter = limiter("6/m,rate-burst=2");
        let start = Instant::now();
        let admit = |millis| limiter.admit(IpAddr::from([10, 0, 0, 1]), start + Duration::from_millis(millis));
        let wait = |retry_after_secs| Err(Rejection::RateLimited { retry_after_secs });

        assert_eq!([0, 0, 0, 9_999].map(admit), [Ok(()), Ok(()), wait(10), wait(1)]);
        assert_eq!([10_000; 2].map(admit), [Ok(()), wait(10)]);
        assert_eq!([900_000; 3].map(admit), [Ok(()), Ok(()), wait(10)]);
    }

    #[test]
    fn addresses_of_one_source_share_a_bucket() {
        let limiter = limiter("1/h");
        let now = Instant::now();
        let admits = |address: &str| limiter.admit(address.parse().unwrap(), now).is_ok();

        assert_eq!(["2001:db8::1", "2001:db8::2", "2001:db8:0:1::1"].map(admits), [true, false, true]);
        assert_eq!(["::ffff:10.0.0.1", "::ffff:10.0.0.2", "10.0.0.1"].map(admits), [true, true, false]);
    }

    #[test]
    fn flood_of_addresses_is_bounded_and_frees_no_active_client() {
        let limiter = limiter("1/h");
        let now = Instant::now();
        let admits = |number: u32| limiter.admit(number.to_be_bytes().into(), now).is_ok();

        for number in 0..2 * GENERATION_MAX as u32 + 2000 {
            assert!(admits(number));
            if number.is_multiple_of(1000) {
                assert!(!admits(0));
            }
        }

        let buckets = limiter.buckets.lock();
        assert!(buckets.current.len() + buckets.previous.len() <= 2 * GENERATION_MAX);
    }
}
