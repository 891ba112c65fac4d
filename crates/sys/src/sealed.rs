//! Executables that a container cannot change through `/proc/PID/exe` (CVE-2019-5736).

use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags, open, openat, stat, statat};
use rustix::io::Errno;
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_string, fsmount, fsopen};

/// Opens `executable`, which may be `/proc/self/exe`, through a detached overlay that has no upper layer. Nothing is
/// copied, and unlike a bind mount, the overlay cannot be made writable. The descriptor stays valid if the file is
/// later renamed, replaced or deleted. The kernel requires a second layer, `filler`, which can be any directory.
///
/// # Errors
/// Fails if the file is no longer in its directory, if the caller may not mount an overlay on that file system, or if
/// one of the two directories contains the other.
pub fn overlay(executable: &Path, filler: &Path) -> io::Result<OwnedFd> {
    let path = fs::canonicalize(executable)?;
    let (directory, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL)?;
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let top = open(directory, flags, Mode::empty())?;
    let bottom = open(filler, flags, Mode::empty())?;

    // Descriptors need no escaping, and fit into the 255 bytes of an option.
    let layers = format!("/proc/self/fd/{}:/proc/self/fd/{}", top.as_raw_fd(), bottom.as_raw_fd());
    let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&context, "lowerdir", layers.as_str())?;
    // Otherwise, some kernels log a line for each mount.
    fsconfig_set_string(&context, "xino", "off")?;
    fsconfig_create(&context)?;

    let mount = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::MOUNT_ATTR_RDONLY)?;
    let sealed = openat(&mount, name, flags | OFlags::NOFOLLOW, Mode::empty())?;

    // An upgrade may have replaced the file just now. An overlay also does not show a file that is itself a mount.
    let wanted = stat(executable)?;
    let found = statat(&top, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let shown = rustix::fs::fstat(&sealed)?;
    let is_same_file = (found.st_dev, found.st_ino) == (wanted.st_dev, wanted.st_ino);
    let is_shown = (shown.st_size, shown.st_mtime) == (wanted.st_size, wanted.st_mtime);
    if !is_same_file || !is_shown {
        return Err(io::Error::other("the directory has another file under that name"));
    }

    Ok(sealed)
}
