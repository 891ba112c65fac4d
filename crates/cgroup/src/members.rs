//! Finds the processes of a container, with or without a cgroup.
//!
//! Without one, they are the init process, the processes in its mount namespace, the orphans that the shim has adopted,
//! and the descendants of all these. The shim writes a record that identifies them even after its own death. The kernel
//! reuses PIDs and namespace inodes, so the record pairs them with a start time and a root directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use sys::process::Process;

use crate::Cgroup;
use crate::error::{Error, Result};
use crate::removal::kill_until_empty;
use crate::usage::{Usage, value_of};

const RECORD_FILE: &str = "members.json";

/// The processes of one container.
#[derive(Debug)]
pub struct Members {
    cgroup: Cgroup,
    file: PathBuf,
    /// The shim's copy of the record, which outlasts the deletion of the run directory at a logout.
    record: Option<Record>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    boot_id: String,
    init: (i32, u64),
    shim: (i32, u64),
    /// Whether the init process is PID 1, so that the kernel ends all others with it.
    owns_pid_namespace: bool,
    mounts: Option<u64>,
    /// `None` if the root is the host's, which identifies nothing.
    root: Option<(u64, u64)>,
}

impl Members {
    /// Creates a handle for the container whose shim has the directory `state_dir`.
    pub fn new(cgroup: Cgroup, state_dir: &Path) -> Self {
        Self { cgroup, file: state_dir.join(RECORD_FILE), record: None }
    }

    /// Creates the handle of the shim itself, which must do so before it starts the process `init`.
    ///
    /// # Errors
    /// Fails if the record cannot be written.
    pub fn track(cgroup: Cgroup, state_dir: &Path, init: i32) -> Result<Self> {
        let mut members = Self::new(cgroup, state_dir);
        if members.cgroup.is_none() {
            members.record = Record::of(init);
        }

        if let Some(record) = &members.record {
            let write = || -> io::Result<()> {
                fs::create_dir_all(state_dir)?;
                fs::write(&members.file, serde_json::to_vec(record)?)
            };
            write().map_err(Error::io("write", &members.file))?;
        }
        Ok(members)
    }

    /// Returns the container's cgroup.
    pub fn cgroup(&self) -> &Cgroup {
        &self.cgroup
    }

    /// Returns whether `pid` is the init process of a container without a cgroup.
    pub fn has_init(&self, pid: i32) -> bool {
        self.record().is_some_and(|record| record.init.0 == pid && Process::find(record.init).is_some())
    }

    /// Returns the PIDs of all processes.
    pub fn processes(&self) -> BTreeSet<i32> {
        self.scan().iter().map(|process| process.pid).chain(self.cgroup.processes()).collect()
    }

    /// Sends `SIGKILL` to every process without waiting, and returns their PIDs.
    pub fn send_kill(&self) -> BTreeSet<i32> {
        let found = self.scan();
        found.iter().for_each(Process::kill);
        found.iter().map(|process| process.pid).chain(self.cgroup.send_kill()).collect()
    }

    /// Kills every process and waits until none is left, like [`Cgroup::kill`].
    ///
    /// # Errors
    /// Fails if processes remain after ten seconds.
    pub fn kill(&self, reap: impl FnMut()) -> Result<()> {
        if !self.cgroup.is_none() {
            return self.cgroup.kill(reap);
        }
        kill_until_empty(|| self.send_kill().len(), reap).map_err(Error::Unkillable)
    }

    /// Adds up the counters of the processes of a container without a cgroup. Shared memory counts for each of them.
    pub fn usage(&self, table: &ProcessTable) -> Usage {
        let Some(record) = self.record() else { return Usage::default() };
        let tick_nanos = 1_000_000_000 / rustix::param::clock_ticks_per_second().max(1);

        // The total must not fall when an exec exits.
        let reaped = Process::find(record.shim).map_or(0, |shim| shim.reaped_cpu);
        let mut usage = Usage { cpu: reaped * tick_nanos, ..Usage::default() };
        for process in record.select(table) {
            let io = fs::read_to_string(format!("/proc/{}/io", process.pid)).unwrap_or_default();
            usage.cpu += (process.cpu + process.reaped_cpu) * tick_nanos;
            usage.memory += process.resident_pages * rustix::param::page_size() as u64;
            usage.pids += process.threads;
            usage.block_read += value_of(&io, "read_bytes:").unwrap_or(0);
            usage.block_written += value_of(&io, "write_bytes:").unwrap_or(0);
        }
        usage
    }

    fn record(&self) -> Option<Record> {
        if self.record.is_some() || !self.cgroup.is_none() {
            return self.record.clone();
        }
        serde_json::from_slice::<Record>(&fs::read(&self.file).ok()?).ok().filter(|record| record.boot_id == boot_id())
    }

    fn scan(&self) -> Vec<Process> {
        let record = self.record().filter(|record| !record.owns_pid_namespace || Process::find(record.init).is_some());
        record.map(|record| record.select(&ProcessTable::read())).unwrap_or_default()
    }
}

impl Record {
    /// Returns `None` if the process has exited.
    fn of(pid: i32) -> Option<Self> {
        let init = Process::read(pid)?;
        let shim = Process::read(init.parent)?;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();

        Some(Self {
            boot_id: boot_id(),
            init: (init.pid, init.started),
            shim: (shim.pid, shim.started),
            owns_pid_namespace: status.lines().any(|line| line.starts_with("NSpid:") && line.ends_with("\t1")),
            mounts: init.mounts,
            root: init.root().filter(|root| Some(*root) != shim.root()),
        })
    }

    fn select(&self, table: &ProcessTable) -> Vec<Process> {
        let shim = Process::find(self.shim);
        table.trees(|process| {
            let is_init = (process.pid, process.started) == self.init;
            // The shim's own helpers stay in its mount namespace.
            let is_adopted = shim.is_some_and(|shim| process.parent == shim.pid && process.mounts != shim.mounts);
            let is_inside = self.root.is_some() && process.mounts == self.mounts && process.root() == self.root;
            is_init || is_adopted || is_inside
        })
    }
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// The host's processes, by the PID of their parent.
#[derive(Debug)]
pub struct ProcessTable(BTreeMap<i32, Vec<Process>>);

impl ProcessTable {
    /// Reads all processes from `/proc`. Not every kernel lists the children of a process.
    pub fn read() -> Self {
        let mut children = BTreeMap::<i32, Vec<Process>>::new();
        for process in Process::all() {
            children.entry(process.parent).or_default().push(process);
        }
        Self(children)
    }

    /// Returns the selected processes and their descendants.
    fn trees(&self, is_selected: impl Fn(&Process) -> bool) -> Vec<Process> {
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

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn reused_numbers_select_no_process() {
        let dir = tempfile::tempdir().unwrap();
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = child.id().cast_signed();
        let record = Record { shim: (0, 0), ..Record::of(pid).unwrap() };
        let selected = |record: &Record| {
            fs::write(dir.path().join(RECORD_FILE), serde_json::to_vec(record).unwrap()).unwrap();
            Vec::from_iter(Members::new(Cgroup::none(), dir.path()).processes())
        };

        assert_eq!(selected(&record), [pid]);
        assert!(selected(&Record { boot_id: "earlier".into(), ..record.clone() }).is_empty());
        assert!(selected(&Record { init: (pid, 0), root: Some((0, 0)), ..record }).is_empty());
        child.wait().unwrap();
    }
}
