//! Sums the nodes' histories for the charts of one object. The histories are untrusted. Pure.

use std::time::Duration;

use api::metrics::{MAX_SAMPLE_AGE_MS, REQUEST_VALUES, STATUS_CLASSES, add, usage};
use api::node::{MetricsPoint, ReadMetricsRequest};
use model::proxy::LATENCY_BOUNDS_MICROS;
use model::{ContainerId, NodeId, TaskId};
use serde::{Deserialize, Serialize};

use crate::views::per_node::MissingNode;

/// The poll interval per node. Each request makes the leader open a tunnel.
const INTERVAL_PER_NODE_MS: u64 = 300;
/// The poll interval of long ranges in a small cluster.
const SLOW_INTERVAL_MS: u32 = 60_000;
/// The time that a new node may take to start recording.
const STARTUP_MS: i64 = 10_000;
/// Larger than any real value, and small enough that no sum overflows.
const MAX_VALUE: f32 = 1e20;

/// The object of a chart. Stacks and services are given by name, so that their history survives a redeployment.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "MetricsSource"))]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum Source {
    Cluster,
    Stack {
        id: String,
    },
    Service {
        id: String,
    },
    Task {
        #[cfg_attr(test, ts(type = "string"))]
        id: TaskId,
    },
    Container {
        #[cfg_attr(test, ts(type = "string"))]
        id: ContainerId,
        node: String,
    },
    Node {
        #[cfg_attr(test, ts(type = "string"))]
        id: NodeId,
    },
}

/// How far back a chart reaches.
#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "MetricsRange"))]
pub enum Range {
    #[serde(rename = "15m")]
    QuarterHour,
    #[serde(rename = "1h")]
    Hour,
    #[serde(rename = "6h")]
    SixHours,
    #[serde(rename = "24h")]
    Day,
}

impl Range {
    /// Returns the length of a point in milliseconds, and the number of points.
    fn steps(self) -> (u32, u32) {
        match self {
            Self::QuarterHour => (5_000, 180),
            Self::Hour => (30_000, 120),
            Self::SixHours => (120_000, 180),
            Self::Day => (300_000, 288),
        }
    }

    /// Returns the points to show at `now_ms`. They start at round times, so that they stay the same between polls.
    pub fn window(self, now_ms: i64) -> Window {
        let (step_ms, count) = self.steps();
        // Every node must have a sample within the last point.
        let last = (now_ms - MAX_SAMPLE_AGE_MS - 1) / i64::from(step_ms);
        Window { start_ms: (last + 1 - i64::from(count)) * i64::from(step_ms), step_ms, count, now_ms }
    }

    /// Returns the time between polls. It grows with the number of nodes, so that the load stays constant.
    pub fn poll_interval(self, nodes: usize) -> Duration {
        let (step_ms, _) = self.steps();
        Duration::from_millis(u64::from(step_ms.min(SLOW_INTERVAL_MS)).max(nodes as u64 * INTERVAL_PER_NODE_MS))
    }
}

/// The times of a chart's points, as Unix time on this computer.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    pub start_ms: i64,
    pub step_ms: u32,
    pub count: u32,
    pub now_ms: i64,
}

impl Window {
    /// Returns the time at which a point starts.
    pub fn start_of(self, index: u32) -> i64 {
        self.start_ms + i64::from(index) * i64::from(self.step_ms)
    }
}

/// One node's part of a chart.
#[derive(Debug, Default)]
pub struct Share {
    /// Whether the object is known to have used the node. The gaps of other nodes do not matter.
    pub is_involved: bool,
    /// When the node joined the cluster.
    pub joined_ms: Option<i64>,
    /// When the first of `points` starts.
    pub start_ms: i64,
    pub points: Vec<MetricsPoint>,
}

impl Share {
    /// Replaces the points with the node's response for `window`.
    pub fn update(&mut self, window: Window, points: Vec<MetricsPoint>) {
        self.is_involved |= points.iter().any(|point| !point.values.is_empty());
        self.start_ms = window.start_ms;
        self.points = points;
    }

    fn point_at(&self, start_ms: i64, step_ms: u32) -> Option<&MetricsPoint> {
        self.points.get(usize::try_from((start_ms - self.start_ms) / i64::from(step_ms)).ok()?)
    }

    fn is_expected_at(&self, start_ms: i64) -> bool {
        self.is_involved && self.joined_ms.is_some_and(|joined| joined + STARTUP_MS <= start_ms)
    }
}

/// The data of a group of charts.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Series<T> {
    /// The shortest time that a value covers, in seconds. Nodes that no chart was reading have one sample a minute.
    pub interval: u32,
    /// Oldest first.
    pub points: Vec<Point<T>>,
    /// The nodes that the latest point lacks.
    pub missing: Vec<MissingNode>,
}

