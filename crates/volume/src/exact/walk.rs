//! Visits the files of a tree, depth first and sorted by name.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use image_io::archive::{Entry, Kind};
use image_io::tree::cursor::{Cursor, PATH_MAX, for_each_regular_file};
use image_io::tree::node::Node;
use image_io::tree::pack::read_error;
use image_io::{Error, Result};
use model::dockerignore::IgnoreRules;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::{Errno, retry_on_intr};
use rustix::time::{ClockId, clock_gettime};
use sys::extents::write_back;

use super::inode::{describe, describe_reporting, open_root};
use super::links::Links;
use super::omissions::Omissions;

/// The magic numbers of ext4, XFS, Btrfs and F2FS (statfs(2)). They update a file's ctime when a clean page of a shared
/// mapping is written. On other filesystems, such as tmpfs, a file can change without any trace in its metadata.
pub(super) const TRACKS_MAPPED_WRITES: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];
/// How many seconds before a pass a file must have last changed to get a stamp. A second write within the resolution
/// of the filesystem's clock would not change the ctime.
pub(super) const MIN_AGE: i64 = 2;

/// Whether processes may write to a tree while it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    Running,
    Stopped,
}

/// The total wait for leases (fcntl(2)) after which leased files are left out. By default, the kernel revokes a lease
/// after 45 seconds, but a process can keep taking new ones.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(60);

/// Calls `visit` for each entry of a [`Walk`]. `is_included` selects the root's children by name.
pub(super) fn walk(
    root: &Path,
    is_included: fn(&[u8]) -> bool,
    visit: impl FnMut(Entry, &Node) -> Result<()>,
) -> Result<Omissions> {
    Walk { is_included, ..Walk::new(root)? }.visit_all(visit)
}

/// A name that a [`Walk`] has reached, and whose file it has yet to open.
pub struct Unopened<'a> {
    /// The path of the directory, which is empty for the root.
    pub directory: &'a [u8],
    pub name: &'a CStr,
    parent: &'a Node,
}

impl Unopened<'_> {
    /// Returns the metadata, if it is that of a regular file without other names.
    pub fn stat(&self) -> Option<Stat> {
        let stat = rustix::fs::statat(&self.parent.fd, self.name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
        (FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile && stat.st_nlink == 1).then_some(stat)
    }
}

/// A file that a [`Walk`] has found. It holds one descriptor.
pub struct Inode {
    pub(super) node: Node,
    /// Whether the ctime was [`MIN_AGE`] old before anything was read.
    is_old: bool,
    is_complete: bool,
}

impl Inode {
    /// Returns the metadata from the time of the visit.
    pub fn stat(&self) -> &Stat {
        &self.node.stat
    }

    /// Returns whether the walk's entry has all of the file's metadata.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns a descriptor that reads a regular file. All of them share one offset.
    ///
    /// # Errors
    /// Returns the error of dup(2), or `EINVAL` for another type of file.
    pub fn open(&self) -> io::Result<File> {
        if self.node.kind() != FileType::RegularFile {
            return Err(Errno::INVAL.into());
        }
        Ok(self.node.fd.try_clone()?.into())
    }

    /// Returns whether the file's age and file system allow it to [`settle`](Self::settle).
    pub fn can_settle(&self) -> bool {
        let is_tracked = |disk: rustix::fs::StatFs| TRACKS_MAPPED_WRITES.contains(&(disk.f_type as u32));
        self.is_old && rustix::fs::fstatfs(&self.node.fd).is_ok_and(is_tracked)
    }

    /// Makes sure that any further write changes the ctime in [`Self::stat`], and returns whether that has worked.
    /// `file` comes from [`Self::open`]. It may wait for the disk.
    pub fn settle(&self, file: &File) -> bool {
        // Only a write to a clean mapped page changes the ctime.
        self.can_settle() && write_back(file).is_ok()
    }

    /// Returns an entry with the file's own kind and xattrs, even if the walk has called it a hard link.
    ///
    /// # Errors
    /// Fails if the metadata cannot be read.
    pub fn describe(&self, path: &[u8]) -> Result<Entry> {
        describe(&self.node, path).and_then(|entry| entry.ok_or(Errno::INVAL)).map_err(|error| read_error(path, error))
    }
}

/// An iterator over a directory, which has an empty path, and everything below it except sockets. The second and later
/// names of a file are hard links. Check [`omissions`](Self::omissions) at the end.
pub struct Walk {
    root: Node,
    has_started: bool,
    cursor: Cursor,
    is_included: fn(&[u8]) -> bool,
    exclusions: IgnoreRules,
    links: Links,
    pub(super) lease_wait: Duration,
    omissions: Omissions,
}

impl Walk {
    /// Starts a walk.
    ///
    /// # Errors
    /// Fails if `root` is not a directory.
    pub fn new(root: &Path) -> Result<Self> {
        Ok(Self {
            root: open_root(root)?,
            has_started: false,
            cursor: Cursor::default(),
            is_included: |_| true,
            exclusions: IgnoreRules::default(),
            links: Links::default(),
            lease_wait: Duration::ZERO,
            omissions: Omissions::default(),
        })
    }

