//! Measures what a cgroup uses. A missing file counts as zero.

mod details;
mod files;

use std::path::PathBuf;

pub use self::details::{BlockCounter, Details};
pub use self::files::CounterFiles;
use crate::Cgroup;

/// A cgroup v1 memory limit above this many bytes means "no limit". The kernel reports an unlimited cgroup as
/// `i64::MAX` rounded to pages.
const V1_UNLIMITED: u64 = 1 << 62;

/// The main counters of a cgroup at one point in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time in nanoseconds.
    pub cpu: u64,
    /// Memory usage in bytes, including the page cache.
    pub memory: u64,
    /// The part of `memory` that is inactive page cache, which `docker stats` does not count.
    pub inactive_file: u64,
    /// The memory limit in bytes, or `None` if unlimited.
    pub memory_limit: Option<u64>,
    /// The number of processes and threads.
    pub pids: u64,
    /// Bytes read from block devices.
    pub block_read: u64,
    /// Bytes written to block devices.
    pub block_written: u64,
}

impl CounterFiles {
    /// Samples the main counters of `cgroup`.
    pub fn usage(&mut self, cgroup: &Cgroup) -> Usage {
        if cgroup.is_unified() { self.unified(cgroup) } else { self.legacy(cgroup) }
    }

    fn unified(&mut self, cgroup: &Cgroup) -> Usage {
        let Some(dir) = cgroup.directory("") else { return Usage::default() };
        let (block_read, block_written) = {
            let io = self.text(&dir.join("io.stat"));
            (v2_block_bytes(io, "rbytes="), v2_block_bytes(io, "wbytes="))
        };

        Usage {
            cpu: value_of(self.text(&dir.join("cpu.stat")), "usage_usec").unwrap_or(0) * 1000,
            memory: self.number(&dir, "memory.current").unwrap_or(0),
            inactive_file: value_of(self.text(&dir.join("memory.stat")), "inactive_file").unwrap_or(0),
            memory_limit: self.number(&dir, "memory.max"),
            pids: self.number(&dir, "pids.current").unwrap_or(0),
            block_read,
            block_written,
        }
    }

    fn legacy(&mut self, cgroup: &Cgroup) -> Usage {
        let at = |controller: &str| cgroup.directory(controller).unwrap_or_else(|| PathBuf::from("/nonexistent"));
        let memory = at("memory");
        let cpuacct = at("cpuacct");
        let pids = at("pids");
        let blkio = at("blkio");
        let (block_read, block_written) = {
            let io = self.text(&blkio.join("blkio.throttle.io_service_bytes"));
            (v1_block_bytes(io, "Read"), v1_block_bytes(io, "Write"))
        };

        Usage {
            cpu: self.number(&cpuacct, "cpuacct.usage").unwrap_or(0),
            memory: self.number(&memory, "memory.usage_in_bytes").unwrap_or(0),
            inactive_file: value_of(self.text(&memory.join("memory.stat")), "total_inactive_file").unwrap_or(0),
            memory_limit: self.number(&memory, "memory.limit_in_bytes").filter(|limit| *limit < V1_UNLIMITED),
            pids: self.number(&pids, "pids.current").unwrap_or(0),
            block_read,
            block_written,
        }
    }
}

/// Returns the number that follows `key` in text made of `key value` lines.
pub fn value_of(text: &str, key: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(key).filter(|rest| rest.starts_with(' ')))?;
    value.split_ascii_whitespace().next()?.parse().ok()
}

/// Sums lines such as `8:0 Read 4096` over all devices.
fn v1_block_bytes(text: &str, operation: &str) -> u64 {
    let of_line = |line: &str| {
        let mut fields = line.split(' ');
        let named = fields.nth(1)? == operation;
        fields.next()?.parse::<u64>().ok().filter(|_| named)
    };
    text.lines().filter_map(of_line).fold(0, u64::saturating_add)
}

/// Sums fields such as `rbytes=4096` over all devices.
fn v2_block_bytes(text: &str, key: &str) -> u64 {
    let of_field = |field: &str| field.strip_prefix(key)?.parse::<u64>().ok();
    text.split_ascii_whitespace().filter_map(of_field).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kernel_counter_files() {
        assert_eq!(value_of("cache 1\ntotal_inactive_file 77\n", "total_inactive_file"), Some(77));
        assert_eq!(value_of("inactive_filex 1\n", "inactive_file"), None);
        assert_eq!(v1_block_bytes("8:0 Read 10\n8:0 Write 5\n8:16 Read 7\nTotal 22\n", "Read"), 17);
        assert_eq!(v2_block_bytes("8:0 rbytes=10 wbytes=5 rios=1\n8:16 rbytes=7 wbytes=0\n", "rbytes="), 17);
    }
}
