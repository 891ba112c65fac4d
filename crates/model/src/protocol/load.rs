//! The load of autoscaled services, as each node reports it to the leader. It never enters the Raft log.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{ServiceId, TaskId};

/// The time between two reports of a node, and the period that their means cover.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The age after which the leader forgets a report.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(10);
/// The most tasks, and also the most services, in one report.
pub const REPORT_ENTRIES_MAX: usize = 10_000;

/// What one node has measured. A missing entry means that the load is unknown, not that it is zero.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadReport {
    /// The node's running tasks of services with a CPU or memory target.
    pub tasks: BTreeMap<TaskId, TaskLoad>,
    /// The autoscaled services with routes, wherever their tasks run.
    pub services: BTreeMap<ServiceId, RequestLoad>,
}

/// The resources that all containers of a task use together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TaskLoad {
    /// The mean CPU use in billionths of a CPU.
    pub nano_cpus: u64,
    /// The working set: the memory in use, without inactive file pages.
    pub memory_bytes: u64,
}

/// The requests for one service that have passed the rules of their routes on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestLoad {
    /// The mean number of requests in progress, in thousandths. It includes WebSockets and waiting requests.
    pub milli_concurrency: u64,
    /// The number of requests that are waiting for a task.
    pub waiting: u32,
    /// The time since the last request ended, or since the proxy began to count. Zero while one is in progress.
    pub idle: Duration,
}

impl RequestLoad {
    /// Returns the load of two proxies together.
    pub fn plus(self, other: Self) -> Self {
        Self {
            milli_concurrency: self.milli_concurrency.saturating_add(other.milli_concurrency),
            waiting: self.waiting.saturating_add(other.waiting),
            idle: self.idle.min(other.idle),
        }
    }
}

/// What one proxy process has measured.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyLoad {
    /// How often a service has begun to have waiting requests.
    pub demands: u64,
    pub services: BTreeMap<ServiceId, RequestLoad>,
}
