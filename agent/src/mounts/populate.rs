//! Populates empty volumes with the files that a new container has at their targets.
//!
//! Source: `populateVolumes` in moby's daemon package.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use image::MergedRoot;
use model::{ContainerSpec, MountSource, clean_container_path};
use oci::manifest::RunConfig;
use rustix::io::Errno;
use sys::fs::Durability;
use volume::Volumes;
use volume::layout::{make_dir, remove_tree, sync_dir};

use super::staged_copy::Directory;
use super::subpath::open_subpath;
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// A volume that a container wants populated.
#[derive(Debug, Clone, Copy)]
pub struct VolumeCopy<'a> {
    pub volume: &'a str,
    /// The path in the container whose contents are copied.
    pub target: &'a str,
    /// The directory in the volume that is mounted, if not its root.
    pub subpath: Option<&'a str>,
    /// Whether the copied files must survive a power loss.
    pub durability: Durability,
}

/// Returns the cleaned paths of the image's `VOLUME`s that get a volume.
pub fn image_volumes(spec: &ContainerSpec, image: &RunConfig) -> BTreeSet<String> {
    unmounted_volumes(spec, image).into_iter().filter(|target| !is_kernel_path(target)).collect()
}

/// Returns a warning for each `VOLUME` of the image that is ignored.
pub fn image_volume_warnings(spec: &ContainerSpec, image: &RunConfig) -> Vec<String> {
    let ignored = unmounted_volumes(spec, image).into_iter().filter(|target| is_kernel_path(target));
    ignored.map(|target| format!("The image's VOLUME {target} is ignored; to mount it, use -v {target}")).collect()
}

/// Returns whether the runtime trusts the files at `target`, so that an image must not replace them.
fn is_kernel_path(target: &str) -> bool {
    matches!(target, "/dev" | "/sys")
}

/// Returns the cleaned paths of the image's `VOLUME`s that no mount of `spec` replaces.
fn unmounted_volumes(spec: &ContainerSpec, image: &RunConfig) -> BTreeSet<String> {
    let mut targets: BTreeSet<String> = image.volumes.keys().map(|target| clean_container_path(target)).collect();
    for mount in &spec.mounts {
        targets.remove(&mount.target);
    }
    for directory in spec.secrets.iter().filter(|secret| secret.is_directory()) {
        targets.remove(&directory.file.path);
    }
    targets
}

/// Returns the volumes of a container that are not mounted with `nocopy`.
pub fn volume_copies(record: &ContainerRecord) -> impl Iterator<Item = VolumeCopy<'_>> {
    record.volumes.iter().filter_map(|volume| {
        let mut mounts = record.spec.mounts.iter().filter(|mount| mount.target == volume.target);
        let options = mounts.find_map(|mount| match &mount.source {
            MountSource::Volume { no_copy, subpath, .. } => Some((*no_copy, subpath.as_deref())),
            _ => None,
        });
        let (no_copy, subpath) = options.unwrap_or_default();

        let is_temporary = record.is_disposable() && volume.anonymous;
        let durability = if is_temporary { Durability::Unsynced } else { Durability::Synced };
        (!no_copy).then_some(VolumeCopy { volume: &volume.name, target: &volume.target, subpath, durability })
    })
}

/// Copies the directory that `root` has at the target into the volume, with its owner and mode, if the volume is
/// empty. A volume that is a separate filesystem stays mounted until the name `consumer` is released.
///
/// # Errors
/// Fails if the volume cannot be mounted or written.
pub fn populate(volumes: &Volumes, copy: VolumeCopy<'_>, root: &MergedRoot, consumer: &str) -> Result<()> {
    // A target that cannot be resolved is reported when it is mounted.
    if !root.metadata(copy.target).is_ok_and(|found| found.is_some_and(|found| found.is_dir)) {
        return Ok(());
    }

    volumes.with_source(copy.volume, consumer, |data, staging| fill(volumes, copy, root, data, staging))
}

