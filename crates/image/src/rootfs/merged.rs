//! Merges directories the way overlayfs does, and resolves paths in the result.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use image_io::create::stat_at;
use rustix::fs::{CWD, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::is_whiteout;
use crate::create::open_dir;
use crate::error::{Error, Result};
use crate::symlink::SYMLINK_LIMIT;
use crate::xattr::opaque_xattr;

/// A directory in the merged view, made up of the matching directories of each layer, top first. The list is never
/// empty.
pub struct MergedDir {
    pub(super) fds: Vec<Arc<OwnedFd>>,
}

/// A non-directory entry, located in the layer that provides it.
pub struct Leaf {
    pub(super) dir: Arc<OwnedFd>,
    pub(super) name: CString,
    pub stat: Stat,
}

impl Leaf {
    /// Opens the entry with `O_PATH`, without following a symlink.
    pub fn open_path(&self, path: &str) -> Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(self.dir.as_ref(), &self.name, flags, Mode::empty());
        fd.map_err(|error| Error::io("open", path, error))
    }
}

/// An entry in the merged view: a directory or any other kind of file.
pub enum MergedEntry {
    Dir(MergedDir),
    Leaf(Leaf),
}

impl MergedDir {
    pub(crate) fn root(layers: &[PathBuf]) -> Result<MergedDir> {
        let mut fds = Vec::with_capacity(layers.len());
        for layer in layers {
            let fd = open_dir(CWD, layer);
            let fd = fd.map_err(|error| Error::io("open", layer.display(), error))?;
            let opaque = is_opaque(&fd).map_err(|error| Error::io("read the xattrs of", layer.display(), error))?;
            fds.push(Arc::new(fd));
            if opaque {
                break;
            }
        }

        if fds.is_empty() {
            return Err(Error::NotFoundInRootfs { path: "/".to_owned() });
        }
        Ok(MergedDir { fds })
    }

    /// Opens the topmost directory with `O_PATH`.
    pub fn open_path(&self, path: &str) -> Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(self.fds[0].as_ref(), c".", flags, Mode::empty());
        fd.map_err(|error| Error::io("open", path, error))
    }

    /// Returns the metadata of the topmost directory, which is what overlayfs shows.
    pub(crate) fn stat(&self, path: &str) -> Result<Stat> {
        rustix::fs::fstat(&self.fds[0]).map_err(|error| Error::io("stat", path, error))
    }

    /// Looks up `name` in this directory without following symlinks. `path` is used only in error messages.
    pub fn lookup(&self, name: &[u8], path: &str) -> Result<Option<MergedEntry>> {
        let failed = |error: Errno| Error::io("look up", path, error);
        let name = CString::new(name)
            .map_err(|_| Error::Rootfs { path: path.to_owned(), reason: "the path contains a NUL byte".to_owned() })?;
        let mut merged = Vec::new();
        for dir in &self.fds {
            let Some(stat) = stat_at(dir, &name).map_err(failed)? else { continue };
            if is_whiteout(&stat) {
                break;
            }

            if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
                if merged.is_empty() {
                    return Ok(Some(MergedEntry::Leaf(Leaf { dir: Arc::clone(dir), name, stat })));
                }
                break;
            }

            let fd = open_dir(dir.as_ref(), &name).map_err(failed)?;
            let opaque = is_opaque(&fd).map_err(failed)?;
            merged.push(Arc::new(fd));
            if opaque {
                break;
            }
        }
        Ok(if merged.is_empty() { None } else { Some(MergedEntry::Dir(MergedDir { fds: merged })) })
    }

    /// Returns the entry names from all layers. Some may be hidden by whiteouts, in which case [`MergedDir::lookup`]
    /// returns `None`.
    pub fn names(&self, path: &str) -> Result<BTreeSet<Vec<u8>>> {
        let failed = |error: Errno| Error::io("read", path, error);
        let mut names = BTreeSet::new();
        for fd in &self.fds {
            for entry in Dir::read_from(fd.as_ref()).map_err(failed)? {
                let entry = entry.map_err(failed)?;
                let name = entry.file_name().to_bytes();
                if !matches!(name, b"." | b"..") {
                    names.insert(name.to_vec());
                }
            }
        }
        Ok(names)
    }
}

/// Resolves `path` from the root, following symlinks as a process chrooted there would.
pub(super) fn resolve(layers: &[PathBuf], path: &str) -> Result<MergedEntry> {
    let not_found = || Error::NotFoundInRootfs { path: path.to_owned() };
    let invalid = |reason: &str| Error::Rootfs { path: path.to_owned(), reason: reason.to_owned() };
    let mut stack = vec![MergedDir::root(layers)?];
    let mut todo: Vec<Vec<u8>> = Vec::new();
    push_components(&mut todo, path.as_bytes());

    let mut symlinks = 0;
    while let Some(part) = todo.pop() {
        if part == b".." {
            if stack.len() > 1 {
                stack.pop();
            }
            continue;
        }

        let current = stack.last().ok_or_else(not_found)?;
        match current.lookup(&part, path)?.ok_or_else(not_found)? {
            MergedEntry::Dir(dir) => stack.push(dir),
            MergedEntry::Leaf(leaf) if FileType::from_raw_mode(leaf.stat.st_mode) == FileType::Symlink => {
                symlinks += 1;
                if symlinks > SYMLINK_LIMIT {
                    return Err(invalid("too many levels of symlinks"));
                }
                let target = rustix::fs::readlinkat(leaf.dir.as_ref(), &leaf.name, Vec::new());
                let target = target.map_err(|error| Error::io("read link", path, error))?;
                if target.to_bytes().starts_with(b"/") {
                    stack.truncate(1);
                }
                push_components(&mut todo, target.to_bytes());
            }
            MergedEntry::Leaf(leaf) if todo.is_empty() => return Ok(MergedEntry::Leaf(leaf)),
            MergedEntry::Leaf(_) => return Err(invalid("a path component is not a directory")),
        }
    }
    stack.pop().map(MergedEntry::Dir).ok_or_else(not_found)
}

/// Pushes the components of `path` onto the stack `todo` in reverse order, so that the first one is popped first.
pub(super) fn push_components(todo: &mut Vec<Vec<u8>>, path: &[u8]) {
    let parts = path.rsplit(|&b| b == b'/').filter(|part| !matches!(*part, b"" | b"."));
    todo.extend(parts.map(<[u8]>::to_vec));
}

fn is_opaque(fd: &OwnedFd) -> Result<bool, Errno> {
    let mut value = [0_u8; 8];
    match rustix::fs::fgetxattr(fd, opaque_xattr(), &mut value[..]) {
        Ok(length) => Ok(value.get(..length) == Some(b"y")),
        Err(Errno::NODATA | Errno::NOTSUP | Errno::RANGE) => Ok(false),
        Err(error) => Err(error),
    }
}
