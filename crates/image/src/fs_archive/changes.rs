//! Computes a container's filesystem changes by comparing its upper directory with the lower layers.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use image_io::tree::node::{Node, read_xattrs};
use rustix::fs::{FileType, Stat};

use super::Root;
use super::layer::is_mount_point;
use super::pack::{check_depth, read_error};
use crate::error::Result;
use crate::rootfs::{MergedDir, MergedEntry, MergedRoot, is_whiteout};
use crate::xattr;

/// The way in which a path differs from the lower layers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ChangeKind {
    /// The path, or something under it, differs from the lower layers.
    Modified,
    /// The path does not exist in the lower layers.
    Added,
    /// The path exists only in the lower layers.
    Deleted,
}

/// A path that differs from the lower layers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub kind: ChangeKind,
    /// The absolute path in the container.
    pub path: Vec<u8>,
}

/// Calls `on_change` for every change that `upper` makes to `lower` (topmost first). Changes are sorted by name, with a
/// directory before its contents. A deleted directory is reported without its contents, and an added directory with all
/// of them.
///
/// # Errors
/// Returns [`crate::Error::Io`] or the error from `on_change`.
pub fn changes(upper: &Path, lower: &[PathBuf], on_change: &mut dyn FnMut(Change) -> Result<()>) -> Result<()> {
    let root = Node::new(Root::open(upper)?.node(b"")?).map_err(|error| read_error(b"/", error))?;
    let below = MergedDir::root(lower)?;
    let mount_points = super::MOUNT_POINTS.iter().map(|path| path.to_vec()).collect();
    let mut diff = Diff { lower: MergedRoot::new(lower.to_vec()), mount_points, reported: Vec::new(), on_change };
    diff.directory(&root, Some(&below), false, &mut Vec::new(), 0)
}

struct Diff<'a> {
    lower: MergedRoot,
    mount_points: BTreeSet<Vec<u8>>,
    /// For each ancestor of the current directory, whether it has already been reported.
    reported: Vec<bool>,
    on_change: &'a mut dyn FnMut(Change) -> Result<()>,
}

impl Diff<'_> {
    /// Compares the children of `dir` with `below`. If `opaque` is set, entries that exist only in `below` count as
    /// deleted.
    fn directory(
        &mut self,
        dir: &Node,
        below: Option<&MergedDir>,
        opaque: bool,
        path: &mut Vec<u8>,
        depth: usize,
    ) -> Result<()> {
        check_depth(path, depth)?;
        let mut names: Vec<Vec<u8>> = dir.names(path)?.into_iter().map(|name| name.into_bytes()).collect();
        if let Some(below) = below.filter(|_| opaque) {
            names.extend(below.names(&String::from_utf8_lossy(path))?);
            names.sort_unstable();
            names.dedup();
        }

        for name in names {
            let length = path.len();
            if !path.is_empty() {
                path.push(b'/');
            }
            path.extend_from_slice(&name);
            self.child(dir, below, name, path, depth)?;
            path.truncate(length);
        }
        Ok(())
    }

    fn child(
        &mut self,
        dir: &Node,
        below: Option<&MergedDir>,
        name: Vec<u8>,
        path: &mut Vec<u8>,
        depth: usize,
    ) -> Result<()> {
        let text = String::from_utf8_lossy(path).into_owned();
        let old = match below {
            Some(below) => below.lookup(&name, &text)?,
            None => None,
        };
        let name = std::ffi::CString::new(name).unwrap_or_default();
        let new = dir.child(&name).map_err(|error| read_error(path, error))?;
        let Some(new) = new.filter(|new| !is_whiteout(&new.stat)) else {
            return if old.is_some() { self.report(ChangeKind::Deleted, path) } else { Ok(()) };
        };
        if is_mount_point(&new, path, &self.lower, &self.mount_points)? {
            return Ok(());
        }

        let is_dir = new.kind() == FileType::Directory;
        let opaque = is_dir && xattr::is_opaque(&new.fd).map_err(|error| read_error(path, error))?;
        let kind = match &old {
            None => Some(ChangeKind::Added),
            Some(old) => differs(old, &new, &text)?.then_some(ChangeKind::Modified),
        };
        if let Some(kind) = kind {
            self.report(kind, path)?;
        }

        if is_dir {
            self.reported.push(kind.is_some());
            let below = match &old {
                Some(MergedEntry::Dir(dir)) => Some(dir),
                _ => None,
            };
            self.directory(&new, below, opaque, path, depth + 1)?;
            self.reported.pop();
        }
        Ok(())
    }

    /// Reports a change, after reporting as modified any ancestor directories that have not been reported yet.
    fn report(&mut self, kind: ChangeKind, path: &[u8]) -> Result<()> {
        let mut ends = path.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(end, _)| end);
        for reported in &mut self.reported {
            let Some(end) = ends.next() else { break };
            if !std::mem::replace(reported, true) {
                (self.on_change)(Change { kind: ChangeKind::Modified, path: absolute(&path[..end]) })?;
            }
        }
        (self.on_change)(Change { kind, path: absolute(path) })
    }
}

fn absolute(path: &[u8]) -> Vec<u8> {
    [b"/", path].concat()
}

/// Returns whether a file has changed, using Docker's rule: compares type, mode, owner, device and capabilities, and
/// for non-directories also size and mtime.
fn differs(old: &MergedEntry, new: &Node, path: &str) -> Result<bool> {
    let (stat, fd): (Stat, OwnedFd) = match old {
        MergedEntry::Dir(dir) => {
            let stat = dir.stat(path)?;
            return Ok(stat_differs(&stat, &new.stat));
        }
        MergedEntry::Leaf(leaf) => (leaf.stat, leaf.open_path(path)?),
    };
    if stat_differs(&stat, &new.stat) || stat.st_size != new.stat.st_size {
        return Ok(true);
    }
    if (stat.st_mtime, stat.st_mtime_nsec) != (new.stat.st_mtime, new.stat.st_mtime_nsec) {
        return Ok(true);
    }
    if new.kind() != FileType::RegularFile {
        return Ok(false);
    }

    let read =
        |fd: &OwnedFd| read_xattrs(fd, xattr::belongs_to_file).map_err(|error| read_error(path.as_bytes(), error));
    Ok(read(&fd)? != read(&new.fd)?)
}

fn stat_differs(old: &Stat, new: &Stat) -> bool {
    (old.st_mode, old.st_uid, old.st_gid, old.st_rdev) != (new.st_mode, new.st_uid, new.st_gid, new.st_rdev)
}
