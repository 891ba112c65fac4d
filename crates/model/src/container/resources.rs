//! Resource limits, reservations and restart policies.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The resource limits and reservations of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Hard limits.
    pub limits: Limits,
    /// Resources that the scheduler reserves for the container. `memory` is also a soft limit.
    pub reservations: Reservations,
}

/// Hard resource limits. `None` means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// The CPU limit in billionths of a CPU.
    pub nano_cpus: Option<u64>,
    /// The relative CPU weight. Defaults to 1024.
    pub cpu_shares: Option<u64>,
    /// The CPUs that the container may run on, such as `0-2,4`.
    pub cpuset: Option<String>,
    /// The memory limit in bytes.
    pub memory: Option<u64>,
    /// The limit on memory plus swap, in bytes. -1 allows unlimited swap.
    pub memory_swap: Option<i64>,
    /// The maximum number of processes and threads. -1 or 0 means unlimited.
    pub pids: Option<i64>,
    /// The CFS period for `cpu_quota`, in microseconds. Conflicts with `nano_cpus`.
    pub cpu_period: Option<u64>,
    /// The CPU time per period, in microseconds. -1 means unlimited.
    pub cpu_quota: Option<i64>,
    /// The real-time scheduling period in microseconds (cgroup v1).
    pub cpu_rt_period: Option<u64>,
    /// The real-time CPU time per period, in microseconds.
    pub cpu_rt_runtime: Option<i64>,
    /// The NUMA memory nodes that the container may use, such as `0-1`.
    pub cpuset_mems: Option<String>,
    /// The tendency to swap out the container's memory, from 0 to 100 (cgroup v1).
    pub memory_swappiness: Option<u64>,
    /// Block the container instead of killing it when it runs out of memory (cgroup v1).
    pub oom_kill_disable: bool,
    /// Block I/O limits.
    pub block_io: BlockIo,
}

impl Limits {
    /// Docker's minimum memory limit, in bytes.
    pub const MEMORY_MIN: u64 = 6 << 20;

    /// Overwrites the limits that are set in `change`. The destructuring makes a forgotten field a compile error.
    pub fn update(&mut self, change: Self) {
        let Self {
            nano_cpus,
            cpu_shares,
            cpuset,
            memory,
            memory_swap,
            pids,
            cpu_period,
            cpu_quota,
            cpu_rt_period,
            cpu_rt_runtime,
            cpuset_mems,
            memory_swappiness,
            oom_kill_disable,
            block_io,
        } = change;

        set_if_some(&mut self.nano_cpus, nano_cpus);
        set_if_some(&mut self.cpu_shares, cpu_shares);
        set_if_some(&mut self.cpuset, cpuset);
        set_if_some(&mut self.memory, memory);
        set_if_some(&mut self.memory_swap, memory_swap);
        set_if_some(&mut self.pids, pids);
        set_if_some(&mut self.cpu_period, cpu_period);
        set_if_some(&mut self.cpu_quota, cpu_quota);
        set_if_some(&mut self.cpu_rt_period, cpu_rt_period);
        set_if_some(&mut self.cpu_rt_runtime, cpu_rt_runtime);
        set_if_some(&mut self.cpuset_mems, cpuset_mems);
        set_if_some(&mut self.memory_swappiness, memory_swappiness);

        // Per-device limits are left unchanged.
        set_if_some(&mut self.block_io.weight, block_io.weight);
        self.oom_kill_disable |= oom_kill_disable;
    }
}

fn set_if_some<T>(present: &mut Option<T>, change: Option<T>) {
    if change.is_some() {
        *present = change;
    }
}

/// Block I/O limits. Devices are identified by their path on the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockIo {
    /// The relative weight, from 10 to 1000.
    pub weight: Option<u16>,
    /// Per-device weights.
    pub weight_devices: Vec<DeviceRate>,
    /// Read limits in bytes per second.
    pub read_bps: Vec<DeviceRate>,
    /// Write limits in bytes per second.
    pub write_bps: Vec<DeviceRate>,
    /// Read limits in operations per second.
    pub read_iops: Vec<DeviceRate>,
    /// Write limits in operations per second.
    pub write_iops: Vec<DeviceRate>,
}

/// A rate limit or weight for one block device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRate {
    /// The device's path on the node.
    pub path: String,
    /// Bytes per second, operations per second, or a weight.
    pub rate: u64,
}

/// The resources that the scheduler reserves for a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reservations {
    /// Reserved CPU in billionths of a CPU.
    pub nano_cpus: u64,
    /// Reserved memory in bytes.
    pub memory: u64,
    /// Reserved generic resources, as a count per kind (`--node-generic-resource`).
    pub generic: BTreeMap<String, u64>,
}

/// The policy that the agent applies when a container's process exits without being stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartPolicy {
    /// The condition under which the container is restarted.
    pub condition: RestartCondition,
    /// The maximum number of restarts since a user last started the container, or within `window`. `None` means
    /// unlimited.
    pub max_attempts: Option<u64>,
    /// The delay before a restart. `None` uses Docker's backoff, which starts at 100 ms and doubles up to 1 min.
    pub delay: Option<Duration>,
    /// How long a restart counts toward `max_attempts`. With `None`, a restart counts until a user starts the container
    /// again.
    pub window: Option<Duration>,
    /// Whether an unhealthy container is stopped and treated as failed, as in Swarm. Otherwise it keeps running, as in
    /// Docker and Compose. Managers set this for tasks.
    pub ends_unhealthy: bool,
}

impl RestartPolicy {
    /// Returns whether a container that has restarted `restarts` times may keep restarting indefinitely. This is true
    /// if `max_attempts` is not set. It is also true if `restarts` exceeds `max_attempts`, which happens only when
    /// older restarts have dropped out of `window`.
    pub fn may_restart_forever(&self, restarts: u32) -> bool {
        self.max_attempts.is_none_or(|max| u64::from(restarts) > max)
    }
}

/// The condition under which a container is restarted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestartCondition {
    /// Never restart.
    #[default]
    No,
    /// Restart after a non-zero exit code.
    OnFailure,
    /// Restart after any exit, and when the daemon starts, even if a user had stopped the container.
    Always,
    /// Restart after any exit, unless a user stopped the container.
    UnlessStopped,
}

/// Formats nano-CPUs as a decimal CPU count, such as `1.5`.
pub fn format_cpus(nano_cpus: u64) -> String {
    let fraction = format!("{:09}", nano_cpus % 1_000_000_000);
    format!("{}.{fraction}", nano_cpus / 1_000_000_000).trim_end_matches('0').trim_end_matches('.').to_owned()
}
