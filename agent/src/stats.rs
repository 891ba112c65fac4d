//! Reads container resource usage from cgroups and `/proc`.

mod details;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cgroup::members::{Members, ProcessTable};
use cgroup::usage::{CounterFiles, Usage, value_of};

/// How long the containers without a cgroup share one reading of `/proc`.
const TABLE_LIFETIME: Duration = Duration::from_millis(250);

/// The resource counters of one container at one point in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sample {
    /// The counters of the container's cgroup.
    pub usage: Usage,
    /// Network bytes received.
    pub received: u64,
    /// Network bytes sent.
    pub sent: u64,
}

/// The resource counters of the host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HostSample {
    /// Total elapsed CPU time across all CPUs, in nanoseconds.
    pub cpu: u64,
    /// The part of `cpu` in which the CPUs were idle or waited for I/O.
    pub idle: u64,
    /// The number of CPUs.
    pub cpus: u32,
    /// Total memory in bytes.
    pub memory: u64,
    /// The part of `memory` that is free or can be reclaimed.
    pub available: u64,
}

/// Samples containers and the host repeatedly. A missing file counts as zero.
#[derive(Debug, Default)]
pub struct Reader {
    files: CounterFiles,
    processes: Option<(ProcessTable, Instant)>,
}

impl Reader {
    /// Ends a sampling round and closes the files that it did not use.
    pub fn finish(&mut self) {
        self.files.finish();
    }

    /// Samples the host's counters.
    pub fn host(&mut self) -> HostSample {
        let meminfo = self.files.text(Path::new("/proc/meminfo"));
        let memory = value_of(meminfo, "MemTotal:").unwrap_or(0) * 1024;
        let available = value_of(meminfo, "MemAvailable:").unwrap_or(0) * 1024;

        let tick_nanos = 1_000_000_000 / rustix::param::clock_ticks_per_second().max(1);
        let stat = self.files.text(Path::new("/proc/stat"));
        let (ticks, cpus) = host_cpu(stat);
        let idle = idle_ticks(stat).saturating_mul(tick_nanos);
        HostSample { cpu: ticks.saturating_mul(tick_nanos), idle, cpus, memory, available }
    }

    /// Returns the bytes received and sent by the host's network cards. Bridges and tunnels would count them again.
    pub fn host_traffic(&mut self) -> (u64, u64) {
        // A host that is itself a container has only a virtual `eth0`.
        traffic(self.files.text(Path::new("/proc/self/net/dev")), |name| name == "eth0" || is_hardware("net", name))
    }

    /// Returns the bytes read from and written to the host's disks. Partitions and arrays would count them again.
    pub fn host_block_io(&mut self) -> (u64, u64) {
        block_io(self.files.text(Path::new("/proc/diskstats")), |name| is_hardware("block", name))
    }

    /// Samples a container's counters. `network` is the PID of its init process, or `None` if it uses the host's
    /// network.
    pub fn container(&mut self, members: &Members, network: Option<u32>) -> Sample {
        let mut sample = Sample { usage: self.usage(members), ..Sample::default() };
        if let Some(pid) = network {
            let text = self.files.text(&PathBuf::from(format!("/proc/{pid}/net/dev")));
            (sample.received, sample.sent) = traffic(text, |name| name != "lo");
        }
        sample
    }

    fn usage(&mut self, members: &Members) -> Usage {
        if !members.cgroup().is_none() {
            return self.files.usage(members.cgroup());
        }

        self.processes.take_if(|(_, read_at)| read_at.elapsed() > TABLE_LIFETIME);
        let (table, _) = self.processes.get_or_insert_with(|| (ProcessTable::read(), Instant::now()));
        members.usage(table)
    }

    /// Returns the bytes received and sent on a host network interface.
    pub fn device(&mut self, name: &str) -> (u64, u64) {
        traffic(self.files.text(Path::new("/proc/self/net/dev")), |other| other == name)
    }
}

/// Parses `/proc/stat` into the total ticks of all CPUs and the number of CPUs (proc(5)).
fn host_cpu(text: &str) -> (u64, u32) {
    let mut ticks = 0;
    let mut cpus = 0;
    for line in text.lines().take_while(|line| line.starts_with("cpu")) {
        match line.strip_prefix("cpu ") {
            // Sum only the first eight fields, because guest time is already included in the first two.
            Some(all) => ticks = all.split_ascii_whitespace().take(8).filter_map(|n| n.parse::<u64>().ok()).sum(),
            None => cpus += 1,
        }
    }
    (ticks, cpus)
}

/// Sums `idle` and `iowait` in the first line of `/proc/stat`.
fn idle_ticks(text: &str) -> u64 {
    text.split_ascii_whitespace().skip(4).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum()
}

fn is_hardware(class: &str, name: &str) -> bool {
    Path::new(&format!("/sys/class/{class}/{name}/device")).exists()
}

/// Sums the bytes read and written on the selected devices in the text of `/proc/diskstats`.
fn block_io(text: &str, is_selected: impl Fn(&str) -> bool) -> (u64, u64) {
    let bytes = |sectors: &str| sectors.parse::<u64>().unwrap_or(0) * 512;
    let mut sum = (0, 0);
    for line in text.lines() {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        if let [_, _, name, _, _, read, _, _, _, written, ..] = fields[..]
            && is_selected(name)
        {
            sum = (sum.0 + bytes(read), sum.1 + bytes(written));
        }
    }
    sum
}

/// Sums the bytes received and sent on the selected interfaces in the text of `/proc/net/dev`.
fn traffic(text: &str, is_selected: impl Fn(&str) -> bool) -> (u64, u64) {
    let lines = text.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| is_selected(name.trim()));
    lines.fold((0, 0), |(received, sent), (_, counters)| {
        let mut counters = counters.split_ascii_whitespace().map(|number| number.parse::<u64>().unwrap_or(0));
        (received + counters.next().unwrap_or(0), sent + counters.nth(7).unwrap_or(0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kernel_counter_files() {
        assert_eq!(host_cpu("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1 1\ncpu1 1 1\nintr 5\n"), (36, 2));
        let dev = "Inter-| Receive | Transmit\n face |bytes\n    lo: 9 9 0 0 0 0 0 0 9 9\n  eth0: 100 1 0 0 0 0 0 0 50 1 0\n eth1:5 1 0 0 0 0 0 0 7 1\n";
        assert_eq!(traffic(dev, |name| name != "lo"), (105, 57));
        assert_eq!(traffic(dev, |name| name == "eth1"), (5, 7));

        assert_eq!(idle_ticks("cpu  1 2 3 4 5 6 7 8 9 10\n"), 9);
        let disks = " 8 0 sda 9 9 1 9 9 9 2 9\n 8 1 sda1 9 9 1 9 9 9 2 9\n";
        assert_eq!(block_io(disks, |name| name == "sda"), (512, 1024));
    }

    #[test]
    fn host_counters_are_nonzero() {
        let host = Reader::default().host();
        assert!(host.cpu > 0);
        assert!(host.cpus > 0);
        assert!(host.memory > 0);
    }
}
