//! Reads the counters that only the Engine API reports: per CPU, per device and per interface.

use std::path::Path;

use api::node::{BlockCounter, InterfaceUsage, TrafficCounters, UsageDetails};
use cgroup::Cgroup;

use super::Reader;

impl Reader {
    /// Samples a container's detailed counters. `network` is as for [`container`](Self::container).
    pub fn details(&mut self, cgroup: &Cgroup, network: Option<u32>) -> UsageDetails {
        let interfaces = network.map(|pid| interfaces(self.files.text(Path::new(&format!("/proc/{pid}/net/dev")))));
        let counters = self.files.details(cgroup);

        UsageDetails {
            at: crate::clock::wall().0,
            cpu_user: counters.cpu_user,
            cpu_kernel: counters.cpu_kernel,
            per_cpu: counters.per_cpu,
            periods: counters.periods,
            throttled_periods: counters.throttled_periods,
            throttled_time: counters.throttled_time,
            memory_peak: counters.memory_peak,
            memory_failures: counters.memory_failures,
            memory_stat: counters.memory_stat,
            pids_limit: counters.pids_limit,
            block_bytes: counters.block_bytes.into_iter().map(block_counter).collect(),
            block_operations: counters.block_operations.into_iter().map(block_counter).collect(),
            interfaces: interfaces.unwrap_or_default(),
        }
    }
}

fn block_counter(counter: cgroup::usage::BlockCounter) -> BlockCounter {
    BlockCounter { major: counter.major, minor: counter.minor, operation: counter.operation, value: counter.value }
}

/// Parses `/proc/net/dev` (proc(5)), without the loopback interface.
fn interfaces(text: &str) -> Vec<InterfaceUsage> {
    let counters = |columns: &str, first: usize| {
        let mut values = columns.split_ascii_whitespace().skip(first);
        let mut next = || values.next().and_then(|value| value.parse::<u64>().ok());
        Some(TrafficCounters { bytes: next()?, packets: next()?, errors: next()?, dropped: next()? })
    };
    let usage = |(name, columns): (&str, &str)| InterfaceUsage {
        name: name.trim().into(),
        received: counters(columns, 0),
        sent: counters(columns, 8),
    };
    text.lines().filter_map(|line| line.split_once(':')).map(usage).filter(|usage| usage.name != "lo").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_interface_counters() {
        let found = interfaces(" face |bytes\n  lo: 9 9\n eth0: 1 2 3 4 0 0 0 0 5 6 7 8 0\n");
        assert_eq!((found.len(), found[0].name.as_str()), (1, "eth0"));
        assert_eq!(found[0].sent, Some(TrafficCounters { bytes: 5, packets: 6, errors: 7, dropped: 8 }));
    }
}
