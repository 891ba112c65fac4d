//! Reads container resource usage from cgroups and `/proc`.
//!
//! A missing file counts as zero. Hundreds of containers are read every second, so files stay open between samples as
//! far as the descriptor limit allows, and one buffer is reused for all of them.

mod details;

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use cgroup::Cgroup;

/// A cgroup v1 memory limit above this many bytes means "no limit". The kernel reports an unlimited cgroup as
/// `i64::MAX` rounded to pages.
const V1_UNLIMITED: u64 = 1 << 62;

/// The resource counters of one container at one point in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sample {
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
    /// Network bytes received.
    pub received: u64,
    /// Network bytes sent.
    pub sent: u64,
    /// Bytes read from block devices.
    pub block_read: u64,
    /// Bytes written to block devices.
    pub block_written: u64,
}

/// The resource counters of the host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HostSample {
    /// Total elapsed CPU time across all CPUs, in nanoseconds.
    pub cpu: u64,
    /// The number of CPUs.
    pub cpus: u32,
    /// Total memory in bytes.
    pub memory: u64,
}

/// Limits the files that all readers together keep open to `RLIMIT_NOFILE` divided by this number.
const FD_LIMIT_DIVISOR: u64 = 8;
/// The number of those files. Any viewer can start hundreds of readers.
static OPEN_FILES: AtomicU64 = AtomicU64::new(0);
/// Initial buffer size in bytes, enough for most counter files.
const BUFFER_BYTES: usize = 8 << 10;

/// Reads resource counters repeatedly, keeping their files open between samples.
#[derive(Debug, Default)]
pub struct Reader {
    buffer: Vec<u8>,
    open: HashMap<PathBuf, CachedFile>,
    /// The number of the current sampling round.
    round: u64,
}

/// A counter file that is kept open.
#[derive(Debug)]
struct CachedFile {
    file: File,
    /// The round in which the file was last read.
    round: u64,
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        OPEN_FILES.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Reader {
    /// Reads a file as text, or returns an empty string if it cannot be read.
    fn text(&mut self, path: &Path) -> &str {
        let length = self.read(path);
        std::str::from_utf8(&self.buffer[..length]).unwrap_or_default()
    }

    /// Reads a file into the buffer and returns its length. A file that is already open is reread from offset 0, which
    /// makes the kernel regenerate its contents. If that read fails because the cgroup or process was removed, the path
    /// is opened again.
    fn read(&mut self, path: &Path) -> usize {
        if let Some(open) = self.open.get_mut(path) {
            open.round = self.round;
            match fill(&open.file, &mut self.buffer) {
                Ok(length) => return length,
                Err(_) => drop(self.open.remove(path)),
            }
        }

        let Ok(file) = File::open(path) else { return 0 };
        let length = fill(&file, &mut self.buffer).unwrap_or(0);
        if OPEN_FILES.load(Ordering::Relaxed) < max_open_files() {
            OPEN_FILES.fetch_add(1, Ordering::Relaxed);
            self.open.insert(path.to_owned(), CachedFile { file, round: self.round });
        }
        length
    }

    /// Ends a sampling round and closes the files that it did not use.
    pub fn finish(&mut self) {
        let round = self.round;
        self.open.retain(|_, open| open.round == round);
        self.round += 1;
    }

    fn number(&mut self, dir: &Path, file: &str) -> Option<u64> {
        self.text(&dir.join(file)).trim().parse().ok()
    }

    /// Samples the host's counters.
    pub fn host(&mut self) -> HostSample {
        let ticks = rustix::param::clock_ticks_per_second().max(1);
        let memory = value_of(self.text(Path::new("/proc/meminfo")), "MemTotal:").unwrap_or(0) * 1024;
        let (busy, cpus) = host_cpu(self.text(Path::new("/proc/stat")));
        HostSample { cpu: busy.saturating_mul(1_000_000_000 / ticks), cpus, memory }
    }

    /// Samples a container's counters. `network` is the PID of its init process, or `None` if it uses the host's
    /// network.
    pub fn container(&mut self, cgroup: &Cgroup, network: Option<u32>) -> Sample {
        let mut sample = if cgroup.is_unified() { self.unified(cgroup) } else { self.legacy(cgroup) };
        if let Some(pid) = network {
            let text = self.text(&PathBuf::from(format!("/proc/{pid}/net/dev")));
            (sample.received, sample.sent) = traffic(text, |name| name != "lo");
        }
        sample
    }

    /// Returns the bytes received and sent on a host network interface.
    pub fn device(&mut self, name: &str) -> (u64, u64) {
        traffic(self.text(Path::new("/proc/self/net/dev")), |other| other == name)
    }

    fn unified(&mut self, cgroup: &Cgroup) -> Sample {
        let Some(dir) = cgroup.directory("") else { return Sample::default() };
        let (block_read, block_written) = {
            let io = self.text(&dir.join("io.stat"));
            (v2_block_bytes(io, "rbytes="), v2_block_bytes(io, "wbytes="))
        };

        Sample {
            cpu: value_of(self.text(&dir.join("cpu.stat")), "usage_usec").unwrap_or(0) * 1000,
            memory: self.number(&dir, "memory.current").unwrap_or(0),
            inactive_file: value_of(self.text(&dir.join("memory.stat")), "inactive_file").unwrap_or(0),
            memory_limit: self.number(&dir, "memory.max"),
            pids: self.number(&dir, "pids.current").unwrap_or(0),
            block_read,
            block_written,
            ..Sample::default()
        }
    }

    fn legacy(&mut self, cgroup: &Cgroup) -> Sample {
        let at = |controller: &str| cgroup.directory(controller).unwrap_or_else(|| PathBuf::from("/nonexistent"));
        let memory = at("memory");
        let cpuacct = at("cpuacct");
        let pids = at("pids");
        let blkio = at("blkio");
        let (block_read, block_written) = {
            let io = self.text(&blkio.join("blkio.throttle.io_service_bytes"));
            (v1_block_bytes(io, "Read"), v1_block_bytes(io, "Write"))
        };

        Sample {
            cpu: self.number(&cpuacct, "cpuacct.usage").unwrap_or(0),
            memory: self.number(&memory, "memory.usage_in_bytes").unwrap_or(0),
            inactive_file: value_of(self.text(&memory.join("memory.stat")), "total_inactive_file").unwrap_or(0),
            memory_limit: self.number(&memory, "memory.limit_in_bytes").filter(|limit| *limit < V1_UNLIMITED),
            pids: self.number(&pids, "pids.current").unwrap_or(0),
            block_read,
            block_written,
            ..Sample::default()
        }
    }
}

/// Reads an entire file from offset 0 into `buffer` and returns its length.
fn fill(file: &File, buffer: &mut Vec<u8>) -> std::io::Result<usize> {
    buffer.resize(buffer.len().max(BUFFER_BYTES), 0);
    let mut length = 0;
    loop {
        match file.read_at(&mut buffer[length..], length as u64)? {
            0 => return Ok(length),
            count => length += count,
        }
        if length == buffer.len() {
            buffer.resize(length * 2, 0);
        }
    }
}

fn max_open_files() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX) / FD_LIMIT_DIVISOR
}

