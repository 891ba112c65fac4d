//! Gives a group access to a tree, like Kubernetes' `fsGroup` with the policy `OnRootMismatch`.

use std::path::Path;

use image_io::create::open_dir;
use image_io::tree::cursor::{Cursor, PATH_MAX};
use image_io::tree::node::Node;
use rustix::fs::{AtFlags, FileType, Gid, Mode};
use rustix::io::Errno;

/// The setgid bit, and all permissions for the group.
const DIRECTORY_BITS: u32 = 0o2070;

/// Makes `gid` the group of a tree, with read and write access. New files inherit the group. Skips symlinks, devices,
/// immutable files and other file systems.
///
/// Does nothing if the root already has the group and the mode. The root changes last, so the next call completes an
/// interrupted one.
///
/// # Errors
/// Fails if the group does not exist in this user namespace, or the tree cannot be read or changed.
pub fn share_with_group(directory: &Path, gid: u32) -> std::io::Result<()> {
    image_io::ids::check_owner(0, gid)?;
    let root = open_dir(rustix::fs::CWD, directory.join(".")).and_then(Node::new)?;
    if root.stat.st_gid == gid && root.stat.st_mode & DIRECTORY_BITS == DIRECTORY_BITS {
        return Ok(());
    }

    let mut cursor = Cursor::default();
    cursor.enter(root.try_clone()?);
    while let Some((_, node)) = cursor.next_file()? {
        if node.stat.st_dev != root.stat.st_dev {
            continue;
        }

        match share(&node, gid) {
            Ok(()) if node.kind() == FileType::Directory && cursor.path().len() < PATH_MAX => cursor.enter(node),
            Ok(()) | Err(Errno::PERM | Errno::NOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(share(&root, gid)?)
}

fn share(node: &Node, gid: u32) -> Result<(), Errno> {
    let old = node.stat.st_mode;
    let mode = match node.kind() {
        FileType::Directory => (old & 0o7777) | DIRECTORY_BITS,
        // The group may execute what the owner may. A program that it can rewrite must not be setuid or setgid.
        FileType::RegularFile | FileType::Fifo | FileType::Socket => (old & 0o777) | 0o060 | ((old & 0o100) >> 3),
        _ => return Ok(()),
    };

    rustix::fs::chownat(&node.fd, "", None, Some(Gid::from_raw(gid)), AtFlags::EMPTY_PATH)?;
    rustix::fs::chmod(node.proc_path(), Mode::from_raw_mode(mode))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    fn group_and_mode(path: &Path) -> (u32, u32) {
        let file = fs::metadata(path).unwrap();
        (file.gid(), file.mode() & 0o7777)
    }

    #[test]
    fn tree_is_shared_once_without_following_symlinks() {
        let tree = tempfile::tempdir().unwrap();
        let outside = tempfile::NamedTempFile::new().unwrap();
        let directory = tree.path().join("bin");
        let program = directory.join("su");
        fs::create_dir(&directory).unwrap();
        fs::write(&program, "").unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o700)).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o4700)).unwrap();
        symlink(outside.path(), tree.path().join("out")).unwrap();

        share_with_group(tree.path(), 7).unwrap();
        assert_eq!(group_and_mode(&directory), (7, 0o2770));
        assert_eq!(group_and_mode(&program), (7, 0o770));
        assert_eq!(group_and_mode(outside.path()), (0, 0o600));

        fs::set_permissions(&program, fs::Permissions::from_mode(0o600)).unwrap();
        share_with_group(tree.path(), 7).unwrap();
        assert_eq!(group_and_mode(&program), (7, 0o600));
    }
}
