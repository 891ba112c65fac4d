//! Operations on the container's cgroups, on v1, hybrid and v2 hosts.
//!
//! libcontainer creates the cgroups and sets the limits. This module implements freezing, signalling, removal
//! ([`removal`]) and the v2 device filter ([`devices`]). libcontainer is not used for these operations: its removal is
//! not recursive on v1, and its device filter needs a C library. [`delegation`] prepares the cgroups that systemd
//! manages inside a container.

mod delegation;
mod devices;
mod removal;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

use model::cgroup::{Hierarchy, ROOT, hierarchies};
use serde::Deserialize;

use crate::error::{Result, ShimError};

const FREEZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The host's cgroup mode (cgroups(7)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CgroupMode {
    /// cgroup v2 only.
    Unified,
    /// Controllers on cgroup v1, possibly alongside an empty v2 hierarchy.
    Hybrid,
}

/// A container's cgroup directories in all hierarchies.
#[derive(Debug, Clone)]
pub struct Cgroup {
    mode: CgroupMode,
    dirs: Vec<Directory>,
}

#[derive(Debug, Clone)]
struct Directory {
    hierarchy: Hierarchy,
    path: PathBuf,
}

impl Directory {
    /// Returns the file to which a process with one thread writes `0` to join this cgroup.
    fn join_file(&self) -> PathBuf {
        // Moving a single thread avoids a global lock, but cgroup v2 moves only processes.
        self.path.join(if self.hierarchy.is_v2() { "cgroup.procs" } else { "tasks" })
    }
}

