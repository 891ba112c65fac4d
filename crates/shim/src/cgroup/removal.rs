//! Kills the processes in a container's cgroups and removes the cgroups from every hierarchy.

use std::ffi::CString;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, Dir, DirEntry, FileType, Mode, OFlags, open, openat, unlinkat};

use super::{Cgroup, CgroupMode};
use crate::error::{Result, ShimError};

const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to retry the removal of a cgroup that is still busy.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

impl Cgroup {
    /// Kills every process in the cgroup and waits until it is empty. `reap` is called between polls, because a zombie
    /// child of the caller still counts as a member.
    ///
    /// # Errors
    /// Returns [`ShimError::CgroupBusy`] if processes remain after ten seconds.
    pub fn kill(&self, mut reap: impl FnMut()) -> Result<()> {
        let deadline = Instant::now() + KILL_TIMEOUT;
        let mut pause = Duration::from_micros(100);
        let mut first = true;
        loop {
            let left = self.processes().len();
            if left == 0 {
                return Ok(());
            }

            if Instant::now() > deadline {
                let path = self.dirs.first().map(|dir| dir.path.clone()).unwrap_or_default();
                return Err(ShimError::CgroupBusy { path, left });
            }

            if self.mode == CgroupMode::Unified
                && let Some(dir) = self.directory("")
            {
                // cgroup.kill exists since Linux 5.14. On older kernels the loop has the same effect, but not
                // atomically.
                let _ = fs::write(dir.join("cgroup.kill"), "1");
            }

            self.signal(libc::SIGKILL);
            if first {
                // On cgroup v1 a frozen process dies only once it is thawed. A missing freezer is not an error.
                let _ = self.set_frozen(false);
                first = false;
            }

            reap();
            std::thread::sleep(pause);
            pause = (pause * 2).min(Duration::from_millis(20));
        }
    }

    /// Removes the cgroup's directories from every hierarchy, children first. A failure in one hierarchy does not stop
    /// the others.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn remove(&self) -> Result<()> {
        let mut result = Ok(());
        for dir in &self.dirs {
            let removed = remove_tree(&dir.path).map_err(ShimError::io("remove cgroup", &dir.path));
            if result.is_ok() {
                result = removed;
            }
        }
        result
    }
}

/// Removes the cgroup `root` and its descendants. Uses descriptors and no recursion, because a container that manages
/// cgroups can nest them deeper than the longest path.
fn remove_tree(root: &Path) -> io::Result<()> {
    let mut deadline = Instant::now() + BUSY_TIMEOUT;
    loop {
        let error = match fs::remove_dir(root) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => error,
            _ => return Ok(()),
        };
        if remove_descendants(root, &mut deadline).is_err() && !root.exists() {
            return Ok(());
        }
        if Instant::now() > deadline {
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
