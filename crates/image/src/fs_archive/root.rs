//! Path lookups confined to a root directory that they cannot escape.

use std::convert::Infallible;
use std::ffi::CStr;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::Path;

use image_io::lookup::resolve_at;
use image_io::tree::Destination;
use image_io::tree::node::{Node, link_target};
use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::error::{Error, Result};
use crate::snapshot::{c_string, components, remove_at};
use crate::symlink;

/// An open directory that serves as the root for path lookups.
#[derive(Debug)]
pub struct Root(OwnedFd);

/// The metadata of a path in a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathStat {
    /// File size in bytes.
    pub size: u64,
    /// File type and permission bits, as in stat(2).
    pub mode: u32,
    /// Modification time, in nanoseconds since the Unix epoch.
    pub modified: i64,
    /// For a symlink, its final target as an absolute path in the tree, resolved as far as possible.
    pub target: Option<Vec<u8>>,
}

impl Root {
    /// Creates a root from an open directory descriptor.
    pub fn new(dir: OwnedFd) -> Root {
        Root(dir)
    }

    /// Opens the directory at `path` as a root.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if `path` is not a directory.
    pub fn open(path: &Path) -> Result<Root> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(CWD, path, flags, Mode::empty());
        fd.map(Root).map_err(|error| Error::io("open", path.display(), error))
    }

    /// Opens `path`, which may be absolute. Symlinks cannot escape this root.
    pub(super) fn resolve(&self, path: &[u8], flags: OFlags) -> Result<OwnedFd, Errno> {
        let within = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        resolve_at(&self.0, path, flags, within)
    }

    /// Returns the metadata of `path`. A symlink in the last component is not followed, unless `path` ends with a slash
    /// or a dot.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchPath`] or [`Error::Io`].
    pub fn stat(&self, path: &[u8]) -> Result<PathStat> {
        let node = self.node(path)?;
        let stat = rustix::fs::fstat(&node).map_err(|error| failed("stat", path, error))?;
        let is_link = FileType::from_raw_mode(stat.st_mode) == FileType::Symlink;
        Ok(PathStat {
            size: u64::try_from(stat.st_size).unwrap_or(0),
            mode: stat.st_mode,
            modified: stat.st_mtime.saturating_mul(1_000_000_000).saturating_add(stat.st_mtime_nsec as i64),
            target: is_link.then(|| self.follow(path)),
        })
    }

    /// Opens `path` with `O_PATH`, without following a symlink in the last component.
    pub(super) fn node(&self, path: &[u8]) -> Result<OwnedFd> {
        self.resolve(path, OFlags::PATH | OFlags::NOFOLLOW).map_err(|error| failed("open", path, error))
    }

    /// Resolves the symlinks in `path` and returns the resulting path. The result is only a hint: the tree may change,
    /// so the caller must resolve it again.
    fn follow(&self, path: &[u8]) -> Vec<u8> {
        let link = |here: &[u8]| -> Result<Option<Vec<u8>>, Infallible> {
            let node = self.resolve(here, OFlags::PATH | OFlags::NOFOLLOW);
            Ok(node.and_then(|node| link_target(&node)).ok().flatten())
        };
        let resolved = symlink::follow(path, true, link);
        let resolved = resolved.unwrap_or_else(|_| path.strip_prefix(b"/").unwrap_or(path).to_vec());
        [b"/".to_vec(), resolved].concat()
    }
}

/// Follows symlinks as a process chrooted into the root would.
impl Destination for Root {
    fn open_dir(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        self.resolve(path, OFlags::RDONLY | OFlags::DIRECTORY)
    }

    fn truncate(&self, parent: &OwnedFd, name: &CStr) -> Result<File, Errno> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let node = Node::new(rustix::fs::openat(parent, name, flags, Mode::empty())?)?;
        if node.kind() != FileType::RegularFile {
            return Err(Errno::BUSY);
        }
        node.reopen(OFlags::WRONLY | OFlags::TRUNC)
    }
}

fn failed(action: &'static str, path: &[u8], error: Errno) -> Error {
    let text = String::from_utf8_lossy(path).into_owned();
    match error {
        Errno::NOENT => Error::NoSuchPath { path: text },
        other => Error::io(action, text, other),
    }
}

/// Recursively removes `path` under `root`. Symlinks are followed as a process chrooted into the root would follow
/// them, except in the last component. A missing path is not an error, and the root itself is never removed.
///
/// # Errors
/// Returns [`Error::InvalidEntry`] for an invalid path, or [`Error::Io`].
pub fn remove(root: &Root, path: &[u8]) -> Result<()> {
    let failed = |error: Errno| Error::io("remove", String::from_utf8_lossy(path), error);
    let parts = components(path)?;
    let Some((name, dirs)) = parts.split_last() else { return Ok(()) };
    match root.resolve(&dirs.join(&b'/'), OFlags::PATH | OFlags::DIRECTORY) {
        Ok(parent) => remove_at(parent, &c_string(name)?).map_err(failed),
        Err(Errno::NOENT | Errno::NOTDIR) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}
