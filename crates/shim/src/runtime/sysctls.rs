//! Sets a container's sysctls. libcontainer can do so too, but does not report which one failed.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};
use serde_json::Value;

use crate::error::{Result, ShimError};
use crate::file_kind::{PROCFS, is_on_fs};
use crate::rootfs::Rootfs;
use crate::userns::{UNCHANGED, set_attributes};

const DIRECTORY: &str = "/proc/sys";

/// The sysctls that the init process sets.
pub struct Sysctls {
    values: Vec<(String, String)>,
    /// Whether `/proc/sys` must be made read-only afterwards.
    protect: bool,
}

impl Sysctls {
    /// Removes the sysctls from `config`. If there are any, also removes `/proc/sys` from the read-only paths.
    pub fn take(config: &mut Value) -> Self {
        let taken = config.pointer_mut("/linux/sysctl").and_then(Value::as_object_mut).map(std::mem::take);
        let values = taken.into_iter().flatten().filter_map(|(name, value)| Some((name, value.as_str()?.to_owned())));
        let mut values: Vec<_> = values.collect();

        // Names sort from general to specific: `conf.all` comes before `conf.eth0`, which it would overwrite.
        values.sort_unstable();
        let mut protect = false;
        let paths = config.pointer_mut("/linux/readonlyPaths").and_then(Value::as_array_mut);
        if let Some(paths) = paths.filter(|_| !values.is_empty()) {
            protect = paths.iter().any(|path| path == DIRECTORY);
            paths.retain(|path| path != DIRECTORY);
        }
        Self { values, protect }
    }

    /// Writes the sysctls of the calling process's namespaces.
    ///
    /// # Errors
    /// Fails if a sysctl does not exist in these namespaces, or the kernel rejects its value.
    pub fn apply(&self, root: &Rootfs) -> Result<()> {
        if self.values.is_empty() {
            return Ok(());
        }
        let directory = root.open_resolved(DIRECTORY).map_err(ShimError::io("open", DIRECTORY))?;
        for (name, value) in &self.values {
            write(&directory, name, value).map_err(ShimError::io("set sysctl", name))?;
        }
        if self.protect {
            make_read_only(&directory).map_err(ShimError::io("protect", DIRECTORY))?;
        }
        Ok(())
    }
}

/// Writes one sysctl. No symlink or mount can redirect the write (CVE-2025-52881).
fn write(directory: &OwnedFd, name: &str, value: &str) -> io::Result<()> {
    if !is_on_fs(directory, PROCFS) {
        return Err(io::Error::other("/proc/sys is not on procfs"));
    }
    let rules = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    let file = openat2(directory, name.replace('.', "/"), OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty(), rules)?;
    io::Write::write_all(&mut std::fs::File::from(file), value.as_bytes())
}

fn make_read_only(directory: &OwnedFd) -> io::Result<()> {
    let clone = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let tree = open_tree(directory, "", clone | OpenTreeFlags::AT_RECURSIVE | OpenTreeFlags::AT_EMPTY_PATH)?;
    set_attributes(&tree, 0, libc::mount_attr { attr_set: libc::MOUNT_ATTR_RDONLY, ..UNCHANGED })?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(move_mount(&tree, "", directory, "", flags)?)
}
