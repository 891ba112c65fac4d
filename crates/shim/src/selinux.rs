//! Sets the SELinux labels that mount options cannot set: those of the process, its keyring and `/dev/mqueue`.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags, ResolveFlags, XattrFlags, openat2};
use rustix::io::Errno;

use crate::error::{Result, ShimError};
use crate::file_kind::{MQUEUE, PROCFS, is_on_fs};

/// The mount point of POSIX message queues, relative to the container's root (mq_overview(7)).
const MQUEUE_DIR: &str = "dev/mqueue";

/// Sets the SELinux label for this thread's next exec.
///
/// # Errors
/// Fails if `/proc` is not procfs or a mount covers the attribute file (CVE-2019-16884, CVE-2025-52881), or if the
/// kernel rejects the label.
pub fn set_exec_label(label: &str) -> io::Result<()> {
    write_attribute("thread-self/attr/exec", label)
}

/// Sets the SELinux label of the keys that this thread creates until its next exec.
///
/// # Errors
/// Fails like [`set_exec_label`].
pub fn set_key_label(label: &str) -> io::Result<()> {
    write_attribute("thread-self/attr/keycreate", label)
}

fn write_attribute(path: &str, label: &str) -> io::Result<()> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let proc = rustix::fs::open("/proc", flags, Mode::empty())?;
    if !is_on_fs(&proc, PROCFS) {
        return Err(io::Error::other("/proc is not procfs"));
    }
    let rules = ResolveFlags::NO_XDEV | ResolveFlags::NO_MAGICLINKS;
    let attribute = openat2(&proc, path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty(), rules)?;
    File::from(attribute).write_all(label.as_bytes())
}

/// Applies the mount label to the container's `/dev/mqueue`, as runc does. Does nothing if no mqueue file system is
/// mounted there.
///
/// # Errors
/// Fails if the kernel rejects the label.
pub fn label_mqueue(pid: i32, label: &str) -> Result<()> {
    let root = PathBuf::from(format!("/proc/{pid}/root"));
    let opened = rustix::fs::open(&root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
    let opened = opened.map_err(ShimError::io("open", &root))?;

    // The image controls this path, so its symlinks must resolve inside the rootfs.
    let rules = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let queues = match openat2(
        &opened,
        MQUEUE_DIR,
        OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
        rules,
    ) {
        Err(Errno::NOENT | Errno::NOTDIR) => return Ok(()),
        queues => queues.map_err(ShimError::io("open", root.join(MQUEUE_DIR)))?,
    };
    if !is_on_fs(&queues, MQUEUE) {
        return Ok(());
    }

    rustix::fs::fsetxattr(&queues, "security.selinux", label.as_bytes(), XattrFlags::empty())
        .map_err(ShimError::io("label", root.join(MQUEUE_DIR)))
}