    /// Skips the paths that `exclusions` match. They are not omissions.
    pub fn excluding(self, exclusions: IgnoreRules) -> Self {
        Self { exclusions, ..self }
    }

    /// Calls `visit` for each entry, and returns what has been left out.
    pub(super) fn visit_all(mut self, mut visit: impl FnMut(Entry, &Node) -> Result<()>) -> Result<Omissions> {
        for found in &mut self {
            let (entry, inode) = found?;
            visit(entry, &inode.node)?;
        }
        Ok(self.omissions)
    }

    /// Returns the next name that is not excluded with all below it, and leaves the directories that have no more.
    fn next_name(&mut self) -> Result<Option<CString>, Errno> {
        while self.cursor.position().is_some() {
            let Some(name) = self.cursor.next_name(None)? else {
                self.cursor.leave()?;
                continue;
            };

            let is_included = !self.cursor.path().is_empty() || (self.is_included)(name.to_bytes());
            if is_included && (self.exclusions.is_empty() || !self.exclusions.prunes(&self.path_of(&name))) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    fn path_of(&self, name: &CStr) -> Vec<u8> {
        match self.cursor.path() {
            [] => name.to_bytes().to_vec(),
            parent => [parent, name.to_bytes()].join(&b'/'),
        }
    }

    /// Returns what has been left out so far.
    pub fn omissions(&self) -> &Omissions {
        &self.omissions
    }

    /// Returns the next entry, like [`Iterator::next`], but passes the names for which `is_done` returns true. It must
    /// do so only if they have a [`stat`](Unopened::stat). That costs one system call, instead of six.
    ///
    /// # Errors
    /// Fails if the tree cannot be read, or with the error of `is_done`.
    pub fn next_unless<E: From<Error>>(
        &mut self,
        mut is_done: impl FnMut(&Unopened<'_>) -> Result<bool, E>,
    ) -> Result<Option<(Entry, Inode)>, E> {
        if !std::mem::replace(&mut self.has_started, true) {
            let root = self.root.try_clone().and_then(|root| self.visit(root, b""));
            return Ok(root.map_err(|error| read_error(b".", error))?);
        }

        while let Some(name) = self.next_name().map_err(|error| read_error(self.cursor.path(), error))? {
            let Ok(parent) = self.cursor.directory() else { continue };
            let is_excluded = !self.exclusions.is_empty() && self.exclusions.ignores(&self.path_of(&name));
            if !is_excluded && is_done(&Unopened { directory: self.cursor.path(), name: &name, parent })? {
                continue;
            }

            // An excluded directory has come this far because a rule includes a path below it.
            let node = parent.child(&name).map_err(|error| read_error(self.cursor.path(), error))?;
            let Some(node) = node.filter(|node| !is_excluded || node.kind() == FileType::Directory) else { continue };

            let path = self.path_of(&name);
            match self.visit(node, &path) {
                Ok(None) => {}
                Err(Errno::NAMETOOLONG) => self.omissions.add(&path, "the files with paths of more than 128 KiB"),
                Err(Errno::AGAIN) => self.omissions.add(&path, "a file on which a process keeps a lease"),
                Err(Errno::NOKEY) => self.omissions.add(&path, "an encrypted file whose key is not loaded"),
                found => return Ok(found.map_err(|error| read_error(&path, error))?),
            }
        }
        Ok(None)
    }

    fn visit(&mut self, mut node: Node, path: &[u8]) -> Result<Option<(Entry, Inode)>, Errno> {
        if path.len() > PATH_MAX {
            return Err(Errno::NAMETOOLONG);
        }
        if node.kind() == FileType::RegularFile {
            node = self.open(&node)?;
        }

        let is_old = node.stat.st_ctime <= clock_gettime(ClockId::RealtimeCoarse).tv_sec - MIN_AGE;
        let omitted = self.omissions.count;
        let Some(mut entry) = describe_reporting(&node, path, &mut self.omissions)? else { return Ok(None) };
        let is_complete = self.omissions.count == omitted;

        if let Some(first) = self.links.earlier_name(&node, path, &mut self.omissions) {
            entry.kind = Kind::HardLink(first);
            entry.xattrs.clear();
        }

        if entry.kind == Kind::Directory {
            self.cursor.enter(node.try_clone()?);
        }
        Ok(Some((entry, Inode { node, is_old, is_complete })))
    }

    /// Opens a regular file for reading. While it is open, no process can take a lease that keeps readers out.
    fn open(&mut self, node: &Node) -> Result<Node, Errno> {
        match node.content() {
            Err(Errno::AGAIN) if self.lease_wait < LEASE_WAIT_MAX => {}
            opened => return opened.map(|file| Node { fd: file.into(), stat: node.stat }),
        }

        // An attempt to open a file starts the timeout of its lease, so that all of them expire together.
        if self.lease_wait.is_zero() {
            for_each_regular_file(self.root.try_clone()?, |file| drop(file.content()));
        }

        let start = Instant::now();
        let opened =
            retry_on_intr(|| rustix::fs::open(node.proc_path(), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()));
        self.lease_wait += start.elapsed();
        Node::new(opened?)
    }
}

impl Iterator for Walk {
    type Item = Result<(Entry, Inode)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_unless(|_| Ok(false)).transpose()
    }
}
