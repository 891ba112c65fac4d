//! Resolves paths that do not exist yet, and creates directories in the top layer as overlayfs would.

use std::os::fd::OwnedFd;

use rustix::fs::{CWD, FileType, Mode};
use rustix::io::Errno;

use super::MergedRoot;
use super::copy::{DEPTH_LIMIT, copy_metadata};
use super::merged::{MergedDir, MergedEntry, push_components};
use crate::create::open_dir;
use crate::error::{Error, Result};
use crate::symlink::SYMLINK_LIMIT;

/// A component of a path without symlinks: its name, and the entry if it exists.
type Component = (Vec<u8>, Option<MergedEntry>);

impl MergedRoot {
    /// Returns `path` as an absolute path without symlinks, `.` or `..`. Missing components are kept.
    ///
    /// # Errors
    /// Returns [`Error::Io`] for a symlink loop or a path that is too deep.
    pub fn canonicalize(&self, path: &[u8]) -> Result<Vec<u8>> {
        let names: Vec<Vec<u8>> = self.walk(path)?.into_iter().map(|(name, _)| name).collect();
        Ok([b"/".to_vec(), names.join(&b'/')].concat())
    }

    /// Creates the directory `path` and its missing parents in the top layer, for root and with mode 755. Symlinks are
    /// resolved inside the image, even if they dangle. The top layer must not be mounted.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the path cannot be resolved or a component is not a directory.
    pub fn create_directory(&self, path: &str) -> Result<()> {
        let components = self.walk(path.as_bytes())?;
        let failed = |error: Errno| Error::io("create", path, error);
        if components.iter().any(|(_, entry)| matches!(entry, Some(MergedEntry::Leaf(_)))) {
            return Err(failed(Errno::NOTDIR));
        }
        let Some(top) = self.layers().first().filter(|_| matches!(components.last(), Some((_, None)))) else {
            return Ok(());
        };
        let top = open_dir(CWD, top).map_err(failed)?;
        components.iter().try_fold(top, |parent, component| copy_up(&parent, component)).map(drop).map_err(failed)
    }

    fn walk(&self, path: &[u8]) -> Result<Vec<Component>> {
        let shown = String::from_utf8_lossy(path);
        let root = MergedDir::root(self.layers())?;
        let mut resolved = Vec::<Component>::new();
        let mut pending = Vec::new();
        let mut symlinks = 0;
        push_components(&mut pending, path);

        while let Some(name) = pending.pop() {
            if name == b".." {
                resolved.pop();
                continue;
            }

            let entry = match resolved.last() {
                None => root.lookup(&name, &shown)?,
                Some((_, Some(MergedEntry::Dir(parent)))) => parent.lookup(&name, &shown)?,
                Some(_) => None,
            };

            match entry {
                Some(MergedEntry::Leaf(link)) if FileType::from_raw_mode(link.stat.st_mode) == FileType::Symlink => {
                    symlinks += 1;
                    let target = rustix::fs::readlinkat(link.dir.as_ref(), &link.name, Vec::new());
                    let target = if symlinks > SYMLINK_LIMIT { Err(Errno::LOOP) } else { target };
                    let target = target.map_err(|error| Error::io("resolve", &*shown, error))?;
                    if target.to_bytes().starts_with(b"/") {
                        resolved.clear();
                    }
                    push_components(&mut pending, target.to_bytes());
                }
                entry => resolved.push((name, entry)),
            }

            // Bounds the number of directories that a hostile image can have created.
            if resolved.len() > DEPTH_LIMIT {
                return Err(Error::io("resolve", &*shown, Errno::NAMETOOLONG));
            }
        }
        Ok(resolved)
    }
}

/// Opens a directory of the top layer, and creates it if necessary. overlayfs shows the attributes of the topmost
/// directory, so a directory that a lower layer has gets that layer's attributes.
fn copy_up(parent: &OwnedFd, (name, entry): &Component) -> Result<OwnedFd, Errno> {
    let mode = Mode::from_raw_mode(0o755);
    let open = || open_dir(parent, name.as_slice());
    match rustix::fs::mkdirat(parent, name.as_slice(), mode) {
        Err(Errno::EXIST) => return open(),
        created => created?,
    }

    let directory = open()?;
    match entry {
        Some(MergedEntry::Dir(lower)) => copy_metadata(&lower.fds[0], &directory, &rustix::fs::fstat(&lower.fds[0])?)?,
        _ => rustix::fs::fchmod(&directory, mode)?,
    }
    Ok(directory)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn directory_is_created_through_dangling_symlinks_inside_the_top_layer() {
        let dir = tempfile::tempdir().unwrap();
        let upper = dir.path().join("upper");
        let lower = dir.path().join("lower");
        fs::create_dir(&upper).unwrap();
        fs::create_dir_all(lower.join("run")).unwrap();
        fs::set_permissions(lower.join("run"), fs::Permissions::from_mode(0o1770)).unwrap();
        fs::write(lower.join("file"), "").unwrap();
        symlink("../../../run/lock", lower.join("link")).unwrap();
        symlink("loop", lower.join("loop")).unwrap();

        let root = MergedRoot::new(vec![upper.clone(), lower]);
        root.create_directory("/run").unwrap();
        assert_eq!(fs::read_dir(&upper).unwrap().count(), 0);
        assert_eq!(root.canonicalize(b"link/./a/../b").unwrap(), b"/run/lock/b");

        root.create_directory("/link/b").unwrap();
        assert!(upper.join("run/lock/b").is_dir());
        assert_eq!(root.metadata("/run").unwrap().unwrap().mode, 0o1770);
        for path in ["/file", "/file/below", "/loop", &"a/".repeat(1000)] {
            assert!(root.create_directory(path).is_err(), "{path}");
        }
    }
}
