//! Populates empty volumes with the files that a new container has at their targets.
//!
//! Source: `populateVolumes` in moby's daemon package.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::AsRawFd;
use std::path::Path;

use image::MergedRoot;
use model::{ContainerSpec, MountSource, clean_container_path};
use oci::manifest::RunConfig;

use super::Volumes;
use super::spec_mounts::open_subpath;
use super::volumes::{make_dir, remove_tree};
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
}

/// Returns the cleaned paths of the image's `VOLUME`s that no mount of `spec` replaces.
pub fn image_volumes(spec: &ContainerSpec, image: &RunConfig) -> BTreeSet<String> {
    let mut targets: BTreeSet<String> = image.volumes.keys().map(|target| clean_container_path(target)).collect();
    for mount in &spec.mounts {
        targets.remove(&mount.target);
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
        (!no_copy).then_some(VolumeCopy { volume: &volume.name, target: &volume.target, subpath })
    })
}

impl Volumes {
    /// Copies the directory that `root` has at the target into the volume, with its owner and mode, if the volume is
    /// empty. A volume that is a separate filesystem stays mounted until the name `holder` is released.
    ///
    /// # Errors
    /// Fails if the volume cannot be mounted or written.
    pub fn populate(&self, copy: VolumeCopy<'_>, root: &MergedRoot, holder: &str) -> Result<()> {
        // A target that cannot be resolved is reported when it is mounted.
        if !root.metadata(copy.target).is_ok_and(|found| found.is_some_and(|found| found.is_dir)) {
            return Ok(());
        }

        self.with_source(copy.volume, holder, |data, staging| {
            // The same goes for a subpath.
            let Ok(directory) = open_subpath(data, copy.subpath.unwrap_or(".")) else { return Ok(()) };
            let opened = format!("/proc/self/fd/{}/.", directory.as_raw_fd());
            if !fs::read_dir(&opened).is_ok_and(|mut entries| entries.next().is_none()) {
                return Ok(());
            }
            match staging.filter(|_| copy.subpath.is_none()) {
                Some(staging) => copy_through(staging, root, copy.target, data),
                // As in Docker, an interruption leaves the directory half-populated.
                None => Ok(root.copy_tree(copy.target, Path::new(&opened)).map(drop)?),
            }
        })
    }
}

/// Copies `target` to `staging` and then moves the files to `data`, so that a crash during the copy leaves the volume
/// empty. `data` itself is not replaced, because another container may have mounted it.
fn copy_through(staging: &Path, root: &MergedRoot, target: &str, data: &Path) -> Result<()> {
    remove_tree(staging)?;
    make_dir(staging)?;
    root.copy_tree(target, staging)?;
    // Set the attributes first: once the volume has a file, it counts as populated.
    root.copy_attributes(target, data)?;
    for entry in fs::read_dir(staging).map_err(Error::io("read", staging))? {
        let entry = entry.map_err(Error::io("read", staging))?;
        let moved = data.join(entry.file_name());
        sys::fs::rename(entry.path(), &moved).map_err(Error::io("move into place", &moved))?;
    }
    remove_tree(staging)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::{Timestamp, VolumeSpec};

    use super::*;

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
            let populate = |subpath| volumes.populate(VolumeCopy { volume, target: "/srv", subpath }, &image, "test");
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
