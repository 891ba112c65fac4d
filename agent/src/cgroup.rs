//! Access to a container's cgroup, which holds its limits and usage counters, on cgroup v1, hybrid and v2 hosts
//! (cgroups(7)).

pub mod reservation;
mod settings;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use model::cgroup::{DELEGATED_CHILD, Hierarchy, ROOT};
use rustix::process::{Pid, Signal, kill_process};
pub use settings::{Setting, reset_removed, settings};

use crate::{Error, Result};

/// The host's cgroup hierarchies.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Hierarchies {
    unified: bool,
    mounts: Vec<Hierarchy>,
}

/// The cgroup directories of one container.
#[derive(Debug, Clone)]
pub struct Cgroup {
    hierarchies: &'static Hierarchies,
    relative_path: PathBuf,
}

impl Hierarchies {
    /// Returns the host's hierarchies. They do not change while the host is running, so the result is cached.
    fn host() -> &'static Self {
        static HOST: OnceLock<Hierarchies> = OnceLock::new();
        HOST.get_or_init(|| {
            let unified = rustix::fs::statfs(ROOT).is_ok_and(|stat| stat.f_type == CGROUP2_MAGIC);
            let mountinfo = fs::read("/proc/self/mountinfo").unwrap_or_default();
            Self { unified, mounts: model::cgroup::hierarchies(&String::from_utf8_lossy(&mountinfo)) }
        })
    }
}

/// `CGROUP2_SUPER_MAGIC` from `linux/magic.h`.
const CGROUP2_MAGIC: rustix::fs::FsWord = 0x6367_7270;

/// Makes the controllers usable if the daemon runs in a container on cgroup v2. Does nothing on a real host.
///
/// The root of a container's cgroup namespace is an ordinary cgroup, which cannot have both processes and children with
/// controllers. Its processes are therefore moved to a child, as the entrypoint of Docker's `dind` image does.
pub fn vacate_namespace_root() {
    let root = Path::new(ROOT);
    // The real root has no `cgroup.type`.
    if !root.join("cgroup.type").exists() {
        return;
    }

    // Repeat, because the processes may fork meanwhile.
    for _ in 0..10 {
        let pids = fs::read_to_string(root.join("cgroup.procs")).unwrap_or_default();
        if pids.is_empty() {
            return;
        }
        if let Err(error) = fs::create_dir_all(root.join("init")) {
            return tracing::warn!(%error, "cannot create cgroups; run the daemon's container with --privileged");
        }
        for pid in pids.lines() {
            // The process may have exited.
            let _ = fs::write(root.join("init/cgroup.procs"), pid);
        }
    }
}

impl Cgroup {
    /// Creates a handle for the cgroup at `path` below each hierarchy's root. The cgroup does not need to exist.
    pub fn new(path: &Path) -> Self {
        Self { hierarchies: Hierarchies::host(), relative_path: path.strip_prefix("/").unwrap_or(path).to_owned() }
    }

    /// Returns whether the host uses only cgroup v2.
    pub fn is_unified(&self) -> bool {
        self.hierarchies.unified
    }

    /// Returns this cgroup's directory for `controller`, or `None` if the controller is not mounted.
    pub fn directory(&self, controller: &str) -> Option<PathBuf> {
        let wanted = |hierarchy: &&Hierarchy| match self.hierarchies.unified {
            true => hierarchy.is_v2(),
            false => hierarchy.has(controller),
        };
        Some(self.hierarchies.mounts.iter().find(wanted)?.mount_point.join(&self.relative_path))
    }

    /// Returns the child cgroup in which a container with systemd runs on cgroup v2.
    pub fn delegated_child(&self) -> Self {
        Self { hierarchies: self.hierarchies, relative_path: self.relative_path.join(DELEGATED_CHILD) }
    }

    /// Writes limits to the cgroup's files. Failed writes are retried after all others, because limits that constrain
    /// each other must be written in the right order.
    ///
    /// # Errors
    /// Returns an error that names the file whose value the kernel rejected.
    pub fn set(&self, settings: &[Setting]) -> Result<()> {
        let write = |setting: &Setting| {
            let Some(dir) = self.directory(setting.controller) else { return Ok(()) };
            let path = dir.join(&setting.file);
            fs::write(&path, &setting.value).map_err(Error::io("write", &path))
        };
        let failed: Vec<&Setting> = settings.iter().filter(|setting| write(setting).is_err()).collect();
        failed.into_iter().try_for_each(write)
    }

    /// Returns the container cgroup called `name` below this one. Does not look inside other containers, which may
    /// create cgroups of any name.
    pub fn find(&self, name: &str) -> Option<Self> {
        let dirs = self.hierarchies.mounts.iter().map(|hierarchy| hierarchy.mount_point.join(&self.relative_path));
        let entries = dirs.flat_map(fs::read_dir).flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let children: BTreeSet<String> = children.filter_map(|entry| entry.file_name().into_string().ok()).collect();

        let child = |name: &str| Self::new(&self.relative_path.join(name));
        if children.contains(name) {
            return Some(child(name));
        }

        let mut parents = children.iter().filter(|it| it.parse::<model::ContainerId>().is_err());
        parents.find_map(|parent| child(parent).find(name))
    }

    /// Sends `SIGKILL` to the [processes](Self::processes), and returns them.
    pub fn kill(&self) -> BTreeSet<u32> {
        let processes = self.processes();
        for pid in processes.iter().filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
            // The process may have exited.
            let _ = kill_process(pid, Signal::KILL);
        }

        // On cgroup v1, a frozen process exits only when it is thawed.
        if let Some(freezer) = self.directory("freezer").filter(|_| !self.is_unified()) {
            let _ = fs::write(freezer.join("freezer.state"), "THAWED");
        }
        processes
    }

    /// Returns the host PIDs of all processes in this cgroup and its descendants.
    pub fn processes(&self) -> BTreeSet<u32> {
        let mut pids = BTreeSet::new();
        for hierarchy in &self.hierarchies.mounts {
            collect(&hierarchy.mount_point.join(&self.relative_path), &mut pids);
            // Every process appears in every hierarchy, so one hierarchy is enough.
            if !pids.is_empty() {
                break;
            }
        }
        pids
    }
}

fn collect(dir: &Path, pids: &mut BTreeSet<u32>) {
    if let Ok(text) = fs::read_to_string(dir.join("cgroup.procs")) {
        pids.extend(text.lines().filter_map(|line| line.parse::<u32>().ok()).filter(|pid| *pid > 0));
    }
    let children = fs::read_dir(dir).into_iter().flatten().flatten();
    for child in children.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        collect(&child.path(), pids);
    }
}
