//! The `ReadCounters` RPC. Unlike `Stats`, it holds no tunnel open, so a client can poll every node of a cluster.

use std::collections::BTreeSet;

use api::node as wire;
use model::proxy::RouteStats;
use model::{ContainerId, Limits};
use tonic::Status;

use super::{NodeService, blocking};
use crate::containers::ContainerManager;
use crate::stats::Reader;

/// The kernel's default CFS period in microseconds.
const DEFAULT_CPU_PERIOD: u64 = 100_000;

pub async fn read_counters(
    service: &NodeService,
    _: wire::ReadCountersRequest,
) -> Result<wire::ReadCountersResponse, Status> {
    let mut proxy = service.node().proxy.route_stats().await;
    let visible = service.visible();
    if let Some((_, routes)) = proxy.as_mut().filter(|_| !visible.is_all()) {
        // A project's service can have the same name, but not the same host.
        let own = visible.services().flat_map(|it| it.routes.iter().map(|route| (it.name.clone(), route.host.clone())));
        let own = BTreeSet::from_iter(own);
        routes.retain(|it| own.contains(&(it.service.clone(), it.host.clone())));
    }

    let proxy = proxy.map(|(pid, routes)| wire::ProxyCounters { pid, routes: routes.into_iter().map(route).collect() });
    let manager = service.containers().clone();
    blocking("reading counters", move || {
        let mut reader = Reader::default();
        let uptime = u64::try_from(crate::clock::now().monotonic.as_nanos()).unwrap_or(u64::MAX);
        let host = reader.host();
        let ids = visible.among(manager.ids(false));
        let containers = ids.into_iter().filter_map(|id| container(&manager, &mut reader, id)).collect();
        Ok(wire::ReadCountersResponse { uptime, cpus: host.cpus, memory: host.memory, containers, proxy })
    })
    .await
    .map_err(Status::from)
}

fn route(RouteStats { service, host, path, counts }: RouteStats) -> wire::RouteCounters {
    wire::RouteCounters { service, route: format!("{host}{path}"), counts: Some(counts.into()) }
}

fn container(manager: &ContainerManager, reader: &mut Reader, id: ContainerId) -> Option<wire::ContainerCounters> {
    let (_, pid, cgroup, _) = manager.stats_target(id)?;
    let sample = reader.container(&cgroup, None);
    // No file is read twice, so none needs to stay open.
    reader.finish();
    Some(wire::ContainerCounters {
        id: id.to_string(),
        pid: pid?,
        cpu: sample.usage.cpu,
        memory: sample.usage.memory.saturating_sub(sample.usage.inactive_file),
        cpu_limit: cpu_limit(&manager.limits(id)?),
        memory_limit: sample.usage.memory_limit,
    })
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
