//! Race-safe archiving of file trees that another process may modify concurrently, such as the files of a running
//! container.
//!
//! The tree's owner may replace a directory with a symlink between any two steps. Therefore the kernel resolves every
//! path under one directory that is opened once (`openat2` with `RESOLVE_IN_ROOT`), every file is opened without
//! following symlinks and inspected before it is read, and all operations use descriptors rather than paths.
//!
//! - [`Root`]: a directory that paths cannot escape
//! - [`pack`]: writes a tree to an archive
//! - [`extract`]: extracts an archive into a tree
//! - [`layer`]: converts an overlayfs upper directory to an image layer
//! - [`changes`]: lists the differences from the lower layers

mod changes;
mod layer;
mod root;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::Write;
use std::os::fd::OwnedFd;

use image_io::tree::node::Node;
use image_io::tree::pack;

use crate::archive::{Entry, Kind};
use crate::error::Result;

pub use changes::{Change, ChangeKind, changes};
pub use image_io::tree::{ExtractOptions, ExtractStats, IdMap, OnConflict, Owner, PackStats, extract};
pub use layer::{LayerOptions, pack_layer};
pub use root::{PathStat, Root, remove};

/// Writes the file or directory at `path` under `root` to an archive, as an entry called `name`.
///
/// The entries of a directory are prefixed with `name`. The name `.` stands for the directory's contents, and an empty
/// name omits the entry for the directory itself. The last component of `path` is not followed if it is a symlink,
/// unless `path` ends with a slash or a dot.
///
/// # Errors
/// Returns an error if `path` does not exist, cannot be read or exceeds a limit.
pub fn pack(root: &Root, path: &[u8], name: &[u8], ids: &IdMap, out: impl Write) -> Result<PackStats> {
    let node = Node::new(root.node(path)?).map_err(|error| pack::read_error(path, error))?;
    pack::pack_tree(&node, name, ids, out)
}

/// Builds an archive entry named `path` for a file of an unpacked layer, opened with `O_PATH`. Returns `None` for a
/// socket.
pub fn entry_from_fd(fd: OwnedFd, path: &[u8]) -> Result<Option<Entry>> {
    let failed = |error| pack::read_error(path, error);
    let node = Node::new(fd).map_err(failed)?;
    let Some(mut entry) = node.entry(path, &IdMap::default()).map_err(failed)? else { return Ok(None) };

    if entry.kind == Kind::File(0)
        && let Some(device) = crate::xattr::replaced_device(&node.fd).map_err(failed)?
    {
        entry.kind = device;
    }
    Ok(Some(entry))
}

/// Reopens a regular file for reading, given its `O_PATH` descriptor.
pub fn open_content(fd: OwnedFd, path: &[u8]) -> Result<File> {
    let failed = |error| pack::read_error(path, error);
    Node::new(fd).and_then(|node| node.content()).map_err(failed)
}

/// Mount points that the runtime creates in every container's writable layer. They do not count as changes.
const MOUNT_POINTS: [&[u8]; 11] = [
    b"dev",
    b"dev/console",
    b"dev/mqueue",
    b"dev/pts",
    b"dev/shm",
    b"etc/hostname",
    b"etc/hosts",
    b"etc/resolv.conf",
    b"proc",
    b"sys",
    b"sys/fs/cgroup",
];
