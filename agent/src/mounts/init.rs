//! The init binary for containers created with `--init`. It is a copy of the Orca binary, so that no container can
//! reach the file that the daemon runs from (CVE-2019-5736).

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::{fs, io};

use parking_lot::Mutex;
use sys::fs::{AtomicFile, Durability};

use super::prepare::bind;
use crate::bundle::MountPoint;
use crate::paths::Paths;
use crate::{Error, Result};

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
    if let Err(error) = refresh(&path) {
        if !path.exists() {
            return Err(Error::io("write", &path)(error));
        }
        tracing::warn!(%error, "failed to update the init binary; using the earlier version");
    }
    Ok(bind(INIT, path, true, model::Propagation::Rprivate))
}

/// Makes `path` a copy of this process's binary, unless it has the same size and modification time. The copy is synced,
/// because a power loss during writeback can leave a file that has both, but contains zeros.
fn refresh(path: &Path) -> io::Result<()> {
    let mut source = fs::File::open("/proc/self/exe")?;
    let version = |file: fs::Metadata| file.modified().map(|time| (file.len(), time));
    let (size, modified) = version(source.metadata()?)?;
    if fs::metadata(path).and_then(version).is_ok_and(|copy| copy == (size, modified)) {
        return Ok(());
    }

    // Running containers keep the old file.
    let staged = AtomicFile::create(path, 0o555, Durability::Synced)?;
    let mut file = staged.as_file();
    io::copy(&mut source, &mut file)?;
    file.set_permissions(fs::Permissions::from_mode(0o555))?;
    file.set_modified(modified)?;
    staged.commit()
}
