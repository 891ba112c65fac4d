//! Executables that cannot be overwritten through `/proc/PID/exe` (CVE-2019-5736).

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use rustix::fs::{MemfdFlags, Mode, OFlags, SealFlags, fcntl_add_seals, memfd_create, open, openat};
use rustix::io::Errno;
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_string, fsmount, fsopen};

/// The seals that make the content of a memfd final.
pub const SEALS: SealFlags = SealFlags::WRITE.union(SealFlags::GROW).union(SealFlags::SHRINK).union(SealFlags::SEAL);

/// Copies `source` into a sealed, executable memfd. Returns `None` if the host forbids that (`vm.memfd_noexec=2`).
///
/// # Errors
/// Fails if the file cannot be read or there is not enough memory.
pub fn copy(name: &CStr, source: &mut File) -> io::Result<Option<OwnedFd>> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let mut copy = File::from(match memfd_create(name, flags | MemfdFlags::EXEC) {
        Err(Errno::ACCESS) => return Ok(None),
        // Before Linux 6.3, the flag is unknown and every memfd is executable.
        Err(Errno::INVAL) => memfd_create(name, flags)?,
        created => created?,
    });
    io::copy(source, &mut copy)?;

    // A container that reaches the copy could clear its execute bits. Linux has a seal against that since 6.3.
    fcntl_add_seals(&copy, SEALS | SealFlags::EXEC).or_else(|_| fcntl_add_seals(&copy, SEALS))?;
    Ok(Some(copy.into()))
}

/// Opens `executable` through a detached overlay that has no upper layer. Nothing is copied, and unlike a bind mount,
/// the overlay cannot be made writable. The kernel requires a second layer, `filler`, which can be any directory.
///
/// # Errors
/// Fails if the caller may not mount overlayfs, or one of the two directories contains the other.
pub fn overlay(executable: &Path, filler: &Path) -> io::Result<OwnedFd> {
    let (directory, name) = executable.parent().zip(executable.file_name()).ok_or(Errno::INVAL)?;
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
    Ok(openat(&mount, name, flags | OFlags::NOFOLLOW, Mode::empty())?)
}
