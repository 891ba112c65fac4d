//! Creates the node's directories and keeps other users of the host out of them.
//!
//! The modes are applied at every start, which corrects directories that an administrator left
//! open. Containers do not need to traverse these directories: the shim mounts everything as root, and uses a separate
//! staging directory for containers with a user namespace (see `executor::userns::staging_dir`).

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use image::permissions::{ensure_dir, restrict_to_owner};

use crate::paths::Paths;
use crate::{Error, Result};

const STICKY: u32 = 0o1000;

/// Creates the data directory, or secures an existing one, so that only the daemon's user can enter it.
///
/// # Errors
/// Returns [`Error::Io`] if the directory cannot be created, or its owner or mode cannot be set.
pub(crate) fn secure_data_dir(path: &Path) -> Result<()> {
    let secure = || ensure_dir(path, 0o700).and_then(|()| take_ownership(path));
    secure().map_err(Error::io("create the private directory", path))
}

/// Creates the run directory and the subdirectories of the data and run directories.
///
/// Subdirectories are private too, because they may be symlinks to another disk.
///
/// # Errors
/// Returns [`Error::Io`] if a directory cannot be created, or its mode cannot be set.
pub(crate) fn create(paths: &Paths) -> Result<()> {
    secure_run_dir(paths.run()).map_err(Error::io("create", paths.run()))?;
    // Another release may have compiled the filters, and a power loss may have truncated them.
    let filters = paths.seccomp_cache();
    let _ = std::fs::remove_dir_all(&filters);
    let private = [paths.volumes(), paths.slots(), paths.mounts(), paths.shim_states(), filters];
    let private = private.into_iter().chain(paths.namespace_dirs());
    // Group 0 may traverse `containers`, so that a log collector that mounts the directory can read logs, as in Docker.
    for (dir, mode) in private.map(|dir| (dir, 0o700)).chain([(paths.containers(), 0o710)]) {
        ensure_dir(&dir, mode).map_err(Error::io("create the private directory", &dir))?;
    }
    Ok(())
}

/// Restricts the node's state files and directories, such as the database and Raft data, to their owner. Other
/// components create them with their own modes.
///
/// # Errors
/// Returns [`Error::Io`] if a mode cannot be set.
pub(crate) fn restrict_state(paths: &Paths) -> Result<()> {
    let data = ["node.json", "raft", "swarm"].map(|name| paths.data().join(name));
    for path in data.into_iter().chain([paths.database(), paths.secrets(), paths.run().join("netd.log")]) {
        restrict_to_owner(&path).map_err(Error::io("set the mode of", &path))?;
    }
    Ok(())
}

/// Prevents other users from replacing entries in the run directory. The directory stays searchable, because members of
/// the group `orca` must reach the socket.
fn secure_run_dir(path: &Path) -> io::Result<()> {
    if !path.exists() {
        return ensure_dir(path, 0o711);
    }
    let mode = fs::metadata(path)?.mode() & 0o7777;
    // The sticky bit already protects the entries of a shared directory such as /tmp.
    if mode & STICKY == 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & !0o022))?;
    }
    take_ownership(path)
}

/// Makes the daemon's user the owner of `path`, because another owner could relax its mode again.
fn take_ownership(path: &Path) -> io::Result<()> {
    let user = rustix::process::geteuid().as_raw();
    if fs::metadata(path)?.uid() == user { Ok(()) } else { chown(path, Some(user), None) }
}
