//! The init layer: a read-only layer between a container's image and its writable layer, as in Docker.
//!
//! The layer hides whatever the image has at the paths that the runtime mounts on or writes to. As a lower layer, it is
//! not part of `diff`, `commit` or a build step's result.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use image::MergedRoot;
use model::ContainerId;

use crate::paths::Paths;
use crate::{Error, Result};

/// The directories of the init layer, with parents first.
const DIRECTORIES: [&str; 6] = ["dev", "dev/pts", "dev/shm", "etc", "proc", "sys"];
const FILES: [&str; 4] = ["dev/console", "etc/hostname", "etc/hosts", "etc/resolv.conf"];

/// The mode, owner and group of a directory.
type Attributes = (u32, u32, u32);
const DEFAULT_ATTRIBUTES: Attributes = (0o755, 0, 0);

/// Returns the init layer for container `id` of `image`, creating it if necessary. As in BuildKit, a build step gets no
/// `/.dockerenv` and no `/etc/mtab`.
///
/// # Errors
/// Fails if the disk is full or a layer cannot be read. No partial layer is left.
pub fn prepare(paths: &Paths, id: ContainerId, image: &MergedRoot, is_build_step: bool) -> Result<PathBuf> {
    // overlayfs shows the attributes of the topmost directory, and those of /etc must remain the image's.
    let etc = image.directory("etc")?.map_or(DEFAULT_ATTRIBUTES, |etc| (etc.mode, etc.uid, etc.gid));
    // Sharing the default layer avoids creating and removing a dozen files for each container.
    let name = if is_build_step { "build" } else { "container" };
    let path = if etc == DEFAULT_ATTRIBUTES { paths.shared_init_layers().join(name) } else { paths.init_layer(id) };
    ensure(&path, |staging| populate(staging, etc, is_build_step)).map(|()| path)
}

/// Creates the layer at `path` atomically, unless it exists. `create` gets a temporary path.
pub fn ensure(path: &Path, create: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if path.exists() {
        return Ok(());
    }

    // Several threads may get here; the first rename wins.
    let staging = path.with_extension(format!("{:x}", crate::random::bits128()?));
    let created = create(&staging).and_then(|()| sys::fs::rename(&staging, path).map_err(Error::io("create", path)));
    if created.is_err() {
        // Ignore cleanup failures, so that the original error is reported.
        let _ = fs::remove_dir_all(&staging);
    }
    if path.exists() { Ok(()) } else { created }
}

fn populate(layer: &Path, etc: Attributes, is_build_step: bool) -> Result<()> {
    fs::create_dir_all(layer).map_err(Error::io("create", layer))?;
    for name in DIRECTORIES {
        let (mode, uid, gid) = if name == "etc" { etc } else { DEFAULT_ATTRIBUTES };
        let path = layer.join(name);
        fs::create_dir(&path)
            .and_then(|()| chown(&path, Some(uid), Some(gid)))
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(mode)))
            .map_err(Error::io("create", &path))?;
    }

    for name in FILES.into_iter().chain((!is_build_step).then_some(".dockerenv")) {
        let path = layer.join(name);
        empty_file(&path).map_err(Error::io("create", &path))?;
    }

    if !is_build_step {
        let path = layer.join("etc/mtab");
        symlink("/proc/mounts", &path).map_err(Error::io("create", &path))?;
    }
    Ok(())
}

/// Creates an empty file with the mode that Docker uses in its init layer.
fn empty_file(path: &Path) -> io::Result<()> {
    File::create_new(path)?.set_permissions(Permissions::from_mode(0o755))
}
