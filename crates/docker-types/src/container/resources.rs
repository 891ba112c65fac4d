//! Converts the limits, devices and restart policy of a container. Pure.

use model::{BlockIo, DeviceRate, Limits, RestartCondition};

use crate::parse::ValueError;
use crate::parse::fields::non_zero;
use crate::types::{DeviceMapping, DeviceRequest, Resources, RestartPolicy, ThrottleDevice};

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

    Ok(Limits {
        nano_cpus: non_zero(given.nano_cpus),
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
        memory_swappiness: match given.memory_swappiness {
            None | Some(-1) => None,
            Some(value @ 0..=100) => Some(value.unsigned_abs()),
            Some(value) => return Err(format!("invalid value: {value}, valid memory swappiness range is 0-100").into()),
        },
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
