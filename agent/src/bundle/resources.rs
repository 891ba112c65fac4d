//! Resource limits: cgroup limits and rlimits.

use std::collections::BTreeSet;

use cgroup::parse_cpuset;
use model::{ContainerSpec, Setting, format_cpus};
use oci_spec::runtime::{
    LinuxCpuBuilder, LinuxDeviceCgroup, LinuxMemoryBuilder, LinuxPidsBuilder, LinuxResources, LinuxResourcesBuilder,
    PosixRlimit, PosixRlimitBuilder, PosixRlimitType,
};

use super::{DeviceNumbers, HostInfo, block_io, invalid_spec};
use crate::{Error, Result};

/// Docker's default CPU quota period, in microseconds.
const CPU_PERIOD: u64 = 100_000;

/// Validates the spec's cgroup limits and converts them to their OCI form.
pub fn resources(
    spec: &ContainerSpec,
    devices: &[LinuxDeviceCgroup],
    host: &HostInfo,
    numbers: &DeviceNumbers,
) -> Result<LinuxResources> {
    let limits = &spec.resources.limits;
    let mut builder = LinuxResourcesBuilder::default().devices(devices.to_vec());
    if let Some(memory) = memory(spec, host)? {
        builder = builder.memory(memory);
    }
    if let Some(cpu) = cpu(spec, host)? {
        builder = builder.cpu(cpu);
    }
    if let Some(pids) = limits.pids.filter(|pids| *pids > 0) {
        builder = builder.pids(LinuxPidsBuilder::default().limit(pids).build()?);
    }
    if let Some(block_io) = block_io::limits(&limits.block_io, numbers)? {
        builder = builder.block_io(block_io);
    }
    Ok(builder.build()?)
}

fn cpu(spec: &ContainerSpec, host: &HostInfo) -> Result<Option<oci_spec::runtime::LinuxCpu>> {
    let limits = &spec.resources.limits;
    let mut cpu = LinuxCpuBuilder::default();
    let mut is_limited = false;
    if let Some((quota, period)) = quota(spec, host)? {
        is_limited = true;
        cpu = cpu.period(period);
        if let Some(quota) = quota {
            cpu = cpu.quota(quota);
        }
    }

    if let Some(shares) = limits.cpu_shares.filter(|shares| *shares > 0) {
        is_limited = true;
        cpu = cpu.shares(shares);
    }

    if limits.cpu_rt_period.is_some() || limits.cpu_rt_runtime.is_some() {
        if !host.realtime_cpu {
            let value = limits.cpu_rt_runtime.unwrap_or_default();
            return Err(invalid_spec(
                Setting::CpuRt,
                value,
                "this kernel does not support real-time CPU limits for cgroups",
            ));
        }

        is_limited = true;
        if let Some(period) = limits.cpu_rt_period {
            cpu = cpu.realtime_period(period);
        }
        if let Some(runtime) = limits.cpu_rt_runtime {
            cpu = cpu.realtime_runtime(runtime);
        }
    }

    if let Some(cpus) = limits.cpuset.as_ref().filter(|cpus| !cpus.is_empty()) {
        is_limited = true;
        cpu = cpu.cpus(checked_set(Setting::Cpuset, cpus, &host.cpus)?);
    }

    if let Some(nodes) = limits.cpuset_mems.as_ref().filter(|nodes| !nodes.is_empty()) {
        is_limited = true;
        cpu = cpu.mems(checked_set(Setting::CpusetMems, nodes, &host.memory_nodes)?);
    }
    Ok(if is_limited { Some(cpu.build()?) } else { None })
}

/// Returns the CPU quota and period in microseconds, or `None` if neither is set.
fn quota(spec: &ContainerSpec, host: &HostInfo) -> Result<Option<(Option<i64>, u64)>> {
    let limits = &spec.resources.limits;
    let period = limits.cpu_period.filter(|period| *period > 0);
    let quota = limits.cpu_quota.filter(|quota| *quota != 0).map(|quota| quota.max(-1));
    if let Some(nano_cpus) = limits.nano_cpus.filter(|nano_cpus| *nano_cpus > 0) {
        if !host.controllers.contains("cpu") {
            return Err(invalid_spec(
                Setting::Cpus,
                format_cpus(nano_cpus),
                "this kernel has no cpu cgroup controller",
            ));
        }

        let online = u64::try_from(host.cpus.len()).unwrap_or(u64::MAX);
        let capacity = if online == 0 { u64::MAX } else { online.saturating_mul(1_000_000_000) };
        // A service has one limit for nodes of all sizes.
        if nano_cpus > capacity && !spec.is_swarm_task() {
            let value = format_cpus(nano_cpus);
            let reason = format!("the node has {online} CPU(s)");
            return Err(Error::Spec { key: Setting::Cpus, value, reason });
        }

        let quota = u128::from(nano_cpus.min(capacity)) * u128::from(CPU_PERIOD) / 1_000_000_000;
        return Ok(Some((Some(i64::try_from(quota).unwrap_or(i64::MAX)), CPU_PERIOD)));
    }

    Ok((period.is_some() || quota.is_some()).then(|| (quota, period.unwrap_or(CPU_PERIOD))))
}

