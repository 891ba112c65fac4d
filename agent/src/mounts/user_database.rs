//! Reads the passwd and group files of an image or a stopped container.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use image::MergedRoot;
use model::user::{ExecUser, MAX_DATABASE_BYTES, UserDatabase, UserError};

use crate::Result;
use crate::bundle::MountPoint;

/// Reads `/etc/passwd` and `/etc/group`, following symlinks inside `root` only. A missing file is empty.
///
/// # Errors
/// Fails if either is not a regular file or is larger than [`MAX_DATABASE_BYTES`].
pub fn user_database(root: &MergedRoot) -> Result<UserDatabase> {
    let read = |path: &str| match root.read_file(path, MAX_DATABASE_BYTES) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(image::Error::NotFoundInRootfs { .. }) => Ok(String::new()),
        Err(error) => Err(error),
    };
    Ok(UserDatabase { passwd: read("/etc/passwd")?, group: read("/etc/group")? })
}

/// Resolves a container's `user` and the groups in `group_add`.
///
/// As in Docker, the files in `root` decide, even if `mounts` cover them. Mounted files supply the names that those
/// files lack, for which Docker would fail.
///
/// # Errors
/// Fails if a name is unknown, an ID is out of range, or the files in `root` cannot be read.
pub fn resolve_user(
    root: &MergedRoot,
    mounts: &[MountPoint],
    user: &str,
    group_add: &[String],
) -> Result<(ExecUser, Vec<u32>)> {
    let own = user_database(root)?;
    let mounted = std::cell::LazyCell::new(|| UserDatabase {
        passwd: read_mounted(root, mounts, "/etc/passwd").unwrap_or_else(|| own.passwd.clone()),
        group: read_mounted(root, mounts, "/etc/group").unwrap_or_else(|| own.group.clone()),
    });
    let groups = group_add.iter().map(|group| own.resolve_group(group).or_else(|_| mounted.resolve_group(group)));
    let groups = groups.collect::<std::result::Result<_, UserError>>()?;
    Ok((own.resolve(user).or_else(|_| mounted.resolve(user))?, groups))
}

/// Reads `path` from the innermost bind mount that contains it. Returns `None` if there is none or it has no such file.
fn read_mounted(root: &MergedRoot, mounts: &[MountPoint], path: &str) -> Option<String> {
    let resolve = |path: &str| Some(PathBuf::from(OsStr::from_bytes(&root.canonicalize(path.as_bytes()).ok()?)));
    let path = resolve(path)?;
    let binds = mounts.iter().filter(|mount| mount.kind == "bind");
    let containing = binds.filter_map(|mount| Some((mount, path.strip_prefix(resolve(&mount.target)?).ok()?)));
    let (mount, rest) = containing.min_by_key(|(_, rest)| rest.components().count())?;
    let source = std::fs::canonicalize(&mount.source).ok()?;
    let (directory, file) = match rest.as_os_str().is_empty() {
        true => (source.parent()?, Path::new(source.file_name()?)),
        false => (source.as_path(), rest),
    };
    let bytes = MergedRoot::new(vec![directory.to_owned()]).read_file(file.to_str()?, MAX_DATABASE_BYTES).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
