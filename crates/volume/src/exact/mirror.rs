//! Makes a directory match the entries that a walk of another tree produces.

use std::collections::HashMap;
use std::ffi::{CStr, CString};
use std::io::Read;
use std::os::fd::AsFd;
use std::path::Path;

use image_io::archive::{Entry, Kind};
use image_io::content::{DiskBudget, Writeback};
use image_io::entry_path::c_string;
use image_io::tree::cursor::{Cursor, PATH_MAX};
use image_io::tree::extract::write_error;
use image_io::tree::node::Node;
use image_io::tree::remove::{force_remove_at, unlock};
use image_io::{Error, Result};
use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::Errno;

use super::chunks::{CHUNK, Content};
use super::inode::{can_grow_to, create, describe, mtime, omit_unsupported, open_root, set_metadata, set_mtime};
use super::links::LINKS_MAX;
use super::omissions::Omissions;
use super::walk::walk;

/// Copies the tree at `from` into the empty directory `to`. Files share their blocks if the filesystem has reflinks
/// (ioctl_ficlone(2)). The copy is not flushed to disk. If `from` is empty, `to` may have files, which are deleted.
///
/// # Errors
/// Returns [`Error::DiskFull`] or [`Error::Io`].
pub fn copy(from: &Path, to: &Path) -> Result<Omissions> {
    let mut mirror = Mirror::new(to)?;
    let mut buffer = vec![0; CHUNK];
    let mut omissions = walk(
        from,
        |_| true,
        |entry, original| {
            let Some((node, size)) = mirror.put(&entry)? else { return Ok(()) };
            copy_content(original, &node, &entry.path, size, &mut buffer, &mut mirror.budget)?;
            set_metadata(node, &entry, &mut mirror.omissions).map(drop)
        },
    )?;

    omissions.merge(&mirror.omissions);
    mirror.finish().map(|_| omissions)
}

/// Fills the empty regular file `new` with the `size` bytes of `original`. `path` names it in errors.
pub(super) fn copy_content(
    original: &Node,
    new: &Node,
    path: &[u8],
    size: u64,
    buffer: &mut [u8],
    budget: &mut DiskBudget,
) -> Result<()> {
    let source = Content::open(original, path, OFlags::RDONLY)?;
    let copy = Content::open(new, path, OFlags::WRONLY)?;
    if rustix::fs::ioctl_ficlone(&copy.file, &source.file).is_err() {
        copy.set_len(size)?;
        source.for_each_chunk(0..size, buffer, |offset, chunk| copy.write(offset, chunk, budget))?;
    }
    Ok(())
}

/// Creates, replaces and deletes files. It takes untrusted entries in the order of a [`Walk`](super::Walk).
pub struct Mirror {
    root: Node,
    /// The root again, opened so that the free space can be checked.
    disk: Content,
    /// The directories that contain the latest entry.
    cursor: Cursor,
    /// The mtimes that those directories get when they are complete, outermost first.
    mtimes: Vec<(i64, u32)>,
    /// The number of remaining names of each file that an entry has already matched, by device and inode.
    matched: HashMap<(u64, u64), u64>,
    /// Shortens the caller's final syncfs(2), which also reports the errors of these syncs.
    writeback: Writeback,
    pub(super) omissions: Omissions,
    pub(super) budget: DiskBudget,
    pub(super) has_changed: bool,
}

impl Mirror {
    /// Creates a mirror that writes to the existing directory `root`.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn new(root: &Path) -> Result<Self> {
        let root = open_root(root)?;
        let disk = Content::open(&root, b"the copy", OFlags::RDONLY)?;
        // Not every filesystem has flags. If one stays set, the first write fails.
        let _ = unlock(root.fd.as_fd(), c".");

