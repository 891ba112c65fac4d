//! Reads the passwd and group files of an image or a stopped container.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use image::MergedRoot;
use model::user::{ExecUser, MAX_DATABASE_BYTES, UserDatabase, UserError};
use model::{ContainerSpec, MountSource, Setting};

use crate::bundle::MountPoint;
use crate::{Error, Result};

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

/// Checks the user and groups of a container that does not exist yet. Accepts any name if a mount may supply it.
///
/// # Errors
/// Returns [`Error::Spec`] for an unknown name, or fails if the files in `root` cannot be read.
pub fn check_user(root: &MergedRoot, spec: &ContainerSpec) -> Result<()> {
    let databases = ["/etc/passwd", "/etc/group"].map(|path| resolve(root, path));
    let files = spec.secrets.iter().map(|it| &it.file.path).chain(spec.configs.iter().map(|it| &it.file.path));
    let mut targets = spec.mounts.iter().map(|mount| &mount.target).chain(files).filter_map(|path| resolve(root, path));
    let inherits_mounts = spec.mounts.iter().any(|mount| matches!(mount.source, MountSource::VolumesOf { .. }));
    if inherits_mounts || targets.any(|target| databases.iter().flatten().any(|path| path.starts_with(&target))) {
        return Ok(());
    }

    let invalid = |key, UserError { spec: value, reason }| Error::Spec { key, value, reason };
    let database = user_database(root)?;
    if let Some(user) = &spec.user {
        database.resolve(user).map_err(|error| invalid(Setting::User, error))?;
    }

    for group in &spec.group_add {
        database.resolve_group(group).map_err(|error| invalid(Setting::Group, error))?;
    }
    Ok(())
}

/// Follows the symlinks in `path` inside `root`.
fn resolve(root: &MergedRoot, path: &str) -> Option<PathBuf> {
    Some(PathBuf::from(OsStr::from_bytes(&root.canonicalize(path.as_bytes()).ok()?)))
}

/// Reads `path` from the innermost bind mount that contains it. Returns `None` if there is none or it has no such file.
fn read_mounted(root: &MergedRoot, mounts: &[MountPoint], path: &str) -> Option<String> {
    let path = resolve(root, path)?;
    let binds = mounts.iter().filter(|mount| mount.kind == "bind");
    let containing = binds.filter_map(|mount| Some((mount, path.strip_prefix(resolve(root, &mount.target)?).ok()?)));
    let (mount, rest) = containing.min_by_key(|(_, rest)| rest.components().count())?;
    let source = std::fs::canonicalize(&mount.source).ok()?;
    let (directory, file) = match rest.as_os_str().is_empty() {
        true => (source.parent()?, Path::new(source.file_name()?)),
        false => (source.as_path(), rest),
    };
    let bytes = MergedRoot::new(vec![directory.to_owned()]).read_file(file.to_str()?, MAX_DATABASE_BYTES).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