/// The part of `config.json` that [`Cgroup::apply_extra_settings`] reads. Other fields are ignored.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    linux: Linux,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Linux {
    resources: Option<Resources>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Resources {
    devices: Vec<devices::Rule>,
    memory: Memory,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Memory {
    #[serde(alias = "disableOOMKiller")]
    disable_oom_killer: Option<bool>,
}

impl CgroupMode {
    /// Detects the host's cgroup mode.
    ///
    /// # Errors
    /// Fails if `/sys/fs/cgroup` cannot be inspected.
    pub fn detect() -> Result<Self> {
        let stat = rustix::fs::statfs(ROOT).map_err(ShimError::io("inspect", ROOT))?;
        Ok(if stat.f_type == libc::CGROUP2_SUPER_MAGIC { Self::Unified } else { Self::Hybrid })
    }
}

/// Rejects paths that could refer to a cgroup other than the container's. For example, libcontainer treats an empty
/// path as the caller's cgroup.
///
/// # Errors
/// Returns [`ShimError::CgroupPath`] if `path` is relative, is the root or contains `..`.
pub fn check_path(path: &Path) -> Result<()> {
    let mut components = path.components();
    let rooted = components.next() == Some(Component::RootDir);
    let names = components.clone().count();
    if rooted && names > 0 && components.all(|component| matches!(component, Component::Normal(_))) {
        Ok(())
    } else {
        Err(ShimError::CgroupPath(path.to_owned()))
    }
}

/// Returns the cgroup v2 `cgroup.procs` file that lists `pid` (cgroups(7)).
///
/// # Errors
/// Fails if the process has exited.
pub fn procs_file_of(pid: i32) -> io::Result<PathBuf> {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    let path = text.lines().find_map(|line| line.strip_prefix("0::/")).ok_or(io::ErrorKind::NotFound)?;
    Ok(Path::new(ROOT).join(path).join("cgroup.procs"))
}

impl Cgroup {
    /// Locates the cgroup `path` in each of the host's hierarchies. The directories need not exist.
    ///
    /// # Errors
    /// Fails if `path` is invalid or the hierarchies cannot be read.
    pub fn from_path(path: &Path) -> Result<Self> {
        check_path(path)?;
        let mode = CgroupMode::detect()?;
        let mountinfo = fs::read("/proc/self/mountinfo").map_err(ShimError::io("read", "/proc/self/mountinfo"))?;
        let below = path.strip_prefix("/").unwrap_or(path);
        let dirs = hierarchies(&String::from_utf8_lossy(&mountinfo))
            .into_iter()
            .map(|hierarchy| Directory { path: hierarchy.mount_point.join(below), hierarchy })
            .collect();
        Ok(Self { mode, dirs })
    }

    /// Applies the settings in `config` that libcontainer skips. On cgroup v2, attaches the device filter. On cgroup
    /// v1, denies access to the host's console and disables the OOM killer if configured.
    ///
    /// # Errors
    /// Fails if a device rule is invalid or the kernel rejects a setting.
    pub fn apply_extra_settings(&self, config: &[u8]) -> Result<()> {
        let config: Config = serde_json::from_slice(config)
            .map_err(|source| ShimError::Json { path: "linux.resources of config.json".into(), source })?;
        let resources = config.linux.resources.unwrap_or_default();
        if let (CgroupMode::Hybrid, Some(dir)) = (self.mode, self.directory("devices")) {
            devices::deny_console(dir, &resources.devices)?;
        }

        match (self.mode, self.directory("memory")) {
            (CgroupMode::Unified, Some(dir)) => devices::apply_filter(dir, &resources.devices),
            (CgroupMode::Hybrid, Some(dir)) if resources.memory.disable_oom_killer == Some(true) => {
                let path = dir.join("memory.oom_control");
                fs::write(&path, "1").map_err(ShimError::io("write", &path))
            }
            _ => Ok(()),
        }
    }

    /// Returns the directory of `controller` on cgroup v1, or the unified directory on v2.
    fn directory(&self, controller: &str) -> Option<&Path> {
        let matches = |dir: &&Directory| match self.mode {
            CgroupMode::Unified => dir.hierarchy.is_v2(),
            CgroupMode::Hybrid => dir.hierarchy.has(controller),
        };
        self.dirs.iter().find(matches).map(|dir| dir.path.as_path())
    }

    /// Returns the files to which a process with one thread writes `0` to join this cgroup.
    pub fn join_files(&self) -> impl Iterator<Item = PathBuf> {
        self.dirs.iter().filter(|dir| dir.path.is_dir()).map(Directory::join_file)
    }

    /// Returns the PIDs of all processes in the cgroup, except the calling process.
    #[must_use]
    pub fn processes(&self) -> BTreeSet<i32> {
        let mut pids = BTreeSet::new();
        for dir in &self.dirs {
            collect_processes(&dir.path, &mut pids);
        }
        pids.remove(&rustix::process::getpid().as_raw_nonzero().get());
        pids.remove(&0);
        pids
    }

    /// Returns how many processes in the cgroup the OOM killer has killed.
    #[must_use]
    pub fn oom_kills(&self) -> Option<u64> {
        let file = match self.mode {
            CgroupMode::Unified => "memory.events",
            CgroupMode::Hybrid => "memory.oom_control",
        };
        let text = fs::read_to_string(self.directory("memory")?.join(file)).ok()?;
        text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok())
    }

    /// Sends `signal` to every process in the cgroup.
    pub fn signal(&self, signal: i32) {
        for pid in self.processes() {
            send_signal(pid, signal);
        }
    }

    /// Freezes or thaws the cgroup and waits for the change to take effect.
    ///
    /// # Errors
    /// Fails if the host has no freezer, or after a timeout of two seconds. If freezing times out, the cgroup is thawed
    /// again.
    pub fn set_frozen(&self, frozen: bool) -> Result<()> {
        let action = if frozen { "pause" } else { "resume" };
        let dir = self.directory("freezer").ok_or(ShimError::NoController { action, controller: "freezer" })?;
        let (file, value, state, reached) = match (self.mode, frozen) {
            (CgroupMode::Unified, true) => ("cgroup.freeze", "1", "cgroup.events", "frozen 1"),
            (CgroupMode::Unified, false) => ("cgroup.freeze", "0", "cgroup.events", "frozen 0"),
            (CgroupMode::Hybrid, true) => ("freezer.state", "FROZEN", "freezer.state", "FROZEN"),
            (CgroupMode::Hybrid, false) => ("freezer.state", "THAWED", "freezer.state", "THAWED"),
        };

        let path = dir.join(file);
        let deadline = Instant::now() + FREEZE_TIMEOUT;
        loop {
            fs::write(&path, value).map_err(ShimError::io("write", &path))?;
            if fs::read_to_string(dir.join(state)).is_ok_and(|text| text.lines().any(|line| line == reached)) {
                return Ok(());
            }
            if Instant::now() > deadline {
                if frozen {
                    self.set_frozen(false)?;
                }
                return Err(ShimError::Io { action, path, source: io::ErrorKind::TimedOut.into() });
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

fn collect_processes(dir: &Path, pids: &mut BTreeSet<i32>) {
    if let Ok(text) = fs::read_to_string(dir.join("cgroup.procs")) {
        pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
    }
    // A directory has two links, and one more for each subdirectory. Listing a cgroup's many files costs much more.
    if fs::metadata(dir).is_ok_and(|metadata| metadata.nlink() == 2) {
        return;
    }
    for child in children(dir) {
        collect_processes(&child, pids);
    }
}

fn children(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}

/// Sends `signal` to `pid`. Errors are ignored, because the process may already have exited.
pub(crate) fn send_signal(pid: i32, signal: i32) {
    // SAFETY: kill(2) takes plain integers and does not access this process's memory.
    unsafe { libc::kill(pid, signal) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_path_accepts_only_absolute_non_root_paths() {
        for good in ["/orca-n/c", "/orca"] {
            assert!(check_path(Path::new(good)).is_ok(), "{good}");
        }
        for bad in ["", "/", "orca/c", "/orca/../c", "/.."] {
            assert!(check_path(Path::new(bad)).is_err(), "{bad}");
        }
    }
}
