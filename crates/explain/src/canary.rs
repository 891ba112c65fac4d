//! Describes canary releases and their evidence.

use std::time::Duration;

use model::proxy::RequestCounts;
use model::{CanaryEvidence, CanaryPhase, Service, ServiceSpec};

/// Formats the canary settings as a value of `--update-canary`.
pub fn settings(spec: &ServiceSpec) -> Option<String> {
    let config = spec.canary()?;
    Some(format!(
        "replicas={},weight={}{},max-error-rate={}%,max-latency-increase={}%,min-requests={},start-timeout={:?},promote={}",
        spec.canary_replicas(),
        config.weight,
        config.observation().map(|duration| format!(",duration={duration:?}")).unwrap_or_default(),
        f64::from(config.max_error_rate) / 1e4,
        f64::from(config.max_latency_increase) / 1e4,
        config.min_requests,
        config.start_timeout,
        config.promote,
    ))
}

/// Describes the phase of the service's latest canary release, such as `failed: REASON`.
pub fn phase(service: &Service) -> Option<String> {
    let canary = service.canary()?;
    let config = service.spec.canary().unwrap_or_default();
    Some(match canary.phase {
        CanaryPhase::Starting => "starting".into(),
        CanaryPhase::Observing => {
            let duration = config.observation().map(|duration| format!(" for {duration:?}")).unwrap_or_default();
            format!("receiving {}% of requests{duration}", config.weight)
        }
        CanaryPhase::Waiting => format!("waiting for promotion: {}", canary.reason),
        phase => format!("{phase}: {}", canary.reason),
    })
}

/// Summarizes the evidence in one line.
pub fn brief(CanaryEvidence { stable, canary }: &CanaryEvidence) -> String {
    let failed = |counts: &RequestCounts| counts.errors().saturating_add(counts.client_errors());
    let [canary, stable] = [canary, stable].map(|it| format!("{}/{} failed, {}", failed(it), it.requests(), mean(it)));
    format!("canary {canary}; stable {stable}")
}

/// Describes the latest canary release in several lines: its phase, its evidence and the user's choices.
pub fn report(service: &Service) -> Option<String> {
    let canary = service.canary()?;
    let name = &service.spec.name;
    let mut lines = vec![format!("canary {}", phase(service)?)];
    if canary.evidence.requests() > 0 {
        lines.push(row(["VERSION", "REQUESTS", "5XX/ABORTED", "4XX/UNFINISHED", "MEAN", "P95"]));
        for (version, counts) in [("stable", &canary.evidence.stable), ("canary", &canary.evidence.canary)] {
            let errors = format!("{} ({:.1}%)", counts.errors(), counts.error_rate() * 100.0);
            let client_errors = format!("{} ({:.1}%)", counts.client_errors(), counts.client_error_rate() * 100.0);
            lines.push(row([
                version,
                &counts.requests().to_string(),
                &errors,
                &client_errors,
                &mean(counts),
                &p95(counts),
            ]));
        }
    }

    if matches!(canary.phase, CanaryPhase::Waiting | CanaryPhase::Inconclusive) {
        lines.push(format!("  Run `orca service promote {name}` or `orca service rollback {name}`."));
    }
    Some(lines.join("\n"))
}

fn row([version, requests, errors, client_errors, mean, p95]: [&str; 6]) -> String {
    format!("  {version:<9} {requests:<10} {errors:<15} {client_errors:<16} {mean:<9} {p95}")
}

/// Formats the mean latency, or `-` if there were no requests.
pub fn mean(counts: &RequestCounts) -> String {
    if counts.requests() == 0 { "-".into() } else { format!("{:.1}ms", counts.mean_micros() as f64 / 1e3) }
}

/// Formats the bound of the 95th percentile, such as `<=5ms`, or `-` if there were no requests.
pub fn p95(counts: &RequestCounts) -> String {
    let [.., largest] = model::proxy::LATENCY_BOUNDS_MICROS;
    match counts.p95_bound_micros() {
        _ if counts.requests() == 0 => "-".into(),
        Some(micros) => format!("<={}ms", micros as f64 / 1e3),
        None => format!(">{:?}", Duration::from_micros(largest)),
    }
}
