//! Reads and reproduces the type and metadata of one file.

use std::ffi::CStr;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, ResolveFlags, Uid, XattrFlags};
use rustix::io::Errno;

use crate::archive::{Entry, Kind};
use crate::create::{special, times};
use crate::error::{Error, Result};
use crate::fs_archive::extract::write_error;
use crate::fs_archive::node::Node;
use crate::fs_archive::{IdMap, Root};
use crate::lookup::resolve_at;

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
    Node::new(Root::open(path)?.node(b".")?).map_err(|error| Error::io("open", path.display(), error))
}

/// Opens `path` under `root` without following any symlink.
pub(super) fn open_beneath(root: &Node, path: &[u8]) -> Result<Node, Errno> {
    let rules = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    Node::new(resolve_at(&root.fd, path, OFlags::PATH | OFlags::NOFOLLOW, rules)?)
}

/// Returns the entry for a file, or `None` for a socket.
pub(super) fn describe(node: &Node, path: &[u8]) -> Result<Option<Entry>, Errno> {
    let entry = node.entry_with(b"", &IdMap::default(), is_data)?;
    Ok(entry.map(|entry| Entry { path: path.to_vec(), mtime: mtime(node), ..entry }))
}

pub(super) fn mtime(node: &Node) -> (i64, u32) {
    (node.stat.st_mtime, node.stat.st_mtime_nsec as u32)
}

pub(super) fn set_mtime(node: &Node, mtime: (i64, u32)) -> Result<(), Errno> {
    rustix::fs::utimensat(CWD, node.proc_path(), &times(mtime), AtFlags::empty())
}

/// Creates an empty file of the given kind. The target of a hard link is looked up under `root`.
pub(super) fn create(root: &Node, parent: &Node, name: &CStr, kind: &Kind) -> Result<Node, Errno> {
    let mode = Mode::RUSR | Mode::WUSR;
    match kind {
        Kind::Directory => rustix::fs::mkdirat(&parent.fd, name, Mode::RWXU),
        Kind::HardLink(target) => {
            let first = open_beneath(root, target)?;
            // This follows only the link in `/proc`, even if the file is a symlink.
            rustix::fs::linkat(CWD, first.proc_path(), &parent.fd, name, AtFlags::SYMLINK_FOLLOW)
        }
        Kind::File(_) => rustix::fs::mknodat(&parent.fd, name, FileType::RegularFile, mode, 0),
        Kind::Symlink(_) | Kind::Fifo | Kind::CharDevice(..) | Kind::BlockDevice(..) => {
            special(&parent.fd, name, kind, mode)
        }
    }?;
    parent.child(name)?.ok_or(Errno::NOENT)
}

/// Gives a file the owner, mode, xattrs and mtime of `entry`, and returns whether any of them differed. Call it after
/// the content is written, because writing changes the mtime and clears capabilities.
pub(super) fn set_metadata(mut node: Node, entry: &Entry) -> Result<bool> {
    let failed = |error: Errno| write_error(entry, error);
    node.stat = rustix::fs::fstat(&node.fd).map_err(failed)?;
    let Some(old) = describe(&node, &entry.path).map_err(failed)?.filter(|old| old != entry) else { return Ok(false) };
    let uid = Uid::from_raw(entry.uid);
    let gid = Gid::from_raw(entry.gid);
    let path = node.proc_path();
    rustix::fs::chownat(&node.fd, c"", Some(uid), Some(gid), AtFlags::EMPTY_PATH).map_err(failed)?;

    if node.kind() != FileType::Symlink {
        // A new file may have inherited an ACL from its directory.
        for (name, _) in &old.xattrs {
            match rustix::fs::removexattr(&path, name.as_slice()) {
                Err(Errno::NODATA) => {}
                removed => removed.map_err(failed)?,
            }
        }

        for (name, value) in entry.xattrs.iter().filter(|(name, _)| is_data(name)) {
            let set = rustix::fs::setxattr(&path, name.as_slice(), value, XattrFlags::empty());
            set.map_err(|error| {
                Error::io("set an extended attribute of", String::from_utf8_lossy(&entry.path), error)
            })?;
        }
        rustix::fs::chmod(&path, Mode::from_raw_mode(entry.mode & 0o7777)).map_err(failed)?;
    }

    set_mtime(&node, entry.mtime).map_err(failed)?;
    Ok(true)
}
