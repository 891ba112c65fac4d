//! The request counts and latencies that a proxy records.

use serde::{Deserialize, Serialize};

use crate::{RequestCounts, ServiceId};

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

/// The requests that matched one route on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteStats {
    /// The name of the route's service.
    pub service: String,
    pub host: String,
    pub path: String,
    pub counts: RequestCounts,
}

/// The requests that one proxy forwarded during a canary release, classified by how they ended.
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
