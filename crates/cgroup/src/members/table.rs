//! Reads the host's processes from `/proc`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// A process that has not exited (proc_pid_stat(5)). Times are in clock ticks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Process {
    pub pid: i32,
    pub parent: i32,
    pub started: u64,
    pub cpu: u64,
    /// The CPU time of the children that it has reaped.
    pub reaped_cpu: u64,
    pub threads: u64,
    pub resident_pages: u64,
    /// The inode of its mount namespace, or `None` if the caller may not inspect it.
    pub mounts: Option<u64>,
}

impl Process {
    pub fn read(pid: i32) -> Option<Self> {
        // The process chooses its name, which may contain any bytes.
        let bytes = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let fields = Vec::from_iter(text.rsplit_once(") ")?.1.split_ascii_whitespace());
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();

        // A process whose first thread has exited also looks like a zombie.
        let threads = field(20)?;
        if matches!(fields[0], "Z" | "X") && threads <= 1 {
            return None;
        }

        Some(Self {
            pid,
            parent: i32::try_from(field(4)?).ok()?,
            started: field(22)?,
            cpu: field(14)? + field(15)?,
            reaped_cpu: field(16)? + field(17)?,
            threads,
            resident_pages: field(24)?,
            mounts: fs::metadata(format!("/proc/{pid}/ns/mnt")).ok().map(|file| file.ino()),
        })
    }

    /// Reads a process, unless its PID has passed to another one.
    pub fn find((pid, started): (i32, u64)) -> Option<Self> {
        Self::read(pid).filter(|process| process.started == started)
    }

    /// Returns the device and inode of the root of its mount namespace. `..` leads out of another process's chroot.
    pub fn root(&self) -> Option<(u64, u64)> {
        let root = fs::metadata(format!("/proc/{}/root{}", self.pid, "/..".repeat(64))).ok()?;
        Some((root.dev(), root.ino()))
    }

    /// Sends `SIGKILL` to this process, and never to one that has got its PID since.
    pub fn kill(&self) {
        let handle = Pid::from_raw(self.pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        if let Some(handle) = handle.filter(|_| Self::find((self.pid, self.started)).is_some()) {
            // The process may have exited.
            let _ = pidfd_send_signal(handle, Signal::KILL);
        }
    }
}

/// The host's processes, by the PID of their parent.
#[derive(Debug)]
pub struct ProcessTable(BTreeMap<i32, Vec<Process>>);

impl ProcessTable {
    /// Reads all processes. Not every kernel lists the children of a process.
    pub fn read() -> Self {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());

        let mut children = BTreeMap::<i32, Vec<Process>>::new();
        for process in pids.filter_map(Process::read) {
            children.entry(process.parent).or_default().push(process);
        }
        Self(children)
    }

    /// Returns the selected processes and their descendants.
    pub(super) fn trees(&self, is_selected: impl Fn(&Process) -> bool) -> Vec<Process> {
        let mut pending = Vec::from_iter(self.0.values().flatten().copied().filter(is_selected));
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        while let Some(process) = pending.pop() {
            if seen.insert(process.pid) {
                // An older child belongs to an earlier owner of the PID.
                let children = self.0.get(&process.pid).into_iter().flatten().copied();
                pending.extend(children.filter(|child| child.started >= process.started));
                found.push(process);
            }
        }
        found
    }
}
