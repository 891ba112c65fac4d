//! Safe access to one file in a tree: the file is opened with `O_PATH` without following symlinks, then inspected, and
//! only then read.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

use super::IdMap;
use super::pack::{self, Source};
use crate::archive::{Entry, PATH_LIMIT};
use crate::error::Result;
use crate::lookup::resolve_at;
use crate::xattr::{self, Attribute};

/// A file of any type, held by an `O_PATH` descriptor, which cannot block or activate a device.
pub struct Node {
    pub fd: OwnedFd,
    pub stat: Stat,
}

impl Node {
    pub fn new(fd: OwnedFd) -> Result<Node, Errno> {
        let stat = rustix::fs::fstat(&fd)?;
        Ok(Node { fd, stat })
    }

    /// Opens the child `name` of this directory. Returns `None` if it no longer exists.
    pub fn child(&self, name: &CStr) -> Result<Option<Node>, Errno> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::openat(&self.fd, name, flags, Mode::empty()) {
            Ok(fd) => Node::new(fd).map(Some),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens `path`, which may have any length, under this directory without following any symlink.
    pub fn beneath(&self, mut path: &[u8]) -> Result<Node, Errno> {
        let rules = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let mut parent: Option<OwnedFd> = None;
        while let Some(head) = path.get(..PATH_LIMIT) {
            let slash = head.iter().rposition(|byte| *byte == b'/').ok_or(Errno::NAMETOOLONG)?;
            parent = Some(resolve_at(parent.as_ref().unwrap_or(&self.fd), &head[..slash], OFlags::PATH, rules)?);
            path = &path[slash + 1..];
        }
        Node::new(resolve_at(parent.as_ref().unwrap_or(&self.fd), path, OFlags::PATH | OFlags::NOFOLLOW, rules)?)
    }

    pub fn try_clone(&self) -> Result<Node, Errno> {
        Ok(Node { fd: rustix::io::fcntl_dupfd_cloexec(&self.fd, 0)?, stat: self.stat })
    }

    /// Returns the device and inode.
    pub fn id(&self) -> (u64, u64) {
        (self.stat.st_dev, self.stat.st_ino)
    }

    /// Returns `st_nlink`, which has 64 bits on x86-64 and 32 bits on aarch64.
    pub fn link_count(&self) -> u64 {
        self.stat.st_nlink as _
    }

    pub fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }

    /// Returns the device and inode of a file with several hard links, or `None` for other files.
    pub fn hard_link_id(&self) -> Option<(u64, u64)> {
        pack::hard_link_id(&self.stat)
    }

    /// Returns the sorted names of this directory's entries.
    pub fn names(&self, path: &[u8]) -> Result<Vec<CString>> {
        pack::names(&self.fd, path)
    }

    /// Opens this regular file for reading. Opens the original inode even if another file has since taken its name.
    pub fn content(&self) -> Result<File, Errno> {
        self.reopen(OFlags::RDONLY)
    }

    /// Opens this regular file or directory with the given access mode.
    pub fn reopen(&self, access: OFlags) -> Result<File, Errno> {
        let flags = access | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        rustix::fs::open(self.proc_path(), flags, Mode::empty()).map(File::from)
    }

    /// Returns a path that refers to exactly this file, for system calls that reject an `O_PATH` descriptor.
    pub fn proc_path(&self) -> String {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd())
    }

    /// Builds an archive entry named `path` for this file. Returns `None` for sockets, which tar cannot represent.
    pub fn entry(&self, path: &[u8], ids: &IdMap) -> Result<Option<Entry>, Errno> {
        pack::describe(self, path, ids, xattr::belongs_to_file)
    }
}

impl Source for Node {
    fn stat(&self) -> &Stat {
        &self.stat
    }

    fn fd(&self) -> Result<&OwnedFd, Errno> {
        Ok(&self.fd)
    }

    fn open_child(&self, name: &CStr) -> Result<Option<Node>, Errno> {
        self.child(name)
    }

    fn open_content(&self) -> Result<File, Errno> {
        self.content()
    }

    fn link_target(&self) -> Result<Vec<u8>, Errno> {
        Ok(link_target(&self.fd)?.unwrap_or_default())
    }

    fn xattrs(&self, is_wanted: fn(&[u8]) -> bool) -> Result<Vec<Attribute>, Errno> {
        read_xattrs(&self.fd, is_wanted)
    }
}

/// Returns the target of a symlink opened with `O_PATH`, or `None` if the file is not a symlink.
pub fn link_target(node: &OwnedFd) -> Result<Option<Vec<u8>>, Errno> {
    let stat: Stat = rustix::fs::fstat(node)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
        return Ok(None);
    }
    rustix::fs::readlinkat(node, c"", Vec::new()).map(|target| Some(target.into_bytes()))
}

/// Reads the wanted xattrs of a file opened with `O_PATH`, sorted by name.
pub fn read_xattrs(node: &OwnedFd, is_wanted: fn(&[u8]) -> bool) -> Result<Vec<Attribute>, Errno> {
    // xattr calls do not work on an `O_PATH` descriptor, but its link in `/proc` refers to exactly the same file.
    let path = format!("/proc/self/fd/{}", node.as_raw_fd());
    xattr::read_with(
        |buffer| match rustix::fs::listxattr(path.as_str(), buffer) {
            Err(Errno::IO) if xattr::is_on_fuse(node) => Ok(0),
            listed => listed,
        },
        |name, buffer| rustix::fs::getxattr(path.as_str(), name, buffer),
        is_wanted,
    )
}
