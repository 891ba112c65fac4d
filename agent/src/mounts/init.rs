//! The init binary for containers created with `--init`. It is a copy of the Orca binary, so that no container can
//! reach the file that the daemon runs from (CVE-2019-5736).

use std::fs;
use std::os::unix::fs::PermissionsExt;

use parking_lot::Mutex;

use super::prepare::bind;
use crate::bundle::MountPoint;
use crate::paths::Paths;
use crate::{Error, Result};

/// The path of the init binary in the container, as in Docker.
pub const INIT: &str = "/sbin/docker-init";

/// Returns the mount for the init binary. The binary is copied on first use after each daemon start, because an
/// existing copy may be from another version.
///
/// # Errors
/// Fails if the copy cannot be written, for example because the disk is full.
pub fn init(paths: &Paths) -> Result<MountPoint> {
    // Containers that are created concurrently wait for the same copy.
    static COPIED: Mutex<bool> = Mutex::new(false);
    let mut copied = COPIED.lock();
    let path = paths.init();
    if !*copied || !path.exists() {
        let new = path.with_extension(format!("{}", std::process::id()));
        // A partial copy would keep the disk full.
        fs::copy("/proc/self/exe", &new)
            .inspect_err(|_| drop(fs::remove_file(&new)))
            .map_err(Error::io("write", &new))?;
        fs::set_permissions(&new, fs::Permissions::from_mode(0o555)).map_err(Error::io("set the mode of", &new))?;
        // Replace by rename, so that running containers keep the old file.
        fs::rename(&new, &path).map_err(Error::io("replace", &path))?;
        *copied = true;
    }
    Ok(bind(INIT, path, true, model::Propagation::Rprivate))
}
