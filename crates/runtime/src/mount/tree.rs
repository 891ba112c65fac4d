//! Creates, attaches and changes mounts through descriptors, so that no path is looked up twice (CVE-2021-30465).
//!
//! Linux 5.10 lacks mount_setattr(2), so flags and propagation are changed with mount(2) on `/proc/self/fd/N`. That is
//! safe only while `/proc` is the host's, which means before pivot_root(2) (CVE-2026-115521).

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::MsFlags;
use rustix::fs::{CWD, fstatvfs};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, OpenTreeFlags, fsconfig_create, fsconfig_set_flag,
    fsconfig_set_string, fsmount, fsopen, move_mount, open_tree,
};

use crate::descriptors::path_of;

/// Mount attributes that change nothing.
pub const UNCHANGED: libc::mount_attr = libc::mount_attr { attr_set: 0, attr_clr: 0, propagation: 0, userns_fd: 0 };

pub(crate) const NOSYMFOLLOW: MsFlags = MsFlags::from_bits_retain(libc::MS_NOSYMFOLLOW);
/// A mount has exactly one of these.
pub(crate) const ATIME_MODES: MsFlags = MsFlags::MS_NOATIME.union(MsFlags::MS_RELATIME).union(MsFlags::MS_STRICTATIME);

const CLONE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::OPEN_TREE_CLOEXEC);
/// From `linux/statfs.h`.
const ST_NOSYMFOLLOW: u64 = 0x2000;

/// Each flag as mount(2), mount_setattr(2) and statvfs(3) encode it.
const ENCODINGS: [(MsFlags, u64, u64); 9] = [
    (MsFlags::MS_RDONLY, libc::MOUNT_ATTR_RDONLY, libc::ST_RDONLY),
    (MsFlags::MS_NOSUID, libc::MOUNT_ATTR_NOSUID, libc::ST_NOSUID),
    (MsFlags::MS_NODEV, libc::MOUNT_ATTR_NODEV, libc::ST_NODEV),
    (MsFlags::MS_NOEXEC, libc::MOUNT_ATTR_NOEXEC, libc::ST_NOEXEC),
    (MsFlags::MS_NOATIME, libc::MOUNT_ATTR_NOATIME, libc::ST_NOATIME),
    (MsFlags::MS_NODIRATIME, libc::MOUNT_ATTR_NODIRATIME, libc::ST_NODIRATIME),
    (MsFlags::MS_RELATIME, libc::MOUNT_ATTR_RELATIME, libc::ST_RELATIME),
    (MsFlags::MS_STRICTATIME, libc::MOUNT_ATTR_STRICTATIME, 0),
    (NOSYMFOLLOW, libc::MOUNT_ATTR_NOSYMFOLLOW, ST_NOSYMFOLLOW),
];

/// The flags to set and to clear. All others keep their value, as a user namespace requires for inherited mounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FlagChange {
    pub set: MsFlags,
    pub clear: MsFlags,
}

impl Default for FlagChange {
    fn default() -> Self {
        Self { set: MsFlags::empty(), clear: MsFlags::empty() }
    }
}

impl FlagChange {
    /// Returns the new flags of a mount for which statvfs(3) reports `status`.
    fn applied_to(self, status: u64) -> MsFlags {
        let mut flags: MsFlags =
            ENCODINGS.iter().filter(|(_, _, bit)| status & bit != 0).map(|(flag, ..)| *flag).collect();
        if !flags.intersects(ATIME_MODES) {
            flags |= MsFlags::MS_STRICTATIME;
        }
        if self.set.intersects(ATIME_MODES) {
            flags.remove(ATIME_MODES);
        }

        // The other modes override this default. Without any mode, the kernel would keep the old one.
        flags.difference(self.clear) | self.set | MsFlags::MS_RELATIME
    }
}

/// Creates a detached file system. Each option is `KEY` or `KEY=VALUE`.
pub(crate) fn create(kind: &str, source: &Path, options: &[String], flags: MsFlags) -> io::Result<OwnedFd> {
    let context = fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    if !source.as_os_str().is_empty() {
        fsconfig_set_string(&context, "source", source)?;
    }
    for option in options {
        let result = match option.split_once('=') {
            Some((key, value)) => fsconfig_set_string(&context, key, value.trim_matches('"')),
            None => fsconfig_set_flag(&context, option.as_str()),
        };
        result.map_err(|errno| io::Error::other(format!("option {option}: {errno}")))?;
    }

    fsconfig_create(&context)?;
    Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::from_bits_retain(attributes(flags) as u32))?)
}

