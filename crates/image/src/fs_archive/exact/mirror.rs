//! Makes a directory match the entries that a walk of another tree produces.

use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::iter::Peekable;
use std::path::Path;

use rustix::fs::{FileType, OFlags};
use rustix::io::Errno;

use super::chunks::{CHUNK, Content};
use super::inode::{create, describe, open_beneath, open_root, set_metadata};
use super::walk::walk;
use crate::archive::{Entry, Kind};
use crate::content::DiskBudget;
use crate::error::{Error, Result};
use crate::fs_archive::extract::write_error;
use crate::fs_archive::node::Node;
use crate::fs_archive::pack::check_depth;
use crate::snapshot::{c_string, remove_at};

/// Copies the tree at `from` into the empty directory `to`. Files share their blocks if the filesystem has reflinks
/// (ioctl_ficlone(2)). The copy is not flushed to disk. If `from` is empty, `to` may have files, which are deleted.
///
/// # Errors
/// Returns [`Error::DiskFull`] or [`Error::Io`], or fails if the tree exceeds a limit.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut mirror = Mirror::new(to)?;
    let mut buffer = vec![0; CHUNK];
    walk(
        from,
        |_| true,
        |entry, original| {
            let Some((node, size)) = mirror.put(&entry)? else { return Ok(()) };
            let source = Content::open(original, &entry.path, OFlags::RDONLY)?;
            let copy = Content::open(&node, &entry.path, OFlags::WRONLY)?;
            if rustix::fs::ioctl_ficlone(&copy.file, &source.file).is_err() {
                copy.set_len(size)?;
                source.for_each_chunk(0..size, &mut buffer, |offset, chunk| {
                    copy.write(offset, chunk, &mut mirror.budget)
                })?;
            }
            set_metadata(node, &entry).map(drop)
        },
    )?;
    mirror.finish().map(drop)
}

/// Creates, replaces and deletes files. The caller writes the content and metadata of regular files.
pub(super) struct Mirror {
    root: Node,
    /// The root again, opened so that the free space can be checked.
    disk: Content,
    /// The directories that contain the latest entry, outermost first.
    open: Vec<Directory>,
    /// The files with several names that an entry has already matched, by device and inode.
    matched: HashSet<(u64, u64)>,
    pub(super) budget: DiskBudget,
    pub(super) has_changed: bool,
}

struct Directory {
    node: Node,
    entry: Entry,
    /// The existing names that sort after `last`.
    unmatched: Peekable<std::vec::IntoIter<CString>>,
    last: CString,
}

impl Directory {
    /// Deletes the unmatched files that sort before `next`, or all of them. Returns whether there were any.
    fn delete_before(&mut self, next: Option<&CString>) -> Result<bool> {
        let mut has_deleted = false;
        while let Some(name) = self.unmatched.next_if(|name| next.is_none_or(|next| name <= next)) {
            if Some(&name) != next {
                remove_at(&self.node.fd, &name).map_err(|error| write_error(&self.entry, error))?;
                has_deleted = true;
            }
        }
        Ok(has_deleted)
    }
}

impl Mirror {
    pub(super) fn new(root: &Path) -> Result<Self> {
        let root = open_root(root)?;
        let disk = Content::open(&root, b"the copy", OFlags::RDONLY)?;
        Ok(Self {
            root,
            disk,
            open: Vec::new(),
            matched: HashSet::new(),
            budget: DiskBudget::default(),
            has_changed: false,
        })
    }

    /// Applies the next entry, which is untrusted. For a regular file, returns the file and the size that it must get.
    pub(super) fn put(&mut self, entry: &Entry) -> Result<Option<(Node, u64)>> {
        let node = match self.open.is_empty() && entry.path.is_empty() && entry.kind == Kind::Directory {
            true => open_beneath(&self.root, b"").map_err(|error| write_error(entry, error))?,
            false => self.child(entry)?,
        };
        match entry.kind {
            Kind::File(size) => return Ok(Some((node, size))),
            Kind::HardLink(_) => {}
            Kind::Directory => {
                check_depth(&entry.path, self.open.len())?;
                let unmatched = node.names(&entry.path)?.into_iter().peekable();
                self.open.push(Directory { node, entry: entry.clone(), unmatched, last: CString::default() });
            }
            _ => self.has_changed |= set_metadata(node, entry)?,
        }
        Ok(None)
    }

    /// Completes the open directories, and returns whether anything has changed.
    pub(super) fn finish(mut self) -> Result<bool> {
        self.close_until(None).map(|()| self.has_changed)
    }

    fn close_until(&mut self, parent: Option<&[u8]>) -> Result<()> {
        while let Some(mut directory) = self.open.pop_if(|it| Some(it.entry.path.as_slice()) != parent) {
            self.has_changed |= directory.delete_before(None)?;
            self.has_changed |= set_metadata(directory.node, &directory.entry)?;
        }
        Ok(())
    }

    /// Returns a file with the entry's path and kind, which is the existing file if possible.
    fn child(&mut self, entry: &Entry) -> Result<Node> {
        let mut parts = entry.path.rsplitn(2, |byte| *byte == b'/');
        let name = c_string(parts.next().unwrap_or_default())?;
        self.close_until(Some(parts.next().unwrap_or_default()))?;
        let parent = self.open.pop_if(|parent| parent.last < name && !matches!(name.to_bytes(), b"." | b".."));
        let mut parent =
            parent.ok_or_else(|| Error::entry(&entry.path, "it is out of order or leaves its directory"))?;
        self.has_changed |= parent.delete_before(Some(&name))?;

        let failed = |error: Errno| write_error(entry, error);
        let node = match self.reusable(&parent.node, &name, &entry.kind).map_err(failed)? {
            Some(node) => node,
            None => {
                self.has_changed = true;
                self.disk.reserve(4096, &mut self.budget)?;
                remove_at(&parent.node.fd, &name).map_err(failed)?;
                create(&self.root, &parent.node, &name, &entry.kind).map_err(failed)?
            }
        };

        self.open.push(Directory { last: name, ..parent });
        Ok(node)
    }

    fn reusable(&mut self, parent: &Node, name: &CStr, kind: &Kind) -> Result<Option<Node>, Errno> {
        let Some(old) = parent.child(name)? else { return Ok(None) };
        let is_reusable = match kind {
            Kind::HardLink(first) => open_beneath(&self.root, first)?.stat.st_ino == old.stat.st_ino,
            // Two names that used to be one file no longer are.
            _ if old.hard_link_id().is_some_and(|id| !self.matched.insert(id)) => false,
            Kind::File(_) => old.kind() == FileType::RegularFile,
            _ => describe(&old, b"")?.is_some_and(|old| old.kind == *kind),
        };
        Ok(is_reusable.then_some(old))
    }
}
