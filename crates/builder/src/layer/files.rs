//! The file trees that a build copies from and to: the client's context and the merged view of layers.

use std::cell::RefCell;
use std::io::Read;

use image::archive::Kind;
use image::fs_archive::entry_from_fd;
use image::rootfs::{MergedDir, MergedEntry, MergedRoot};
use image::symlink::{ResolveError, follow};
use image::{Error, Result};
use oci::Digest;

use super::hash;

/// The metadata of a file in a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileInfo {
    pub(crate) kind: Kind,
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) mtime: i64,
    pub(crate) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Device and inode number, if the file has several hard links.
    pub(crate) inode: Option<(u64, u64)>,
}

impl FileInfo {
    pub fn is_dir(&self) -> bool {
        self.kind == Kind::Directory
    }

    /// Returns whether this is a regular file.
    pub fn is_file(&self) -> bool {
        matches!(self.kind, Kind::File(_))
    }
}

/// A read-only file tree. Paths have no leading or trailing slash and no `.` or `..` components; the root is the empty
/// path. Symlinks are not followed.
pub trait FileTree {
    /// Returns the metadata of `path`, or `None` if it does not exist.
    fn stat(&self, path: &[u8]) -> Result<Option<FileInfo>>;

    /// Returns the sorted entry names of a directory. The list is empty if `path` is not a directory.
    fn read_dir(&self, path: &[u8]) -> Result<Vec<Vec<u8>>>;

    /// Opens a file for reading.
    ///
    /// # Errors
    /// Returns [`Error::NotFoundInRootfs`] or [`Error::Io`].
    fn open(&self, path: &[u8]) -> Result<Box<dyn Read + '_>>;

    /// Returns the digest of a file's content.
    ///
    /// # Errors
    /// See [`FileTree::open`].
    fn digest(&self, path: &[u8]) -> Result<Digest> {
        hash(self.open(path)?).map_err(|error| Error::io("read", String::from_utf8_lossy(path), error))
    }
}

/// Resolves the symlinks in `path` without leaving the tree. Components that do not exist are appended unchanged. A
/// symlink in the final component is followed only if `follow_last` is set.
///
/// # Errors
/// Returns [`Error::Rootfs`] for a symlink loop, or [`Error::Io`].
pub fn resolve(files: &dyn FileTree, path: &[u8], follow_last: bool) -> Result<Vec<u8>> {
    let link = |here: &[u8]| match files.stat(here)? {
        Some(FileInfo { kind: Kind::Symlink(target), .. }) => Ok(Some(target)),
        _ => Ok(None),
    };
    follow(path, follow_last, link).map_err(|failure| match failure {
        ResolveError::Failed(error) => error,
        ResolveError::TooManyLinks => {
            let path = String::from_utf8_lossy(path).into_owned();
            Error::Rootfs { path, reason: "too many levels of symlinks".to_owned() }
        }
    })
}

/// Returns whether `path` is a directory after following symlinks.
///
/// # Errors
/// See [`resolve`].
pub fn dir_exists(files: &dyn FileTree, path: &[u8]) -> Result<bool> {
    Ok(files.stat(&resolve(files, path, true)?)?.is_some_and(|info| info.is_dir()))
}

/// The files of unpacked layers, which must not change.
pub struct LayerTree {
    root: MergedRoot,
    /// The parent of the latest path, and that directory if it exists. Opening it again for each of its files would
    /// cost several system calls for each layer.
    parent: RefCell<Option<(Vec<u8>, Option<MergedDir>)>>,
}

impl LayerTree {
    pub fn new(root: MergedRoot) -> LayerTree {
        LayerTree { root, parent: RefCell::default() }
    }

    /// Creates a tree without layers.
    pub fn empty() -> LayerTree {
        LayerTree::new(MergedRoot::new(Vec::new()))
    }

    fn lookup(&self, path: &[u8]) -> Result<Option<MergedEntry>> {
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        if name.is_empty() {
            return self.root.lookup(path);
        }

        let parent = &path[..path.len() - name.len()];
        let mut latest = self.parent.borrow_mut();
        if latest.as_ref().is_none_or(|(known, _)| known != parent) {
            let dir = if let Some(MergedEntry::Dir(dir)) = self.root.lookup(parent)? { Some(dir) } else { None };
            *latest = Some((parent.to_vec(), dir));
        }

        match &*latest {
            Some((_, Some(dir))) => dir.lookup(name, &String::from_utf8_lossy(path)),
            _ => Ok(None),
        }
    }
}

impl FileTree for LayerTree {
    fn stat(&self, path: &[u8]) -> Result<Option<FileInfo>> {
        let display_path = String::from_utf8_lossy(path);
        let (entry, inode) = match self.lookup(path)? {
            None if path.is_empty() => return Ok(Some(empty_root())),
            None => return Ok(None),
            Some(MergedEntry::Dir(dir)) => (entry_from_fd(dir.open_path(&display_path)?, path)?, None),
            Some(MergedEntry::Leaf(leaf)) => {
                let inode = (leaf.stat.st_nlink > 1).then_some((leaf.stat.st_dev, leaf.stat.st_ino));
                (entry_from_fd(leaf.open_path(&display_path)?, path)?, inode)
            }
        };

        Ok(entry.map(|entry| FileInfo {
            kind: entry.kind,
            mode: entry.mode,
            uid: entry.uid,
            gid: entry.gid,
            mtime: entry.mtime.0,
            xattrs: entry.xattrs,
            inode,
        }))
    }

    fn read_dir(&self, path: &[u8]) -> Result<Vec<Vec<u8>>> {
        let Some(MergedEntry::Dir(dir)) = self.lookup(path)? else { return Ok(Vec::new()) };
        let display_path = String::from_utf8_lossy(path);
        let mut names = Vec::new();
        for name in dir.names(&display_path)? {
            if dir.lookup(&name, &display_path)?.is_some() {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn open(&self, path: &[u8]) -> Result<Box<dyn Read + '_>> {
        let display_path = String::from_utf8_lossy(path);
        match self.lookup(path)? {
            Some(MergedEntry::Leaf(leaf)) => {
                Ok(Box::new(image::fs_archive::open_content(leaf.open_path(&display_path)?, path)?))
            }
            _ => Err(Error::NotFoundInRootfs { path: display_path.into_owned() }),
        }
    }
}

/// Returns metadata for the root directory of an image without layers.
fn empty_root() -> FileInfo {
    FileInfo { kind: Kind::Directory, mode: 0o755, uid: 0, gid: 0, mtime: 0, xattrs: Vec::new(), inode: None }
}
