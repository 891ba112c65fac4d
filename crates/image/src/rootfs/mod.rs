//! A merged view of a stack of layers, as overlayfs would show it, computed in user space without a mount.
//!
//! Symlinks are resolved inside the merged tree, one component at a time. Each step opens one name relative to a
//! directory descriptor with `O_NOFOLLOW`, so no path in an image can escape it.

mod copy;
mod create;
mod digest;
mod merged;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::Read;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use rustix::fs::{FileType, Mode, OFlags, Stat};

use crate::error::{Error, Result};
pub use merged::{Leaf, MergedDir, MergedEntry};

/// Returns whether a file is an overlayfs whiteout, that is, a character device 0/0.
pub(crate) fn is_whiteout(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0
}

/// The metadata of a file in an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub is_dir: bool,
    pub is_file: bool,
    /// Permission bits, including setuid, setgid and sticky.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Size in bytes.
    pub size: u64,
}

impl Metadata {
    fn from_stat(stat: &Stat) -> Metadata {
        let kind = FileType::from_raw_mode(stat.st_mode);
        Metadata {
            is_dir: kind == FileType::Directory,
            is_file: kind == FileType::RegularFile,
            mode: stat.st_mode & 0o7777,
            uid: stat.st_uid,
            gid: stat.st_gid,
            size: u64::try_from(stat.st_size).unwrap_or(0),
        }
    }
}

/// A stack of unpacked layers, top first.
#[derive(Clone, Debug)]
pub struct MergedRoot {
    layers: Vec<PathBuf>,
}

impl MergedRoot {
    /// Creates a merged view of `layers`, ordered top first. The first may be a container's upper directory.
    pub fn new(layers: Vec<PathBuf>) -> MergedRoot {
        MergedRoot { layers }
    }

    pub fn is_empty(&self) -> bool {
        self.layers.is_empty()
    }

    pub(crate) fn layers(&self) -> &[PathBuf] {
        &self.layers
    }

    /// Reads the regular file at `path`, which may have at most `max_bytes` bytes. Symlinks are resolved inside the
    /// image.
    ///
    /// # Errors
    /// Returns [`Error::NotFoundInRootfs`], [`oci::Error::TooLarge`], [`Error::Rootfs`] if the path is not a regular
    /// file, or [`Error::Io`].
    pub fn read_file(&self, path: &str, max_bytes: u64) -> Result<Vec<u8>> {
        let MergedEntry::Leaf(leaf) = self.resolve(path)? else {
            return Err(Error::Rootfs { path: path.to_owned(), reason: "is a directory".to_owned() });
        };

        // Check the opened file, because a container could replace a file in a volume with a device.
        let node = leaf.open_path(path)?;
        if !rustix::fs::fstat(&node).is_ok_and(|stat| Metadata::from_stat(&stat).is_file) {
            return Err(Error::Rootfs { path: path.to_owned(), reason: "it is not a regular file".to_owned() });
        }

        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let fd = rustix::fs::open(format!("/proc/self/fd/{}", node.as_raw_fd()), flags, Mode::empty())
            .map_err(|error| Error::io("open", path, error))?;
        let mut bytes = Vec::new();
        File::from(fd)
            .take(max_bytes.saturating_add(1))
            .read_to_end(&mut bytes)
            .map_err(|error| Error::io("read", path, error))?;

        if bytes.len() as u64 > max_bytes {
            let actual = u64::try_from(leaf.stat.st_size).unwrap_or(u64::MAX);
            return Err(oci::Error::TooLarge { what: path.to_owned(), actual, limit: max_bytes }.into());
        }
        Ok(bytes)
    }

    /// Returns the name of the file that `path` resolves to through symlinks, or `None` if there is no such file.
    pub fn resolved_name(&self, path: &str) -> Option<Vec<u8>> {
        match self.resolve(path).ok()? {
            MergedEntry::Leaf(leaf) => Some(leaf.name.into_bytes()),
            MergedEntry::Dir(_) => None,
        }
    }

    /// Returns the metadata of `path`, or `None` if it does not exist. Symlinks are resolved inside the image.
    ///
    /// # Errors
    /// Returns [`Error::Rootfs`] for a symlink loop, or [`Error::Io`].
    pub fn metadata(&self, path: &str) -> Result<Option<Metadata>> {
        let stat = match self.resolve(path) {
            Ok(MergedEntry::Dir(dir)) => dir.stat(path)?,
            Ok(MergedEntry::Leaf(leaf)) => leaf.stat,
            Err(Error::NotFoundInRootfs { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(Metadata::from_stat(&stat)))
    }

    /// Returns the metadata of the directory at `path` without following symlinks, or `None` if there is no such
    /// directory.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if a layer cannot be read.
    pub fn directory(&self, path: &str) -> Result<Option<Metadata>> {
        Ok(self.stat_dir(path.as_bytes())?.as_ref().map(Metadata::from_stat))
    }

    /// Looks up `path` without following symlinks. Returns `None` if it does not exist or there are no layers.
    pub fn lookup(&self, path: &[u8]) -> Result<Option<MergedEntry>> {
        if self.is_empty() {
            return Ok(None);
        }

        let display_path = String::from_utf8_lossy(path);
        let mut found = MergedEntry::Dir(MergedDir::root(self.layers())?);
        for part in path.split(|&b| b == b'/').filter(|part| !part.is_empty()) {
            let MergedEntry::Dir(dir) = &found else { return Ok(None) };
            match dir.lookup(part, &display_path)? {
                Some(next) => found = next,
                None => return Ok(None),
            }
        }
        Ok(Some(found))
    }

    /// Returns the `stat` of the topmost directory at `path`, as overlayfs would show it. Does not follow symlinks.
    pub(crate) fn stat_dir(&self, path: &[u8]) -> Result<Option<Stat>> {
        if self.layers.is_empty() {
            return Ok(None);
        }

        let shown = String::from_utf8_lossy(path);
        let mut dir = MergedDir::root(&self.layers)?;
        for part in path.split(|&b| b == b'/').filter(|part| !part.is_empty()) {
            match dir.lookup(part, &shown)? {
                Some(MergedEntry::Dir(next)) => dir = next,
                _ => return Ok(None),
            }
        }
        dir.stat(&shown).map(Some)
    }

    fn resolve(&self, path: &str) -> Result<MergedEntry> {
        merged::resolve(&self.layers, path)
    }
}
