//! A container's limits, devices and restart policy, with their conversions in both directions. Pure.

use model::{BlockIo, ContainerSpec, DeviceRate, Limits, RestartCondition};
use serde::{Deserialize, Serialize};

use super::flag_list;
use crate::convert::fields::{non_empty, ulimits};
use crate::parse::ValueError;
use crate::parse::fields::{non_zero, swappiness};
use crate::types::{DeviceMapping, DeviceRequest, RestartPolicy, ThrottleDevice, Ulimit, WeightDevice};

/// The cgroup settings and ulimits of a container. Memory is in bytes, CPU periods and quotas are in microseconds, and
/// zero means not set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Resources {
    pub cpu_shares: u64,
    pub memory: u64,
    pub nano_cpus: i64,
    pub cgroup_parent: String,
    pub blkio_weight: u16,
    pub blkio_weight_device: Option<Vec<WeightDevice>>,
    pub blkio_device_read_bps: Option<Vec<ThrottleDevice>>,
    pub blkio_device_write_bps: Option<Vec<ThrottleDevice>>,
    #[serde(rename = "BlkioDeviceReadIOps")]
    pub blkio_device_read_iops: Option<Vec<ThrottleDevice>>,
    #[serde(rename = "BlkioDeviceWriteIOps")]
    pub blkio_device_write_iops: Option<Vec<ThrottleDevice>>,
    pub cpu_period: u64,
    pub cpu_quota: i64,
    pub cpu_realtime_period: u64,
    pub cpu_realtime_runtime: i64,
    pub cpuset_cpus: String,
    pub cpuset_mems: String,
    pub devices: Option<Vec<DeviceMapping>>,
    pub device_cgroup_rules: Option<Vec<String>>,
    pub device_requests: Option<Vec<DeviceRequest>>,
    #[serde(skip_serializing)]
    pub kernel_memory: i64,
    #[serde(rename = "KernelMemoryTCP", skip_serializing)]
    pub kernel_memory_tcp: i64,
    pub memory_reservation: u64,
    /// The limit for memory and swap together, or -1 for unlimited swap.
    pub memory_swap: i64,
    pub memory_swappiness: Option<i64>,
    pub oom_kill_disable: bool,
    pub pids_limit: Option<i64>,
    pub ulimits: Option<Vec<Ulimit>>,
    pub cpu_count: u64,
    pub cpu_percent: u64,
    #[serde(rename = "IOMaximumIOps")]
    pub io_maximum_iops: u64,
    #[serde(rename = "IOMaximumBandwidth")]
    pub io_maximum_bandwidth: u64,
}

/// Returns a warning for each of these fields that is set.
pub fn discarded(fields: &[(&str, bool)]) -> Vec<String> {
    let set = fields.iter().filter(|(_, is_set)| *is_set);
    set.map(|(field, _)| format!("{field} is not supported in this request and was discarded")).collect()
}

pub fn limits(given: &Resources, warnings: &mut Vec<String>) -> Result<Limits, ValueError> {
    warnings.extend(discarded(&[
        ("KernelMemory", given.kernel_memory != 0),
        ("KernelMemoryTCP", given.kernel_memory_tcp != 0),
        ("CpuCount", given.cpu_count != 0),
        ("CpuPercent", given.cpu_percent != 0),
        ("IOMaximumIOps", given.io_maximum_iops != 0),
        ("IOMaximumBandwidth", given.io_maximum_bandwidth != 0),
    ]));

    let nano_cpus =
        u64::try_from(given.nano_cpus).map_err(|_| "range of CPUs is from 0.01 to the number of CPUs available")?;
    Ok(Limits {
        nano_cpus: non_zero(nano_cpus),
        cpu_shares: non_zero(given.cpu_shares),
        cpuset: non_zero(given.cpuset_cpus.clone()),
        memory: non_zero(given.memory),
        memory_swap: non_zero(given.memory_swap),
        pids: given.pids_limit.filter(|limit| *limit > 0),
        cpu_period: non_zero(given.cpu_period),
        cpu_quota: non_zero(given.cpu_quota),
        cpu_rt_period: non_zero(given.cpu_realtime_period),
        cpu_rt_runtime: non_zero(given.cpu_realtime_runtime),
        cpuset_mems: non_zero(given.cpuset_mems.clone()),
        memory_swappiness: swappiness(given.memory_swappiness)?,
        oom_kill_disable: given.oom_kill_disable,
        block_io: block_io(given),
    })
}

fn block_io(given: &Resources) -> BlockIo {
    let rates = |devices: &Option<Vec<ThrottleDevice>>| {
        devices.iter().flatten().map(|device| DeviceRate { path: device.path.clone(), rate: device.rate }).collect()
    };
    let weights = given.blkio_weight_device.iter().flatten();
    BlockIo {
        weight: non_zero(given.blkio_weight),
        weight_devices: weights.map(|device| DeviceRate { path: device.path.clone(), rate: device.weight }).collect(),
        read_bps: rates(&given.blkio_device_read_bps),
        write_bps: rates(&given.blkio_device_write_bps),
        read_iops: rates(&given.blkio_device_read_iops),
        write_iops: rates(&given.blkio_device_write_iops),
    }
}

pub fn device(device: DeviceMapping) -> model::Device {
    let target = non_zero(device.path_in_container).unwrap_or_else(|| device.path_on_host.clone());
    model::Device {
        target: format!("/{}", target.trim_start_matches('/')),
        source: device.path_on_host,
        permissions: non_zero(device.cgroup_permissions).unwrap_or_else(|| "rwm".into()),
    }
}

