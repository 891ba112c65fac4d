//! The samples of the last hour. Pure.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use model::proxy::LATENCY_BOUNDS_MICROS;
use model::{ContainerId, NodeId, TaskId};

/// How long samples are kept, in milliseconds.
pub const RETENTION_MS: i64 = 3_600_000;
/// The maximum size of the samples in bytes, as estimated by [`Round::bytes`].
pub const MAX_BYTES: usize = 32 << 20;

const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(120);
/// The interval per node. Each request makes the leader open a tunnel.
const INTERVAL_PER_NODE: Duration = Duration::from_millis(300);
/// The interval per container of the busiest node, which reads several files for each.
const INTERVAL_PER_CONTAINER: Duration = Duration::from_millis(25);

/// The names under which a service is charted.
#[derive(Debug, PartialEq, Eq)]
pub struct ServiceName {
    pub name: String,
    pub stack: Option<String>,
}

/// A container, with its task according to the managers. Consecutive samples share the value.
#[derive(Debug, PartialEq, Eq)]
pub struct Owner {
    pub container: ContainerId,
    pub task: Option<(TaskId, ServiceName)>,
}

/// An amount of CPU in cores, and of memory in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Amount {
    pub cpu: Option<f32>,
    pub memory: Option<f32>,
}

/// The usage of one container. An amount is `None` if it is unknown, and a limit if there is none.
#[derive(Debug)]
pub struct ContainerSample {
    pub owner: Arc<Owner>,
    pub used: Amount,
    pub limit: Amount,
}

/// Responses per second, by status class and by latency bucket.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestRates {
    pub responses: [f32; 5],
    pub latencies: [f32; LATENCY_BOUNDS_MICROS.len() + 1],
}

impl RequestRates {
    pub fn add(&mut self, other: &Self) {
        self.responses.iter_mut().zip(other.responses).for_each(|(sum, rate)| *sum += rate);
        self.latencies.iter_mut().zip(other.latencies).for_each(|(sum, rate)| *sum += rate);
    }
}

/// One node's part of a round.
#[derive(Debug)]
pub struct NodeSample {
    pub id: NodeId,
    pub name: String,
    /// Why the node could not be read. `containers` then lists the tasks that should run there, without amounts.
    pub error: Option<String>,
    pub capacity: Amount,
    pub containers: Vec<ContainerSample>,
    /// Whether the node's proxy responded, or is not needed.
    pub has_proxy: bool,
    /// Whether the round includes the requests of the node's proxy. That takes two consecutive readings.
    pub has_traffic: bool,
    /// The number of owners that the previous round does not share.
    pub new_owners: usize,
}

/// The samples of all nodes at one time.
#[derive(Debug, Default)]
pub struct Round {
    /// Unix time in milliseconds.
    pub at: i64,
    pub nodes: Vec<NodeSample>,
    /// The services that have had requests since the previous round, summed over all proxies.
    pub traffic: Vec<(ServiceName, RequestRates)>,
}

impl Round {
    /// Returns the time until the next round. It grows with the cluster, so that the load stays constant.
    pub fn interval(&self) -> Duration {
        let times = |count: usize, each: Duration| each.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        let busiest = self.nodes.iter().map(|node| node.containers.len()).max().unwrap_or(0);
        times(self.nodes.len(), INTERVAL_PER_NODE)
            .max(times(busiest, INTERVAL_PER_CONTAINER))
            .clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    /// Estimates the memory that the round occupies.
    pub fn bytes(&self) -> usize {
        /// The typical size of a node, an owner or a service's rates, with its names.
        const OBJECT: usize = 256;
        let node = |node: &NodeSample| (1 + node.new_owners) * OBJECT + size_of_val(node.containers.as_slice());
        self.nodes.iter().map(node).sum::<usize>() + self.traffic.len() * OBJECT
    }
}

/// The recent rounds, oldest first.
#[derive(Debug, Clone, Default)]
pub struct History {
    pub rounds: VecDeque<Arc<Round>>,
}

impl History {
    /// Appends a round, and drops the oldest ones beyond [`RETENTION_MS`] or [`MAX_BYTES`].
    pub fn push(&mut self, round: Round) {
        // The times must increase even if the clock has been set back.
        self.rounds.retain(|old| (1..=RETENTION_MS).contains(&(round.at - old.at)));
        let mut bytes = round.bytes() + self.rounds.iter().map(|old| old.bytes()).sum::<usize>();
        while bytes > MAX_BYTES
            && let Some(oldest) = self.rounds.pop_front()
        {
            bytes -= oldest.bytes();
        }
        self.rounds.push_back(Arc::new(round));
    }
}
