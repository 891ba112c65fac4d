//! A 2 KiB histogram for openraft's batch size statistics.
//!
//! This crate replaces openraft's dependency `base2histogram`, which allocates 24 MiB of tables for sixteen resolutions
//! as soon as any one is used. It implements only the part of that API that openraft needs, at the only resolution that
//! openraft uses: four buckets per power of two.
#![forbid(unsafe_code)]

use std::fmt;
use std::marker::PhantomData;

/// Base-2 logarithm of the number of buckets per power of two.
const SUB_BITS: u32 = 2;
/// Number of buckets: one for each value below 4, then four for each of the remaining 62 powers of two.
const BUCKETS: usize = 4 + 62 * 4;

/// A histogram with logarithmic buckets. `T` exists only for compatibility with `base2histogram`, where it is the type
/// of per-period metadata. openraft does not use it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Vec<u64>,
    of: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    #[must_use]
    pub fn new() -> Self {
        Self { counts: vec![0; BUCKETS], of: PhantomData }
    }

    /// Records one sample.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records `times` samples of the same value.
    pub fn record_n(&mut self, value: u64, times: u64) {
        if let Some(count) = self.counts.get_mut(bucket(value)) {
            *count = count.saturating_add(times);
        }
    }

    /// Returns the number of recorded samples.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.counts.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns the percentiles. Each is the lower bound of its bucket, so it is at most 25% below the true value.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.total();
        let at = |per_mille: u64| self.at_rank(samples.saturating_mul(per_mille).div_ceil(1000));
        PercentileStats {
            samples,
            p0_1: at(1),
            p1: at(10),
            p5: at(50),
            p10: at(100),
            p50: at(500),
            p90: at(900),
            p99: at(990),
            p99_9: at(999),
        }
    }

    /// Returns the lower bound of the bucket that holds the sample with this rank. Ranks start at 1.
    fn at_rank(&self, rank: u64) -> u64 {
        let mut seen = 0u64;
        for (index, count) in self.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            seen = seen.saturating_add(*count);
            if seen >= rank {
                return least(index);
            }
        }
        0
    }
}

/// Returns the index of the bucket that holds `value`.
fn bucket(value: u64) -> usize {
    let octave = value.checked_ilog2().unwrap_or(0);
    match octave.checked_sub(SUB_BITS) {
        None => value as usize,
        Some(shift) => ((shift as usize) << SUB_BITS) + (value >> shift) as usize,
    }
}

/// Returns the lower bound of a bucket.
fn least(index: usize) -> u64 {
    match (index >> SUB_BITS).checked_sub(1) {
        None => index as u64,
        Some(shift) => (4 + (index as u64 & 3)) << shift,
    }
}

/// Percentiles of the samples in a [`Histogram`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { samples, p50, p90, p99, p99_9, .. } = self;
        write!(out, "{samples} samples, p50 {p50}, p90 {p90}, p99 {p99}, p99.9 {p99_9}")
    }
}

/// A text summary of several histograms, one per line.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart {
    rows: Vec<(String, PercentileStats)>,
}

impl AsciiChart {
    /// Creates an empty chart.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a row for `histogram` and returns the chart.
    #[must_use]
    #[allow(clippy::should_implement_trait, reason = "the name matches the upstream `base2histogram` API")]
    pub fn add(mut self, name: impl Into<String>, histogram: Histogram) -> Self {
        self.rows.push((name.into(), histogram.percentile_stats()));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rows.iter().try_for_each(|(name, stats)| writeln!(out, "{name:>24}: {stats}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_ranges_are_contiguous() {
        for index in 0..BUCKETS {
            assert_eq!(bucket(least(index)), index);
            if index > 0 {
                assert_eq!(bucket(least(index) - 1), index - 1);
            }
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn percentiles_are_at_most_25_percent_below_true_value() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        (1..=1000).for_each(|value| histogram.record(value));
        let stats = histogram.percentile_stats();
        assert_eq!(stats.samples, 1000);
        for (found, wanted) in [(stats.p1, 10), (stats.p50, 500), (stats.p99, 990)] {
            assert!(found <= wanted, "got {found}, expected about {wanted}");
            assert!(found * 4 >= wanted * 3, "got {found}, expected about {wanted}");
        }
    }
}
