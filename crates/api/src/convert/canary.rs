//! Conversions for canary releases.

use model::CanaryEvidence;
use model::proxy::{CanaryStats, RequestCounts, TrafficSplit};

use super::encoding::{Encoding, Enum, Nanos, Narrow, Optional, OrDefault, Text, Texts, Time, messages};
use super::{or_default, parse_field};
use crate::{Error, types};

messages! {
    CanaryConfig as "canary" {
        replicas,
        weight: Percent,
        steps: Optional<Text>,
        preview: Optional<Text>,
        duration: Optional<Nanos>,
        max_error_rate,
        max_latency_increase,
        min_requests,
        start_timeout: Nanos,
        promote: Enum,
    }

    CanaryStatus as "canary" {
        release, phase: Enum, step: Narrow, is_growing, observed_since: Time, evidence: OrDefault,
        reason & public_reason: Texts,
    }

    CanaryEvidence as "evidence" { stable: OrDefault, canary: OrDefault }
}

/// A number from 0 to 100.
struct Percent;

impl Encoding<u8, u32> for Percent {
    fn encode(value: u8) -> u32 {
        value.into()
    }

    fn decode(field: &'static str, wire: u32) -> Result<u8, Error> {
        u8::try_from(wire).ok().filter(|percent| *percent <= 100).ok_or_else(|| Error::invalid(field, wire))
    }
}

fn array<const N: usize>(field: &'static str, counts: &[u64]) -> Result<[u64; N], Error> {
    counts.try_into().map_err(|_| Error::invalid(field, format!("{} counts", counts.len())))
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
        let TrafficSplit { release, weight, preview } = split;
        Self { release, weight: weight.into(), preview: preview.map(|value| value.to_string()) }
    }
}

impl TryFrom<types::TrafficSplit> for TrafficSplit {
    type Error = Error;

    fn try_from(split: types::TrafficSplit) -> Result<Self, Error> {
        let types::TrafficSplit { release, weight, preview } = split;
        let preview = preview.map(|value| parse_field("canary.preview", value)).transpose()?;
        Ok(Self { release, weight: Percent::decode("canary.weight", weight)?, preview })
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
