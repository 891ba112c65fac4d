//! Removes files from a tree that other processes may modify concurrently.

use std::ffi::CStr;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{CWD, FileType, IFlags, Mode, OFlags};
use rustix::io::Errno;

use super::node::Node;
use crate::entry_path::c_string;
use crate::error::{Error, Result};
use crate::remove::remove_unlocking;

/// Removes a directory that a container has written to, even with immutable files. A missing directory is not an error.
///
/// Use this instead of [`std::fs::remove_dir_all`], which recurses once per level: a container can nest directories
/// deeply enough to overflow the stack.
///
/// # Errors
/// Returns [`Error::Io`], including when `path` is not a directory.
pub fn remove_directory(path: &Path) -> Result<()> {
    if path.symlink_metadata().is_ok_and(|found| !found.is_dir()) {
        return Err(Error::io("remove", path.display(), Errno::NOTDIR));
    }

    let name = c_string(path.as_os_str().as_encoded_bytes())?;
    force_remove_at(CWD, &name).map_err(|error| Error::io("remove", path.display(), error))
}

/// Recursively removes `name` in `parent`, including immutable and append-only files.
pub fn force_remove_at(parent: impl AsFd, name: &CStr) -> Result<(), Errno> {
    remove_unlocking(parent.as_fd(), name, unlock)
}

/// Clears the immutable and append-only flags, which a container with `CAP_LINUX_IMMUTABLE` can set.
pub fn unlock(parent: BorrowedFd<'_>, name: &CStr) -> Result<(), Errno> {
    let access = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let node = Node::new(rustix::fs::openat(parent, name, access, Mode::empty())?)?;
    if !matches!(node.kind(), FileType::RegularFile | FileType::Directory) {
        return Ok(());
    }

    let file = node.reopen(OFlags::RDONLY)?;
    let flags = rustix::fs::ioctl_getflags(&file)?;
    let locks = IFlags::IMMUTABLE | IFlags::APPEND;
    if flags.intersects(locks) { rustix::fs::ioctl_setflags(&file, flags.difference(locks)) } else { Ok(()) }
}
