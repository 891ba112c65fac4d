//! Judges a canary by comparing its requests with those of the stable version.
//!
//! A canary fails only if it exceeds a limit by more than chance explains. The margin `z` is in standard errors.

use model::proxy::{LATENCY_BOUNDS_MICROS, RequestCounts};
use model::{CanaryConfig, CanaryEvidence};

/// The margin at the end of the observation, which corresponds to a one-sided confidence of about 98%.
const FINAL_Z: f64 = 2.0;
/// The margin at other times. It is wider because the test is repeated after every report.
const EARLY_Z: f64 = 4.0;
/// The number of canary requests below which errors prove nothing.
const MIN_SAMPLE: u64 = 10;
/// By how much the fraction of redirects may rise, in millionths. A release may move pages, but not most of the site.
const REDIRECT_LIMIT: u32 = 500_000;
/// A latency increase that is always tolerated, because a busier node or another network hop can cause it.
const LATENCY_SLACK_MICROS: f64 = 10_000.0;

/// The result of a complete observation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    Fail(String),
    /// There were too few requests to decide.
    Inconclusive(String),
}

/// Returns the reason to roll back without waiting, if the canary is clearly worse than the stable version.
pub fn early_failure(config: &CanaryConfig, evidence: &CanaryEvidence) -> Option<String> {
    failure(config, evidence, EARLY_Z)
}

/// Judges a canary at the end of its observation.
pub fn judge(config: &CanaryConfig, evidence: &CanaryEvidence) -> Verdict {
    let CanaryEvidence { stable, canary } = evidence;
    if let Some(reason) = failure(config, evidence, FINAL_Z) {
        Verdict::Fail(reason)
    } else if !has_enough_requests(config, evidence) {
        let canary = canary.requests();
        let stable = stable.requests();
        let min = config.min_requests;
        Verdict::Inconclusive(format!("it had {canary} requests and the stable version {stable}, but each needs {min}"))
    } else if canary.error_rate() - stable.error_rate() > fraction(config.max_error_rate) {
        let errors = canary.errors();
        let requests = canary.requests();
        Verdict::Inconclusive(format!(
            "{errors} of {requests} requests failed, which is above the limit but may be chance"
        ))
    } else {
        Verdict::Pass
    }
}

/// Returns whether both versions have answered `min_requests`.
pub fn has_enough_requests(config: &CanaryConfig, evidence: &CanaryEvidence) -> bool {
    evidence.canary.requests().min(evidence.stable.requests()) >= u64::from(config.min_requests.max(1))
}

fn fraction(millionths: u32) -> f64 {
    f64::from(millionths) / 1e6
}

fn failure(config: &CanaryConfig, evidence: &CanaryEvidence, z: f64) -> Option<String> {
    let CanaryEvidence { stable, canary } = evidence;
    let excess = least_excess(evidence, RequestCounts::errors, z);
    if canary.requests() >= MIN_SAMPLE && excess > fraction(config.max_error_rate) {
        let canary = canary.error_rate() * 100.0;
        let stable = stable.error_rate() * 100.0;
        let limit = f64::from(config.max_error_rate) / 1e4;
        return Some(format!("its 5xx rate is {canary:.1}%, and the stable version's {stable:.1}% (limit: +{limit}%)"));
    }

    if let Some(reason) = success_failure(config, evidence, z) {
        return Some(reason);
    }

    let reason = latency_failure(config, evidence, z).filter(|_| has_enough_requests(config, evidence))?;
    Some(format!("{reason} (limit: +{}%)", f64::from(config.max_latency_increase) / 1e4))
}

/// Compares the fractions of requests that did not succeed. Clients cause 3xx and 4xx responses in any version, so
/// these mean nothing without the stable version's figures. Each fraction includes the worse classes, so that a release
/// may turn a 500 into a 404.
fn success_failure(config: &CanaryConfig, evidence: &CanaryEvidence, z: f64) -> Option<String> {
    let CanaryEvidence { stable, canary } = evidence;
    if canary.requests().min(stable.requests()) < MIN_SAMPLE && !has_enough_requests(config, evidence) {
        return None;
    }

    let compare = |first_class: usize, limit: u32, outcome: &str| {
        let counted = |it: &RequestCounts| it.responses.into_iter().skip(first_class - 1).fold(0, u64::saturating_add);
        (least_excess(evidence, counted, z) > fraction(limit)).then(|| {
            let [canary, stable] = [canary, stable].map(|it| counted(it) as f64 * 100.0 / it.requests() as f64);
            let limit = f64::from(limit) / 1e4;
            format!(
                "{canary:.1}% of its requests {outcome}, and {stable:.1}% of the stable version's (limit: +{limit}%)"
            )
        })
    };
    compare(4, config.max_error_rate, "got 4xx, 5xx or no complete response")
        .or_else(|| compare(3, config.max_error_rate.max(REDIRECT_LIMIT), "were redirected or failed"))
}

