//! Scratch volumes. They are inside the directories of the container that owns them, so they need no record.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use model::{ContainerId, Mount, MountSource};
use nix::mount::MsFlags;
use parking_lot::Mutex;
use sys::keyed_lock::KeyedLocks;
use volume::mounts::{is_mounted, unmount_all};

use super::context::MountContext;
use super::subpath::{create_directory, open_subpath};
use crate::paths::Paths;
use crate::{Error, Result};

/// Per-owner locks, held while volumes are created or removed.
static LOCKS: LazyLock<KeyedLocks<ContainerId, Mutex<()>>> = LazyLock::new(KeyedLocks::default);

/// Returns the directory of a scratch volume, and creates it on first use.
pub(super) fn ensure(name: &str, memory: bool, size: Option<u64>, context: &MountContext<'_>) -> Result<PathBuf> {
    model::check_object_name("scratch volume", name)?;
    let lock = LOCKS.get(context.scratch_owner);
    let _alone = lock.lock();
    if !context.paths.bundle(context.scratch_owner).exists() {
        return Err(Error::NoSuchContainer(context.scratch_owner.short()));
    }

    let owner = context.to_host_ids((0, 0))?;
    let parent = context.paths.scratch_volumes(context.scratch_owner, memory);
    let directory = parent.join(name);
    let create = || -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
        create_directory(&fs::File::open(&parent)?.into(), name, 0o777, owner)
    };
    create().map_err(Error::io("create", &directory))?;

    if memory && !is_mounted(&directory)? {
        mount_tmpfs(&directory, size, owner)?;
    }
    Ok(directory)
}

fn mount_tmpfs(point: &Path, size: Option<u64>, (uid, gid): (u32, u32)) -> Result<()> {
    // Empty files take memory too, and do not count toward the size.
    let limits = size.map(|size| format!(",size={size},nr_inodes={}", size / 4096 + 1024)).unwrap_or_default();
    let options = format!("mode=0777,uid={uid},gid={gid}{limits}");

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    nix::mount::mount(Some("orca-scratch"), point, Some("tmpfs"), flags, Some(options.as_str()))
        .map_err(Error::io("mount a tmpfs on", point))
}

/// Returns whether `mount` is of a scratch volume or a subpath in one that does not exist now.
pub(super) fn is_absent(mount: &Mount, context: &MountContext<'_>) -> bool {
    let MountSource::Scratch { name, memory, subpath, .. } = &mount.source else { return false };
    let directory = context.paths.scratch_volumes(context.scratch_owner, *memory).join(name);
    open_subpath(&directory, subpath.as_deref().unwrap_or(".")).is_err()
}

/// Removes the scratch volumes that belong to a container, if there are any.
///
/// # Errors
/// Fails if a volume cannot be unmounted or deleted.
pub fn remove(paths: &Paths, owner: ContainerId) -> Result<()> {
    let lock = LOCKS.get(owner);
    let _alone = lock.lock();

    for memory in [true, false] {
        let parent = paths.scratch_volumes(owner, memory);
        let removed = parent.with_extension("removed");
        if removed.exists() {
            image_io::tree::remove::remove_directory(&removed)?;
        }

        if parent.exists() {
            unmount_all(&parent)?;
            // If the daemon is killed, a later run must not find half of the files. A full disk may refuse the rename.
            let doomed = if sys::fs::rename(&parent, &removed).is_ok() { &removed } else { &parent };
            image_io::tree::remove::remove_directory(doomed)?;
        }
    }
    Ok(())
}
