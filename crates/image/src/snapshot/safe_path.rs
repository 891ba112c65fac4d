//! Opens the parent directories of archive entries inside the snapshot's root.
//!
//! The kernel resolves symlinks in parent directories as if the root were `/` (`openat2` with `RESOLVE_IN_ROOT`), so
//! neither symlinks nor absolute paths can escape. The last component is never followed.

use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, UTIME_OMIT, Uid};
use rustix::io::Errno;

use super::c_string;
use crate::error::{Error, Result};
use crate::rootfs::MergedRoot;

/// Removes each `..` together with the component before it. The parent of the root is the root, as in a chroot.
pub(super) fn without_dot_dots(path: &[u8]) -> Vec<u8> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|&b| b == b'/') {
        match part {
            b"" | b"." => {}
            b".." => parts.truncate(parts.len().saturating_sub(1)),
            name => parts.push(name),
        }
    }
    parts.join(&b'/')
}

/// Opens parent directories under one root, and creates those that the archive omits.
///
/// A directory's mtime is restored as soon as unpacking moves on to another directory, because adding entries changes
/// it. Restoring all mtimes at the end would let an archive use unbounded memory.
pub(super) struct DirOpener {
    root: OwnedFd,
    lower: MergedRoot,
    /// The most recently opened parent, cached because entries usually arrive grouped by directory.
    current: Option<Parent>,
}

/// The directory that entries are currently being added to.
struct Parent {
    path: Vec<u8>,
    fd: OwnedFd,
    times: Timestamps,
}

impl DirOpener {
    pub(super) fn new(root: OwnedFd, parents: &[PathBuf]) -> DirOpener {
        DirOpener { root, lower: MergedRoot::new(parents.to_vec()), current: None }
    }

    pub(super) fn root(&self) -> &OwnedFd {
        &self.root
    }

    /// Restores the mtime of the cached parent directory and closes it. Must be called at the end of the archive, and
    /// whenever an existing entry is replaced, because the parent's path may then resolve to a different directory.
    pub(super) fn close_parent(&mut self) -> Result<()> {
        let Some(Parent { path, fd, times }) = self.current.take() else { return Ok(()) };
        rustix::fs::futimens(&fd, &times).map_err(|error| mtime_error(&path, error))
    }

    /// Opens the directory `parts`, creating it and its ancestors if they are missing.
    pub(super) fn parent(&mut self, entry: &[u8], parts: &[&[u8]]) -> Result<&OwnedFd> {
        let path = parts.join(&b'/');
        if self.current.as_ref().is_none_or(|current| current.path != path) {
            self.close_parent()?;
            let fd = match self.open(&path) {
                Err(Errno::NOENT) => self.create_parents(entry, parts)?,
                opened => opened.map_err(|error| parent_error(entry, error))?,
            };
            let times = times(&fd).map_err(|error| mtime_error(&path, error))?;
            self.current = Some(Parent { path, fd, times });
        }
        Ok(self.current.as_ref().map_or(&self.root, |current| &current.fd))
    }

    /// Opens the existing directory `parts`, which contains the target of a hard link.
    pub(super) fn open_existing(&self, entry: &[u8], parts: &[&[u8]]) -> Result<OwnedFd> {
        self.open(&parts.join(&b'/')).map_err(|error| parent_error(entry, error))
    }

    fn open(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        image_io::lookup::resolve_at(
            &self.root,
            path,
            OFlags::RDONLY | OFlags::DIRECTORY,
            ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
        )
    }

    fn create_parents(&self, entry: &[u8], parts: &[&[u8]]) -> Result<OwnedFd> {
        let mut current = self.open(b"").map_err(|error| parent_error(entry, error))?;
        for depth in 1..=parts.len() {
            let path = parts[..depth].join(&b'/');
            current = match self.open(&path) {
                Err(Errno::NOENT) => {
                    let name = c_string(parts[depth - 1])?;
                    let before = times(&current).map_err(|error| mtime_error(&path, error))?;
                    match rustix::fs::mkdirat(&current, &name, Mode::from_raw_mode(0o755)) {
                        Ok(()) => {}
                        Err(Errno::EXIST) => {
                            return Err(Error::entry(entry, "a parent is a dangling symlink"));
                        }
                        Err(error) => {
                            return Err(Error::io("create a parent of", String::from_utf8_lossy(entry), error));
                        }
                    }

                    let created = self.open(&path).map_err(|error| parent_error(entry, error))?;
                    self.copy_owner_and_mode(&path, &created)?;
                    rustix::fs::futimens(&current, &before).map_err(|error| mtime_error(&path, error))?;
                    created
                }
                opened => opened.map_err(|error| parent_error(entry, error))?,
            };
        }
        Ok(current)
    }

    /// Gives an implicitly created directory the owner and mode that it has in the lower layers. overlayfs shows the
    /// metadata of the topmost directory, and `/tmp` must stay 1777, for example.
    fn copy_owner_and_mode(&self, path: &[u8], created: &OwnedFd) -> Result<()> {
        let mut mode = 0o755;
        let mut uid = 0;
        let mut gid = 0;
        if let Some(stat) = self.lower.stat_dir(path)? {
            (mode, uid, gid) = (stat.st_mode & 0o7777, stat.st_uid, stat.st_gid);
        }
        rustix::fs::fchown(created, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))
            .and_then(|()| rustix::fs::fchmod(created, Mode::from_raw_mode(mode)))
            .map_err(|error| Error::io("set the owner of", String::from_utf8_lossy(path), error))
    }
}

/// Returns timestamps that restore a directory's current mtime and leave its atime unchanged.
fn times(dir: &OwnedFd) -> Result<Timestamps, Errno> {
    let stat = rustix::fs::fstat(dir)?;
    let modified = Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec as i64 };
    Ok(Timestamps { last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT }, last_modification: modified })
}

fn mtime_error(path: &[u8], error: Errno) -> Error {
    Error::io("preserve the mtime of", String::from_utf8_lossy(path), error)
}

fn parent_error(entry: &[u8], error: Errno) -> Error {
    let reason = match error {
        Errno::NOTDIR => "a parent is not a directory".to_owned(),
        Errno::LOOP => "its parent path contains a loop of symlinks".to_owned(),
        Errno::XDEV => "its parent path escapes the image".to_owned(),
        Errno::NOENT => "the directory of its link target is not in the layer".to_owned(),
        other => format!("cannot open its parent directory: {other}"),
    };
    Error::entry(entry, reason)
}
