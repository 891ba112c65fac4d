//! The system calls that the writers of file trees share.
//!
//! No function follows a symlink at `name`. Resolving the parent, and deciding which owners, modes, xattrs and devices
//! are allowed, is up to each writer, because they trust their sources and destinations differently.

use std::ffi::CStr;
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};

#[cfg(not(target_os = "macos"))]
use rustix::fs::mknodat;
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Stat, Timespec, Timestamps, Uid};
use rustix::io::Errno;

use crate::archive::Kind;

/// Creates a regular file that only its owner can access. Fails if `name` exists.
pub fn file(parent: &OwnedFd, name: &CStr) -> Result<File, Errno> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR).map(File::from)
}

/// Creates a symlink, or a FIFO or device with the given mode. Fails with `EINVAL` for other kinds.
#[expect(clippy::disallowed_methods, reason = "this is the wrapper that other code must use")]
pub fn special(parent: &OwnedFd, name: &CStr, kind: &Kind, mode: Mode) -> Result<(), Errno> {
    let node = |kind, device| mknodat(parent, name, kind, mode, device);
    match kind {
        Kind::Symlink(target) => rustix::fs::symlinkat(target.as_slice(), parent, name),
        Kind::Fifo => node(FileType::Fifo, 0),
        Kind::CharDevice(major, minor) => node(FileType::CharacterDevice, rustix::fs::makedev(*major, *minor)),
        Kind::BlockDevice(major, minor) => node(FileType::BlockDevice, rustix::fs::makedev(*major, *minor)),
        Kind::Directory | Kind::File(_) | Kind::HardLink(_) => Err(Errno::INVAL),
    }
}

/// Older versions of macOS can create such a file only by its path, which could lead through a symlink.
#[cfg(target_os = "macos")]
fn mknodat(_: &OwnedFd, _: &CStr, _: FileType, _: Mode, _: rustix::fs::Dev) -> Result<(), Errno> {
    Err(Errno::NOTSUP)
}

/// Opens a directory to create entries in it or to set its metadata.
pub fn open_dir(parent: impl AsFd, name: impl rustix::path::Arg) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(parent, name, flags, Mode::empty())
}

/// Sets the owner, if one is given, and then the mode. Set xattrs afterwards, because chown clears file capabilities
/// as well as setuid bits.
pub fn set_owner_and_mode(fd: impl AsFd, owner: Option<(Uid, Gid)>, mode: u32) -> Result<(), Errno> {
    if let Some((uid, gid)) = owner {
        rustix::fs::fchown(&fd, Some(uid), Some(gid))?;
    }
    rustix::fs::fchmod(&fd, Mode::from_raw_mode(mode as _))
}

/// Uses an entry's mtime as both the access time and the modification time.
pub fn times((seconds, nanos): (i64, u32)) -> Timestamps {
    let time = Timespec { tv_sec: seconds, tv_nsec: nanos.into() };
    Timestamps { last_access: time, last_modification: time }
}

/// Returns the `stat` of `name` in `dir` without following symlinks, or `None` if it does not exist.
pub fn stat_at(dir: &OwnedFd, name: &CStr) -> Result<Option<Stat>, Errno> {
    match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(Some(stat)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(error),
    }
}
