//! Reads the counters of the host, the running containers and the proxy.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use model::{Assignments, ContainerId, Limits, NetworkMode, ServiceEndpoint};

use super::period::{Labels, Moment};
use super::rates::{ContainerReading, Counters, NANOS, ProxyReading, Reading};
use crate::containers::ContainerManager;
use crate::network::NetworkController;
use crate::paths::Paths;
use crate::proxy::ProxySupervisor;
use crate::stats::Reader;
use crate::worker::is_of_project;

/// The kernel's default CFS period in microseconds.
const DEFAULT_CPU_PERIOD: u64 = 100_000;

/// The components that have counters.
pub struct Sources {
    pub containers: ContainerManager,
    pub networks: Arc<NetworkController>,
    pub proxy: Arc<ProxySupervisor>,
    pub paths: Paths,
}

impl Sources {
    /// Completes a reading that began with `read_proxy`. Blocks.
    pub(super) fn read(&self, proxy: Option<ProxyReading>) -> Reading {
        let assigned = self.networks.assignments();
        let at = now();

        let mut reader = Reader::default();
        let host = self.read_host(&mut reader);
        let ids = self.containers.ids(false).into_iter();
        let containers = ids.filter_map(|id| Some((id, self.read_container(id, &assigned, &mut reader)?))).collect();
        Reading { at, host, containers, proxy }
    }

    fn read_host(&self, reader: &mut Reader) -> Counters {
        let host = reader.host();
        let (received, sent) = reader.host_traffic();
        let (read, written) = reader.host_block_io();
        let disk = rustix::fs::statvfs(self.paths.data()).ok().map(|disk| {
            let used = disk.f_blocks.saturating_sub(disk.f_bfree);
            let usable = used.saturating_add(disk.f_bavail);
            (used.saturating_mul(disk.f_frsize), usable.saturating_mul(disk.f_frsize))
        });

        Counters {
            cpu_nanos: host.cpu.saturating_sub(host.idle),
            received,
            sent,
            read,
            written,
            memory: host.memory.saturating_sub(host.available),
            cpu_limit: Some(host.cpus as f32),
            memory_limit: Some(host.memory),
            disk,
        }
    }

    fn read_container(&self, id: ContainerId, assigned: &Assignments, reader: &mut Reader) -> Option<ContainerReading> {
        let (_, pid, members, mode) = self.containers.stats_target(id)?;
        let (limits, task, owner) = self.containers.limits_and_owner(id)?;
        // The traffic of a shared network namespace counts only for its owner.
        let sample = reader.container(&members, pid.filter(|_| matches!(mode, NetworkMode::Networks(_))));
        // No file is read twice, so none needs to stay open.
        reader.finish();

        let service = owner.as_ref().and_then(|owner| assigned.endpoints.get(&owner.service));
        let mut labels = service.map(labels_of).unwrap_or_default();
        labels.readers.extend(owner.and_then(|owner| owner.stack));
        labels.readers.dedup();

        let counters = Counters {
            cpu_nanos: sample.usage.cpu,
            received: sample.received,
            sent: sample.sent,
            read: sample.usage.block_read,
            written: sample.usage.block_written,
            memory: sample.usage.memory.saturating_sub(sample.usage.inactive_file),
            cpu_limit: cpu_limit(&limits).map(|limit| limit as f32 / NANOS),
            memory_limit: sample.usage.memory_limit,
            disk: None,
        };
        Some(ContainerReading { labels, task, pid: pid?, counters })
    }

    /// Returns `None` if the proxy should run but does not respond.
    pub(super) async fn read_proxy(&self) -> Option<ProxyReading> {
        let (pid, stats) = self.proxy.route_stats().await?;
        let assigned = self.networks.assignments();

        // A project's service can have the same name as a stack's, but not the same host.
        let mut services = BTreeMap::new();
        for service in assigned.endpoints.values() {
            services.extend(service.routes.iter().map(|route| ((&service.name, &route.host), service)));
        }

        let mut routes = BTreeMap::new();
        for route in &stats {
            let labels = services.get(&(&route.service, &route.host)).copied().map(labels_of).unwrap_or_default();
            routes.insert([route.service.clone(), route.host.clone(), route.path.clone()], (labels, route.counts));
        }
        Some(ProxyReading { pid, routes })
    }
}

fn labels_of(service: &ServiceEndpoint) -> Labels {
    let stack = service.stack.as_ref().map(|member| member.stack.clone());
    // A project is not part of a stack with the same name.
    let readers = Vec::from_iter(stack.clone().filter(|_| !is_of_project(service)));
    Labels { service: Some(service.name.clone()), stack, readers }
}

/// Reads the host's clocks.
pub fn now() -> Moment {
    // The node's own boot ID also changes with `orca system stop`, which does not reset the uptime.
    static BOOT: LazyLock<u32> =
        LazyLock::new(|| crc32fast::hash(&std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default()));

    let now = crate::clock::now();
    let uptime_ms = i64::try_from(now.monotonic.as_millis()).unwrap_or(i64::MAX);
    Moment { boot: *BOOT, uptime_ms, wall_ms: now.wall.0 / 1_000_000 }
}

/// Returns the CPU limit in billionths of a CPU.
fn cpu_limit(limits: &Limits) -> Option<u64> {
    let period = limits.cpu_period.filter(|period| *period > 0).unwrap_or(DEFAULT_CPU_PERIOD);
    let quota = limits.cpu_quota.and_then(|quota| u64::try_from(quota).ok());
    let from_quota = quota.map(|quota| quota.saturating_mul(1_000_000_000) / period);
    [limits.nano_cpus, from_quota].into_iter().flatten().find(|limit| *limit > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_limit_comes_from_cpus_or_the_quota() {
        let limit = |nano_cpus, cpu_quota| cpu_limit(&Limits { nano_cpus, cpu_quota, ..Limits::default() });
        assert_eq!(limit(Some(7), None), Some(7));
        assert_eq!(limit(Some(0), Some(50_000)), Some(500_000_000));
        assert_eq!(limit(None, Some(-1)), None);
    }
}
