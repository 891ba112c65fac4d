//! Looks for files that have changed in a volume or host path, which makes an automatic rollback unsafe.
//!
//! Only modification times count. A start changes owners, modes and labels, and Orca's markers are outside the data.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use model::Timestamp;
use rustix::fs::{Mode, OFlags};
use volume::Volumes;
use volume::mounts::mount_of;

use crate::worker::storage_check::is_modified;
use crate::{Error, Result};

/// Limits the open directories of a walk.
const DEPTH_MAX: usize = 128;

/// Returns whether `path` is a socket, a device or a pipe. Blocks the thread.
pub fn is_dataless(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| !found.is_dir() && !found.is_file())
}

/// Returns whether nothing at or below `root` was modified at or after `since`. A file server has its own clock, so
/// its files never count as unchanged. Blocks the thread.
///
/// # Errors
/// Returns [`Error::Io`] if a file cannot be inspected.
pub fn is_path_unchanged(root: &Path, since: Timestamp) -> Result<bool> {
    if is_dataless(root) {
        return Ok(true);
    }
    if mount_of(root)?.is_some_and(|(_, kind)| model::is_network_file_system(&kind)) {
        return Ok(false);
    }

    // Like a mount, this follows the symlinks that lead to the root.
    let walk = || {
        let found = fs::metadata(root)?;
        if !found.is_dir() {
            return Ok(is_older(&found, since));
        }
        is_tree_unchanged(&fs::canonicalize(root)?, since, 0)
    };
    walk().map_err(Error::io("look for changes in", root))
}

fn is_older(file: &Metadata, since: Timestamp) -> bool {
    !is_modified(file.mtime(), file.mtime_nsec(), since)
}

fn is_tree_unchanged(path: &Path, since: Timestamp, depth: usize) -> io::Result<bool> {
    if depth > DEPTH_MAX {
        return Err(io::Error::other("the directories are nested too deeply"));
    }

    // A container may replace any directory with a symlink, so the entries are reached through the open one.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if !is_older(&directory.metadata()?, since) {
        return Ok(false);
    }

    for entry in fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()))? {
        let entry = entry?;
        let found = entry.metadata()?;
        if !is_older(&found, since) || found.is_dir() && !is_tree_unchanged(&entry.path(), since, depth + 1)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a volume is local, and none of its files was modified at or after `since`. A volume that is a
/// separate file system is mounted under the name `consumer` during the walk. Blocks the thread.
///
/// # Errors
/// Fails if the volume's disk is missing, or if a file cannot be inspected.
pub fn is_volume_unchanged(volumes: &Volumes, name: &str, since: Timestamp, consumer: &str) -> Result<bool> {
    let Some(path) = volumes.backing_path(name) else { return Ok(false) };
    volumes.check_disk(name)?;
    if !is_dataless(&path) {
        return is_path_unchanged(&path, since);
    }

    let found = volumes.source(name, consumer).map_err(Error::from).and_then(|root| is_path_unchanged(&root, since));
    volumes.release_mounts(consumer);
    found
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::os::unix::fs::symlink;
    use std::time::{Duration, SystemTime};

    use model::VolumeSpec;

    use super::*;

    /// Returns a time after everything that a test creates.
    fn soon() -> Timestamp {
        crate::clock::wall().plus(Duration::from_secs(600))
    }

    fn modify_later(path: &Path) {
        File::open(path).unwrap().set_modified(SystemTime::now() + Duration::from_secs(1200)).unwrap();
    }

    #[test]
    fn any_file_or_directory_counts_but_not_the_target_of_a_symlink() {
        for (modified, expected) in [("data", false), ("data/a/b", false), ("data/a/file", false), ("out", true)] {
            let dir = tempfile::tempdir().unwrap();
            let at = |path: &str| dir.path().join(path);
            fs::create_dir_all(at("data/a/b")).unwrap();
            fs::create_dir(at("out")).unwrap();
            fs::write(at("data/a/file"), "").unwrap();
            symlink(at("out"), at("data/a/link")).unwrap();
            symlink(at("data"), at("root")).unwrap();

            modify_later(&at(modified));
            assert_eq!(is_path_unchanged(&at("root"), soon()).unwrap(), expected, "{modified}");
        }
    }

    #[test]
    fn socket_is_not_storage_and_a_missing_path_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("agent");
        assert!(is_path_unchanged(&socket, soon()).is_err());

        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        assert!(is_path_unchanged(&socket, Timestamp(1)).unwrap());
    }

    #[test]
    fn populating_a_volume_without_files_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let layer = dir.path().join("layer");
        fs::create_dir_all(layer.join("srv")).unwrap();
        modify_later(&layer.join("srv"));
        let root = image::MergedRoot::new(vec![layer]);

        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        volumes.create(Some("site".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
        let durability = sys::fs::Durability::Unsynced;
        let copy = super::super::VolumeCopy { volume: "site", target: "/srv", subpath: None, durability };
        super::super::populate(&volumes, copy, &root, "test").unwrap();

        assert!(is_volume_unchanged(&volumes, "site", soon(), "test").unwrap());
        assert!(!is_volume_unchanged(&volumes, "unknown", soon(), "test").unwrap());
    }
}
