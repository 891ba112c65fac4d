//! A service's canary releases. Docker has no equivalent. Durations are in nanoseconds, and rates are fractions.

use serde::Serialize;

/// The canary settings of a service, and its latest release.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Canary {
    pub config: Option<CanaryConfig>,
    pub status: Option<CanaryStatus>,
}

/// The settings of `x-orca-canary`, with their defaults filled in.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CanaryConfig {
    pub replicas: u32,
    /// A percentage.
    pub weight: u8,
    /// The percentage of each step.
    pub steps: Vec<u8>,
    pub preview: Option<String>,
    pub duration: u64,
    pub max_error_rate: f64,
    pub max_latency_increase: f64,
    pub min_requests: u32,
    pub start_timeout: u64,
    pub promote: &'static str,
}

/// The phase and the evidence of a release.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CanaryStatus {
    pub phase: &'static str,
    /// The step to which the traffic belongs, counted from 1.
    pub step: u8,
    pub reason: String,
    pub stable: VersionTraffic,
    pub canary: VersionTraffic,
}

/// The requests that one version answered.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VersionTraffic {
    pub requests: u64,
    /// The number of 5xx responses, failed connections and aborted bodies.
    pub errors: u64,
    /// The number of 4xx responses, and of abandoned or overdue requests.
    pub client_errors: u64,
    pub mean_latency: u64,
    /// An upper bound. `None` without requests, or above the largest latency bucket.
    pub p95_latency: Option<u64>,
}
