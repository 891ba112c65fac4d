//! Safe access to one file in a tree: the file is opened with `O_PATH` without following symlinks, then inspected, and
//! only then read.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::IdMap;
use super::root::link_target;
use crate::archive::{Entry, Kind};
use crate::error::{Error, Result};
use crate::xattr;

/// Maximum number of entries in one directory. The limit bounds the memory needed to sort their names.
const NAMES_LIMIT: usize = 1_000_000;

/// A file of any type, held by an `O_PATH` descriptor, which cannot block or activate a device.
pub(super) struct Node {
    pub(super) fd: OwnedFd,
    pub(super) stat: Stat,
}

impl Node {
    pub(super) fn new(fd: OwnedFd) -> Result<Node, Errno> {
        let stat = rustix::fs::fstat(&fd)?;
        Ok(Node { fd, stat })
    }

    /// Opens the child `name` of this directory. Returns `None` if it no longer exists.
    pub(super) fn child(&self, name: &CStr) -> Result<Option<Node>, Errno> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::openat(&self.fd, name, flags, Mode::empty()) {
            Ok(fd) => Node::new(fd).map(Some),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }

    /// Returns the device and inode of a file with several hard links, or `None` for other files.
    pub(super) fn hard_link_id(&self) -> Option<(u64, u64)> {
        let shared = self.kind() != FileType::Directory && self.stat.st_nlink > 1;
        shared.then_some((self.stat.st_dev, self.stat.st_ino))
    }

    /// Returns the sorted names of this directory's entries.
    pub(super) fn names(&self, path: &[u8]) -> Result<Vec<CString>> {
        let failed = |error: Errno| Error::io("read", String::from_utf8_lossy(path), error);
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(&self.fd, c".", flags, Mode::empty()).map_err(failed)?;
        let mut names = Vec::new();
        for entry in Dir::new(fd).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name().to_owned();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            if names.len() >= NAMES_LIMIT {
                let what = "entries in one directory";
                return Err(Error::LimitExceeded { what, limit: NAMES_LIMIT as u64 });
            }
            names.push(name);
        }

        names.sort_unstable();
        Ok(names)
    }

    /// Opens this regular file for reading. Opens the original inode even if another file has since taken its name.
    pub(super) fn content(&self) -> Result<File, Errno> {
        self.reopen(OFlags::RDONLY)
    }

    /// Opens this regular file or directory with the given access mode.
    pub(super) fn reopen(&self, access: OFlags) -> Result<File, Errno> {
        let flags = access | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        rustix::fs::open(self.proc_path(), flags, Mode::empty()).map(File::from)
    }

    /// Returns a path that refers to exactly this file, for system calls that reject an `O_PATH` descriptor.
    pub(super) fn proc_path(&self) -> String {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd())
    }

    /// Builds an archive entry named `path` for this file. Returns `None` for sockets, which tar cannot represent.
    pub(super) fn entry(&self, path: &[u8], ids: &IdMap) -> Result<Option<Entry>, Errno> {
        self.entry_with(path, ids, xattr::belongs_to_file)
    }

    /// Like [`entry`](Self::entry), with the xattrs whose names `is_wanted` accepts.
    pub(super) fn entry_with(
        &self,
        path: &[u8],
        ids: &IdMap,
        is_wanted: fn(&[u8]) -> bool,
    ) -> Result<Option<Entry>, Errno> {
        let stat = &self.stat;
        let device = (rustix::fs::major(stat.st_rdev), rustix::fs::minor(stat.st_rdev));
        let kind = match self.kind() {
            FileType::Directory => Kind::Directory,
            FileType::RegularFile => Kind::File(u64::try_from(stat.st_size).unwrap_or(0)),
            FileType::Symlink => Kind::Symlink(link_target(&self.fd)?.unwrap_or_default()),
            FileType::Fifo => Kind::Fifo,
            FileType::CharacterDevice => Kind::CharDevice(device.0, device.1),
            FileType::BlockDevice => Kind::BlockDevice(device.0, device.1),
            FileType::Socket | FileType::Unknown => return Ok(None),
        };

        let mut path = path.to_vec();
        if kind == Kind::Directory {
            path.push(b'/');
        }

        let (uid, gid) = ids.to_container((stat.st_uid, stat.st_gid));
        // Skip the xattrs of a symlink, which are only relevant to the host.
        let xattrs = if matches!(kind, Kind::Symlink(_)) { Vec::new() } else { xattr::read(&self.fd, is_wanted)? };
        Ok(Some(Entry { path, kind, mode: stat.st_mode & 0o7777, uid, gid, mtime: (stat.st_mtime, 0), xattrs }))
    }
}
