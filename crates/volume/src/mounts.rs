//! Reference-counted mounts on the host: volumes backed by filesystems, images, and subpaths.
//!
//! Each is mounted when the first container needs it and unmounted when the last one exits. No mount leaks if the
//! daemon is killed: after a restart, the daemon rebuilds the references from the running containers and unmounts the
//! rest.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use model::ContainerId;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use parking_lot::Mutex;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};
use sys::keyed_lock::KeyedLocks;
use sys::mountinfo::{self, MountTable};

use crate::error::{Error, Result};
use crate::remount::remount;

/// A set of reference-counted host mounts. Each reference is a named consumer, such as a container ID.
#[derive(Debug)]
pub struct RefCountedMounts {
    root: PathBuf,
    /// The consumers of each mount point. This lock is never held while mounting, so an unresponsive file server blocks
    /// only the callers that need that server.
    consumers: Mutex<BTreeMap<PathBuf, BTreeSet<String>>>,
    /// Per-mount-point locks, held while mounting or unmounting. The keys are paths as they appear in the mount table.
    mount_locks: KeyedLocks<PathBuf, Mutex<()>>,
}

impl RefCountedMounts {
    /// Creates an empty set. Image and subpath mount points are created in `root`.
    pub fn new(root: PathBuf) -> Self {
        Self { root, consumers: Mutex::default(), mount_locks: KeyedLocks::default() }
    }

    /// Returns the mount point for an image.
    pub fn image_point(&self, id: &str) -> PathBuf {
        self.root.join(format!("image-{}", id.trim_start_matches("sha256:")))
    }

    /// Returns the mount point for a volume or image subpath. `index` is the mount's position in the container's spec.
    pub fn subpath_point(&self, container: ContainerId, index: usize) -> PathBuf {
        self.root.join(format!("{container}-{index}"))
    }

    /// Adds `consumer` as a user of `point`, first calling `make` to mount it if it is not mounted.
    ///
    /// # Errors
    /// Returns any error from `make`, in which case `consumer` is not added.
    pub fn acquire(&self, point: &Path, consumer: &str, make: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        let lock = self.mount_locks.get(mount_table_path(point));
        let _alone = lock.lock();
        // Do not access a path that is already mounted, because its file server may be unresponsive.
        if !is_mounted(point)? {
            // Remove a leftover file that was the mount point of a subpath.
            if fs::symlink_metadata(point).is_ok_and(|left| left.is_file()) {
                fs::remove_file(point).map_err(Error::io("remove", point))?;
            }
            let made = fs::DirBuilder::new().recursive(true).mode(0o755).create(point);
            made.map_err(Error::io("create", point))?;
            make(point)?;
        }

        self.adopt(point, consumer);
        Ok(())
    }

    /// Adds `consumer` as a user of `point` without mounting it, for example for a container that the previous daemon
    /// started.
    pub fn adopt(&self, point: &Path, consumer: &str) {
        self.consumers.lock().entry(point.to_path_buf()).or_default().insert(consumer.to_owned());
    }

    /// Returns whether `consumer` uses any mount. Never waits for a file system.
    pub fn has_consumer(&self, consumer: &str) -> bool {
        self.consumers.lock().values().any(|users| users.contains(consumer))
    }

    /// Releases all mounts of `consumer`, and unmounts those that have no other consumer.
    pub fn release(&self, consumer: &str) {
        let of_consumer =
            |(point, users): (&PathBuf, &BTreeSet<String>)| users.contains(consumer).then(|| point.clone());
        let points: Vec<PathBuf> = self.consumers.lock().iter().filter_map(of_consumer).collect();
        for point in points {
            let lock = self.mount_locks.get(mount_table_path(&point));
            let _alone = lock.lock();
            if self.remove_consumer(&point, consumer) {
                self.unmount(&point);
            }
        }
    }

    /// Removes `consumer` from `point`, and returns whether it was the last consumer.
    fn remove_consumer(&self, point: &Path, consumer: &str) -> bool {
        let mut consumers = self.consumers.lock();
        let Some(users) = consumers.get_mut(point) else { return false };
        users.remove(consumer);
        let last = users.is_empty();
        if last {
            consumers.remove(point);
        }
        last
    }

    /// Unmounts everything below the mount root or `volumes` that has no consumer, such as mounts left by the previous
    /// daemon.
    pub fn unmount_unused(&self, volumes: &Path) {
        for root in [self.root.as_path(), volumes] {
            for point in
                mounted_at(root).unwrap_or_default().into_iter().rev().filter(|point| *point != canonical(root))
            {
                let lock = self.mount_locks.get(point.clone());
                // Skip a point that is being mounted, because it is about to get a consumer.
                let Some(_alone) = lock.try_lock() else { continue };
                if !self.consumers.lock().keys().any(|held| mount_table_path(held) == point) {
                    self.unmount(&point);
                }
            }
        }
    }

    fn unmount(&self, point: &Path) {
        // Containers have their own copies of the mount. A lazy unmount removes the host's copy even if the filesystem
        // is busy.
        if let Err(errno) = umount2(point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            tracing::warn!(point = %point.display(), %errno, "failed to unmount a volume's file system");
            return;
        }
        if point.starts_with(canonical(&self.root)) || point.starts_with(&self.root) {
            // Never remove recursively, in case something is still mounted here.
            let _ = fs::remove_dir(point).or_else(|_| fs::remove_file(point));
        }
    }
}