/// The values at one time. An unknown value is `None`, never zero.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Point<T> {
    pub at: i64,
    /// Whether the values lack the share of a node.
    pub partial: bool,
    #[serde(flatten)]
    pub values: T,
}

/// Cores, bytes and bytes per second. A sum has a limit only if each container has one. A node's limit is its capacity.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    pub cpu: Option<f32>,
    pub cpu_limit: Option<f32>,
    pub memory: Option<f32>,
    pub memory_limit: Option<f32>,
    pub received: Option<f32>,
    pub sent: Option<f32>,
    pub read: Option<f32>,
    pub written: Option<f32>,
    pub disk: Option<f32>,
    pub disk_limit: Option<f32>,
}

/// Responses per second, and percentiles of the time until the response header in milliseconds.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Requests {
    pub requests: Option<f32>,
    pub client_errors: Option<f32>,
    pub server_errors: Option<f32>,
    pub p50: Option<f32>,
    pub p95: Option<f32>,
    pub p99: Option<f32>,
}

/// The values of a group of charts. By default, all are unknown.
pub trait Values: Default + Serialize + Send + 'static {
    /// Whether the values describe requests rather than resource usage.
    const IS_REQUESTS: bool;

    /// Converts the sum of the nodes' points, which is empty if there were no containers or requests.
    fn from_sum(sum: &[f32]) -> Self;
}

impl Values for Usage {
    const IS_REQUESTS: bool = false;

    fn from_sum(sum: &[f32]) -> Self {
        let value = |index: usize| sum.get(index).copied().filter(|value| value.is_finite());
        Self {
            cpu: value(usage::CPU),
            cpu_limit: value(usage::CPU_LIMIT),
            memory: value(usage::MEMORY),
            memory_limit: value(usage::MEMORY_LIMIT),
            received: value(usage::RECEIVED),
            sent: value(usage::SENT),
            read: value(usage::READ),
            written: value(usage::WRITTEN),
            disk: value(usage::DISK),
            disk_limit: value(usage::DISK_LIMIT),
        }
    }
}

impl Values for Requests {
    const IS_REQUESTS: bool = true;

    fn from_sum(sum: &[f32]) -> Self {
        let (responses, latencies) = sum.split_first_chunk::<STATUS_CLASSES>().unwrap_or((&[0.0; STATUS_CLASSES], &[]));
        let [.., client_errors, server_errors] = responses.map(Some);
        let [p50, p95, p99] = [0.5, 0.95, 0.99].map(|fraction| percentile(latencies, fraction));
        Self { requests: Some(responses.iter().sum()), client_errors, server_errors, p50, p95, p99 }
    }
}

/// Returns whether a node's points have the requested size, and numbers that can be summed.
pub fn is_valid(request: &ReadMetricsRequest, points: &[MetricsPoint]) -> bool {
    let is_valid_value = |(index, value): (usize, f32)| {
        let is_limit = !request.requests && matches!(index, usage::CPU_LIMIT | usage::MEMORY_LIMIT);
        index < REQUEST_VALUES && value >= 0.0 && (is_limit || value <= MAX_VALUE)
    };
    points.len() == request.count as usize
        && points.iter().flat_map(|point| point.values.iter().copied().enumerate()).all(is_valid_value)
}

/// Sums the shares for each point of `window`.
pub fn sum<T: Values>(window: Window, shares: &[&Share]) -> Vec<Point<T>> {
    (0..window.count).map(|index| sum_at(window, index, shares)).collect()
}

fn sum_at<T: Values>(window: Window, index: u32, shares: &[&Share]) -> Point<T> {
    let start_ms = window.start_of(index);
    let mut sum = Vec::new();
    let mut is_known = false;
    let mut partial = false;
    for share in shares {
        let point = share.point_at(start_ms, window.step_ms);
        partial |= share.is_expected_at(start_ms) && point.is_none_or(|point| !point.complete);
        if let Some(point) = point {
            add(&mut sum, &point.values, 1.0);
            is_known |= point.complete || !point.values.is_empty();
        }
    }

    let values = if is_known { T::from_sum(&sum) } else { T::default() };
    Point { at: window.start_of(index + 1).min(window.now_ms), partial, values }
}

/// Estimates a percentile in milliseconds, as Prometheus's `histogram_quantile` does: it interpolates within a bucket,
/// and returns the highest bound for slower responses.
fn percentile(buckets: &[f32], fraction: f32) -> Option<f32> {
    let mut rank = Some(buckets.iter().sum::<f32>() * fraction).filter(|rank| *rank > 0.0)?;
    let mut lower = 0.0;
    for (bound, &count) in LATENCY_BOUNDS_MICROS.into_iter().zip(buckets) {
        let upper = bound as f32 / 1000.0;
        if rank <= count {
            return Some(lower + (upper - lower) * rank / count);
        }
        (rank, lower) = (rank - count, upper);
    }
    Some(lower)
}