        Ok(Self {
            root,
            disk,
            cursor: Cursor::default(),
            mtimes: Vec::new(),
            matched: HashMap::new(),
            writeback: Writeback::default(),
            omissions: Omissions::default(),
            budget: DiskBudget::default(),
            has_changed: false,
        })
    }

    /// Applies the next entry. A regular file gets its bytes from `content`, and runs of zeros become holes.
    ///
    /// # Errors
    /// Returns [`Error::InvalidEntry`], [`Error::DiskFull`], or [`Error::Io`], also if `content` is too short.
    pub fn write(&mut self, entry: &Entry, mut content: impl Read) -> Result<()> {
        let size = if let Kind::File(size) = entry.kind { size } else { 0 };
        self.write_with(entry, |write| {
            let mut buffer = vec![0; size.min(CHUNK as u64) as usize];
            for offset in (0..size).step_by(CHUNK) {
                let chunk = &mut buffer[..(size - offset).min(CHUNK as u64) as usize];
                content.read_exact(chunk).map_err(|error| write_error(entry, error))?;
                write(offset, chunk)?;
            }
            Ok(())
        })
    }

    /// Applies the next entry. For a regular file that is not omitted, `fill` gets a function that writes bytes at an
    /// offset. The writes must not overlap, and the rest of the file is holes.
    ///
    /// # Errors
    /// Fails like [`write`](Self::write), or with the error of `fill`.
    pub fn write_with(
        &mut self,
        entry: &Entry,
        fill: impl FnOnce(&mut dyn FnMut(u64, &[u8]) -> Result<()>) -> Result<()>,
    ) -> Result<()> {
        let Some((node, size)) = self.put(entry)?.filter(|(_, size)| entry.kind == Kind::File(*size)) else {
            return Ok(());
        };
        let content = Content::open(&node, &entry.path, OFlags::WRONLY)?;
        if node.stat.st_size > 0 {
            content.set_len(0)?;
        }
        self.has_changed = true;

        fill(&mut |offset: u64, bytes: &[u8]| {
            if offset.saturating_add(bytes.len() as u64) > size {
                return Err(Error::entry(&entry.path, "its content exceeds its size"));
            }
            content.write_sparse(offset, bytes, &mut self.budget)?;
            self.writeback.record_write(&content.file, bytes.len());
            Ok(())
        })?;

        // Only a file that ends in a hole is too short.
        if !content.file.metadata().is_ok_and(|written| written.len() == size) {
            content.set_len(size)?;
        }
        set_metadata(node, entry, &mut self.omissions).map(drop)
    }

    /// Applies the next entry. For a regular file, returns the file and the size that it must get, and the caller
    /// writes its content and metadata. An omitted file has no name and the size 0.
    pub(super) fn put(&mut self, entry: &Entry) -> Result<Option<(Node, u64)>> {
        if entry.path.len() > PATH_MAX || entry.uid == u32::MAX || entry.gid == u32::MAX {
            return Err(Error::entry(&entry.path, "its path is too long or its owner is invalid"));
        }

        let failed = |error: Errno| write_error(entry, error);
        let node = if self.mtimes.is_empty() && entry.path.is_empty() && entry.kind == Kind::Directory {
            Some(self.root.try_clone().map_err(failed)?)
        } else {
            self.child(entry)?
        };

        match (&entry.kind, node) {
            (Kind::File(size), Some(node)) => return Ok(Some((node, *size))),
            (Kind::File(_), None) => return Ok(Some((self.unnamed_file().map_err(failed)?, 0))),
            (Kind::HardLink(_), _) | (_, None) => {}
            (kind, Some(node)) => {
                if *kind == Kind::Directory {
                    self.cursor.enter(node.try_clone().map_err(failed)?);
                    self.mtimes.push(entry.mtime);
                }
                self.has_changed |= set_metadata(node, entry, &mut self.omissions)?;
            }
        }
        Ok(None)
    }

    /// Returns what the filesystem could not store. [`finish`](Self::finish) adds nothing to it.
    pub fn omissions(&self) -> &Omissions {
        &self.omissions
    }

    /// Completes the open directories, and returns whether anything has changed. The files are not flushed to disk.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn finish(mut self) -> Result<bool> {
        while !self.mtimes.is_empty() {
            self.close().map_err(|error| self.directory_error(error))?;
        }
        Ok(self.has_changed)
    }

    fn directory_error(&self, error: Errno) -> Error {
        Error::io("write", format!("./{}", String::from_utf8_lossy(self.cursor.path())), error)
    }

    fn unnamed_file(&self) -> Result<Node, Errno> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        Node::new(rustix::fs::openat(&self.root.fd, c".", flags, Mode::RUSR | Mode::WUSR)?)
    }

    /// Completes the current directory and leaves it.
    fn close(&mut self) -> Result<(), Errno> {
        self.delete_before(None)?;
        let directory = self.cursor.directory()?.beneath(b"")?;
        if let Some(wanted) = self.mtimes.pop().filter(|wanted| *wanted != mtime(&directory)) {
            set_mtime(&directory, wanted)?;
        }
        self.cursor.leave()
    }

    /// Deletes the unmatched files of the current directory that sort before `next`, or all of them.
    fn delete_before(&mut self, next: Option<&CStr>) -> Result<(), Errno> {
        while let Some(name) = self.cursor.next_name(next)? {
            self.has_changed = true;
            force_remove_at(&self.cursor.directory()?.fd, &name)?;
        }
        Ok(())
    }

    /// Moves the cursor to `path`, and returns the last component.
    fn advance_to(&mut self, path: &[u8]) -> Result<CString> {
        let mut parts = path.rsplitn(2, |byte| *byte == b'/');
        let name = c_string(parts.next().unwrap_or_default())?;
        let parent = parts.next().unwrap_or_default();
        while self.cursor.path().len() > parent.len() {
            self.close().map_err(|error| self.directory_error(error))?;
        }

        let is_next = self.cursor.path() == parent && self.cursor.position().is_some_and(|last| last < name.as_c_str());
        if !is_next || matches!(name.to_bytes(), b"." | b"..") {
            return Err(Error::entry(path, "it is out of order or leaves its directory"));
        }
        self.delete_before(Some(name.as_c_str())).map_err(|error| self.directory_error(error))?;
        Ok(name)
    }

    /// Returns a file with the entry's path and kind, which is the existing file if possible, or `None` to omit it.
    fn child(&mut self, entry: &Entry) -> Result<Option<Node>> {
        let failed = |error: Errno| write_error(entry, error);
        let name = self.advance_to(&entry.path)?;
        let old = self.cursor.directory().and_then(|parent| parent.child(&name)).map_err(failed)?;
        if let Some(node) = &old
            && self.can_reuse(node, &entry.kind).map_err(failed)?
        {
            return Ok(old);
        }

        self.has_changed = true;
        self.disk.reserve(4096, &mut self.budget)?;
        let parent = self.cursor.directory().map_err(failed)?;
        if old.is_some() {
            force_remove_at(&parent.fd, &name).map_err(failed)?;
        }
        omit_unsupported(create(&self.root, parent, &name, &entry.kind), entry, &mut self.omissions).map_err(failed)
    }

    fn can_reuse(&mut self, old: &Node, kind: &Kind) -> Result<bool, Errno> {
        Ok(match kind {
            Kind::HardLink(first) => {
                self.count_later_name(old);
                self.root.beneath(first).is_ok_and(|first| first.id() == old.id())
            }
            // Two names that used to be one file no longer are.
            _ if !self.claim(old) => false,
            Kind::File(size) => old.kind() == FileType::RegularFile && can_grow_to(old, *size)?,
            _ => describe(old, b"")?.is_some_and(|old| old.kind == *kind),
        })
    }

    /// Reserves an existing file for one entry. Returns false if another has it, or if too many are reserved.
    fn claim(&mut self, old: &Node) -> bool {
        let Some(id) = old.hard_link_id() else { return true };
        if self.count_later_name(old) || self.matched.len() > LINKS_MAX {
            return false;
        }
        self.matched.insert(id, old.link_count() - 1);
        true
    }

    /// Returns whether a file is reserved, and forgets it at its last name.
    fn count_later_name(&mut self, old: &Node) -> bool {
        let Some(remaining) = self.matched.remove(&old.id()) else { return false };
        if remaining > 1 {
            self.matched.insert(old.id(), remaining - 1);
        }
        true
    }
}
