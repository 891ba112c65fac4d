//! The command `events`, which prints one JSON object per line.

use std::time::Duration;

use cgroup::usage::{BlockCounter, CounterFiles};
use serde_json::{Value, json};

use crate::container::Container;
use crate::error::{Error, Result};
use crate::json::print;

/// Prints new OOM kills and the resource usage after each `interval`, until the container stops.
pub fn follow(container: &Container, interval: Duration) -> Result<()> {
    if interval.is_zero() {
        return Err(Error::Usage("--interval must be greater than 0"));
    }

    let init = container.init()?.ok_or(Error::NotRunning)?;
    let cgroup = container.record.cgroup.require("measure")?;
    let mut reported = cgroup.oom_kills();
    loop {
        let has_exited = runtime::exits_within(&init, interval)?;

        let kills = cgroup.oom_kills();
        if kills > reported {
            reported = kills;
            print(json!({"type": "oom", "id": container.entry.id}))?;
        }

        if has_exited {
            return Ok(());
        }
        print_stats(container)?;
    }
}

/// Prints the resource usage.
pub fn print_stats(container: &Container) -> Result<()> {
    let cgroup = container.record.cgroup.require("measure")?;
    let mut files = CounterFiles::default();
    let usage = files.usage(&cgroup);
    let details = files.details(&cgroup);

    let cpu = json!({
        "usage": {
            "total": usage.cpu,
            "percpu": details.per_cpu,
            "kernel": details.cpu_kernel,
            "user": details.cpu_user,
        },
        "throttling": {
            "periods": details.periods,
            "throttledPeriods": details.throttled_periods,
            "throttledTime": details.throttled_time,
        },
    });
    let memory = json!({
        "cache": details.memory_stat.get("cache").or(details.memory_stat.get("file")),
        "usage": {
            "limit": usage.memory_limit.unwrap_or(u64::MAX),
            "usage": usage.memory,
            "max": details.memory_peak,
            "failcnt": details.memory_failures,
        },
        "raw": details.memory_stat,
    });
    let data = json!({
        "cpu": cpu,
        "memory": memory,
        "pids": {"current": usage.pids, "limit": details.pids_limit.unwrap_or(0)},
        "blkio": {
            "ioServiceBytesRecursive": block_counters(&details.block_bytes),
            "ioServicedRecursive": block_counters(&details.block_operations),
        },
    });

    print(json!({"type": "stats", "id": container.entry.id, "data": data}))
}

fn block_counters(counters: &[BlockCounter]) -> Value {
    let entries = counters.iter();
    entries.map(|it| json!({"major": it.major, "minor": it.minor, "op": it.operation, "value": it.value})).collect()
}