/// Checks that `text` is a list such as `0-2,4` and that all its members are in `online`.
fn checked_set(key: Setting, text: &str, online: &BTreeSet<u32>) -> Result<String> {
    let wanted = parse_cpuset(text).ok_or_else(|| invalid_spec(key, text, "expected a list such as 0-2,4"))?;
    if !wanted.is_subset(online) {
        let reason = format!("available on this node: {}", format_cpuset(online));
        return Err(Error::Spec { key, value: text.into(), reason });
    }
    Ok(text.to_owned())
}

fn format_cpuset(set: &BTreeSet<u32>) -> String {
    set.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn memory(spec: &ContainerSpec, host: &HostInfo) -> Result<Option<oci_spec::runtime::LinuxMemory>> {
    let limits = &spec.resources.limits;
    let mut memory = memory_limit(spec, host)?;
    if let Some(swappiness) = limits.memory_swappiness {
        if swappiness > 100 {
            return Err(invalid_spec(Setting::MemorySwappiness, swappiness, "expected a value from 0 to 100"));
        }
        memory.get_or_insert_default().set_swappiness(Some(swappiness));
    }

    if limits.oom_kill_disable {
        memory.get_or_insert_default().set_disable_oom_killer(Some(true));
    }
    Ok(memory)
}

fn memory_limit(spec: &ContainerSpec, host: &HostInfo) -> Result<Option<oci_spec::runtime::LinuxMemory>> {
    let limits = &spec.resources.limits;
    let reserved = spec.resources.reservations.memory;
    let Some(limit) = limits.memory.filter(|limit| *limit > 0) else {
        if let Some(swap) = limits.memory_swap.filter(|swap| *swap > 0) {
            return Err(invalid_spec(Setting::MemorySwap, swap, "set a memory limit too"));
        }
        let only_reserved = LinuxMemoryBuilder::default().reservation(i64::try_from(reserved).unwrap_or(i64::MAX));
        return Ok(if reserved == 0 { None } else { Some(only_reserved.build()?) });
    };

    let bytes =
        i64::try_from(limit).map_err(|_| invalid_spec(Setting::Memory, limit, "the memory limit is too large"))?;
    let mut memory = LinuxMemoryBuilder::default().limit(bytes);
    if reserved > 0 {
        memory = memory.reservation(i64::try_from(reserved).unwrap_or(bytes));
    }

    // As in Docker, the swap allowance defaults to the size of the memory limit.
    match limits.memory_swap.filter(|swap| *swap != 0) {
        Some(swap) if swap > 0 && swap < bytes => {
            return Err(invalid_spec(
                Setting::MemorySwap,
                swap,
                "this limit includes both memory and swap, so it must be at least the memory limit",
            ));
        }
        Some(swap) => memory = memory.swap(swap),
        None if host.swap_accounting => memory = memory.swap(bytes.saturating_mul(2)),
        None => {}
    }
    Ok(Some(memory.build()?))
}

/// Returns the process's rlimits. Each comes from the spec, the node's defaults, or else the daemon's initial limits.
pub fn rlimits(spec: &ContainerSpec, host: &HostInfo) -> Result<Vec<PosixRlimit>> {
    let limit = |(name, limit): (&String, &model::Ulimit)| {
        let kind = kind(name).ok_or_else(|| invalid_spec(Setting::Ulimit, name, "unknown ulimit name"))?;
        let (soft, hard) = limit.bounds();
        let max = host.unprivileged.as_ref().and_then(|daemon| daemon.hard_limits.get(name.as_str()).copied());
        let max = max.unwrap_or(u64::MAX);
        Ok(PosixRlimitBuilder::default().typ(kind).soft(soft.min(max)).hard(hard.min(max)).build()?)
    };

    let mut ulimits = host.default_ulimits.clone();
    ulimits.extend(spec.ulimits.clone());
    if let Some(original) = crate::open_files::original() {
        ulimits.entry("nofile".into()).or_insert(original);
    }
    ulimits.iter().map(limit).collect()
}

fn kind(name: &str) -> Option<PosixRlimitType> {
    Some(match name {
        "as" => PosixRlimitType::RlimitAs,
        "core" => PosixRlimitType::RlimitCore,
        "cpu" => PosixRlimitType::RlimitCpu,
        "data" => PosixRlimitType::RlimitData,
        "fsize" => PosixRlimitType::RlimitFsize,
        "locks" => PosixRlimitType::RlimitLocks,
        "memlock" => PosixRlimitType::RlimitMemlock,
        "msgqueue" => PosixRlimitType::RlimitMsgqueue,
        "nice" => PosixRlimitType::RlimitNice,
        "nofile" => PosixRlimitType::RlimitNofile,
        "nproc" => PosixRlimitType::RlimitNproc,
        "rss" => PosixRlimitType::RlimitRss,
        "rtprio" => PosixRlimitType::RlimitRtprio,
        "rttime" => PosixRlimitType::RlimitRttime,
        "sigpending" => PosixRlimitType::RlimitSigpending,
        "stack" => PosixRlimitType::RlimitStack,
        _ => return None,
    })
}