/// Populates a volume whose lock the caller holds. `data` and `staging` come from [`Volumes::with_source`].
pub(super) fn fill(
    volumes: &Volumes,
    copy: VolumeCopy<'_>,
    root: &MergedRoot,
    data: &Path,
    staging: Option<&Path>,
) -> Result<()> {
    if let Some(staging) = staging {
        move_into_place(&complete_copy(staging, data)?, data, copy.durability)?;
    }

    let directory = match open_subpath(data, copy.subpath.unwrap_or(".")) {
        Ok(directory) => directory,
        // The plugin has crashed, so the next start must try again.
        Err(errno @ (Errno::NOTCONN | Errno::CONNABORTED | Errno::IO)) => {
            return Err(Error::io("open", data)(errno));
        }
        // An invalid subpath is also reported when it is mounted.
        Err(_) => return Ok(()),
    };
    let opened = PathBuf::from(format!("/proc/self/fd/{}/.", directory.as_raw_fd()));

    match staging {
        // Files cannot be renamed to another disk.
        Some(staging) if copy.subpath.is_none() && is_empty(&opened) && !volumes.has_own_disk(copy.volume)? => {
            copy_through(staging, root, copy, data)
        }
        _ => copy_within(root, copy, &opened).map_err(|error| Error::Volume {
            name: copy.volume.into(),
            reason: format!("{error} (to skip the image's files, mount the volume with `nocopy`)"),
        }),
    }
}

/// Populates `to` through a directory inside it if it is unused, or finishes an interrupted copy.
fn copy_within(root: &MergedRoot, copy: VolumeCopy<'_>, to: &Path) -> io::Result<()> {
    let Some(directory) = Directory::open(to)? else { return Ok(()) };
    if !directory.is_unused()? {
        return directory.finish_copies();
    }

    copy_attributes(root, copy, to).map_err(io::Error::other)?;
    // A database on another node may insist on an empty directory, so do not stage an empty copy.
    if !root.has_entries(copy.target).map_err(io::Error::other)? {
        return Ok(());
    }
    directory.fill(|staging| copy_files(root, copy, staging).map_err(io::Error::other))
}

/// Gives `to` the attributes of the image's directory, but keeps its modification time. Each new container does this
/// to an empty volume, which must not count as a [change](super::changes).
fn copy_attributes(root: &MergedRoot, copy: VolumeCopy<'_>, to: &Path) -> Result<()> {
    let modified = fs::metadata(to).and_then(|found| found.modified());
    root.copy_attributes(copy.target, to)?;

    // A file server may refuse this, and its volumes count as changed anyway.
    let _ = modified.and_then(|time| fs::File::open(to)?.set_modified(time));
    Ok(())
}

pub(super) fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none())
}

fn copy_files(root: &MergedRoot, copy: VolumeCopy<'_>, to: &Path) -> Result<()> {
    // Opened before the first write, because syncfs(2) may not report earlier write errors.
    let disk = fs::File::open(to).map_err(Error::io("open", to))?;
    root.copy_tree(copy.target, to)?;

    if copy.durability == Durability::Synced && !is_empty(to) {
        rustix::fs::syncfs(&disk).map_err(Error::io("sync", to))?;
    }
    Ok(())
}

/// Copies the files to `staging` and then moves them to `data`, so that a crash during the copy leaves the volume
/// empty. `data` itself is not replaced, because another container may have mounted it.
fn copy_through(staging: &Path, root: &MergedRoot, copy: VolumeCopy<'_>, data: &Path) -> Result<()> {
    remove_tree(staging)?;
    make_dir(staging)?;
    if let Err(error) = copy_files(root, copy, staging) {
        // The partial copy may have filled the disk.
        let _ = remove_tree(staging);
        return Err(error);
    }

    // Set the attributes first: once the volume has a file, it counts as populated.
    copy_attributes(root, copy, data)?;
    if is_empty(staging) {
        return Ok(remove_tree(staging)?);
    }

    let complete = complete_copy(staging, data)?;
    sys::fs::rename(staging, &complete).map_err(Error::io("create", &complete))?;
    move_into_place(&complete, data, copy.durability)
}

