//! Support for sharing namespaces with another container. This includes its `/dev/shm`, which is a separate file system
//! and not part of the IPC namespace.

use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use model::shim::{Donor, ErrorClass, SharedShm};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};
use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::error::{Result, ShimError};

const SHM: &str = "/dev/shm";
/// Maximum number of bytes read from `/proc/PID/cgroup`.
const CGROUP_MAX: u64 = 64 << 10;

/// The processes whose namespaces a container joins, held as pidfds to guard against PID reuse.
pub struct Donors(Vec<OwnedFd>);

impl Donors {
    /// Opens a pidfd for each process.
    ///
    /// # Errors
    /// Fails if a PID no longer belongs to the expected container.
    pub fn hold(donors: &[Donor]) -> Result<Self> {
        donors.iter().map(hold).collect::<Result<Vec<_>>>().map(Self)
    }

    /// Checks that all processes are still running, which proves that anything opened through their PIDs belonged to
    /// them.
    ///
    /// # Errors
    /// Fails if one of the processes has exited.
    pub fn confirm(&self) -> Result<()> {
        let mut polled: Vec<PollFd<'_>> = self.0.iter().map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN)).collect();
        match poll(&mut polled, PollTimeout::ZERO)
            .map_err(ShimError::system("check that the other container is still running"))?
        {
            0 => Ok(()),
            _ => Err(gone()),
        }
    }
}

fn gone() -> ShimError {
    let message =
        "cannot join the namespaces of another container: it has just exited; start that container first".to_owned();
    ShimError::Process { class: ErrorClass::Runtime, message }
}

fn hold(donor: &Donor) -> Result<OwnedFd> {
    let pid = rustix::process::Pid::from_raw(donor.pid).ok_or_else(gone)?;
    let process = rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty()).map_err(|_| gone())?;
    let path = format!("/proc/{}", donor.pid);
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = rustix::fs::open(&path, flags, Mode::empty()).map_err(|_| gone())?;
    let file = openat(&dir, "cgroup", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).map_err(|_| gone())?;
    let mut groups = String::new();
    let read = File::from(file).take(CGROUP_MAX).read_to_string(&mut groups);
    // The cgroup path shows which container the process belongs to.
    if read.is_err() || !groups.contains(&donor.container_id) {
        return Err(gone());
    }
    Ok(process)
}

/// Runs `work` in the mount namespace of process `pid`, where paths resolve from that namespace's root.
///
/// # Errors
/// Returns the error from `work`, or fails if the process has exited.
pub fn among_mounts_of<T>(pid: i32, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let path = format!("/proc/{pid}/ns/mnt");
    let theirs = File::open(&path).map_err(ShimError::io("open", &path))?;
    let own = File::open("/proc/self/ns/mnt").map_err(ShimError::io("open", "/proc/self/ns/mnt"))?;
    setns(theirs.as_fd(), CloneFlags::CLONE_NEWNS)
        .map_err(ShimError::system("enter the container's mount namespace"))?;
    let done = work();
    setns(own.as_fd(), CloneFlags::CLONE_NEWNS).map_err(ShimError::system("return to the shim's mount namespace"))?;
    done
}

/// Mounts the `/dev/shm` of the container of process `shared.pid` at `shared.target` in the shim's mount namespace.
///
/// A mount in another namespace cannot be bind-mounted by path, so it is cloned in that namespace and attached in this
/// one.
///
/// # Errors
/// Fails if the other container has exited or has no `/dev/shm`.
pub fn mount_shm(shared: &SharedShm) -> Result<()> {
    std::fs::create_dir_all(&shared.target).map_err(ShimError::io("create", &shared.target))?;
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_SYMLINK_NOFOLLOW;
    let tree = among_mounts_of(shared.pid, || {
        open_tree(rustix::fs::CWD, SHM, flags).map_err(ShimError::io("clone the other container's", Path::new(SHM)))
    })?;
    let into = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    move_mount(&tree, "", rustix::fs::CWD, &shared.target, into).map_err(ShimError::io("mount", &shared.target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_known_to_be_what_it_was() {
        let mut child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        // Every line of /proc/PID/cgroup contains "/", so this ID always matches.
        let donor = Donor { pid, container_id: "/".into() };
        let held = Donors::hold(std::slice::from_ref(&donor)).unwrap();
        held.confirm().unwrap();
        let another = Donor { container_id: "another".into(), ..donor.clone() };
        assert!(Donors::hold(&[another]).is_err());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(held.confirm().unwrap_err().to_string().contains("just exited"));
        assert!(Donors::hold(&[donor]).is_err());
    }
}
