//! The request counts and latencies that a proxy records.

use serde::{Deserialize, Serialize};

use crate::ServiceId;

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

/// The proxy's totals. All but `open_connections` are cumulative.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    pub open_connections: u64,
    pub accepted_connections: u64,
    pub failed_handshakes: u64,
    /// The requests that were rejected before they matched a route.
    pub unrouted_requests: u64,
    pub retries: u64,
    pub dropped_log_lines: u64,
}

/// The state of a node's proxy. The default value means that the proxy works or is not needed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProxyStatus {
    /// Why the proxy is not running or not listening on one of its ports, or empty.
    pub error: String,
    /// For each service that gets protected paths from a project or the swarm, a phrase that follows the node's name.
    pub warnings: std::collections::BTreeMap<crate::ServiceId, String>,
    /// The hosts of the routes of the node's projects. A deployer needs a grant to take one.
    pub project_hosts: std::collections::BTreeSet<String>,
}

/// The requests that matched one route on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteStats {
    /// The name of the route's service.
    pub service: String,
    pub host: String,
    pub path: String,
    pub counts: RequestCounts,
}

/// The requests that one proxy forwarded during a canary release, classified by how they ended (ADR 81).
///
/// A failed connection or an aborted body counts as 5xx, even if a retry succeeded. An abandoned or overdue request
/// counts as 4xx. Neither is counted if the task's node is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryStats {
    pub service: ServiceId,
    /// The `release` of the service's traffic split.
    pub release: u64,
    pub stable: RequestCounts,
    pub canary: RequestCounts,
}
