//! Resource limit flags shared by `run`, `create` and `update`.

use api::node::UpdateContainerRequest;
use clap::Args;
use docker_types::container::Resources;

use crate::opts::flags;

/// Limits on CPU, memory, processes and block IO
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct LimitArgs {
    /// Memory limit
    #[arg(short, long, value_name = "BYTES", value_parser = flags::bytes)]
    memory: Option<u64>,
    /// Memory soft limit
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    memory_reservation: Option<u64>,
    /// Limit on memory and swap together (-1 for unlimited swap)
    #[arg(long, value_name = "BYTES", value_parser = flags::memory_swap, allow_hyphen_values = true)]
    memory_swap: Option<i64>,
    /// Number of CPUs
    #[arg(long, value_name = "NUMBER", value_parser = flags::nano_cpus)]
    cpus: Option<u64>,
    /// Share of CPU time relative to other containers
    #[arg(short, long, value_name = "WEIGHT")]
    cpu_shares: Option<u64>,
    /// Length of the period for --cpu-quota, in microseconds
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_period: Option<u64>,
    /// CPU time allowed per period, in microseconds
    #[arg(long, value_name = "MICROSECONDS", allow_hyphen_values = true)]
    cpu_quota: Option<i64>,
    /// Length of the period for --cpu-rt-runtime, in microseconds
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_rt_period: Option<u64>,
    /// Real-time CPU time allowed per period, in microseconds
    #[arg(long, value_name = "MICROSECONDS", allow_hyphen_values = true)]
    cpu_rt_runtime: Option<i64>,
    /// Use only these CPUs, such as 0-2,4
    #[arg(long, value_name = "CPUS")]
    cpuset_cpus: Option<String>,
    /// Use only these NUMA memory nodes, such as 0-1
    #[arg(long, value_name = "NODES")]
    cpuset_mems: Option<String>,
    /// Share of disk I/O relative to other containers, from 10 to 1000
    #[arg(long, value_name = "WEIGHT")]
    blkio_weight: Option<u16>,
    /// Limit the number of processes and threads (-1 for unlimited)
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    pids_limit: Option<i64>,
}

impl LimitArgs {
    /// Returns the flags in Docker's format.
    pub fn resources(&self) -> Resources {
        Resources {
            memory: self.memory.unwrap_or_default(),
            memory_reservation: self.memory_reservation.unwrap_or_default(),
            memory_swap: self.memory_swap.unwrap_or_default(),
            nano_cpus: self.cpus.unwrap_or_default().cast_signed(),
            cpu_shares: self.cpu_shares.unwrap_or_default(),
            cpu_period: self.cpu_period.unwrap_or_default(),
            cpu_quota: self.cpu_quota.unwrap_or_default(),
            cpu_realtime_period: self.cpu_rt_period.unwrap_or_default(),
            cpu_realtime_runtime: self.cpu_rt_runtime.unwrap_or_default(),
            cpuset_cpus: self.cpuset_cpus.clone().unwrap_or_default(),
            cpuset_mems: self.cpuset_mems.clone().unwrap_or_default(),
            blkio_weight: self.blkio_weight.unwrap_or_default(),
            pids_limit: self.pids_limit,
            ..Resources::default()
        }
    }

    /// Makes `request` remove each limit whose flag is 0. In Docker's format, 0 means unchanged.
    pub fn remove_zero_limits(&self, request: &mut UpdateContainerRequest) {
        let limits = request.limits.get_or_insert_default();
        limits.nano_cpus = limits.nano_cpus.or(self.cpus);
        limits.cpu_shares = limits.cpu_shares.or(self.cpu_shares);
        limits.cpu_period = limits.cpu_period.or(self.cpu_period);
        limits.cpu_quota = limits.cpu_quota.or(self.cpu_quota);
        limits.cpu_rt_period = limits.cpu_rt_period.or(self.cpu_rt_period);
        limits.cpu_rt_runtime = limits.cpu_rt_runtime.or(self.cpu_rt_runtime);
        limits.memory = limits.memory.or(self.memory);
        limits.memory_swap = limits.memory_swap.or(self.memory_swap);
        request.memory_reservation = request.memory_reservation.or(self.memory_reservation);
    }
}
