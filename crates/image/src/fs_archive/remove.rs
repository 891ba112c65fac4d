//! Removes files from a tree that other processes may modify concurrently.

use std::path::Path;

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::Root;
use crate::error::{Error, Result};
use crate::snapshot::{c_string, components, remove_at, remove_tree};

/// Recursively removes `path` under `root`. Symlinks are followed as a process chrooted into the root would follow
/// them, except in the last component. A missing path is not an error, and the root itself is never removed.
///
/// # Errors
/// Returns [`Error::InvalidEntry`] for an invalid path, or [`Error::Io`].
pub fn remove(root: &Root, path: &[u8]) -> Result<()> {
    let failed = |error: Errno| Error::io("remove", String::from_utf8_lossy(path), error);
    let parts = components(path)?;
    let Some((name, dirs)) = parts.split_last() else { return Ok(()) };
    match root.resolve(&dirs.join(&b'/'), OFlags::PATH | OFlags::DIRECTORY) {
        Ok(parent) => remove_at(parent, &c_string(name)?).map_err(failed),
        Err(Errno::NOENT | Errno::NOTDIR) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}

/// Removes a directory that a container has written to. A missing directory is not an error.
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
    remove_tree(path)
}
