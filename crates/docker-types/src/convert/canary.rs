//! Describes a service's canary releases.

use model::proxy::RequestCounts;

use super::fields::nanos;
use crate::types::{Canary, CanaryConfig, CanaryStatus, VersionTraffic};

pub(super) fn canary(service: &model::Service) -> Option<Canary> {
    let config = service.spec.canary().map(|config| CanaryConfig {
        replicas: service.spec.canary_replicas(),
        weight: config.weight,
        steps: config.weights().to_vec(),
        preview: config.preview.map(|value| value.to_string()),
        duration: config.observation().map_or(0, nanos),
        max_error_rate: f64::from(config.max_error_rate) / 1e6,
        max_latency_increase: f64::from(config.max_latency_increase) / 1e6,
        min_requests: config.min_requests,
        start_timeout: nanos(config.start_timeout),
        promote: config.promote.as_str(),
    });

    let status = service.canary().map(|status| CanaryStatus {
        phase: status.phase.as_str(),
        step: status.step.saturating_add(1),
        reason: status.reason.to_string(),
        stable: traffic(&status.evidence.stable),
        canary: traffic(&status.evidence.canary),
    });
    (config.is_some() || status.is_some()).then_some(Canary { config, status })
}

fn traffic(counts: &RequestCounts) -> VersionTraffic {
    VersionTraffic {
        requests: counts.requests(),
        errors: counts.errors(),
        client_errors: counts.client_errors(),
        mean_latency: counts.mean_micros().saturating_mul(1000),
        p95_latency: counts.p95_bound_micros().filter(|_| counts.requests() > 0).map(|micros| micros * 1000),
    }
}
