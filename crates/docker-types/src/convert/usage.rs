//! Converts resource usage to Docker's statistics.

use api::node::{BlockCounter, ContainerUsage, InterfaceUsage, StatsResponse, UsageDetails};

use super::fields::optional_time;
use crate::types::{
    BlkioStatEntry, BlkioStats, ContainerStats, CpuStats, CpuUsage, MemoryStats, NetworkStats, PidsStats,
    ThrottlingData,
};

/// Converts the sample of one container. As in Docker, a container that is not running has only a name and an ID.
pub fn container_stats(
    mut usage: ContainerUsage,
    host: &StatsResponse,
    previous: Option<ContainerStats>,
) -> ContainerStats {
    let details = usage.details.take().unwrap_or_default();
    let (preread, precpu_stats) = previous.map(|stats| (stats.read, stats.cpu_stats)).unzip();
    let idle = ContainerStats {
        name: format!("/{}", usage.name),
        id: usage.id,
        read: optional_time(details.at),
        preread: preread.unwrap_or_else(|| optional_time(0)),
        precpu_stats: precpu_stats.unwrap_or_default(),
        ..ContainerStats::default()
    };
    if !usage.running {
        return idle;
    }

    ContainerStats {
        cpu_stats: cpu_stats(usage.cpu, &details, host),
        pids_stats: PidsStats { current: usage.pids, limit: details.pids_limit.unwrap_or(0) },
        blkio_stats: BlkioStats {
            io_service_bytes_recursive: Some(details.block_bytes.into_iter().map(block_entry).collect()),
            io_serviced_recursive: Some(details.block_operations.into_iter().map(block_entry).collect()),
            ..BlkioStats::default()
        },
        memory_stats: MemoryStats {
            usage: usage.memory,
            max_usage: details.memory_peak,
            stats: details.memory_stat,
            failcnt: details.memory_failures,
            limit: usage.memory_limit.unwrap_or(u64::MAX).min(host.memory),
        },
        networks: details.interfaces.into_iter().map(interface).collect(),
        ..idle
    }
}

fn cpu_stats(total_usage: u64, details: &UsageDetails, host: &StatsResponse) -> CpuStats {
    let UsageDetails { periods, throttled_periods, throttled_time, .. } = *details;
    CpuStats {
        cpu_usage: CpuUsage {
            total_usage,
            percpu_usage: details.per_cpu.clone(),
            usage_in_kernelmode: details.cpu_kernel,
            usage_in_usermode: details.cpu_user,
        },
        system_cpu_usage: host.system_cpu,
        online_cpus: host.cpus,
        throttling_data: ThrottlingData { periods, throttled_periods, throttled_time },
    }
}

fn block_entry(BlockCounter { major, minor, operation, value }: BlockCounter) -> BlkioStatEntry {
    BlkioStatEntry { major, minor, op: operation, value }
}

fn interface(usage: InterfaceUsage) -> (String, NetworkStats) {
    let received = usage.received.unwrap_or_default();
    let sent = usage.sent.unwrap_or_default();
    let stats = NetworkStats {
        rx_bytes: received.bytes,
        rx_packets: received.packets,
        rx_errors: received.errors,
        rx_dropped: received.dropped,
        tx_bytes: sent.bytes,
        tx_packets: sent.packets,
        tx_errors: sent.errors,
        tx_dropped: sent.dropped,
    };
    (usage.name, stats)
}
