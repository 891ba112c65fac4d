//! The files of the CLI's user, opened with POSIX calls only.
//!
//! Symlinks in a path that the user gave are followed. Those below it are not, because an archive may have created
//! them.

use std::ffi::CStr;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::pack::{Packer, Source, pack_tree, read_error};
use super::{Destination, IdMap, PackStats};
use crate::create::open_dir;
use crate::entry_path::c_string;
use crate::error::{Error, Result};
use crate::xattr::{self, Attribute};

/// A destination under which no symlink is followed.
#[derive(Debug)]
pub struct Directory(OwnedFd);

impl Directory {
    /// Opens the directory at `path`.
    pub fn open(path: &Path) -> Result<Directory> {
        let fd = rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
        fd.map(Directory).map_err(|error| Error::io("open", path.display(), error))
    }
}

impl Destination for Directory {
    fn open_dir(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        let mut current = open_dir(&self.0, c".")?;
        for name in path.split(|&byte| byte == b'/').filter(|name| !name.is_empty()) {
            if name == b".." {
                return Err(Errno::XDEV);
            }

            current = match open_dir(&current, name) {
                // Systems differ in their error for a symlink.
                Err(_) if rustix::fs::readlinkat(&current, name, Vec::new()).is_ok() => return Err(Errno::LOOP),
                opened => opened?,
            };
        }
        Ok(current)
    }

    fn truncate(&self, parent: &OwnedFd, name: &CStr) -> Result<File, Errno> {
        let file = LocalFile::open(parent.as_fd(), name, OFlags::WRONLY)?;
        if file.kind() != FileType::RegularFile {
            return Err(Errno::BUSY);
        }

        let fd = file.fd?;
        rustix::fs::ftruncate(&fd, 0)?;
        Ok(fd.into())
    }
}

/// Writes the tree at `path` to an archive, like [`pack_tree`]. A symlink in the last component is not followed, unless
/// `path` ends with a slash or a dot.
pub fn pack(path: &Path, name: &[u8], out: impl Write) -> Result<PackStats> {
    let file = LocalFile::find(path)?.ok_or_else(|| Error::NoSuchPath { path: path.display().to_string() })?;
    pack_tree(&file, name, &IdMap::default(), out)
}

/// Writes individual files, symlinks and directories to an archive, without recursing. Each item of `entries` is a path
/// and its name in the archive. Missing paths and other file types are skipped.
pub fn pack_each(entries: &[(impl AsRef<Path>, impl AsRef<[u8]>)], out: impl Write) -> Result<PackStats> {
    let ids = IdMap::default();
    let mut packer = Packer::new(&ids, out);
    for (path, name) in entries {
        if let Some(file) = LocalFile::find(path.as_ref())?
            && matches!(file.kind(), FileType::RegularFile | FileType::Symlink | FileType::Directory)
        {
            packer.put(&file, name.as_ref())?;
        }
    }
    packer.finish()
}

struct LocalFile {
    stat: Stat,
    /// Only directories and regular files are opened. An error matters only if the content is needed.
    fd: Result<OwnedFd, Errno>,
    /// Empty unless the file is a symlink.
    target: Vec<u8>,
}

impl LocalFile {
    fn find(path: &Path) -> Result<Option<LocalFile>> {
        let path = path.as_os_str().as_encoded_bytes();
        Self::find_at(CWD, &c_string(path)?).map_err(|error| read_error(path, error))
    }

    fn find_at(parent: BorrowedFd<'_>, name: &CStr) -> Result<Option<LocalFile>, Errno> {
        match Self::open(parent, name, OFlags::RDONLY) {
            Err(Errno::NOENT | Errno::NOTDIR) | Ok(LocalFile { fd: Err(Errno::NOENT), .. }) => Ok(None),
            opened => opened.map(Some),
        }
    }

    fn open(parent: BorrowedFd<'_>, name: &CStr, access: OFlags) -> Result<LocalFile, Errno> {
        let stat = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let mut file = LocalFile { stat, fd: Err(Errno::INVAL), target: Vec::new() };
        match file.kind() {
            FileType::Symlink => file.target = rustix::fs::readlinkat(parent, name, Vec::new())?.into_bytes(),
            FileType::Directory | FileType::RegularFile => {
                let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
                file.fd = rustix::fs::openat(parent, name, flags, Mode::empty());
            }
            _ => {}
        }

        // Another file may have taken the name in the meantime.
        if let Ok(fd) = &file.fd {
            file.stat = rustix::fs::fstat(fd)?;
        }
        Ok(file)
    }

    fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }
}

impl Source for LocalFile {
    fn stat(&self) -> &Stat {
        &self.stat
    }

    fn fd(&self) -> Result<&OwnedFd, Errno> {
        self.fd.as_ref().map_err(|error| *error)
    }

    fn open_child(&self, name: &CStr) -> Result<Option<LocalFile>, Errno> {
        Self::find_at(self.fd()?.as_fd(), name)
    }

    fn open_content(&self) -> Result<File, Errno> {
        rustix::io::fcntl_dupfd_cloexec(self.fd()?, 0).map(File::from)
    }

    fn link_target(&self) -> Result<Vec<u8>, Errno> {
        Ok(self.target.clone())
    }

    fn xattrs(&self, is_wanted: fn(&[u8]) -> bool) -> Result<Vec<Attribute>, Errno> {
        let Ok(fd) = &self.fd else { return Ok(Vec::new()) };
        xattr::read_with(
            |buffer| rustix::fs::flistxattr(fd, buffer),
            |name, buffer| rustix::fs::fgetxattr(fd, name, buffer),
            is_wanted,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_follows_no_symlink_and_cannot_be_left() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        std::os::unix::fs::symlink("a", dir.path().join("link")).unwrap();
        let root = Directory::open(dir.path()).unwrap();

        assert!(root.open_dir(b"/a/b").is_ok());
        assert_eq!(root.open_dir(b"link/").unwrap_err(), Errno::LOOP);
        assert_eq!(root.open_dir(b"link/b").unwrap_err(), Errno::LOOP);
        assert_eq!(root.open_dir(b"a/../..").unwrap_err(), Errno::XDEV);
        assert_eq!(root.truncate(&root.0, c"link").unwrap_err(), Errno::BUSY);
    }
}
