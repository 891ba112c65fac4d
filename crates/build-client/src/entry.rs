//! The metadata of the files in a build context, and its limits.

use std::sync::Arc;

use image_io::{Error, Result};
use parking_lot::Mutex;

/// The remaining quota of files and path bytes for a build context. It limits the memory used for metadata.
/// Clones share the quota.
#[derive(Clone, Debug)]
pub struct ContextLimits(Arc<Mutex<Remaining>>);

#[derive(Debug)]
struct Remaining {
    files: usize,
    name_bytes: usize,
}

impl Default for ContextLimits {
    /// Allows two million files and 256 MiB of paths.
    fn default() -> ContextLimits {
        ContextLimits::new(2_000_000, 256 << 20)
    }
}

impl ContextLimits {
    /// Creates a quota of `files` files and directories, and `name_bytes` bytes of paths, link targets and xattrs.
    pub fn new(files: usize, name_bytes: usize) -> ContextLimits {
        ContextLimits(Arc::new(Mutex::new(Remaining { files, name_bytes })))
    }

    /// Creates the quota for all contexts of a deployer's build.
    pub fn for_deployer() -> ContextLimits {
        ContextLimits::new(200_000, 32 << 20)
    }

    /// Deducts one file with `name_bytes` bytes of path data from the quota.
    ///
    /// # Errors
    /// Returns [`Error::ContextTooLarge`] if the quota is exhausted.
    pub fn consume(&mut self, name_bytes: usize) -> Result<()> {
        let mut remaining = self.0.lock();
        let left = remaining.files.checked_sub(1).zip(remaining.name_bytes.checked_sub(name_bytes));
        (remaining.files, remaining.name_bytes) = left.ok_or(Error::ContextTooLarge)?;
        Ok(())
    }
}

/// The metadata of one file in a build context, as sent by the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContextEntry {
    /// Path relative to the context root.
    pub path: Vec<u8>,
    pub kind: ContextKind,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Modification time, in seconds since the Unix epoch.
    pub mtime: i64,
    /// Extended attributes, as names and values. Only `user.*` attributes are used.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl ContextEntry {
    /// Returns the memory that the path, the link target and the extended attributes use, in bytes.
    pub fn heap_bytes(&self) -> usize {
        let target = match &self.kind {
            ContextKind::Symlink(target) | ContextKind::HardLink(target) => target.len(),
            ContextKind::Directory | ContextKind::File(_) => 0,
        };
        let xattrs = self.xattrs.iter().map(|xattr| size_of_val(xattr) + xattr.0.len() + xattr.1.len());
        self.path.len() + target + xattrs.sum::<usize>()
    }
}

/// The type of a file in a build context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContextKind {
    Directory,
    /// A regular file with its size in bytes.
    File(u64),
    /// A symlink with its target.
    Symlink(Vec<u8>),
    /// A hard link to the earlier file with this path.
    HardLink(Vec<u8>),
}

/// Returns whether a build keeps the extended attribute `name` of a file in the context. Other attributes belong to the
/// client's host, or would have a meaning for overlayfs.
pub fn is_context_xattr(name: &[u8]) -> bool {
    name.starts_with(b"user.") && !name.starts_with(b"user.overlay.")
}
