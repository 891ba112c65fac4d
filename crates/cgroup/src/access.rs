//! Finds the part of the cgroup tree that this process may manage (cgroups(7), "Cgroups delegation").

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use model::cgroup::ROOT;

use crate::{Cgroup, is_unified, unified_path};

/// The cgroups that a process may create and modify.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// All that it sees.
    All,
    /// Those below a delegated cgroup v2, such as `/user.slice/user-1000.slice/user@1000.service`.
    Subtree(PathBuf),
    /// None, so its containers have no cgroups.
    None,
}

/// Returns the access that this process had at the first call.
pub fn current() -> &'static Access {
    static ACCESS: LazyLock<Access> = LazyLock::new(detect);
    &ACCESS
}

/// Returns whether `pid` is the init process, or the user's systemd manager under which this process runs.
pub fn is_service_manager(pid: u32) -> bool {
    pid == 1 || fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|text| current().has_manager_in(&text))
}

fn detect() -> Access {
    // Real root never does without cgroups, because its containers could then open the host's devices.
    let is_real_root = rustix::process::geteuid().is_root() && sys::userns::is_initial();
    if is_real_root || is_writable(Path::new("/")) {
        return Access::All;
    }

    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    unified_path(&cgroups).filter(|_| is_unified()).map_or(Access::None, |own| subtree_around(own, is_writable))
}

fn is_writable(cgroup: &Path) -> bool {
    let may_write = |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    let root = Path::new(ROOT).join(if is_unified() { "" } else { "freezer" });
    let dir = root.join(cgroup.strip_prefix("/").unwrap_or(cgroup));
    may_write(&dir) && may_write(&dir.join("cgroup.procs"))
}

/// Finds the largest writable subtree that contains the cgroup `own`. No other subtree is usable, because moving a
/// process requires write access to the common ancestor of both cgroups.
fn subtree_around(own: &Path, is_writable: impl Fn(&Path) -> bool) -> Access {
    // systemd could not restart a service in a cgroup whose children have controllers.
    let is_own_service = |top: &Path| top == own && top.extension().is_some_and(|kind| kind == "service");
    match own.ancestors().take_while(|cgroup| is_writable(cgroup)).last() {
        Some(top) if !is_own_service(top) => Access::Subtree(top.to_owned()),
        _ => Access::None,
    }
}

impl Access {
    /// Returns the cgroup at `path` below the top of the accessible tree. Without access, returns the empty path, which
    /// stands for [`Cgroup::none`].
    pub fn resolve(&self, path: &Path) -> PathBuf {
        match self {
            Self::All => Path::new("/").join(path),
            Self::Subtree(top) => top.join(path.strip_prefix("/").unwrap_or(path)),
            Self::None => PathBuf::new(),
        }
    }

    /// Returns the cgroup at the top of the accessible tree.
    pub fn top(&self) -> Cgroup {
        Cgroup::new(&self.resolve(Path::new("/")))
    }

    /// Returns the host's ID of the user whose systemd manager owns the subtree.
    pub(crate) fn user_manager(&self) -> Option<u32> {
        let Self::Subtree(top) = self else { return None };
        top.file_name()?.to_str()?.strip_prefix("user@")?.strip_suffix(".service")?.parse().ok()
    }

    /// Returns whether the `/proc/PID/cgroup` text `cgroups` is that of the subtree's systemd manager.
    fn has_manager_in(&self, cgroups: &str) -> bool {
        matches!(self, Self::Subtree(top) if unified_path(cgroups) == Some(top.join("init.scope").as_path()))
    }

    /// Explains how the user gets missing controllers. Returns `None` if delegation is not the obstacle.
    pub fn remedy(&self, is_unified: bool) -> Option<&'static str> {
        Some(match self {
            Self::All => return None,
            Self::Subtree(_) if self.user_manager().is_some() => {
                "run `sudo systemctl edit user@.service`, add `Delegate=cpu cpuset io memory pids` under `[Service]`, \
                 and reboot"
            }
            Self::Subtree(_) => "enable the controllers in the parent of the delegated cgroup, and restart the daemon",
            Self::None if is_unified => "run `sudo loginctl enable-linger $USER`, and restart the daemon",
            Self::None => "boot with cgroup v2 (`systemd.unified_cgroup_hierarchy=1`)",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANAGER: &str = "/user.slice/user@1000.service";

    fn access(own: &str, delegated: &str) -> Access {
        subtree_around(Path::new(own), |cgroup| cgroup.starts_with(delegated))
    }

    #[test]
    fn subtree_must_contain_the_process() {
        let inside = access(&format!("{MANAGER}/app.slice/orca.service"), MANAGER);
        assert_eq!(inside.user_manager(), Some(1000));
        assert_eq!(inside.resolve(Path::new("/a")), Path::new(MANAGER).join("a"));

        assert!(access("/user.slice/session-1.scope", MANAGER).top().is_none());
    }

    #[test]
    fn systemd_in_a_container_is_not_the_manager() {
        let access = Access::Subtree(MANAGER.into());
        assert!(access.has_manager_in(&format!("0::{MANAGER}/init.scope\n")));
        assert!(!access.has_manager_in(&format!("0::{MANAGER}/orca.slice/a.scope/init.scope\n")));
    }

    #[test]
    fn delegated_service_needs_a_subgroup() {
        assert_eq!(access("/a.service", "/a.service"), Access::None);
        assert_eq!(access("/a.service/main", "/a.service"), Access::Subtree("/a.service".into()));
        assert_eq!(access("/alice", "/alice"), Access::Subtree("/alice".into()));
    }
}
