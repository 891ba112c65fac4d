//! Maps resource limits to cgroup files. Pure.
//!
//! See cgroups(7), and `cgroup-v1` and `cgroup-v2.rst` in the kernel's `Documentation/admin-guide`.

use oci_spec::runtime::LinuxResources;

/// A cgroup file and the value to write to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The controller that owns the file on cgroup v1.
    pub controller: &'static str,
    /// The file name, relative to the cgroup's directory.
    pub file: String,
    /// The value: a number, or a keyword such as `max`.
    pub value: String,
}

/// Docker's default CPU quota period, in microseconds.
const PERIOD: u64 = 100_000;

/// Returns the cgroup file settings for `resources`. `io_weight` is the name of the block I/O weight file, if the
/// kernel has one.
pub fn settings(resources: &LinuxResources, unified: bool, io_weight: Option<&str>) -> Vec<Setting> {
    let mut found = Vec::new();
    let mut put = |controller, file: &str, value: String| found.push(Setting { controller, file: file.into(), value });
    if let Some(cpu) = resources.cpu() {
        if cpu.quota().is_some() || cpu.period().is_some() {
            let period = cpu.period().unwrap_or(PERIOD);
            match cpu.quota().filter(|quota| *quota >= 0) {
                Some(quota) if unified => put("cpu", "cpu.max", format!("{quota} {period}")),
                None if unified => put("cpu", "cpu.max", format!("max {period}")),
                quota => {
                    put("cpu", "cpu.cfs_period_us", period.to_string());
                    put("cpu", "cpu.cfs_quota_us", quota.unwrap_or(-1).to_string());
                }
            }
        }

        // Cgroup v2 has no real-time limits, and validation has already rejected them there.
        if let Some(period) = cpu.realtime_period().filter(|_| !unified) {
            put("cpu", "cpu.rt_period_us", period.to_string());
        }
        if let Some(runtime) = cpu.realtime_runtime().filter(|_| !unified) {
            put("cpu", "cpu.rt_runtime_us", runtime.to_string());
        }

        if let Some(shares) = cpu.shares() {
            match unified {
                true => put("cpu", "cpu.weight", weight(shares).to_string()),
                false => put("cpu", "cpu.shares", shares.to_string()),
            }
        }

        if let Some(cpus) = cpu.cpus() {
            put("cpuset", "cpuset.cpus", cpus.clone());
        }
        if let Some(nodes) = cpu.mems() {
            put("cpuset", "cpuset.mems", nodes.clone());
        }
    }

    if let Some(memory) = resources.memory() {
        let bytes = |value: i64| if value < 0 && unified { "max".to_owned() } else { value.to_string() };
        let limit = memory.limit();
        if let Some(limit) = limit {
            put("memory", if unified { "memory.max" } else { "memory.limit_in_bytes" }, bytes(limit));
        }

        if let Some(swap) = memory.swap() {
            match unified {
                // On v2, this limit covers only swap, not memory plus swap.
                true => {
                    put("memory", "memory.swap.max", bytes(if swap < 0 { swap } else { swap - limit.unwrap_or(0) }))
                }
                false => put("memory", "memory.memsw.limit_in_bytes", bytes(swap)),
            }
        }

        if let Some(reserved) = memory.reservation() {
            put("memory", if unified { "memory.low" } else { "memory.soft_limit_in_bytes" }, bytes(reserved));
        }
    }

    if let Some(pids) = resources.pids() {
        let limit = pids.limit();
        put("pids", "pids.max", if limit > 0 { limit.to_string() } else { "max".into() });
    }

    if let (Some(weight), Some(file)) = (resources.block_io().as_ref().and_then(|io| io.weight()), io_weight) {
        put("blkio", file, weight.to_string());
    }

    for (file, value) in resources.unified().iter().flatten() {
        put("io", file, value.clone());
    }
    found
}

/// Returns the settings that reset every limit that is in `before` but not in `now`.
pub fn reset_removed(before: Vec<Setting>, now: &[Setting]) -> Vec<Setting> {
    let removed = before.into_iter().filter(|old| !now.iter().any(|new| new.file == old.file));
    removed.map(|old| Setting { value: unlimited(&old.file).into(), ..old }).collect()
}

