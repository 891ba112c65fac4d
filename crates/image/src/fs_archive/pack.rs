//! Writes a file tree to an archive.

use std::collections::HashMap;
use std::io::Write;

use rustix::fs::FileType;
use rustix::io::Errno;

use super::node::Node;
use super::{IdMap, PackStats, Root};
use crate::archive::{Kind, TarWriter};
use crate::error::{Error, Result};

/// Maximum directory depth. Each level holds a file descriptor while it is being read.
const DEPTH_LIMIT: usize = 512;
/// Maximum number of hard-linked files that are tracked. Beyond that, each link is stored as a full copy, which is
/// correct but larger.
const LINKS_LIMIT: usize = 200_000;

/// Writes the file or directory at `path` under `root` to an archive, as an entry called `name`.
///
/// The entries of a directory are prefixed with `name`. The name `.` stands for the directory's contents, and an empty
/// name omits the entry for the directory itself. The last component of `path` is not followed if it is a symlink,
/// unless `path` ends with a slash or a dot.
///
/// # Errors
/// Returns [`Error::NoSuchPath`], [`Error::Io`] or [`Error::LimitExceeded`].
pub fn pack(root: &Root, path: &[u8], name: &[u8], ids: &IdMap, out: impl Write) -> Result<PackStats> {
    let node = Node::new(root.node(path)?).map_err(|error| read_error(path, error))?;
    let mut packer = Packer::new(ids, out);
    packer.tree(&node, &mut name.to_vec(), 0)?;
    packer.finish()
}

/// Writes individual files, symlinks and directories to an archive, without recursing. Each item of `entries` is a path
/// under `root` and its name in the archive. Missing paths and other file types are skipped.
pub fn pack_each<'p>(
    root: &Root,
    entries: impl IntoIterator<Item = (&'p [u8], &'p [u8])>,
    ids: &IdMap,
    out: impl Write,
) -> Result<PackStats> {
    let mut packer = Packer::new(ids, out);
    for (path, name) in entries {
        let node = match root.node(path) {
            Err(Error::NoSuchPath { .. }) => continue,
            Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotADirectory => continue,
            node => Node::new(node?).map_err(|error| read_error(path, error))?,
        };
        if matches!(node.kind(), FileType::RegularFile | FileType::Symlink | FileType::Directory) {
            packer.put(&node, name)?;
        }
    }
    packer.finish()
}

/// Writes files to a tar archive one at a time.
pub(super) struct Packer<'a, W> {
    pub(super) tar: TarWriter<W>,
    ids: &'a IdMap,
    /// Hard-linked files written so far: maps device and inode to the first path.
    links: HashMap<(u64, u64), Vec<u8>>,
    pub(super) stats: PackStats,
    /// Upper limit for mtimes, in seconds since the Unix epoch.
    pub(super) max_mtime: Option<i64>,
}

impl<'a, W: Write> Packer<'a, W> {
    pub(super) fn new(ids: &'a IdMap, out: W) -> Packer<'a, W> {
        Packer { tar: TarWriter::new(out), ids, links: HashMap::new(), stats: PackStats::default(), max_mtime: None }
    }

    pub(super) fn finish(self) -> Result<PackStats> {
        self.tar.finish()?;
        Ok(self.stats)
    }

    fn tree(&mut self, node: &Node, path: &mut Vec<u8>, depth: usize) -> Result<()> {
        if !path.is_empty() {
            self.put(node, path)?;
        }
        if node.kind() != FileType::Directory {
            return Ok(());
        }

        check_depth(path, depth)?;
        for name in node.names(path)? {
            let length = path.len();
            if !path.is_empty() {
                path.push(b'/');
            }
            path.extend_from_slice(name.to_bytes());
            // Skip entries that were removed after the directory was listed.
            if let Some(child) = node.child(&name).map_err(|error| read_error(path, error))? {
                self.tree(&child, path, depth + 1)?;
            }
            path.truncate(length);
        }
        Ok(())
    }

    /// Writes the entry for one file or directory, without recursing.
    pub(super) fn put(&mut self, node: &Node, path: &[u8]) -> Result<()> {
        let failed = |error| read_error(path, error);
        let Some(mut entry) = node.entry(path, self.ids).map_err(failed)? else {
            self.stats.sockets += 1;
            return Ok(());
        };
        self.stats.entries += 1;
        if let Some(max_mtime) = self.max_mtime {
            entry.mtime.0 = entry.mtime.0.min(max_mtime);
        }

        if let Some(identity) = node.hard_link_id() {
            if let Some(first) = self.links.get(&identity) {
                entry.kind = Kind::HardLink(first.clone());
                entry.xattrs.clear();
                return self.tar.entry(&entry);
            }
            if self.links.len() < LINKS_LIMIT {
                self.links.insert(identity, path.to_vec());
            }
        }

        let Kind::File(size) = entry.kind else { return self.tar.entry(&entry) };
        let mut content = node.content().map_err(failed)?;
        self.tar.entry(&entry)?;
        self.stats.bytes += size;
        self.tar.content(path, &mut content, size)
    }
}

pub(super) fn check_depth(path: &[u8], depth: usize) -> Result<()> {
    if depth < DEPTH_LIMIT {
        return Ok(());
    }
    let start = String::from_utf8_lossy(&path[..path.len().min(64)]).into_owned();
    Err(Error::Rootfs { path: start, reason: format!("the tree is deeper than {DEPTH_LIMIT} directories") })
}

pub(super) fn read_error(path: &[u8], error: Errno) -> Error {
    Error::io("read", String::from_utf8_lossy(path), error)
}
