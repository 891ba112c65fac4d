//! The names in the directory of volumes that several operations share, and the steps that create and delete them.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use crate::error::{Error, Result};

pub(crate) const DATA: &str = "_data";
pub(crate) const SNAPSHOTS: &str = "snapshots";
/// The directory name prefix for a volume that is being removed. No valid volume name starts with it.
pub(crate) const REMOVED_PREFIX: &str = ".gone-";
/// Marks a volume on which no task has started since it moved here.
pub(crate) const ARRIVED: &str = "arrived";
/// Marks a released copy. It outlasts the fence, which goes as soon as restored managers do not know the move.
pub(crate) const HANDOVER: &str = "handover";

/// Creates a directory and its parents, unless they exist.
pub fn make_dir(dir: &Path) -> Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(dir).map_err(Error::io("create", dir))
}

/// Like [`make_dir`], but only the owner may enter the new directories.
pub fn make_private_dir(dir: &Path) -> Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(Error::io("create", dir))
}

/// Makes the names in a directory durable.
pub fn sync_dir(dir: &Path) -> Result<()> {
    fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(Error::io("sync", dir))
}

/// Removes a directory that a container may have written to, unless it is missing.
pub fn remove_tree(dir: &Path) -> Result<()> {
    Ok(image_io::tree::remove::remove_directory(dir)?)
}

/// Returns whether a directory has no more entries than a new file system.
pub(crate) fn is_blank(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(|it| it.file_name() == "lost+found")))
}

/// Stores a short text durably in `dir`, as a symlink, which needs no data block.
pub(crate) fn write_marker(dir: &Path, name: &str, text: &str) -> Result<()> {
    let path = dir.join(name);
    sys::fs::remove_synced(&path).map_err(Error::io("remove", &path))?;
    std::os::unix::fs::symlink(text, &path).map_err(Error::io("create", &path))?;
    sync_dir(dir)
}

pub(crate) fn has_marker(dir: &Path, name: &str, text: &str) -> bool {
    fs::read_link(dir.join(name)).is_ok_and(|found| found.as_os_str() == text)
}
