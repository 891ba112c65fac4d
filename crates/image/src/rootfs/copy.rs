//! Copies a directory out of the merged view to populate a volume.

use std::collections::HashMap;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use image_io::lookup::proc_path;
use rustix::fs::{
    AtFlags, CWD, FileType, Gid, Mode, OFlags, ResolveFlags, Stat, Timespec, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;

use super::MergedRoot;
use super::merged::{Leaf, MergedDir, MergedEntry};
use crate::archive::Kind;
use crate::create::{self, open_dir, set_owner_and_mode};
use crate::error::{Error, Result};
use crate::xattr;

/// Maximum directory depth that is copied.
pub(super) const DEPTH_LIMIT: usize = 300;

impl MergedRoot {
    /// Copies the contents of the image's directory `path` into the existing, empty directory `dst`, and gives `dst`
    /// that directory's owner and mode. Symlinks in `path` are resolved inside the image. Preserves owners, modes,
    /// timestamps, xattrs, hard links, symlinks and devices. Returns `false` and does nothing if `path` does not exist
    /// in the image.
    ///
    /// A running container may modify `dst` during the copy, so symlinks in `dst` are never followed.
    ///
    /// A failed copy removes what it has created, but nothing that others have added.
    ///
    /// A crash leaves a partial copy. Callers should copy to a temporary directory next to the volume and rename it, or
    /// mark the copy complete afterwards.
    ///
    /// # Errors
    /// Returns [`Error::Rootfs`] if `path` is not a directory or the tree is too deep, or [`Error::Io`].
    pub fn copy_tree(&self, path: &str, dst: &Path) -> Result<bool> {
        let source = match self.resolve(path) {
            Ok(MergedEntry::Dir(dir)) => dir,
            Ok(MergedEntry::Leaf(_)) => {
                return Err(Error::Rootfs { path: path.to_owned(), reason: "not a directory".to_owned() });
            }
            Err(Error::NotFoundInRootfs { .. }) => return Ok(false),
            Err(error) => return Err(error),
        };

        let target = open_dir(CWD, dst).map_err(|error| Error::io("open", dst.display(), error))?;

        let root = target.try_clone().map_err(|error| Error::io("open", dst.display(), error))?;
        let mut copier = TreeCopier { root, links: HashMap::new(), created: Vec::new() };
        copier.directory(&source, &target, path, &mut Vec::new()).inspect_err(|_| copier.undo())?;
        Ok(true)
    }

    /// Returns whether the image has a directory with entries at `path`.
    ///
    /// # Errors
    /// Returns [`Error::NotFoundInRootfs`] or [`Error::Io`].
    pub fn has_entries(&self, path: &str) -> Result<bool> {
        let MergedEntry::Dir(dir) = self.resolve(path)? else { return Ok(false) };
        for name in dir.names(path)? {
            if dir.lookup(&name, path)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives the directory `dst` the owner, mode, xattrs and timestamps of the image's directory `path`.
    ///
    /// # Errors
    /// Returns [`Error::NotFoundInRootfs`], [`Error::Rootfs`] if `path` is not a directory, or [`Error::Io`].
    pub fn copy_attributes(&self, path: &str, dst: &Path) -> Result<()> {
        let MergedEntry::Dir(source) = self.resolve(path)? else {
            return Err(Error::Rootfs { path: path.to_owned(), reason: "not a directory".to_owned() });
        };
        let stat = source.stat(path)?;
        open_dir(CWD, dst)
            .and_then(|target| copy_metadata(&source.fds[0], target, &stat))
            .map_err(|error| Error::io("set the attributes of", dst.display(), error))
    }
}

struct TreeCopier {
    root: OwnedFd,
    /// Hard-linked files copied so far: maps device and inode to the path of the first copy, relative to `root`.
    links: HashMap<(u64, u64), Vec<u8>>,
    /// The paths created so far, relative to `root`, each with the flags that remove it.
    created: Vec<(Vec<u8>, AtFlags)>,
}

impl TreeCopier {
    /// Removes as much of the copy as possible, because a volume that has any file counts as populated.
    fn undo(&self) {
        for (path, flags) in self.created.iter().rev() {
            let _ = open_parent(&self.root, path).and_then(|(dir, name)| rustix::fs::unlinkat(&dir, name, *flags));
        }
    }

    fn directory(&mut self, source: &MergedDir, target: &OwnedFd, path: &str, at: &mut Vec<Vec<u8>>) -> Result<()> {
        if at.len() > DEPTH_LIMIT {
            return Err(Error::Rootfs {
                path: path.to_owned(),
                reason: format!("the tree is deeper than {DEPTH_LIMIT} directories"),
            });
        }

        for name in source.names(path)? {
            let child_path = format!("{}/{}", path.trim_end_matches('/'), String::from_utf8_lossy(&name));
            let failed = |error: Errno| Error::io("copy", &child_path, error);
            let Some(found) = source.lookup(&name, &child_path)? else { continue };
            at.push(name.clone());
            match found {
                MergedEntry::Dir(dir) => {
                    let name = CString::new(name).map_err(|_| failed(Errno::INVAL))?;
                    rustix::fs::mkdirat(target, &name, Mode::RWXU).map_err(failed)?;
                    self.created.push((at.join(&b'/'), AtFlags::REMOVEDIR));
                    let created = open_dir(target, &name).map_err(failed)?;
                    self.directory(&dir, &created, &child_path, at)?;
                }
                MergedEntry::Leaf(leaf) => {
                    let copied = self.leaf(&leaf, target, at);
                    if !copied.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists) {
                        self.created.push((at.join(&b'/'), AtFlags::empty()));
                    }
                    copied.map_err(|error| Error::io("copy", &child_path, error))?;
                }
            }
            at.pop();
        }

        let stat = source.stat(path)?;
        copy_metadata(&source.fds[0], target, &stat).map_err(|error| Error::io("copy", path, error))
    }

    fn leaf(&mut self, leaf: &Leaf, target: &OwnedFd, at: &[Vec<u8>]) -> io::Result<()> {
        let stat = &leaf.stat;
        let name = leaf.name.as_c_str();
        let inode = (stat.st_dev, stat.st_ino);
        if stat.st_nlink > 1 {
            if let Some(first) = self.links.get(&inode) {
                return Ok(hard_link(&self.root, first, target, name)?);
            }
            self.links.insert(inode, at.join(&b'/'));
        }

        if FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile {
            return copy_file(leaf, target);
        }
        copy_special(leaf, target, name)
    }
}

/// Hard-links `name` in `target` to the earlier copy at the path `first` under `root`. Does not follow symlinks,
/// because a directory in that path may since have been replaced by a symlink to the host.
pub(super) fn hard_link(root: &OwnedFd, first: &[u8], target: &OwnedFd, name: &CStr) -> Result<(), Errno> {
    let (dir, file) = open_parent(root, first)?;
    rustix::fs::linkat(&dir, file, target, name, AtFlags::empty())
}

/// Opens the parent of `path` under `root` without following symlinks, and returns it with the last component.
fn open_parent<'a>(root: &OwnedFd, path: &'a [u8]) -> Result<(OwnedFd, &'a [u8]), Errno> {
    let (dir, file) = match path.iter().rposition(|&byte| byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (&b"."[..], path),
    };
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = rustix::fs::openat2(root, dir, flags, Mode::empty(), ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS)?;
    Ok((dir, file))
}

/// Sets the permissions of the FIFO or device `name`. Fails with `ESTALE` if its file type no longer matches `mode`.
/// Avoids fchmodat(2), which would follow a symlink that has replaced the node (moby CVE-2021-41089).
pub(super) fn set_node_mode(dir: &OwnedFd, name: &CStr, mode: u32) -> Result<(), Errno> {
    let node = rustix::fs::openat(dir, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    if FileType::from_raw_mode(rustix::fs::fstat(&node)?.st_mode) != FileType::from_raw_mode(mode) {
        return Err(Errno::STALE);
    }
    rustix::fs::chmod(format!("/proc/self/fd/{}", node.as_raw_fd()), Mode::from_raw_mode(mode & 0o7777))
}

fn copy_file(leaf: &Leaf, target: &OwnedFd) -> io::Result<()> {
    let source = rustix::fs::openat(
        leaf.dir.as_ref(),
        &leaf.name,
        OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    )?;

    let mut source = File::from(source);
    let mut created = create::file(target, &leaf.name)?;

    // Between two files, `io::copy` uses `copy_file_range`, which shares or copies blocks inside the kernel.
    io::copy(&mut source, &mut created)?;
    copy_metadata(&source, &created, &leaf.stat)?;
    Ok(())
}

fn copy_special(leaf: &Leaf, target: &OwnedFd, name: &CStr) -> io::Result<()> {
    let stat = &leaf.stat;
    let kind = FileType::from_raw_mode(stat.st_mode);
    if kind == FileType::Symlink {
        let link = rustix::fs::readlinkat(leaf.dir.as_ref(), name, Vec::new())?;
        create::special(target, name, &Kind::Symlink(link.into_bytes()), Mode::empty())?;
    } else {
        rustix::fs::mknodat(target, name, kind, Mode::empty(), stat.st_rdev)?;
    }

    let (uid, gid) = owner(stat);
    rustix::fs::chownat(target, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
    if kind != FileType::Symlink {
        set_node_mode(target, name, stat.st_mode)?;
    }

    let from = proc_path(&leaf.dir, name);
    let to = proc_path(target, name);
    let xattrs = xattr::read_with(
        |buffer| rustix::fs::llistxattr(from.as_slice(), buffer),
        |key, buffer| rustix::fs::lgetxattr(from.as_slice(), key, buffer),
        is_copied,
    )?;
    for (key, value) in xattrs {
        rustix::fs::lsetxattr(to.as_slice(), key.as_slice(), &value, XattrFlags::empty())?;
    }

    rustix::fs::utimensat(target, name, &times(stat), AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(())
}

/// Copies the owner, mode, xattrs and timestamps of `source` to `target`. The owner is set first, because chown clears
/// setuid bits and capabilities.
pub(super) fn copy_metadata(source: impl AsFd, target: impl AsFd, stat: &Stat) -> Result<(), Errno> {
    set_owner_and_mode(&target, Some(owner(stat)), stat.st_mode & 0o7777)?;

    let xattrs = xattr::read_with(
        |buffer| rustix::fs::flistxattr(&source, buffer),
        |key, buffer| rustix::fs::fgetxattr(&source, key, buffer),
        is_copied,
    )?;
    for (key, value) in xattrs {
        match rustix::fs::fsetxattr(&target, key.as_slice(), &value, XattrFlags::empty()) {
            // As in Docker, a volume on a file system without xattrs, such as NFS, still gets the files.
            Err(Errno::NOTSUP) => {}
            Err(Errno::IO) if xattr::is_on_fuse(&target) => {}
            set => set?,
        }
    }
    rustix::fs::futimens(&target, &times(stat))
}

/// Returns whether an xattr is copied. Those with which overlayfs merges the layers are not.
fn is_copied(name: &[u8]) -> bool {
    !name.starts_with(sys::overlay::xattr_prefix().as_bytes())
}

fn owner(stat: &Stat) -> (Uid, Gid) {
    (Uid::from_raw(stat.st_uid), Gid::from_raw(stat.st_gid))
}

fn times(stat: &Stat) -> Timestamps {
    let time = |seconds: i64, nanos: u64| Timespec { tv_sec: seconds, tv_nsec: nanos as i64 };
    Timestamps {
        last_access: time(stat.st_atime, stat.st_atime_nsec),
        last_modification: time(stat.st_mtime, stat.st_mtime_nsec),
    }
}