/// Unmounts everything at or below `dir`.
///
/// # Errors
/// Fails if a mount remains. The caller must not remove `dir` in that case, because that would delete the mount's
/// files.
pub fn unmount_all(dir: &Path) -> Result<()> {
    for point in mounted_at(dir)?.into_iter().rev() {
        umount2(&point, MntFlags::MNT_DETACH).map_err(Error::io("unmount", &point))?;
    }
    match mounted_at(dir)?.first() {
        None => Ok(()),
        Some(point) => Err(Error::io("unmount", point)(std::io::Error::from(std::io::ErrorKind::ResourceBusy))),
    }
}

/// Returns the entries of `dir` that have a mount at or below them. An entry that is a symlink does not count.
pub(crate) fn children_with_mounts(dir: &Path) -> Result<BTreeSet<PathBuf>> {
    let resolved = canonical(dir);
    let child = |point: &PathBuf| Some(dir.join(point.strip_prefix(&resolved).ok()?.components().next()?));
    Ok(mount_points()?.iter().filter_map(child).collect())
}

/// Returns the mount points at or below `dir`, in mount order.
fn mounted_at(dir: &Path) -> Result<Vec<PathBuf>> {
    let dir = canonical(dir);
    Ok(mount_points()?.into_iter().filter(|point| point.starts_with(&dir)).collect())
}

/// Returns whether `point` itself is a mount point.
pub fn is_mounted(point: &Path) -> Result<bool> {
    let point = mount_table_path(point);
    Ok(mount_points()?.contains(&point))
}

/// Returns all mount points in mount order.
fn mount_points() -> Result<Vec<PathBuf>> {
    Ok(mount_table()?.into_iter().map(|(point, _)| point).collect())
}

/// Returns all mount points in mount order, each with its file system type.
pub(crate) fn mount_table() -> Result<Vec<(PathBuf, String)>> {
    let table = MountTable::read().map_err(Error::io("read", Path::new(mountinfo::PATH)))?;
    Ok(table.mounts().map(|mount| (mount.point(), mount.fs_type.into_owned())).collect())
}

/// Returns `point` as it appears in the mount table. Only its parent is canonicalized, because the mount itself may
/// belong to an unresponsive file server.
pub(crate) fn mount_table_path(point: &Path) -> PathBuf {
    match (point.parent(), point.file_name()) {
        (Some(parent), Some(name)) => canonical(parent).join(name),
        _ => point.to_path_buf(),
    }
}

/// Canonicalizes a directory that is not itself one of the managed mount points. Returns the path unchanged on error.
fn canonical(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| path.to_path_buf())
}

/// Mounts an image's layers read-only at `point`. `layers` is ordered topmost first.
///
/// # Errors
/// Fails if the kernel rejects the mount, for example because the layer list exceeds one page of options.
pub fn mount_layers(layers: &[PathBuf], point: &Path) -> Result<()> {
    let open = |path: &PathBuf| -> Result<OwnedFd> {
        let flags = rustix::fs::OFlags::PATH | rustix::fs::OFlags::DIRECTORY | rustix::fs::OFlags::CLOEXEC;
        rustix::fs::open(path, flags, rustix::fs::Mode::empty()).map_err(Error::io("open", path))
    };
    let fds = layers.iter().map(open).collect::<Result<Vec<_>>>()?;
    let failed = Error::io::<std::io::Error>("mount the image at", point);

    if let [only] = fds.as_slice() {
        bind_fd(only, point)?;
        return remount(point, MsFlags::MS_RDONLY).map_err(failed);
    }

    let names: Vec<String> = fds.iter().map(|fd| format!("/proc/self/fd/{}", fd.as_raw_fd())).collect();
    let options = format!("{},lowerdir={}", sys::overlay::mount_options(), names.join(":"));
    mount(Some("overlay"), point, Some("overlay"), MsFlags::MS_RDONLY, Some(options.as_str()))
        .map_err(|errno| failed(errno.into()))
}

/// Bind-mounts the open file or directory `found` at `point`. Using the descriptor makes later changes to its path
/// irrelevant.
///
/// # Errors
/// Fails if the kernel rejects the mount.
pub fn bind_fd(found: &OwnedFd, point: &Path) -> Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE
        | OpenTreeFlags::AT_EMPTY_PATH;
    let tree = open_tree(found, "", flags).map_err(Error::io("clone the mount for", point))?;
    move_mount(&tree, "", rustix::fs::CWD, point, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
        .map_err(Error::io("mount on", point))
}

/// Returns the mount point and the type of the file system that holds `path`.
pub fn mount_of(path: &Path) -> Result<Option<(PathBuf, String)>> {
    let Ok(path) = fs::canonicalize(path) else { return Ok(None) };
    let mounts = mount_table()?.into_iter().filter(|(point, _)| path.starts_with(point));
    Ok(Some(mounts.max_by_key(|(point, _)| point.as_os_str().len()).unwrap_or_default()))
}