/// Compares the means, which are exact, and the 95th percentiles, which are known only to the nearest bucket.
fn latency_failure(config: &CanaryConfig, evidence: &CanaryEvidence, z: f64) -> Option<String> {
    let CanaryEvidence { stable, canary } = evidence;
    let factor = 1.0 + fraction(config.max_latency_increase);
    let allowed = |micros: u64| (micros as f64 * factor).max(micros as f64 + LATENCY_SLACK_MICROS);
    let noise = standard_error(canary).hypot(factor * standard_error(stable));
    if canary.mean_micros() as f64 - z * noise > allowed(stable.mean_micros()) {
        let [canary, stable] = [canary, stable].map(|counts| counts.mean_micros() as f64 / 1e3);
        return Some(format!("its mean latency is {canary:.1}ms, and the stable version's {stable:.1}ms"));
    }

    // Round in the canary's favour, so that a small increase across a bucket boundary is not a failure.
    let stable_p95 = stable.p95_bound_micros()?;
    let (bucket, bound) =
        LATENCY_BOUNDS_MICROS.into_iter().enumerate().find(|(_, it)| *it as f64 >= allowed(stable_p95))?;
    let slow = |counts: &RequestCounts| counts.latencies.into_iter().skip(bucket + 1).fold(0, u64::saturating_add);

    (least_excess(evidence, slow, z) > 0.05).then(|| {
        let [canary, stable] = [bound, stable_p95].map(|micros| micros as f64 / 1e3);
        format!("its p95 latency is above {canary}ms, and the stable version's at most {stable}ms")
    })
}

/// Returns the lower confidence bound of the canary's fraction of `counted` requests minus the stable version's.
///
/// Source: Newcombe, "Interval estimation for the difference between independent proportions" (1998), method 10.
fn least_excess(evidence: &CanaryEvidence, counted: impl Fn(&RequestCounts) -> u64, z: f64) -> f64 {
    let (canary, low) = wilson_bound(counted(&evidence.canary), evidence.canary.requests(), -z);
    let (stable, high) = wilson_bound(counted(&evidence.stable), evidence.stable.requests(), z);
    canary - stable - (canary - low).hypot(high - stable)
}

/// Returns a proportion and one bound of its Wilson score interval: the lower one if `z` is negative. Both are 0 for an
/// empty sample, so that a canary with all of the traffic can still fail.
fn wilson_bound(count: u64, total: u64, z: f64) -> (f64, f64) {
    if total == 0 {
        return (0.0, 0.0);
    }
    let count = count.min(total) as f64;
    let total = total as f64;
    let spread = z * (count * (total - count) / total + z * z / 4.0).sqrt();
    (count / total, (count + z * z / 2.0 + spread) / (total + z * z))
}

