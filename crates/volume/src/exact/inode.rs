//! Reads and reproduces the type and metadata of one file.
//!
//! A [`Node`] of a regular file may be open for reading or writing. Calls then use its descriptor, which is several
//! times as fast as its path in `/proc`. With an `O_PATH` descriptor, those calls fail with `EBADF`.

use std::cell::Cell;
use std::ffi::CStr;
use std::fs::File;
use std::path::Path;

use image_io::archive::{Entry, Kind};
use image_io::create::{special, times};
use image_io::ids::check_owner;
use image_io::tree::extract::write_error;
use image_io::tree::node::Node;
use image_io::tree::{IdMap, pack};
use image_io::xattr::Attribute;
use image_io::{Error, Result, xattr};
use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, SeekFrom, Uid, XattrFlags};
use rustix::io::Errno;

use super::omissions::Omissions;

/// Maximum total [size](xattr_size) of a file's xattrs in bytes.
pub(super) const XATTRS_MAX: usize = 512 << 10;
/// The names of the xattrs that affect permissions, in the format of listxattr(2).
const PERMISSION_XATTRS: &[u8] = b"security.capability\0system.posix_acl_access\0system.posix_acl_default\0";

/// Returns the memory that an xattr takes, in bytes.
pub(super) fn xattr_size(name: &[u8], value: &[u8]) -> usize {
    size_of::<Attribute>() + name.len() + value.len()
}

/// Returns whether an xattr is part of the data. Unlike in an image, this includes the xattrs of overlayfs, because a
/// volume may hold the layers of a nested container engine.
fn is_data(name: &[u8]) -> bool {
    const NAMESPACES: [&str; 4] = ["user.", "trusted.", "security.", "system.posix_acl_"];
    // XFS also lists ACLs under `trusted.SGI_`.
    const OF_HOST: [&str; 5] = ["security.selinux", "security.ima", "security.evm", "security.SMACK", "trusted.SGI_"];
    let has_prefix = |prefix: &str| name.starts_with(prefix.as_bytes());
    NAMESPACES.into_iter().any(has_prefix) && !OF_HOST.into_iter().any(has_prefix)
}

pub(super) fn open_root(path: &Path) -> Result<Node> {
    let opened = rustix::fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());

    // The lookup fails for a directory that cannot be searched.
    let root = opened.and_then(Node::new).and_then(|directory| directory.beneath(b"."));
    root.map_err(|error| Error::io("open", path.display(), error))
}

/// Returns a descriptor with the access mode `access`. It may share its offset with the node's.
pub(super) fn open(node: &Node, access: OFlags) -> Result<File, Errno> {
    let current = rustix::fs::fcntl_getfl(&node.fd)? & (OFlags::PATH | OFlags::RWMODE);
    if current == access || current == OFlags::RDWR {
        return Ok(node.try_clone()?.fd.into());
    }
    node.reopen(access)
}

/// Returns the entry for a file, or `None` for a socket.
pub(super) fn describe(node: &Node, path: &[u8]) -> Result<Option<Entry>, Errno> {
    read_entry(node, path, &Cell::new(false))
}

/// Like [`describe`], and records if the entry lacks xattrs.
pub(super) fn describe_reporting(node: &Node, path: &[u8], omissions: &mut Omissions) -> Result<Option<Entry>, Errno> {
    let is_partial = Cell::new(false);
    let entry = read_entry(node, path, &is_partial)?;
    if is_partial.get() {
        omissions.add(path, "extended attributes that are too large or unreadable");
    }
    Ok(entry)
}

fn read_entry(node: &Node, path: &[u8], is_partial: &Cell<bool>) -> Result<Option<Entry>, Errno> {
    let entry = pack::describe_with(node, b"", &IdMap::default(), || read_xattrs(node, is_partial))?;
    Ok(entry.map(|entry| Entry { path: path.to_vec(), mtime: mtime(node), ..entry }))
}