/// Creates a detached bind mount of a trusted path.
pub(crate) fn clone_path(path: &Path, is_recursive: bool) -> io::Result<OwnedFd> {
    Ok(open_tree(CWD, path, if is_recursive { CLONE | OpenTreeFlags::AT_RECURSIVE } else { CLONE })?)
}

/// Mounts `source` and the mounts below it on `target`, and returns the new mount.
pub(crate) fn bind(source: &OwnedFd, target: &OwnedFd) -> io::Result<OwnedFd> {
    let tree = open_tree(source, "", CLONE | OpenTreeFlags::AT_RECURSIVE | OpenTreeFlags::AT_EMPTY_PATH)?;
    attach(&tree, target)?;
    Ok(tree)
}

/// Attaches the detached `tree` at `target`. The descriptor then refers to the attached mount.
///
/// # Errors
/// Returns the error of move_mount(2).
pub fn attach(tree: &OwnedFd, target: &OwnedFd) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(move_mount(tree, "", target, "", flags)?)
}

/// Changes the flags of an attached mount.
pub(crate) fn change_flags(tree: impl AsFd, change: FlagChange) -> io::Result<()> {
    if change == FlagChange::default() {
        return Ok(());
    }
    let flags = change.applied_to(fstatvfs(&tree)?.f_flag.bits());
    modify(&path_of(&tree), MsFlags::MS_REMOUNT | MsFlags::MS_BIND | flags)
}

/// Makes an attached mount read-only, and keeps its other flags.
pub(crate) fn make_read_only(tree: impl AsFd) -> io::Result<()> {
    change_flags(tree, FlagChange { set: MsFlags::MS_RDONLY, clear: MsFlags::empty() })
}

/// Changes the flags of a mount and of all mounts below it.
pub(crate) fn change_flags_recursively(tree: &OwnedFd, change: FlagChange) -> io::Result<()> {
    if change == FlagChange::default() {
        return Ok(());
    }

    let mut attr_clr = attributes(change.clear);
    if (change.set | change.clear).intersects(ATIME_MODES) {
        attr_clr |= libc::MOUNT_ATTR__ATIME;
    }
    set_attributes(
        tree,
        libc::AT_RECURSIVE,
        libc::mount_attr { attr_set: attributes(change.set), attr_clr, ..UNCHANGED },
    )
}

/// Changes the flags or the propagation of the mount at a trusted path.
pub(crate) fn modify(path: &Path, flags: MsFlags) -> io::Result<()> {
    Ok(nix::mount::mount(None::<&str>, path, None::<&str>, flags, None::<&str>)?)
}

/// Sets the attributes of a mount, recursively if `flags` contains `AT_RECURSIVE`.
///
/// # Errors
/// Returns the error of mount_setattr(2), which needs Linux 5.12.
pub fn set_attributes(tree: &OwnedFd, flags: i32, attr: libc::mount_attr) -> io::Result<()> {
    let flags = libc::AT_EMPTY_PATH | flags;
    let size = size_of::<libc::mount_attr>();
    // SAFETY: the path is NUL-terminated and `attr` has the size that is passed. Both outlive the call.
    let result =
        unsafe { libc::syscall(libc::SYS_mount_setattr, tree.as_raw_fd(), c"".as_ptr(), flags, &raw const attr, size) };

    match Errno::result(result) {
        Ok(_) => Ok(()),
        Err(Errno::ENOSYS) => Err(io::Error::new(io::ErrorKind::Unsupported, "its options need Linux 5.12 or later")),
        Err(errno) => Err(errno.into()),
    }
}

/// Converts flags of mount(2) to those of mount_setattr(2).
pub(crate) fn attributes(flags: MsFlags) -> u64 {
    ENCODINGS.iter().filter(|(flag, ..)| flags.contains(*flag)).fold(0, |all, (_, attribute, _)| all | attribute)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_keeps_the_flags_that_it_does_not_name() {
        let change = FlagChange { set: MsFlags::MS_RDONLY, clear: MsFlags::MS_NOEXEC };
        let flags = change.applied_to(libc::ST_NOSUID | libc::ST_NOEXEC | libc::ST_RELATIME | ST_NOSYMFOLLOW);

        assert_eq!(flags, MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_RELATIME | NOSYMFOLLOW);
        assert!(change.applied_to(0).contains(MsFlags::MS_STRICTATIME));
    }
}
