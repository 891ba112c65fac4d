//! Turns cumulative counters into rates. Pure.

use std::collections::BTreeMap;

use api::metrics::{add, usage};
use model::proxy::RequestCounts;
use model::{ContainerId, TaskId};

use super::period::{Container, Group, Labels, Moment, Period, key};

/// Readings that are further apart leave a gap, because the host was suspended or the daemon hung.
const MAX_PERIOD_MS: u32 = 180_000;
/// Nanoseconds per second.
pub const NANOS: f32 = 1e9;

/// The counters and amounts of a container or of the host. Sizes are in bytes.
#[derive(Clone, Copy, Default)]
pub struct Counters {
    /// Zero if the counters could not be read.
    pub cpu_nanos: u64,
    pub received: u64,
    pub sent: u64,
    pub read: u64,
    pub written: u64,
    pub memory: u64,
    /// In cores.
    pub cpu_limit: Option<f32>,
    pub memory_limit: Option<u64>,
    /// The used and the usable size of the host's disk.
    pub disk: Option<(u64, u64)>,
}

/// A running container.
pub struct ContainerReading {
    pub labels: Labels,
    pub task: Option<TaskId>,
    /// Changes when the container restarts, which resets the counters.
    pub pid: u32,
    pub counters: Counters,
}

/// A proxy that responded.
pub struct ProxyReading {
    /// Changes when the proxy is replaced, which resets the counts.
    pub pid: u32,
    /// By service, host and path.
    pub routes: BTreeMap<[String; 3], (Labels, RequestCounts)>,
}

/// All counters of the node at one time.
pub struct Reading {
    pub at: Moment,
    pub host: Counters,
    pub containers: BTreeMap<ContainerId, ContainerReading>,
    pub proxy: Option<ProxyReading>,
}

/// Returns the period between two readings of one daemon, unless it is empty or too long.
pub fn between(before: &Reading, now: &Reading) -> Option<Period> {
    let length_ms = u32::try_from(now.at.uptime_ms - before.at.uptime_ms).ok();
    let length_ms = length_ms.filter(|length| (1..=MAX_PERIOD_MS).contains(length))?;
    let seconds = length_ms as f32 / 1000.0;

    let mut groups: BTreeMap<&Labels, Group> = BTreeMap::new();
    for (id, container) in &now.containers {
        let old = before.containers.get(id).filter(|old| old.pid == container.pid);
        let usage = usage_values(old.map(|old| old.counters), container.counters, seconds);
        let group = groups.entry(&container.labels).or_default();
        add(&mut group.usage, &usage, 1.0);

        let task = container.task.map(|task| key(task.bits()));
        group.containers.push(Container { id: key(id.leading_bits()), task, usage });
    }

    let proxies = before.proxy.as_ref().zip(now.proxy.as_ref());
    if let Some((old_proxy, proxy)) = proxies {
        for (route, (labels, counts)) in &proxy.routes {
            // A new proxy, or a route that was added again, counts from zero.
            let old = old_proxy.routes.get(route).map(|(_, old)| *old);
            let old = old.filter(|old| old_proxy.pid == proxy.pid && old.requests() <= counts.requests());
            if old != Some(*counts) {
                let values = request_values(&old.unwrap_or_default(), counts, seconds);
                add(&mut groups.entry(labels).or_default().requests, &values, 1.0);
            }
        }
    }

    Some(Period {
        end: now.at,
        length_ms,
        host: usage_values(Some(before.host), now.host, seconds),
        groups: groups.into_iter().map(|(labels, group)| Group { labels: labels.clone(), ..group }).collect(),
        has_requests: proxies.is_some(),
        ..Period::default()
    })
}

/// `old` is `None` for a container that started during the period.
fn usage_values(old: Option<Counters>, now: Counters, seconds: f32) -> Vec<f32> {
    // After a failed reading, the usage of a whole lifetime would appear in one period.
    let old = old.map(|old| if old.cpu_nanos == 0 { now } else { old }).unwrap_or_default();

    let mut values = vec![0.0; usage::DISK];
    values[usage::CPU] = rate(old.cpu_nanos, now.cpu_nanos, seconds) / NANOS;
    values[usage::RECEIVED] = rate(old.received, now.received, seconds);
    values[usage::SENT] = rate(old.sent, now.sent, seconds);
    values[usage::READ] = rate(old.read, now.read, seconds);
    values[usage::WRITTEN] = rate(old.written, now.written, seconds);
    values[usage::MEMORY] = now.memory as f32;
    values[usage::CPU_LIMIT] = now.cpu_limit.unwrap_or(f32::INFINITY);
    values[usage::MEMORY_LIMIT] = now.memory_limit.map_or(f32::INFINITY, |limit| limit as f32);

    if let Some((used, total)) = now.disk {
        values.extend([used as f32, total as f32]);
    }
    values
}

fn request_values(old: &RequestCounts, now: &RequestCounts, seconds: f32) -> Vec<f32> {
    let old = old.responses.into_iter().chain(old.latencies);
    let now = now.responses.into_iter().chain(now.latencies);
    old.zip(now).map(|(old, now)| rate(old, now, seconds)).collect()
}

/// A counter decreases if it is a sum and one of its interfaces or disks is removed.
fn rate(old: u64, now: u64, seconds: f32) -> f32 {
    now.saturating_sub(old) as f32 / seconds
}
