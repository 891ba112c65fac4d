//! The init binary for containers created with `--init`. It is a copy of the Orca binary, so that no container can
//! reach the file that the daemon runs from (CVE-2019-5736).

use std::path::Path;

use parking_lot::Mutex;

use super::context::bind;
use crate::bundle::MountPoint;
use crate::paths::Paths;
use crate::{Error, Result, executable};

/// The path of the init binary in the container, as in Docker.
pub const INIT: &str = "/sbin/docker-init";

/// Returns the mount for the init binary, which is copied on its first use and after an upgrade. If the disk is full,
/// the copy of an earlier version serves.
///
/// # Errors
/// Fails if there is no copy and none can be written.
pub fn init(paths: &Paths) -> Result<MountPoint> {
    // Containers that are created concurrently wait for the same copy.
    static COPYING: Mutex<()> = Mutex::new(());
    let _copying = COPYING.lock();

    let path = paths.init();
    if let Err(error) = executable::refresh_copy(Path::new(executable::OWN), &path) {
        if !path.exists() {
            return Err(Error::io("write", &path)(error));
        }
        tracing::warn!(%error, "failed to update the init binary; using the earlier version");
    }
    Ok(bind(INIT, path, true, model::Propagation::Rprivate))
}