/// Reads the xattrs that fit into [`XATTRS_MAX`], and sets `is_partial` if there are others.
fn read_xattrs(node: &Node, is_partial: &Cell<bool>) -> Result<Vec<Attribute>, Errno> {
    let list = |buffer: &mut [u8]| match list_xattrs(node, buffer) {
        // Linux cannot list more than 64 KiB of names, although some filesystems store more.
        Err(Errno::TOOBIG) => {
            is_partial.set(true);
            buffer[..PERMISSION_XATTRS.len()].copy_from_slice(PERMISSION_XATTRS);
            Ok(PERMISSION_XATTRS.len())
        }
        listed => listed,
    };

    let room = Cell::new(XATTRS_MAX);
    let get = |name: &[u8], buffer: &mut [u8]| match rustix::fs::getxattr(node.proc_path(), name, &mut *buffer) {
        Ok(length) if xattr_size(name, &buffer[..length]) <= room.get() => {
            room.set(room.get() - xattr_size(name, &buffer[..length]));
            Ok(length)
        }
        Ok(_) | Err(Errno::TOOBIG | Errno::INVAL | Errno::OVERFLOW) => {
            is_partial.set(true);
            Err(Errno::NODATA)
        }
        Err(error) => Err(error),
    };
    xattr::read_with(list, get, is_data)
}

fn list_xattrs(node: &Node, buffer: &mut [u8]) -> Result<usize, Errno> {
    match rustix::fs::flistxattr(&node.fd, &mut *buffer) {
        Err(Errno::BADF) => rustix::fs::listxattr(node.proc_path(), buffer),
        listed => listed,
    }
}

fn set_mode(node: &Node, mode: Mode) -> Result<(), Errno> {
    match rustix::fs::fchmod(&node.fd, mode) {
        Err(Errno::BADF) => rustix::fs::chmod(node.proc_path(), mode),
        set => set,
    }
}

pub(super) fn mtime(node: &Node) -> (i64, u32) {
    (node.stat.st_mtime, node.stat.st_mtime_nsec as u32)
}

pub(super) fn set_mtime(node: &Node, mtime: (i64, u32)) -> Result<(), Errno> {
    match rustix::fs::futimens(&node.fd, &times(mtime)) {
        Err(Errno::BADF) => rustix::fs::utimensat(CWD, node.proc_path(), &times(mtime), AtFlags::empty()),
        set => set,
    }
}

/// Creates an empty file of the given kind. The target of a hard link is looked up under `root`.
pub(super) fn create(root: &Node, parent: &Node, name: &CStr, kind: &Kind) -> Result<Node, Errno> {
    let mode = Mode::RUSR | Mode::WUSR;
    match kind {
        Kind::Directory => rustix::fs::mkdirat(&parent.fd, name, Mode::RWXU),
        Kind::HardLink(target) => {
            let first = root.beneath(target)?;
            // This follows only the link in `/proc`, even if the file is a symlink.
            rustix::fs::linkat(CWD, first.proc_path(), &parent.fd, name, AtFlags::SYMLINK_FOLLOW)
        }
        Kind::File(size) => return create_regular(parent, name, *size, mode),
        Kind::Symlink(_) | Kind::Fifo | Kind::CharDevice(..) | Kind::BlockDevice(..) => {
            special(&parent.fd, name, kind, mode)
        }
    }?;

    parent.child(name)?.ok_or(Errno::NOENT)
}

/// Creates and opens an empty file that can grow to `size` bytes.
fn create_regular(parent: &Node, name: &CStr, size: u64, mode: Mode) -> Result<Node, Errno> {
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
    let node = Node::new(rustix::fs::openat(&parent.fd, name, flags, mode)?)?;
    if !can_grow_to(&node, size)? {
        rustix::fs::unlinkat(&parent.fd, name, AtFlags::empty())?;
        return Err(Errno::FBIG);
    }
    Ok(node)
}

