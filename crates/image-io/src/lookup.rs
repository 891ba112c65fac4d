//! Path lookups that the kernel confines to a directory.

use std::ffi::CStr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// Maximum number of attempts for one path lookup. openat2(2) fails with `EAGAIN` if a rename or mount anywhere on
/// the host races with the lookup of `..`.
const ATTEMPTS: usize = 1000;

/// Opens `path` under `root` with the given resolve flags, retrying on `EAGAIN` and `EINTR`.
///
/// # Errors
/// Returns the error of openat2(2).
pub fn resolve_at(root: impl AsFd, path: &[u8], flags: OFlags, rules: ResolveFlags) -> Result<OwnedFd, Errno> {
    let path = if path.is_empty() { b"." } else { path };
    for _ in 0..ATTEMPTS {
        match rustix::fs::openat2(&root, path, flags | OFlags::CLOEXEC, Mode::empty(), rules) {
            Err(Errno::AGAIN | Errno::INTR) => {}
            done => return done,
        }
    }
    Err(Errno::AGAIN)
}

/// Returns a path to `name` for lsetxattr(2) and its relatives, which take no directory descriptor.
pub fn proc_path(parent: &OwnedFd, name: &CStr) -> Vec<u8> {
    let mut path = format!("/proc/self/fd/{}/", parent.as_raw_fd()).into_bytes();
    path.extend_from_slice(name.to_bytes());
    path
}
