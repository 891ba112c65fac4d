//! Path lookups that the kernel confines to a directory.

use std::ffi::CStr;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, Stat};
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

/// Returns the `stat` of `name` in `dir` without following symlinks, or `None` if it does not exist.
pub(crate) fn stat_at(dir: &OwnedFd, name: &CStr) -> Result<Option<Stat>, Errno> {
    match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(Some(stat)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(error),
    }
}
