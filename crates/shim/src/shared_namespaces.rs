//! Support for sharing namespaces with another container. This includes its `/dev/shm`, which is a separate file system
//! and not part of the IPC namespace.

use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use cgroup::Cgroup;
use cgroup::members::Members;
use model::shim::{ErrorClass, NamespaceSource, SharedShm};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};
use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::error::{Result, ShimError};

const SHM: &str = "/dev/shm";
/// Maximum number of bytes read from `/proc/PID/cgroup`.
const MAX_CGROUP_FILE_BYTES: u64 = 64 << 10;

/// The processes whose namespaces a container joins, held as pidfds to guard against PID reuse.
pub struct NamespaceSources(Vec<OwnedFd>);

impl NamespaceSources {
    /// Opens a pidfd for each process.
    ///
    /// # Errors
    /// Fails if a PID no longer belongs to the expected container.
    pub fn open(sources: &[NamespaceSource]) -> Result<Self> {
        sources.iter().map(open_pidfd).collect::<Result<Vec<_>>>().map(Self)
    }

    /// Checks that the processes whose namespaces are joined are still running. This proves that their PIDs were not
    /// reused while the namespaces were being opened.
    ///
    /// # Errors
    /// Fails if one of the processes has exited.
    pub fn ensure_alive(&self) -> Result<()> {
        let mut polled: Vec<PollFd<'_>> = self.0.iter().map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN)).collect();
        match poll(&mut polled, PollTimeout::ZERO)
            .map_err(ShimError::system("check that the other container is still running"))?
        {
            0 => Ok(()),
            _ => Err(source_exited()),
        }
    }
}

fn source_exited() -> ShimError {
    let message =
        "cannot join the namespaces of another container: it has just exited; start that container first".to_owned();
    ShimError::Process { class: ErrorClass::Runtime, message }
}

fn open_pidfd(source: &NamespaceSource) -> Result<OwnedFd> {
    let pid = rustix::process::Pid::from_raw(source.pid).ok_or_else(source_exited)?;
    let process =
        rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty()).map_err(|_| source_exited())?;
    let path = format!("/proc/{}", source.pid);
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = rustix::fs::open(&path, flags, Mode::empty()).map_err(|_| source_exited())?;
    let file = openat(&dir, "cgroup", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).map_err(|_| source_exited())?;
    let mut groups = String::new();
    let read = File::from(file).take(MAX_CGROUP_FILE_BYTES).read_to_string(&mut groups);

    // The cgroup path shows which container the process belongs to.
    let is_in_cgroup = read.is_ok() && groups.contains(&source.container_id);
    if !is_in_cgroup && !Members::new(Cgroup::none(), &source.state_dir).has_init(source.pid) {
        return Err(source_exited());
    }
    Ok(process)
}

/// Runs `work` in the mount namespace of process `pid`, where paths resolve from that namespace's root.
///
/// # Errors
/// Returns the error from `work`, or fails if the process has exited.
pub fn in_mount_namespace<T>(pid: i32, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let path = format!("/proc/{pid}/ns/mnt");
    let target_ns = File::open(&path).map_err(ShimError::io("open", &path))?;
    let shim_ns = File::open("/proc/self/ns/mnt").map_err(ShimError::io("open", "/proc/self/ns/mnt"))?;
    setns(target_ns.as_fd(), CloneFlags::CLONE_NEWNS)
        .map_err(ShimError::system("enter the container's mount namespace"))?;
    let done = work();
    setns(shim_ns.as_fd(), CloneFlags::CLONE_NEWNS)
        .map_err(ShimError::system("return to the shim's mount namespace"))?;
    done
}

/// Mounts another container's `/dev/shm` at `shared.target` in the shim's mount namespace. `shared.pid` is a process in
/// that container.
///
/// A mount in another namespace cannot be bind-mounted by path, so it is cloned there and then attached in the shim's
/// namespace.
///
/// # Errors
/// Fails if the other container has exited or has no `/dev/shm`.
pub fn mount_shm(shared: &SharedShm) -> Result<()> {
    std::fs::create_dir_all(&shared.target).map_err(ShimError::io("create", &shared.target))?;
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_SYMLINK_NOFOLLOW;
    let tree = in_mount_namespace(shared.pid, || {
        open_tree(rustix::fs::CWD, SHM, flags).map_err(ShimError::io("clone the other container's", Path::new(SHM)))
    })?;
    let into = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    move_mount(&tree, "", rustix::fs::CWD, &shared.target, into).map_err(ShimError::io("mount", &shared.target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_namespaces_of_exited_or_wrong_container_fails() {
        let mut child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        // Every line of /proc/PID/cgroup contains "/", so this ID always matches.
        let source = NamespaceSource { pid, container_id: "/".into(), state_dir: "/nonexistent".into() };
        let held = NamespaceSources::open(std::slice::from_ref(&source)).unwrap();
        held.ensure_alive().unwrap();

        let another = NamespaceSource { container_id: "another".into(), ..source.clone() };
        assert!(NamespaceSources::open(&[another]).is_err());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(held.ensure_alive().unwrap_err().to_string().contains("just exited"));
        assert!(NamespaceSources::open(&[source]).is_err());
    }
}
