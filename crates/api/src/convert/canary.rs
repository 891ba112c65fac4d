//! Conversions for canary releases.

use std::time::Duration;

use model::proxy::{CanaryStats, RequestCounts, TrafficSplit};
use model::{CanaryConfig, CanaryEvidence, CanaryStatus, Timestamp};

use super::{WireEnum, nanos, or_default, parse_field};
use crate::{Error, types};

fn percent(weight: u32) -> Result<u8, Error> {
    u8::try_from(weight).ok().filter(|weight| *weight <= 100).ok_or_else(|| Error::invalid("canary.weight", weight))
}

fn array<const N: usize>(field: &'static str, counts: &[u64]) -> Result<[u64; N], Error> {
    counts.try_into().map_err(|_| Error::invalid(field, format!("{} counts", counts.len())))
}

impl From<CanaryConfig> for types::CanaryConfig {
    fn from(config: CanaryConfig) -> Self {
        let CanaryConfig {
            replicas,
            weight,
            duration,
            max_error_rate,
            max_latency_increase,
            min_requests,
            start_timeout,
            promote,
        } = config;

        Self {
            replicas,
            weight: weight.into(),
            duration: duration.map(nanos),
            max_error_rate,
            max_latency_increase,
            min_requests,
            start_timeout: nanos(start_timeout),
            promote: promote.number(),
        }
    }
}

impl TryFrom<types::CanaryConfig> for CanaryConfig {
    type Error = Error;

    fn try_from(config: types::CanaryConfig) -> Result<Self, Error> {
        let types::CanaryConfig {
            replicas,
            weight,
            duration,
            max_error_rate,
            max_latency_increase,
            min_requests,
            start_timeout,
            promote,
        } = config;

        Ok(Self {
            replicas,
            weight: percent(weight)?,
            duration: duration.map(Duration::from_nanos),
            max_error_rate,
            max_latency_increase,
            min_requests,
            start_timeout: Duration::from_nanos(start_timeout),
            promote: WireEnum::from_number("canary.promote", promote)?,
        })
    }
}

impl From<CanaryStatus> for types::CanaryStatus {
    fn from(status: CanaryStatus) -> Self {
        let CanaryStatus { release, phase, observed_since, evidence, reason } = status;
        Self {
            release,
            phase: phase.number(),
            observed_since: observed_since.0,
            evidence: Some(evidence.into()),
            reason,
        }
    }
}

impl TryFrom<types::CanaryStatus> for CanaryStatus {
    type Error = Error;

    fn try_from(status: types::CanaryStatus) -> Result<Self, Error> {
        let types::CanaryStatus { release, phase, observed_since, evidence, reason } = status;
        Ok(Self {
            release,
            phase: WireEnum::from_number("canary.phase", phase)?,
            observed_since: Timestamp(observed_since),
            evidence: or_default(evidence)?,
            reason,
        })
    }
}

impl From<CanaryEvidence> for types::CanaryEvidence {
    fn from(evidence: CanaryEvidence) -> Self {
        let CanaryEvidence { stable, canary } = evidence;
        Self { stable: Some(stable.into()), canary: Some(canary.into()) }
    }
}

impl TryFrom<types::CanaryEvidence> for CanaryEvidence {
    type Error = Error;

    fn try_from(evidence: types::CanaryEvidence) -> Result<Self, Error> {
        let types::CanaryEvidence { stable, canary } = evidence;
        Ok(Self { stable: or_default(stable)?, canary: or_default(canary)? })
    }
}

impl From<RequestCounts> for types::RequestCounts {
    fn from(counts: RequestCounts) -> Self {
        let RequestCounts { responses, latencies, latency_sum_micros } = counts;
        Self { responses: responses.into(), latencies: latencies.into(), latency_sum_micros }
    }
}

impl TryFrom<types::RequestCounts> for RequestCounts {
    type Error = Error;

    fn try_from(counts: types::RequestCounts) -> Result<Self, Error> {
        let types::RequestCounts { responses, latencies, latency_sum_micros } = counts;
        Ok(Self {
            responses: array("counts.responses", &responses)?,
            latencies: array("counts.latencies", &latencies)?,
            latency_sum_micros,
        })
    }
}

impl From<TrafficSplit> for types::TrafficSplit {
    fn from(split: TrafficSplit) -> Self {
        let TrafficSplit { release, weight } = split;
        Self { release, weight: weight.into() }
    }
}

impl TryFrom<types::TrafficSplit> for TrafficSplit {
    type Error = Error;

    fn try_from(split: types::TrafficSplit) -> Result<Self, Error> {
        let types::TrafficSplit { release, weight } = split;
        Ok(Self { release, weight: percent(weight)? })
    }
}

impl From<CanaryStats> for types::CanaryStats {
    fn from(CanaryStats { service, release, stable, canary }: CanaryStats) -> Self {
        Self { service: service.to_string(), release, evidence: Some(CanaryEvidence { stable, canary }.into()) }
    }
}

impl TryFrom<types::CanaryStats> for CanaryStats {
    type Error = Error;

    fn try_from(types::CanaryStats { service, release, evidence }: types::CanaryStats) -> Result<Self, Error> {
        let CanaryEvidence { stable, canary } = or_default(evidence)?;
        Ok(Self { service: parse_field("canary.service", service)?, release, stable, canary })
    }
}