/// Estimates the standard error of the mean latency in microseconds, from the upper bounds of the buckets.
fn standard_error(counts: &RequestCounts) -> f64 {
    let mean = counts.mean_micros() as f64;
    let total = counts.requests().max(1) as f64;
    // The last bucket has no bound, but its requests cannot have taken longer than all requests together.
    let [.., unbounded] = counts.latencies;
    let bounds = LATENCY_BOUNDS_MICROS.into_iter().chain([counts.latency_sum_micros / unbounded.max(1)]);
    let squares = bounds.zip(counts.latencies).map(|(bound, count)| count as f64 * (bound as f64 - mean).powi(2));
    squares.sum::<f64>().sqrt() / total
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of errors, and groups of requests as (count, latency in milliseconds).
    type Sample<'a> = (u64, &'a [(u64, u64)]);

    fn counts((errors, groups): Sample<'_>) -> RequestCounts {
        let mut counts = RequestCounts::default();
        for (count, millis) in groups {
            counts.responses[1] += count;
            counts.latencies[LATENCY_BOUNDS_MICROS.partition_point(|bound| *bound < millis * 1000)] += count;
            counts.latency_sum_micros += count * millis * 1000;
        }
        (counts.responses[1], counts.responses[4]) = (counts.responses[1] - errors, errors);
        counts
    }

    #[track_caller]
    fn check(stable: Sample<'_>, canary: Sample<'_>, expected: &str) {
        let config = CanaryConfig::default();
        let evidence = CanaryEvidence { stable: counts(stable), canary: counts(canary) };
        let early = if early_failure(&config, &evidence).is_some() { "Early" } else { "" };
        let found = format!("{early}{:?}", judge(&config, &evidence));
        assert!(found.starts_with(expected), "{found}");
    }

    #[test]
    fn too_few_requests_never_pass() {
        check((0, &[]), (0, &[]), "Inconclusive");
        check((0, &[(5000, 5)]), (0, &[(49, 5)]), "Inconclusive");
        check((0, &[(49, 5)]), (0, &[(5000, 5)]), "Inconclusive");
        check((0, &[(50, 5)]), (0, &[(50, 5)]), "Pass");
    }

    #[test]
    fn errors_fail_once_chance_cannot_explain_them() {
        check((0, &[(900, 5)]), (2, &[(2, 5)]), "Inconclusive");
        check((0, &[(900, 5)]), (1, &[(50, 5)]), "Inconclusive");
        check((0, &[(900, 5)]), (5, &[(100, 5)]), "Fail");
        check((0, &[(90, 5)]), (10, &[(10, 5)]), "EarlyFail");
        check((0, &[]), (10, &[(10, 5)]), "EarlyFail");
    }

    #[test]
    fn errors_that_both_versions_have_are_tolerated() {
        check((1800, &[(9000, 5)]), (205, &[(1000, 5)]), "Pass");
    }

    #[test]
    fn fewer_successes_than_the_stable_version_fail() {
        for (stable, canary, expected) in [
            ([0, 90, 0, 0, 0], [0, 0, 0, 10, 0], "100.0% of its requests got 4xx"),
            ([0, 800, 0, 100, 0], [0, 70, 0, 30, 0], "30.0% of its requests got 4xx"),
            ([0, 800, 100, 0, 0], [0, 0, 100, 0, 0], "100.0% of its requests were redirected"),
            ([0, 720, 0, 180, 0], [0, 76, 0, 24, 0], "Pass"),
            ([0, 600, 0, 0, 300], [0, 67, 0, 33, 0], "Pass"),
            ([0, 900, 0, 0, 0], [0, 70, 30, 0, 0], "Pass"),
            ([0; 5], [0, 70, 0, 30, 0], "Inconclusive"),
        ] {
            let [stable, canary] = [stable, canary].map(|responses| RequestCounts { responses, ..Default::default() });
            let found = format!("{:?}", judge(&CanaryConfig::default(), &CanaryEvidence { stable, canary }));
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn tiny_increases_outliers_and_bucket_boundaries_are_tolerated() {
        check((0, &[(9000, 1)]), (0, &[(1000, 8)]), "Pass");
        check((0, &[(900, 2)]), (0, &[(98, 2), (2, 3000)]), "Pass");
        check((0, &[(900, 2)]), (0, &[(99, 2), (1, 900_000)]), "Pass");
        check((0, &[(9000, 99)]), (0, &[(1000, 101)]), "Pass");
    }

    #[test]
    fn slower_mean_or_tail_fails() {
        check((0, &[(900, 105)]), (0, &[(100, 148)]), "EarlyFail(\"its mean");
        check((0, &[(9000, 100)]), (0, &[(850, 80), (150, 240)]), "EarlyFail(\"its p95");
    }

    #[test]
    fn extreme_counts_do_not_overflow() {
        let full = RequestCounts { responses: [u64::MAX; 5], latencies: [u64::MAX; 25], latency_sum_micros: u64::MAX };
        let evidence = CanaryEvidence { stable: counts((0, &[(900, 5)])), canary: full };
        assert!(matches!(judge(&CanaryConfig::default(), &evidence), Verdict::Fail(_)));
    }
}
