//! Puts a new process into a cgroup.
//!
//! A write to `cgroup.procs` takes a global lock, which waits for an RCU grace period. `CLONE_INTO_CGROUP` avoids that
//! on cgroup v2. On v1, recent kernels skip the lock for a thread that moves itself through `tasks`.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::PathBuf;

use crate::error::{Error, Result};
use crate::{Cgroup, unified_path};

/// The open files through which a new process enters a cgroup. They lead to the host's cgroups, so the process must
/// close them before it resolves a path that the container controls.
#[derive(Debug, Default)]
pub struct Entry {
    v2_directory: Option<File>,
    files: Vec<JoinFile>,
}

#[derive(Debug)]
struct JoinFile {
    file: File,
    path: PathBuf,
    is_v2: bool,
}

impl Cgroup {
    /// Opens the cgroup for a new process.
    ///
    /// # Errors
    /// Fails if the cgroup does not exist.
    pub fn entry(&self) -> Result<Entry> {
        let mut entry = Entry::default();
        for hierarchy in self.joined_hierarchies() {
            let dir = self.directory_in(hierarchy);
            let is_v2 = hierarchy.is_v2();
            if is_v2 {
                entry.v2_directory = Some(File::open(&dir).map_err(Error::io("open cgroup", &dir))?);
            }

            let path = dir.join(if is_v2 { "cgroup.procs" } else { "tasks" });
            let file = File::options().write(true).open(&path).map_err(Error::io("open", &path))?;
            entry.files.push(JoinFile { file, path, is_v2 });
        }
        Ok(entry)
    }

    /// Opens the cgroup for a further process of a running container.
    ///
    /// On cgroup v2, the process follows an init process that has moved to a descendant, as systemd does. A cgroup
    /// cannot have both processes and children with controllers.
    ///
    /// # Errors
    /// Fails if the cgroup does not exist.
    pub fn entry_beside(&self, init_pid: i32) -> Result<Entry> {
        if !self.unified {
            return self.entry();
        }

        let cgroups = fs::read_to_string(format!("/proc/{init_pid}/cgroup")).unwrap_or_default();
        self.descendant_in(&cgroups).as_ref().unwrap_or(self).entry()
    }

    /// Returns the v2 cgroup in the `/proc/PID/cgroup` text `cgroups`, unless it is outside this cgroup.
    fn descendant_in(&self, cgroups: &str) -> Option<Self> {
        let below = unified_path(cgroups)?.strip_prefix(self.path()).ok()?;
        Some(self.child(below.to_str()?))
    }
}

impl Entry {
    /// Returns the descriptor for `CLONE_INTO_CGROUP` (clone(2)), on v2 and hybrid hosts.
    pub fn clone_target(&self) -> Option<BorrowedFd<'_>> {
        self.v2_directory.as_ref().map(AsFd::as_fd)
    }

    /// Moves the calling process, which must have one thread. `cloned_into` says whether it was created in the
    /// [`clone_target`](Self::clone_target).
    ///
    /// # Errors
    /// Fails if the kernel rejects the move.
    pub fn join(&self, cloned_into: bool) -> Result<()> {
        for target in self.files.iter().filter(|target| !(target.is_v2 && cloned_into)) {
            (&target.file).write_all(b"0").map_err(Error::io("enter cgroup", &target.path))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_follows_init_only_within_the_container() {
        let cgroup = Cgroup { unified: true, hierarchies: &[], relative_path: "n/c".into() };
        let followed = |text: &str| cgroup.descendant_in(text).map(|found| found.path());

        assert_eq!(followed("0::/n/c/init.scope\n"), Some("/n/c/init.scope".into()));
        assert_eq!(followed("0::/n/c2\n"), None);
        assert_eq!(followed("0::/\n"), None);
    }
}
