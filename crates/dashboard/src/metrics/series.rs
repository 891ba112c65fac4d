//! Sums the history for the charts of one object. Pure.

use model::proxy::LATENCY_BOUNDS_MICROS;
use model::{ContainerId, NodeId, TaskId};
use serde::{Deserialize, Serialize};

use super::history::{Amount, ContainerSample, History, NodeSample, Owner, RequestRates, Round, ServiceName};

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
    },
    Node {
        #[cfg_attr(test, ts(type = "string"))]
        id: NodeId,
    },
}

impl Source {
    fn has_service(&self, service: &ServiceName) -> bool {
        match self {
            Self::Cluster => true,
            Self::Stack { id } => service.stack.as_ref() == Some(id),
            Self::Service { id } => service.name == *id,
            Self::Task { .. } | Self::Container { .. } | Self::Node { .. } => false,
        }
    }

    fn has_container(&self, owner: &Owner) -> bool {
        match self {
            Self::Container { id } => owner.container == *id,
            Self::Task { id } => owner.task.as_ref().is_some_and(|(task, _)| task == id),
            _ => owner.task.as_ref().is_some_and(|(_, service)| self.has_service(service)),
        }
    }

    fn has_whole_node(&self, node: &NodeSample) -> bool {
        *self == Self::Cluster || *self == Self::Node { id: node.id }
    }
}

/// The data of a group of charts.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Series<T> {
    /// The current time between rounds, in seconds.
    pub interval: u64,
    /// Oldest first.
    pub points: Vec<Point<T>>,
    /// The nodes that the latest point lacks.
    pub missing: Vec<Missing>,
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

/// A node that could not be read.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Missing {
    pub node: String,
    pub reason: String,
}

/// CPU in cores and memory in bytes. A sum has a limit only if each container has one. A node's limit is its capacity.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    pub cpu: Option<f32>,
    pub cpu_limit: Option<f32>,
    pub memory: Option<f32>,
    pub memory_limit: Option<f32>,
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

/// Returns the CPU and memory usage of `source`.
pub fn usage(history: &History, source: &Source) -> Series<Usage> {
    series(history, |round| usage_at(round, source))
}

/// Returns the requests to the routes of `source`, through the proxies of all nodes.
pub fn traffic(history: &History, source: &Source) -> Series<Requests> {
    series(history, |round| traffic_at(round, source))
}

fn series<T: Default>(history: &History, point_at: impl Fn(&Round) -> (Point<T>, Vec<Missing>)) -> Series<T> {
    let mut series: Series<T> = Series { interval: 0, points: Vec::new(), missing: Vec::new() };
    for round in &history.rounds {
        // Interrupt the lines where several rounds are absent, for example because this computer was suspended.
        let gap =
            series.points.last().map(|last| last.at).filter(|at| round.at.abs_diff(*at) > 4 * 1000 * series.interval);
        series.points.extend(gap.map(|at| Point { at: at + 1, partial: false, values: T::default() }));
        let (point, missing) = point_at(round);
        series.points.push(point);
        (series.interval, series.missing) = (round.interval().as_secs(), missing);
    }
    series
}

fn usage_at(round: &Round, source: &Source) -> (Point<Usage>, Vec<Missing>) {
    let mut used = Vec::new();
    let mut limits = Vec::new();
    let mut missing = Vec::new();
    for node in &round.nodes {
        let is_whole = source.has_whole_node(node);
        let containers: Vec<&ContainerSample> =
            node.containers.iter().filter(|it| is_whole || source.has_container(&it.owner)).collect();
        if containers.is_empty() && !is_whole {
            continue;
        }

        if let Some(reason) = node.error.clone() {
            missing.push(Missing { node: node.name.clone(), reason });
            continue;
        }

        used.extend(containers.iter().map(|it| it.used));
        used.extend(containers.is_empty().then_some(Amount { cpu: Some(0.0), memory: Some(0.0) }));
        match is_whole {
            true => limits.push(node.capacity),
            false => limits.extend(containers.iter().map(|it| it.limit)),
        }
    }

    let used = total(&used);
    let limit = total(&limits);
    let values = Usage { cpu: used.cpu, cpu_limit: limit.cpu, memory: used.memory, memory_limit: limit.memory };
    (Point { at: round.at, partial: !missing.is_empty(), values }, missing)
}

/// Sums amounts. A sum is `None` if it has no terms, or if one of them is `None`.
fn total(amounts: &[Amount]) -> Amount {
    if amounts.is_empty() {
        return Amount::default();
    }
    Amount { cpu: amounts.iter().map(|it| it.cpu).sum(), memory: amounts.iter().map(|it| it.memory).sum() }
}

fn traffic_at(round: &Round, source: &Source) -> (Point<Requests>, Vec<Missing>) {
    let missing = Vec::from_iter(round.nodes.iter().filter(|node| !node.has_proxy).map(|node| Missing {
        node: node.name.clone(),
        reason: node.error.clone().unwrap_or_else(|| "its proxy does not respond".into()),
    }));
    let included = round.nodes.iter().filter(|node| node.has_traffic).count();
    if included == 0 {
        return (Point { at: round.at, partial: !missing.is_empty(), values: Requests::default() }, missing);
    }

    let mut sum = RequestRates::default();
    round.traffic.iter().filter(|(service, _)| source.has_service(service)).for_each(|(_, rates)| sum.add(rates));
    let [p50, p95, p99] = [0.5, 0.95, 0.99].map(|fraction| percentile(&sum.latencies, fraction));
    let [.., client_errors, server_errors] = sum.responses.map(Some);
    let values = Requests { requests: Some(sum.responses.iter().sum()), client_errors, server_errors, p50, p95, p99 };
    (Point { at: round.at, partial: included < round.nodes.len(), values }, missing)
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
