//! Strategies for canary releases.

use std::time::Duration;

use model::proxy::{RequestCounts, TrafficSplit};
use model::{CanaryConfig, CanaryEvidence, CanaryPhase, CanaryStatus, CanarySteps, PreviewValue, Promotion, Timestamp};
use proptest::prelude::*;

use super::one_of;

prop_compose! {
    pub fn config()(
        replicas in any::<Option<u32>>(),
        weight in 0..=100u8,
        steps in proptest::option::of(Just("5/25".parse::<CanarySteps>().unwrap())),
        preview in previews(),
        duration in proptest::option::of(any::<u64>().prop_map(Duration::from_nanos)),
        (max_error_rate, max_latency_increase, min_requests) in any::<(u32, u32, u32)>(),
        start_timeout in any::<u64>().prop_map(Duration::from_nanos),
        promote in one_of(&[Promotion::Auto, Promotion::Manual]),
    ) -> CanaryConfig {
        CanaryConfig {
            replicas, weight, duration, max_error_rate, max_latency_increase, min_requests, start_timeout, promote,
            steps, preview,
        }
    }
}

fn previews() -> impl Strategy<Value = Option<PreviewValue>> {
    proptest::option::of(any::<u64>().prop_map(|number| number.to_string().parse::<PreviewValue>().unwrap()))
}

fn counts() -> impl Strategy<Value = RequestCounts> {
    any::<([u64; 5], [u64; 25], u64)>().prop_map(|(responses, latencies, latency_sum_micros)| RequestCounts {
        responses,
        latencies,
        latency_sum_micros,
    })
}

prop_compose! {
    pub fn status()(
        (release, step, is_growing) in any::<(u64, u8, bool)>(),
        phase in one_of(&[CanaryPhase::Starting, CanaryPhase::Inconclusive, CanaryPhase::Aborted]),
        observed_since in any::<i64>().prop_map(Timestamp),
        (stable, canary) in (counts(), counts()),
        reason in super::error_text(),
    ) -> CanaryStatus {
        let evidence = CanaryEvidence { stable, canary };
        CanaryStatus { release, phase, step, is_growing, observed_since, evidence, reason }
    }
}

pub fn split() -> impl Strategy<Value = TrafficSplit> {
    (any::<u64>(), 0..=100u8, previews()).prop_map(|(release, weight, preview)| TrafficSplit {
        release,
        weight,
        preview,
    })
}
