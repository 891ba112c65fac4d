//! Removes directory trees that were unpacked from archives. Never follows symlinks, and handles any depth.

use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, RenameFlags};
use rustix::io::Errno;

use crate::create::open_dir;
use crate::error::{Error, Result};

/// Maximum depth of recursion. Deeper directories are first moved to the top of the tree, which bounds file descriptor
/// and stack use.
const MAX_OPEN: usize = 32;

/// Removes the directory `path` and its contents. Succeeds if the directory does not exist.
pub fn remove_tree(path: &Path) -> Result<()> {
    let name = CString::new(path.as_os_str().as_encoded_bytes())
        .map_err(|error| Error::io("remove", path.display(), std::io::Error::other(error)))?;
    remove_at(CWD, &name).map_err(|error| Error::io("remove", path.display(), error))
}

/// Removes `name` in `parent`, recursively if it is a directory.
pub fn remove_at(parent: impl AsFd, name: &CStr) -> Result<(), Errno> {
    remove_unlocking(parent.as_fd(), name, |_, _| Ok(()))
}

/// A function that makes a file in a directory removable.
pub type Unlock = fn(BorrowedFd<'_>, &CStr) -> Result<(), Errno>;

/// Like [`remove_at`], but calls `unlock` for each file that may not be removed, and tries again.
pub fn remove_unlocking(parent: BorrowedFd<'_>, name: &CStr, unlock: Unlock) -> Result<(), Errno> {
    if unlink(parent, name, unlock)? {
        return Ok(());
    }

    let top = open_dir(parent, name)?;
    let mut removal = Removal { top: top.as_fd(), moved: 0, unlock };
    removal.empty(top.as_fd(), 1)?;

    // Removing a directory that was moved up may move up further ones.
    let mut removed = 0;
    while removed < removal.moved {
        removed += 1;
        removal.remove(top.as_fd(), &moved_name(removed), 1)?;
    }
    rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR)
}

/// Removes a file and returns true, or unlocks a directory and returns false.
fn unlink(parent: BorrowedFd<'_>, name: &CStr, unlock: Unlock) -> Result<bool, Errno> {
    let mut result = rustix::fs::unlinkat(parent, name, AtFlags::empty());
    if result == Err(Errno::PERM) && unlock(parent, name).is_ok() {
        result = rustix::fs::unlinkat(parent, name, AtFlags::empty());
    }

    match result {
        Ok(()) | Err(Errno::NOENT) => Ok(true),
        Err(Errno::ISDIR) => Ok(false),
        // macOS returns this for every directory.
        Err(Errno::PERM) if open_dir(parent, name).is_ok() => Ok(false),
        Err(error) => Err(error),
    }
}

fn moved_name(number: u64) -> CString {
    CString::new(format!(".moved-up-{number}")).unwrap_or_default()
}

struct Removal<'a> {
    top: BorrowedFd<'a>,
    /// The number in the name of the directory that was last moved to `top`.
    moved: u64,
    unlock: Unlock,
}

impl Removal<'_> {
    fn empty(&mut self, dir: BorrowedFd<'_>, depth: usize) -> Result<(), Errno> {
        for entry in Dir::read_from(dir)? {
            let entry = entry?;
            if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
                self.remove(dir, entry.file_name(), depth)?;
            }
        }
        Ok(())
    }

    fn remove(&mut self, dir: BorrowedFd<'_>, name: &CStr, depth: usize) -> Result<(), Errno> {
        if unlink(dir, name, self.unlock)? {
            return Ok(());
        }
        if depth >= MAX_OPEN {
            return self.move_up(dir, name);
        }

        self.empty(open_dir(dir, name)?.as_fd(), depth + 1)?;
        rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR)
    }

    fn move_up(&mut self, dir: BorrowedFd<'_>, name: &CStr) -> Result<(), Errno> {
        loop {
            self.moved += 1;
            match rustix::fs::renameat_with(dir, name, self.top, moved_name(self.moved), RenameFlags::NOREPLACE) {
                Err(Errno::EXIST) => {}
                other => return other,
            }
        }
    }
}
