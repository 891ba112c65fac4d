//! The counts and latencies of the requests that a route has served.

use serde::{Deserialize, Serialize};

/// The inclusive upper bounds of the latency buckets, in microseconds.
pub const LATENCY_BOUNDS_MICROS: [u64; 24] = [
    500, 1_000, 2_000, 3_000, 5_000, 7_500, 10_000, 15_000, 25_000, 35_000, 50_000, 75_000, 100_000, 150_000, 250_000,
    350_000, 500_000, 750_000, 1_000_000, 1_500_000, 2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// Cumulative counts for a set of requests. Latency is the time until the response header.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestCounts {
    /// The number of responses in each status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// The number of responses in each bucket of [`LATENCY_BOUNDS_MICROS`], followed by the number of slower ones.
    pub latencies: [u64; LATENCY_BOUNDS_MICROS.len() + 1],
    pub latency_sum_micros: u64,
}
