//! Writes a file tree to an archive.

use std::collections::HashMap;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::Write;
use std::os::fd::OwnedFd;

use rustix::fs::{Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::IdMap;
use crate::archive::{Entry, Kind, TarWriter};
use crate::error::{Error, Result};
use crate::ids::make_capability_portable;
use crate::xattr::{Attribute, belongs_to_file};

/// Maximum directory depth. Each level holds a file descriptor while it is being read.
const DEPTH_LIMIT: usize = 512;
/// Maximum number of hard-linked files that are tracked. Beyond that, each link is stored as a full copy, which is
/// correct but larger.
const LINKS_LIMIT: usize = 200_000;
/// Maximum number of entries in one directory. The limit bounds the memory needed to sort their names.
const NAMES_LIMIT: usize = 1_000_000;

/// Statistics about a written archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PackStats {
    /// Number of entries, including whiteouts.
    pub entries: u64,
    /// Total size of file contents, in bytes.
    pub bytes: u64,
    /// Number of sockets that were skipped, because tar cannot represent them.
    pub sockets: u64,
}

/// An open file of any type. No method follows a symlink.
pub trait Source: Sized {
    /// Returns the metadata from the time when the file was opened.
    fn stat(&self) -> &Stat;

    /// Returns the descriptor of this directory or regular file.
    fn fd(&self) -> Result<&OwnedFd, Errno>;

    /// Opens the child `name` of this directory. Returns `None` if it no longer exists.
    fn open_child(&self, name: &CStr) -> Result<Option<Self>, Errno>;

    /// Opens this regular file for reading.
    fn open_content(&self) -> Result<File, Errno>;

    /// Returns the target of this symlink.
    fn link_target(&self) -> Result<Vec<u8>, Errno>;

    /// Reads the wanted xattrs, sorted by name.
    fn xattrs(&self, is_wanted: fn(&[u8]) -> bool) -> Result<Vec<Attribute>, Errno>;
}

/// Writes `node` and everything under it to an archive, as an entry called `name`. The name `.` stands for the contents
/// of a directory, and an empty name omits the entry for the directory itself.
pub fn pack_tree(node: &impl Source, name: &[u8], ids: &IdMap, out: impl Write) -> Result<PackStats> {
    let mut packer = Packer::new(ids, out);
    packer.tree(node, &mut name.to_vec(), 0)?;
    packer.finish()
}

/// Writes files to a tar archive one at a time.
pub struct Packer<'a, W> {
    pub tar: TarWriter<W>,
    ids: &'a IdMap,
    /// Hard-linked files written so far: maps device and inode to the first path.
    links: HashMap<(u64, u64), Vec<u8>>,
    pub stats: PackStats,
    /// Upper limit for mtimes, in seconds since the Unix epoch.
    pub max_mtime: Option<i64>,
}

impl<'a, W: Write> Packer<'a, W> {
    /// Starts an archive whose owners are mapped by `ids`.
    pub fn new(ids: &'a IdMap, out: W) -> Packer<'a, W> {
        Packer { tar: TarWriter::new(out), ids, links: HashMap::new(), stats: PackStats::default(), max_mtime: None }
    }

    /// Ends the archive.
    pub fn finish(self) -> Result<PackStats> {
        self.tar.finish()?;
        Ok(self.stats)
    }

    fn tree(&mut self, node: &impl Source, path: &mut Vec<u8>, depth: usize) -> Result<()> {
        if !path.is_empty() {
            self.put(node, path)?;
        }
        if FileType::from_raw_mode(node.stat().st_mode) != FileType::Directory {
            return Ok(());
        }

        check_depth(path, depth)?;
        for name in names(node.fd().map_err(|error| read_error(path, error))?, path)? {
            let length = path.len();
            if !path.is_empty() {
                path.push(b'/');
            }
            path.extend_from_slice(name.to_bytes());
            // Skip entries that were removed after the directory was listed.
            if let Some(child) = node.open_child(&name).map_err(|error| read_error(path, error))? {
                self.tree(&child, path, depth + 1)?;
            }
            path.truncate(length);
        }
        Ok(())
    }

    /// Writes the entry for one file or directory, without recursing.
    pub fn put(&mut self, node: &impl Source, path: &[u8]) -> Result<()> {
        let failed = |error| read_error(path, error);
        let Some(mut entry) = describe(node, path, self.ids, belongs_to_file).map_err(failed)? else {
            self.stats.sockets += 1;
            return Ok(());
        };
        self.stats.entries += 1;
        if let Some(max_mtime) = self.max_mtime {
            entry.mtime.0 = entry.mtime.0.min(max_mtime);
        }

        if let Some(identity) = hard_link_id(node.stat()) {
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
        let mut content = node.open_content().map_err(failed)?;
        self.tar.entry(&entry)?;
        self.stats.bytes += size;
        self.tar.content(path, &mut content, size)
    }
}

/// Fails if the directory `path` is nested too deeply to be read.
pub fn check_depth(path: &[u8], depth: usize) -> Result<()> {
    if depth < DEPTH_LIMIT {
        return Ok(());
    }
    let start = String::from_utf8_lossy(&path[..path.len().min(64)]).into_owned();
    Err(Error::Rootfs { path: start, reason: format!("the tree is deeper than {DEPTH_LIMIT} directories") })
}

/// Converts a failure to read `path` into an error.
pub fn read_error(path: &[u8], error: Errno) -> Error {
    Error::io("read", String::from_utf8_lossy(path), error)
}

/// Returns the device and inode of a file with several hard links, or `None` for other files.
pub fn hard_link_id(stat: &Stat) -> Option<(u64, u64)> {
    let shared = FileType::from_raw_mode(stat.st_mode) != FileType::Directory && stat.st_nlink > 1;
    shared.then_some((stat.st_dev as _, stat.st_ino))
}

/// Returns the sorted names in the directory `dir`, which errors call `path`.
pub fn names(dir: &OwnedFd, path: &[u8]) -> Result<Vec<CString>> {
    let failed = |error: Errno| Error::io("read", String::from_utf8_lossy(path), error);
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let fd = rustix::fs::openat(dir, c".", flags, Mode::empty()).map_err(failed)?;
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

/// Builds an archive entry named `path`, with the wanted xattrs. Returns `None` for a socket.
pub fn describe(
    node: &impl Source,
    path: &[u8],
    ids: &IdMap,
    is_wanted: fn(&[u8]) -> bool,
) -> Result<Option<Entry>, Errno> {
    describe_with(node, path, ids, || node.xattrs(is_wanted))
}

/// Like [`describe`], with the xattrs that `read_xattrs` returns.
pub fn describe_with(
    node: &impl Source,
    path: &[u8],
    ids: &IdMap,
    read_xattrs: impl FnOnce() -> Result<Vec<Attribute>, Errno>,
) -> Result<Option<Entry>, Errno> {
    let stat = node.stat();
    let device = (rustix::fs::major(stat.st_rdev), rustix::fs::minor(stat.st_rdev));
    let kind = match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => Kind::Directory,
        FileType::RegularFile => Kind::File(u64::try_from(stat.st_size).unwrap_or(0)),
        FileType::Symlink => Kind::Symlink(node.link_target()?),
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
    let mut xattrs = if matches!(kind, Kind::Symlink(_)) { Vec::new() } else { read_xattrs()? };
    if let Some((root, _)) = ids.root() {
        xattrs.iter_mut().for_each(|xattr| make_capability_portable(xattr, root));
    }

    Ok(Some(Entry { path, kind, mode: (stat.st_mode & 0o7777) as _, uid, gid, mtime: (stat.st_mtime, 0), xattrs }))
}
