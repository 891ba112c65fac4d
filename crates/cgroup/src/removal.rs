//! Kills the processes in a container's cgroups and removes the cgroups from every hierarchy.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, Dir, DirEntry, FileType, Mode, OFlags, open, openat, unlinkat};
use rustix::process::{Pid, Signal, kill_process};

use crate::Cgroup;
use crate::error::{Error, Result};

const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to retry the removal of a cgroup that is still busy.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

impl Cgroup {
    /// Sends `SIGKILL` to every process in the cgroup without waiting, and returns their PIDs.
    pub fn send_kill(&self) -> BTreeSet<i32> {
        let processes = self.processes();
        for pid in processes.iter().copied().filter_map(Pid::from_raw) {
            // The process may have exited.
            let _ = kill_process(pid, Signal::KILL);
        }

        // cgroup.kill (Linux 5.14) also reaches the processes that were forked meanwhile. On cgroup v1, a frozen
        // process dies only once it is thawed.
        let (file, value) = if self.unified { ("cgroup.kill", "1") } else { ("freezer.state", "THAWED") };
        if let Some(dir) = self.directory("freezer").filter(|_| !processes.is_empty()) {
            let _ = fs::write(dir.join(file), value);
        }
        processes
    }

    /// Kills every process in the cgroup and waits until it is empty. `reap` is called between polls, because a zombie
    /// child of the caller still counts as a member.
    ///
    /// # Errors
    /// Returns [`Error::Busy`] if processes remain after ten seconds.
    pub fn kill(&self, reap: impl FnMut()) -> Result<()> {
        kill_until_empty(|| self.send_kill().len(), reap)
            .map_err(|left| Error::Busy { path: self.directories().next().unwrap_or_default(), left })
    }

    /// Removes the cgroup's directories from every hierarchy, children first. A failure in one hierarchy does not stop
    /// the others.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn remove(&self) -> Result<()> {
        let mut deadline = Instant::now() + BUSY_TIMEOUT;
        let mut result = Ok(());
        for dir in self.directories() {
            let removed = remove_tree(&dir, &mut deadline).map_err(Error::io("remove cgroup", &dir));
            if result.is_ok() {
                result = removed;
            }
        }
        result
    }
}

/// Calls `kill` until it finds no process. After a timeout, the error is the number of those that are left.
pub(crate) fn kill_until_empty(kill: impl Fn() -> usize, mut reap: impl FnMut()) -> std::result::Result<(), usize> {
    let deadline = Instant::now() + KILL_TIMEOUT;
    let mut pause = Duration::from_micros(100);
    loop {
        let left = kill();
        if left == 0 {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(left);
        }

        reap();
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(20));
    }
}

/// Removes the cgroup `root` and its descendants. Uses descriptors and no recursion, because a container that manages
/// cgroups can nest them deeper than the longest path.
fn remove_tree(root: &Path, deadline: &mut Instant) -> io::Result<()> {
    loop {
        let error = match fs::remove_dir(root) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => error,
            _ => return Ok(()),
        };
        if remove_descendants(root, deadline).is_err() && !root.exists() {
            return Ok(());
        }
        if Instant::now() > *deadline {
            return Err(error);
        }

        // The kernel releases an empty cgroup shortly after its last process exits.
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Removes the descendants of `root`, deepest first, until one is busy. Each removal extends `deadline`.
fn remove_descendants(root: &Path, deadline: &mut Instant) -> rustix::io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut dir = open(root, flags, Mode::empty())?;
    let mut names: Vec<CString> = Vec::new();
    loop {
        let is_child =
            |entry: &DirEntry| entry.file_type() == FileType::Directory && ![c".", c".."].contains(&entry.file_name());
        if let Some(child) = Dir::read_from(&dir)?.flatten().find(is_child) {
            dir = openat(&dir, child.file_name(), flags, Mode::empty())?;
            names.push(child.file_name().into());
            continue;
        }
        let Some(name) = names.pop() else { return Ok(()) };
        dir = openat(&dir, c"..", flags, Mode::empty())?;
        unlinkat(&dir, &name, AtFlags::REMOVEDIR)?;
        *deadline = Instant::now() + BUSY_TIMEOUT;
    }
}