/// Returns the name that `staging` gets once it has all files. It includes the inode number of `data`, so that an
/// interrupted move does not resume into a restored volume.
fn complete_copy(staging: &Path, data: &Path) -> Result<PathBuf> {
    let inode = rustix::fs::stat(data).map_err(Error::io("inspect", data))?.st_ino;
    Ok(staging.with_extension(inode.to_string()))
}

/// Moves the entries that `data` lacks out of `complete`, if that exists. Another call resumes an interrupted one.
fn move_into_place(complete: &Path, data: &Path, durability: Durability) -> Result<()> {
    if !complete.exists() {
        return Ok(());
    }

    for entry in fs::read_dir(complete).map_err(Error::io("read", complete))? {
        let entry = entry.map_err(Error::io("read", complete))?;
        let moved = data.join(entry.file_name());
        if fs::symlink_metadata(&moved).is_err() {
            sys::fs::rename(entry.path(), &moved).map_err(Error::io("move into place", &moved))?;
        }
    }

    if durability == Durability::Synced {
        sync_dir(data)?;
    }
    Ok(remove_tree(complete)?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::{Timestamp, VolumeSpec};

    use super::*;

    #[test]
    fn interrupted_move_is_resumed_and_overwrites_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let layer = dir.path().join("layer");
        fs::create_dir_all(layer.join("srv")).unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        volumes.create(Some("site".into()), VolumeSpec::default(), Timestamp(1)).unwrap();

        let data = volumes.mountpoint("site");
        let complete = volumes.with_source("site", "test", |data, staging| complete_copy(staging.unwrap(), data));
        let complete = complete.unwrap();
        fs::create_dir(&complete).unwrap();
        fs::write(complete.join("missing"), "from the image").unwrap();
        fs::write(complete.join("written"), "from the image").unwrap();
        fs::write(data.join("written"), "changed").unwrap();

        let copy = VolumeCopy { volume: "site", target: "/srv", subpath: None, durability: Durability::Synced };
        populate(&volumes, copy, &MergedRoot::new(vec![layer]), "test").unwrap();

        assert_eq!(fs::read_to_string(data.join("missing")).unwrap(), "from the image");
        assert_eq!(fs::read_to_string(data.join("written")).unwrap(), "changed");
        assert!(!complete.exists());
    }

    #[test]
    fn only_an_empty_volume_is_populated() {
        let dir = tempfile::tempdir().unwrap();
        let layer = dir.path().join("layer");
        let host = dir.path().join("host");
        fs::create_dir_all(layer.join("srv/sub")).unwrap();
        fs::create_dir(&host).unwrap();
        fs::write(layer.join("srv/file"), "from the image").unwrap();
        std::os::unix::fs::chown(layer.join("srv"), Some(12), Some(34)).unwrap();

        let image = MergedRoot::new(vec![layer]);
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        let bound = [("o", "bind"), ("device", host.to_str().unwrap())];
        let bound = bound.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        for (volume, driver_opts) in [("plain", BTreeMap::new()), ("bound", bound)] {
            let spec = VolumeSpec { driver_opts, ..VolumeSpec::default() };
            volumes.create(Some(volume.into()), spec, Timestamp(1)).unwrap();
            let copy = VolumeCopy { volume, target: "/srv", subpath: None, durability: Durability::Synced };
            let populate = |subpath| super::populate(&volumes, VolumeCopy { subpath, ..copy }, &image, "test");
            let source = volumes.source(volume, "test").unwrap();
            let inode = rustix::fs::stat(&source).unwrap().st_ino;
            populate(None).unwrap();

            let stat = rustix::fs::stat(&source).unwrap();
            assert_eq!((stat.st_ino, stat.st_uid, stat.st_gid), (inode, 12, 34));
            fs::write(source.join("file"), "changed").unwrap();
            populate(None).unwrap();
            assert_eq!(fs::read_to_string(source.join("file")).unwrap(), "changed");

            populate(Some("sub")).unwrap();
            assert_eq!(fs::read_to_string(source.join("sub/file")).unwrap(), "from the image");
            // A subpath that leads out of the volume is not written to.
            let outside = tempfile::tempdir().unwrap();
            std::os::unix::fs::symlink(outside.path(), source.join("out")).unwrap();
            populate(Some("out")).unwrap();
            assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
        }
    }
}
