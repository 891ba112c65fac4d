//! Copies single files and directories from one tree into another.

use std::ffi::{CStr, CString};
use std::path::Path;

use image_io::archive::Kind;
use image_io::content::DiskBudget;
use image_io::entry_path::c_string;
use image_io::tree::node::Node;
use image_io::tree::remove::force_remove_at;
use image_io::{Error, Result};
use rustix::fs::FileType;
use rustix::io::Errno;

use super::chunks::CHUNK;
use super::inode::{create, describe_reporting, omit_unsupported, open_root, set_metadata};
use super::mirror::{copy, copy_content};
use super::omissions::Omissions;

/// Makes each of the relative `paths` in the tree `to` what it is in the tree `from`, and deletes it if `from` lacks
/// it. Missing parent directories are created as they are in `from`. No symlink is followed in either tree. Nothing is
/// flushed to disk.
///
/// # Errors
/// Returns [`Error::InvalidEntry`] if a path is malformed or below something other than a directory,
/// [`Error::DiskFull`] or [`Error::Io`].
pub fn copy_paths(from: &Path, to: &Path, paths: &[String]) -> Result<Omissions> {
    let from = open_root(from)?;
    let to = open_root(to)?;

    let mut omissions = Omissions::default();
    for path in paths {
        PathCopy { path, omissions: &mut omissions }.run(&from, &to)?;
    }
    Ok(omissions)
}

struct PathCopy<'a> {
    path: &'a str,
    omissions: &'a mut Omissions,
}

impl PathCopy<'_> {
    fn run(&mut self, from: &Node, to: &Node) -> Result<()> {
        let names = self.names()?;
        let Some((name, parents)) = names.split_last() else { return Ok(()) };

        let mut source = Some(from.try_clone().map_err(|error| self.error(error))?);
        let mut destination = to.try_clone().map_err(|error| self.error(error))?;
        for parent in parents {
            source = source.map(|it| self.directory(&it, parent)).transpose()?.flatten();
            let next = match (self.directory(&destination, parent)?, &source) {
                (None, Some(original)) => self.create_like(original, &destination, parent)?,
                (existing, _) => existing,
            };
            let Some(next) = next else { return Ok(()) };
            destination = next;
        }

        let original = source.map(|it| it.child(name)).transpose().map_err(|error| self.error(error))?.flatten();
        force_remove_at(&destination.fd, name).map_err(|error| self.error(error))?;

        if let Some(original) = original
            && let Some(new) = self.create_like(&original, &destination, name)?
            && new.kind() == FileType::Directory
        {
            self.omissions.merge(&copy(Path::new(&original.proc_path()), Path::new(&new.proc_path()))?);
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<CString>> {
        if self.path.split('/').any(|name| matches!(name, "" | "." | "..")) {
            return Err(Error::entry(self.path.as_bytes(), "it is not a plain relative path"));
        }
        self.path.split('/').map(|name| c_string(name.as_bytes())).collect()
    }

    fn error(&self, error: Errno) -> Error {
        Error::io("copy", self.path, error)
    }

    /// Opens a directory on the way to the path, if it exists.
    fn directory(&self, parent: &Node, name: &CStr) -> Result<Option<Node>> {
        let child = parent.child(name).map_err(|error| self.error(error))?;
        if child.as_ref().is_some_and(|it| it.kind() != FileType::Directory) {
            return Err(Error::entry(self.path.as_bytes(), "one of its parents is a symlink or a file"));
        }
        Ok(child)
    }

    /// Copies one file, or a directory without its entries. Returns `None` if it cannot be copied, like a socket.
    fn create_like(&mut self, original: &Node, parent: &Node, name: &CStr) -> Result<Option<Node>> {
        let entry = describe_reporting(original, self.path.as_bytes(), self.omissions);
        let Some(entry) = entry.map_err(|error| self.error(error))? else { return Ok(None) };
        let new = omit_unsupported(create(parent, parent, name, &entry.kind), &entry, self.omissions);
        let Some(new) = new.map_err(|error| self.error(error))? else { return Ok(None) };

        if let Kind::File(size) = entry.kind {
            copy_content(original, &new, &entry.path, size, &mut vec![0; CHUNK], &mut DiskBudget::default())?;
        }
        set_metadata(new.try_clone().map_err(|error| self.error(error))?, &entry, self.omissions)?;
        Ok(Some(new))
    }
}