/// Returns the number that follows `key` in text made of `key value` lines.
fn value_of(text: &str, key: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(key).filter(|rest| rest.starts_with(' ')))?;
    value.split_ascii_whitespace().next()?.parse().ok()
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

/// Sums the bytes received and sent on the selected interfaces in the text of `/proc/net/dev`.
fn traffic(text: &str, is_selected: impl Fn(&str) -> bool) -> (u64, u64) {
    let lines = text.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| is_selected(name.trim()));
    lines.fold((0, 0), |(received, sent), (_, counters)| {
        let mut counters = counters.split_ascii_whitespace().map(|number| number.parse::<u64>().unwrap_or(0));
        (received + counters.next().unwrap_or(0), sent + counters.nth(7).unwrap_or(0))
    })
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
        assert_eq!(host_cpu("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1 1\ncpu1 1 1\nintr 5\n"), (36, 2));
        let dev = "Inter-| Receive | Transmit\n face |bytes\n    lo: 9 9 0 0 0 0 0 0 9 9\n  eth0: 100 1 0 0 0 0 0 0 50 1 0\n eth1:5 1 0 0 0 0 0 0 7 1\n";
        assert_eq!(traffic(dev, |name| name != "lo"), (105, 57));
        assert_eq!(traffic(dev, |name| name == "eth1"), (5, 7));
        assert_eq!(v1_block_bytes("8:0 Read 10\n8:0 Write 5\n8:16 Read 7\nTotal 22\n", "Read"), 17);
        assert_eq!(v2_block_bytes("8:0 rbytes=10 wbytes=5 rios=1\n8:16 rbytes=7 wbytes=0\n", "rbytes="), 17);
    }

    #[test]
    fn cached_files_are_reread_and_closed_when_unused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cpuacct.usage");
        let mut reader = Reader::default();
        let number = |reader: &mut Reader| reader.number(dir.path(), "cpuacct.usage");
        std::fs::write(&path, "1\n").unwrap();
        assert_eq!(number(&mut reader), Some(1));

        std::fs::write(&path, "22\n").unwrap();
        assert_eq!(number(&mut reader), Some(22));
        let large = "x".repeat(3 * BUFFER_BYTES);
        std::fs::write(&path, &large).unwrap();
        assert_eq!(reader.text(&path), large);

        std::fs::write(&path, "3").unwrap();
        assert_eq!(number(&mut reader), Some(3), "no data from the longer content remains");
        reader.finish();
        assert_eq!(reader.open.len(), 1);

        reader.finish();
        assert_eq!(reader.open.len(), 0, "unused files are closed");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(number(&mut reader), None);
    }

    #[test]
    fn host_counters_are_nonzero() {
        let host = Reader::default().host();
        assert!(host.cpu > 0);
        assert!(host.cpus > 0);
        assert!(host.memory > 0);
    }
}
