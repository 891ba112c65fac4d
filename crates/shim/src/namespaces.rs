//! Removes other containers' namespace bind mounts from the shim's mount namespace.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::error::{Result, ShimError};

/// Unmounts the directories `dirs`, which hold namespace bind mounts, in the shim's mount namespace, and restores only
/// the namespaces in `joined`. This keeps the cost of mount table operations independent of the number of other
/// containers.
///
/// # Errors
/// Fails if a joined namespace does not exist, or if a mount or unmount fails.
pub fn unmount_others<'a>(dirs: &[PathBuf], joined: impl Iterator<Item = &'a Path>) -> Result<()> {
    let is_in = |path: &Path| dirs.iter().position(|dir| path.parent() == Some(dir));
    let mut kept = Vec::new();
    for (path, dir) in joined.filter_map(|path| Some((path, is_in(path)?))) {
        kept.push((path, dir, File::open(path).map_err(ShimError::io("open", path))?));
    }

    for (index, dir) in dirs.iter().enumerate() {
        umount2(dir, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).map_err(ShimError::io("unmount", dir))?;
        for (path, _, namespace) in kept.iter().filter(|(_, dir_index, _)| *dir_index == index) {
            let source = format!("/proc/self/fd/{}", namespace.as_raw_fd());
            mount(Some(source.as_str()), *path, None::<&str>, MsFlags::MS_BIND, None::<&str>)
                .map_err(|errno| ShimError::io("bind a namespace to", path)(errno))?;
        }
    }
    Ok(())
}
