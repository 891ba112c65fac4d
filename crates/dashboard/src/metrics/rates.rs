//! Turns the cumulative counters of a node into rates. The counters are untrusted. Pure.

use std::collections::HashMap;
use std::sync::Arc;

use api::node::{ContainerCounters, ProxyCounters, ReadCountersResponse};
use model::proxy::RequestCounts;
use model::{ContainerId, NodeId};

use super::history::{Amount, ContainerSample, NodeSample, Owner, RequestRates};

/// The most containers, and the most routes, that are read from one node.
const MAX_ENTRIES: usize = 2000;
/// The most characters of a node's error message that are kept.
const MAX_ERROR_CHARS: usize = 200;
const NANOS: f32 = 1e9;

/// The request rates of a round, by service name.
pub type Traffic = HashMap<String, RequestRates>;

/// The counts of a proxy, by service and route.
type RouteCounts = HashMap<(String, String), RequestCounts>;

/// One node's response in a round.
pub struct Reading {
    pub id: NodeId,
    pub name: String,
    /// The containers of the node's running tasks.
    pub tasks: HashMap<ContainerId, Owner>,
    pub counters: Result<ReadCountersResponse, String>,
}

/// The previous counters of one node.
#[derive(Default)]
pub struct Baseline {
    uptime: u64,
    containers: HashMap<ContainerId, Previous>,
    /// The proxy's PID and counts.
    proxy: Option<(u32, RouteCounts)>,
}

struct Previous {
    owner: Arc<Owner>,
    pid: u32,
    cpu: u64,
}

impl Baseline {
    /// Compares `reading` with the previous one, and adds the node's requests to `traffic`. A failed reading clears the
    /// baseline, so that no rate is an average over an outage.
    pub fn advance(&mut self, reading: Reading, traffic: &mut Traffic) -> NodeSample {
        let Reading { id, name, mut tasks, counters } = reading;
        let before = std::mem::take(self);
        let (error, capacity, containers, has_proxy, has_traffic, new_owners) = Default::default();
        let mut sample = NodeSample { id, name, error, capacity, containers, has_proxy, has_traffic, new_owners };
        let counters = match counters {
            Ok(counters) => counters,
            Err(error) => {
                let unknown = |owner| ContainerSample {
                    owner: Arc::new(owner),
                    used: Amount::default(),
                    limit: Amount::default(),
                };

                let error = Some(error.chars().take(MAX_ERROR_CHARS).collect());
                let new_owners = tasks.len();
                return NodeSample {
                    error,
                    new_owners,
                    containers: tasks.into_values().map(unknown).collect(),
                    ..sample
                };
            }
        };

        self.uptime = counters.uptime;
        // A lower uptime means that the host has rebooted.
        let seconds = (counters.uptime > before.uptime).then(|| (counters.uptime - before.uptime) as f32 / NANOS);
        sample.capacity = Amount { cpu: Some(counters.cpus as f32), memory: Some(counters.memory as f32) };
        for now in counters.containers.iter().take(MAX_ENTRIES) {
            let Ok(container) = now.id.parse::<ContainerId>() else { continue };
            let owner = tasks.remove(&container).unwrap_or(Owner { container, task: None });
            let previous = before.containers.get(&container);
            let shared = previous.map(|it| it.owner.clone()).filter(|it| **it == owner);
            sample.new_owners += usize::from(shared.is_none());

            let owner = shared.unwrap_or_else(|| Arc::new(owner));
            self.containers.insert(container, Previous { owner: owner.clone(), pid: now.pid, cpu: now.cpu });
            let cpu =
                seconds.filter(|_| before.uptime > 0).map(|seconds| cpu_nanos(now, previous) as f32 / NANOS / seconds);
            let limit =
                Amount { cpu: now.cpu_limit.map(|it| it as f32 / NANOS), memory: now.memory_limit.map(|it| it as f32) };

            sample.containers.push(ContainerSample {
                owner,
                used: Amount { cpu, memory: Some(now.memory as f32) },
                limit,
            });
        }

        sample.containers.shrink_to_fit();
        self.proxy = counters.proxy.map(|proxy| (proxy.pid, route_counts(proxy)));
        sample.has_proxy = self.proxy.is_some();
        sample.has_traffic = seconds.is_some_and(|seconds| self.add_traffic(&before, seconds, traffic));
        sample
    }

    /// Adds the requests since `before`. Returns `false` if the proxy did not respond at either time.
    fn add_traffic(&self, before: &Self, seconds: f32, traffic: &mut Traffic) -> bool {
        let (Some((pid, routes)), Some((old_pid, old_routes))) = (&self.proxy, &before.proxy) else { return false };
        for (key, now) in routes {
            // A new proxy, or a route that was added again, counts from zero.
            let old = old_routes.get(key).filter(|old| pid == old_pid && old.requests() <= now.requests());
            let old = old.copied().unwrap_or_default();
            if old != *now {
                let rates = RequestRates {
                    responses: rates(now.responses, old.responses, seconds),
                    latencies: rates(now.latencies, old.latencies, seconds),
                };
                traffic.entry(key.0.clone()).or_default().add(&rates);
            }
        }
        true
    }
}

/// Returns the CPU time since the previous reading. A container that has started since then counts from zero.
fn cpu_nanos(now: &ContainerCounters, previous: Option<&Previous>) -> u64 {
    previous.filter(|it| it.pid == now.pid).and_then(|it| now.cpu.checked_sub(it.cpu)).unwrap_or(now.cpu)
}

fn route_counts(proxy: ProxyCounters) -> RouteCounts {
    let routes = proxy.routes.into_iter().take(MAX_ENTRIES);
    routes.filter_map(|it| Some(((it.service, it.route), RequestCounts::try_from(it.counts?).ok()?))).collect()
}

fn rates<const N: usize>(now: [u64; N], old: [u64; N], seconds: f32) -> [f32; N] {
    std::array::from_fn(|index| now[index].saturating_sub(old[index]) as f32 / seconds)
}