/// Returns whether the filesystem allows a regular file to have `size` bytes. All of them allow less than 2 GiB.
pub(super) fn can_grow_to(node: &Node, size: u64) -> Result<bool, Errno> {
    Ok(size < (2 << 30) || rustix::fs::seek(node.content()?, SeekFrom::Start(size)) != Err(Errno::INVAL))
}

/// Records an omission and returns `None` if [`create`] has failed because the destination cannot have such a file.
pub(super) fn omit_unsupported(
    created: Result<Node, Errno>,
    entry: &Entry,
    omissions: &mut Omissions,
) -> Result<Option<Node>, Errno> {
    let what = match (&entry.kind, created) {
        (Kind::File(_), Err(Errno::FBIG)) => "a file that is too large for the file system",
        (Kind::Symlink(_), Err(Errno::NAMETOOLONG)) => "a symlink that is too long for the file system",
        (Kind::HardLink(_), Err(Errno::MLINK)) => "a hard link beyond the limit of the file system",
        (Kind::HardLink(_), Err(Errno::NOENT)) if !omissions.is_empty() => "a hard link to an omitted file",
        (Kind::CharDevice(..) | Kind::BlockDevice(..), Err(Errno::PERM)) => "a device that the daemon may not create",
        (_, created) => return created.map(Some),
    };
    omissions.add(&entry.path, what);
    Ok(None)
}

/// Gives a file the owner, mode, xattrs and mtime of `entry`, and returns whether any of them differed. Call it after
/// the content is written, because writing changes the mtime and clears capabilities.
pub(super) fn set_metadata(mut node: Node, entry: &Entry, omissions: &mut Omissions) -> Result<bool> {
    let failed = |error: Errno| write_error(entry, error);
    node.stat = rustix::fs::fstat(&node.fd).map_err(failed)?;
    let Some(old) = describe(&node, &entry.path).map_err(failed)?.filter(|old| old != entry) else { return Ok(false) };

    check_owner(entry.uid, entry.gid).map_err(|error| write_error(entry, error))?;
    if (old.uid, old.gid) != (entry.uid, entry.gid) {
        let uid = Uid::from_raw(entry.uid);
        let gid = Gid::from_raw(entry.gid);
        rustix::fs::chownat(&node.fd, c"", Some(uid), Some(gid), AtFlags::EMPTY_PATH).map_err(failed)?;
    }

    if node.kind() != FileType::Symlink {
        // A new file may have inherited an ACL from its directory.
        for (name, _) in &old.xattrs {
            match rustix::fs::removexattr(node.proc_path(), name.as_slice()) {
                Err(Errno::NODATA) => {}
                removed => removed.map_err(failed)?,
            }
        }

        let mode = set_xattrs(&node, entry, omissions)?;
        set_mode(&node, mode).map_err(failed)?;
    }

    set_mtime(&node, entry.mtime).map_err(failed)?;
    Ok(true)
}

/// Sets the xattrs that the filesystem accepts, and returns the mode that the file must get.
fn set_xattrs(node: &Node, entry: &Entry, omissions: &mut Omissions) -> Result<Mode> {
    // ext4 returns `ENOSPC` if the xattrs of a file exceed one block.
    const REFUSALS: [Errno; 6] = [Errno::NOSPC, Errno::TOOBIG, Errno::RANGE, Errno::NOTSUP, Errno::INVAL, Errno::PERM];

    let mut mode = Mode::from_raw_mode(entry.mode & 0o7777);
    for (name, value) in entry.xattrs.iter().filter(|(name, _)| is_data(name)) {
        let Err(error) = rustix::fs::setxattr(node.proc_path(), name.as_slice(), value, XattrFlags::empty()) else {
            continue;
        };
        if !REFUSALS.contains(&error) {
            return Err(Error::io("set an extended attribute of", String::from_utf8_lossy(&entry.path), error));
        }

        omissions.add(&entry.path, "an extended attribute that the file system refuses");
        // Without its ACL, a file would grant its group the permissions of the mask.
        if name == b"system.posix_acl_access" {
            mode.remove(Mode::RWXG);
        }
    }
    Ok(mode)
}