pub fn device_request(request: DeviceRequest, warnings: &mut Vec<String>) -> model::DeviceRequest {
    let mut alternatives = request.capabilities.unwrap_or_default().into_iter();
    warnings.extend(discarded(&[("A second set of device capabilities", alternatives.len() > 1)]));
    model::DeviceRequest {
        driver: request.driver,
        count: request.count,
        device_ids: request.device_ids.unwrap_or_default(),
        capabilities: alternatives.next().unwrap_or_default(),
        options: request.options,
    }
}

/// Converts the restart policy of a container.
///
/// # Errors
/// Fails if the name is unknown, or has a retry count that only `on-failure` can have.
pub fn restart(policy: &RestartPolicy) -> Result<model::RestartPolicy, ValueError> {
    let condition = match policy.name.as_str() {
        "" => return Ok(model::RestartPolicy::default()),
        "no" => RestartCondition::No,
        "always" => RestartCondition::Always,
        "unless-stopped" => RestartCondition::UnlessStopped,
        "on-failure" => RestartCondition::OnFailure,
        name => {
            let known = "'no', 'always', 'on-failure', or 'unless-stopped'";
            return Err(format!("invalid restart policy: unknown policy '{name}'; use one of {known}").into());
        }
    };

    let max_attempts = non_zero(policy.maximum_retry_count);
    if max_attempts.is_some() && condition != RestartCondition::OnFailure {
        return Err("invalid restart policy: maximum retry count can only be used with 'on-failure'".into());
    }
    Ok(model::RestartPolicy { condition, max_attempts, ..model::RestartPolicy::default() })
}

/// Converts the limits and devices of `spec` for `container inspect`.
pub fn show(spec: &ContainerSpec) -> Resources {
    let limits = &spec.resources.limits;
    let block = &limits.block_io;
    let weight = |device: &DeviceRate| WeightDevice { path: device.path.clone(), weight: device.rate };
    let device = |device: &model::Device| DeviceMapping {
        path_on_host: device.source.clone(),
        path_in_container: device.target.clone(),
        cgroup_permissions: device.permissions.clone(),
    };

    Resources {
        cpu_shares: limits.cpu_shares.unwrap_or(0),
        memory: limits.memory.unwrap_or(0),
        nano_cpus: limits.nano_cpus.unwrap_or(0).cast_signed(),
        cgroup_parent: spec.cgroup_parent.clone().unwrap_or_default(),
        blkio_weight: block.weight.unwrap_or(0),
        blkio_weight_device: flag_list(spec, block.weight_devices.iter().map(weight).collect()),
        blkio_device_read_bps: flag_list(spec, rates(&block.read_bps)),
        blkio_device_write_bps: flag_list(spec, rates(&block.write_bps)),
        blkio_device_read_iops: flag_list(spec, rates(&block.read_iops)),
        blkio_device_write_iops: flag_list(spec, rates(&block.write_iops)),
        cpu_period: limits.cpu_period.unwrap_or(0),
        cpu_quota: limits.cpu_quota.unwrap_or(0),
        cpu_realtime_period: limits.cpu_rt_period.unwrap_or(0),
        cpu_realtime_runtime: limits.cpu_rt_runtime.unwrap_or(0),
        cpuset_cpus: limits.cpuset.clone().unwrap_or_default(),
        cpuset_mems: limits.cpuset_mems.clone().unwrap_or_default(),
        devices: flag_list(spec, spec.devices.iter().map(device).collect()),
        device_cgroup_rules: non_empty(spec.device_cgroup_rules.clone()),
        device_requests: non_empty(spec.device_requests.iter().map(show_device_request).collect()),
        memory_reservation: spec.resources.reservations.memory,
        memory_swap: limits.memory_swap.unwrap_or_else(|| default_memory_swap(limits.memory)),
        memory_swappiness: limits.memory_swappiness.map(u64::cast_signed),
        oom_kill_disable: limits.oom_kill_disable,
        pids_limit: limits.pids.map(|limit| limit.max(0)),
        ulimits: flag_list(spec, ulimits(&spec.ulimits)),
        // The remaining fields apply only to Windows.
        ..Resources::default()
    }
}

/// Returns the default `MemorySwap`, which is twice the memory limit. By default Docker allows as much swap as memory.
fn default_memory_swap(memory: Option<u64>) -> i64 {
    memory.and_then(|bytes| i64::try_from(bytes).ok()?.checked_mul(2)).unwrap_or(0)
}

fn show_device_request(request: &model::DeviceRequest) -> DeviceRequest {
    DeviceRequest {
        driver: request.driver.clone(),
        count: request.count,
        device_ids: non_empty(request.device_ids.clone()),
        capabilities: non_empty(request.capabilities.clone()).map(|required| vec![required]),
        options: request.options.clone(),
    }
}

fn rates(rates: &[DeviceRate]) -> Vec<ThrottleDevice> {
    rates.iter().map(|device| ThrottleDevice { path: device.path.clone(), rate: device.rate }).collect()
}

/// Converts the restart policy of `spec` for `container inspect`.
pub fn show_restart(spec: &ContainerSpec) -> RestartPolicy {
    let name = match spec.restart.condition {
        RestartCondition::No => "no",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Always => "always",
        RestartCondition::UnlessStopped => "unless-stopped",
    };

    // A create request may have a limit only with this policy.
    let limit = spec.restart.max_attempts.filter(|_| spec.restart.condition == RestartCondition::OnFailure);
    RestartPolicy { name: name.into(), maximum_retry_count: limit.unwrap_or(0) }
}