/// Returns the value that a cgroup file has when no limit is set.
fn unlimited(file: &str) -> &'static str {
    match file {
        "cpu.max" => "max 100000",
        "cpu.cfs_period_us" => "100000",
        "cpu.rt_period_us" => "1000000",
        "cpu.rt_runtime_us" | "memory.low" => "0",
        "cpu.shares" => "1024",
        "cpuset.cpus" | "cpuset.mems" => "\n",
        "memory.max" | "memory.swap.max" | "pids.max" => "max",
        weight if weight.ends_with("weight") => "100",
        // The v1 CPU quota and memory limits.
        _ => "-1",
    }
}

/// Converts v1 CPU shares (2 to 262,144) to a v2 weight (1 to 10,000), using the formula common to container runtimes.
fn weight(shares: u64) -> u64 {
    1 + (shares.clamp(2, 262_144) - 2) * 9_999 / 262_142
}

#[cfg(test)]
mod tests {
    use oci_spec::runtime::{
        LinuxBlockIoBuilder, LinuxCpuBuilder, LinuxMemoryBuilder, LinuxPidsBuilder, LinuxResources,
        LinuxResourcesBuilder,
    };

    use super::*;

    fn resources() -> LinuxResources {
        let cpu = LinuxCpuBuilder::default().quota(50_000i64).period(100_000u64).shares(1024u64).cpus("0-1").mems("0");
        let cpu = cpu.realtime_runtime(5i64).build();
        let block_io = LinuxBlockIoBuilder::default().weight(300u16).build().unwrap();
        let memory = LinuxMemoryBuilder::default().limit(100i64).swap(150i64).reservation(50i64).build();
        let pids = LinuxPidsBuilder::default().limit(7i64).build();
        let resources = LinuxResourcesBuilder::default();
        resources.cpu(cpu.unwrap()).memory(memory.unwrap()).pids(pids.unwrap()).block_io(block_io).build().unwrap()
    }

    fn lines(unified: bool) -> Vec<String> {
        let weight = (!unified).then_some("blkio.bfq.weight");
        settings(&resources(), unified, weight)
            .iter()
            .map(|setting| format!("{}={}", setting.file, setting.value))
            .collect()
    }

    #[test]
    fn limits_map_to_cgroup_v1_and_v2_files() {
        assert_eq!(
            lines(false),
            [
                "cpu.cfs_period_us=100000",
                "cpu.cfs_quota_us=50000",
                "cpu.rt_runtime_us=5",
                "cpu.shares=1024",
                "cpuset.cpus=0-1",
                "cpuset.mems=0",
                "memory.limit_in_bytes=100",
                "memory.memsw.limit_in_bytes=150",
                "memory.soft_limit_in_bytes=50",
                "pids.max=7",
                "blkio.bfq.weight=300"
            ]
        );
        assert_eq!(
            lines(true),
            [
                "cpu.max=50000 100000",
                "cpu.weight=39",
                "cpuset.cpus=0-1",
                "cpuset.mems=0",
                "memory.max=100",
                "memory.swap.max=50",
                "memory.low=50",
                "pids.max=7"
            ]
        );

        let free = |unified| {
            let removed = reset_removed(settings(&resources(), unified, None), &[]);
            removed
                .iter()
                .map(|setting| format!("{}={}", setting.file, setting.value.trim()))
                .collect::<Vec<_>>()
                .join(" ")
        };

        let expected = "cpu.cfs_period_us=100000 cpu.cfs_quota_us=-1 cpu.rt_runtime_us=0 cpu.shares=1024 cpuset.cpus= cpuset.mems= \
                        memory.limit_in_bytes=-1 memory.memsw.limit_in_bytes=-1 memory.soft_limit_in_bytes=-1 pids.max=max";
        assert_eq!(free(false), expected);
        let expected = "cpu.max=max 100000 cpu.weight=100 cpuset.cpus= cpuset.mems= memory.max=max memory.swap.max=max memory.low=0 \
                        pids.max=max";
        assert_eq!(free(true), expected);

        let period = LinuxCpuBuilder::default().period(50_000u64).build().unwrap();
        let period = LinuxResourcesBuilder::default().cpu(period).build().unwrap();
        assert_eq!(settings(&period, true, None)[0].value, "max 50000");
        assert_eq!((weight(2), weight(262_144)), (1, 10_000));
    }
}
