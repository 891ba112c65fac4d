//! Reads the counters per CPU, per device and per kind of memory.

use std::collections::BTreeMap;

use super::{CounterFiles, value_of};
use crate::Cgroup;

/// The counters of a cgroup that [`Usage`](super::Usage) omits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Details {
    /// CPU time in user mode, in nanoseconds.
    pub cpu_user: u64,
    /// CPU time in kernel mode, in nanoseconds.
    pub cpu_kernel: u64,
    /// The time on each CPU, in nanoseconds. Empty on cgroup v2.
    pub per_cpu: Vec<u64>,
    /// The number of elapsed periods of the CPU quota.
    pub periods: u64,
    /// The number of periods in which the quota ran out.
    pub throttled_periods: u64,
    /// The time spent waiting for the next period, in nanoseconds.
    pub throttled_time: u64,
    /// The highest memory usage, in bytes.
    pub memory_peak: u64,
    /// How often the memory limit was reached.
    pub memory_failures: u64,
    /// The contents of `memory.stat`.
    pub memory_stat: BTreeMap<String, u64>,
    /// The limit on processes and threads, or `None` if unlimited.
    pub pids_limit: Option<u64>,
    /// The bytes transferred to and from block devices.
    pub block_bytes: Vec<BlockCounter>,
    /// The number of requests to block devices.
    pub block_operations: Vec<BlockCounter>,
}

/// The counter of one operation on one block device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockCounter {
    /// The device's major number.
    pub major: u64,
    /// The device's minor number.
    pub minor: u64,
    /// The operation, such as `read`. It is capitalized on cgroup v1.
    pub operation: String,
    /// The number of bytes or requests.
    pub value: u64,
}

impl CounterFiles {
    /// Samples the detailed counters of `cgroup`.
    pub fn details(&mut self, cgroup: &Cgroup) -> Details {
        // The name of a file begins with its controller.
        let read = |file: &str| {
            let controller = file.split('.').next().filter(|_| !cgroup.is_unified()).unwrap_or_default();
            cgroup.directory(controller).map(|dir| self.text(&dir.join(file)).to_owned()).unwrap_or_default()
        };
        if cgroup.is_unified() { unified(read) } else { legacy(read) }
    }
}

fn unified(mut read: impl FnMut(&str) -> String) -> Details {
    let cpu = read("cpu.stat");
    let io = read("io.stat");
    let cpu = |key| value_of(&cpu, key).unwrap_or(0);
    Details {
        cpu_user: cpu("user_usec").saturating_mul(1000),
        cpu_kernel: cpu("system_usec").saturating_mul(1000),
        periods: cpu("nr_periods"),
        throttled_periods: cpu("nr_throttled"),
        throttled_time: cpu("throttled_usec").saturating_mul(1000),
        memory_peak: numbers(&read("memory.peak")).next().unwrap_or(0),
        memory_failures: value_of(&read("memory.events"), "oom").unwrap_or(0),
        memory_stat: pairs(&read("memory.stat")),
        pids_limit: numbers(&read("pids.max")).next(),
        block_bytes: v2_block_counters(&io, [("rbytes=", "read"), ("wbytes=", "write")]),
        block_operations: v2_block_counters(&io, [("rios=", "read"), ("wios=", "write")]),
        per_cpu: Vec::new(),
    }
}

fn legacy(mut read: impl FnMut(&str) -> String) -> Details {
    let cpu = read("cpu.stat") + &read("cpuacct.stat");
    let cpu = |key| value_of(&cpu, key).unwrap_or(0);
    let nanos_per_tick = 1_000_000_000 / rustix::param::clock_ticks_per_second().max(1);
    Details {
        cpu_user: cpu("user").saturating_mul(nanos_per_tick),
        cpu_kernel: cpu("system").saturating_mul(nanos_per_tick),
        per_cpu: numbers(&read("cpuacct.usage_percpu")).collect(),
        periods: cpu("nr_periods"),
        throttled_periods: cpu("nr_throttled"),
        throttled_time: cpu("throttled_time"),
        memory_peak: numbers(&read("memory.max_usage_in_bytes")).next().unwrap_or(0),
        memory_failures: numbers(&read("memory.failcnt")).next().unwrap_or(0),
        memory_stat: pairs(&read("memory.stat")),
        pids_limit: numbers(&read("pids.max")).next(),
        block_bytes: v1_block_counters(&read("blkio.throttle.io_service_bytes")),
        block_operations: v1_block_counters(&read("blkio.throttle.io_serviced")),
    }
}

fn numbers(text: &str) -> impl Iterator<Item = u64> {
    text.split_ascii_whitespace().filter_map(|number| number.parse().ok())
}

fn pairs(text: &str) -> BTreeMap<String, u64> {
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    pairs.filter_map(|(key, value)| Some((key.to_owned(), value.parse().ok()?))).collect()
}

fn block_counter(device: &str, operation: &str, value: &str) -> Option<BlockCounter> {
    let (major, minor) = device.split_once(':')?;
    let major = major.parse().ok()?;
    let minor = minor.parse().ok()?;
    let value = value.parse().ok()?;
    Some(BlockCounter { major, minor, operation: operation.into(), value })
}

/// Parses lines such as `8:0 Read 4096`.
fn v1_block_counters(text: &str) -> Vec<BlockCounter> {
    let lines = text.lines().map(|line| line.split(' '));
    lines.filter_map(|mut fields| block_counter(fields.next()?, fields.next()?, fields.next()?)).collect()
}

/// Parses lines such as `8:0 rbytes=4096 wbytes=0`. `keys` maps the prefix of a field to its operation.
fn v2_block_counters(text: &str, keys: [(&str, &str); 2]) -> Vec<BlockCounter> {
    let of_line = |line: &str| {
        keys.map(|(key, operation)| {
            let mut fields = line.split(' ');
            block_counter(fields.next()?, operation, fields.find_map(|field| field.strip_prefix(key))?)
        })
    };
    text.lines().flat_map(of_line).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &str) -> String {
        let text = match file {
            "cpu.stat" => "user_usec 3\nthrottled_usec 4\nthrottled_time 5\n",
            "io.stat" => "8:16 rbytes=10 wbytes=5 rios=1 wios=2\n",
            "blkio.throttle.io_service_bytes" => "8:16 Read 10\nTotal 10\n",
            "memory.stat" => "anon 7\n",
            "pids.max" => "max\n",
            _ => "",
        };
        text.into()
    }

    #[test]
    fn parses_both_cgroup_versions() {
        let counter = |operation: &str, value| BlockCounter { major: 8, minor: 16, operation: operation.into(), value };
        let v1 = legacy(read);
        let v2 = unified(read);
        assert_eq!((v2.cpu_user, v2.throttled_time, v2.memory_stat["anon"], v2.pids_limit), (3000, 4000, 7, None));
        assert_eq!(v2.block_bytes, [counter("read", 10), counter("write", 5)]);
        assert_eq!((v1.throttled_time, v1.block_bytes), (5, vec![counter("Read", 10)]));
    }
}
