//! The disk that holds a volume's files, which may be another than that of the data directory.
//!
//! `<NAME>/disk` names the mount point of such a disk. Without the disk, the volume would be an empty directory. The
//! second line has the birth time of the volume's directory, which differs on a new disk.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use sys::fs::{Durability, write_atomic};

use super::Volumes;
use crate::driver::Driver;
use crate::error::{Error, Result};
use crate::layout::{is_blank, make_dir};
use crate::mounts::{is_mounted, mount_of};

/// Returns when `path` was created, in nanoseconds, or 0 if its file system does not record that.
fn birth_time(path: &Path) -> u128 {
    let created = fs::metadata(path).and_then(|metadata| metadata.created()).ok();
    created.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok()).unwrap_or_default().as_nanos()
}

impl Volumes {
    /// Returns the directory or block device with a volume's files, unless its options say that it is not local.
    pub fn backing_path(&self, name: &str) -> Option<PathBuf> {
        let record = self.get(name).filter(|record| record.spec.is_local())?;
        match Driver::from_spec(name, &record.spec).ok()? {
            Driver::Directory => Some(self.mountpoint(name)),
            Driver::Path(path) => Some(path),
            Driver::Plugin => None,
            Driver::Mounted(system) => Some(PathBuf::from(system.device)).filter(|device| device.is_absolute()),
        }
    }

    /// Applies [`model::CREATE_DEVICE_LABEL`], unless an empty directory would hide that a disk or a service's data is
    /// missing.
    pub(super) fn create_device(&self, name: &str) -> Result<()> {
        if let Some(record) = self.get(name)
            && record.spec.labels.get(model::CREATE_DEVICE_LABEL).is_some_and(|it| it == "true")
            && let Driver::Path(path) = Driver::from_spec(name, &record.spec)?
            && !self.id_path(name).exists()
            && !path.exists()
        {
            self.wait_for_host_disk(name)?;
            self.check_disk(name)?;
            make_dir(&path)?;
        }
        Ok(())
    }

    pub(super) fn disk_file(&self, name: &str) -> PathBuf {
        self.home(name).join("disk")
    }

    /// Returns the file that exists while a volume's files are overwritten in place.
    pub(super) fn incomplete_marker(&self, name: &str) -> PathBuf {
        self.home(name).join("incomplete")
    }

    /// Returns whether the `_data` of a volume is on a separate disk, where a rename cannot replace it.
    pub fn has_own_disk(&self, name: &str) -> Result<bool> {
        let own = mount_of(&self.mountpoint(name))?;
        Ok(own.is_some() && own != mount_of(&self.root)?)
    }

    /// Returns whether `path` is on the file system that holds the volumes. Blocks the thread.
    pub fn share_disk_with(&self, path: &Path) -> Result<bool> {
        let root = self.root.ancestors().find(|it| it.exists()).unwrap_or(&self.root);
        let device = |path: &Path| fs::metadata(path).map(|it| it.dev()).map_err(Error::io("read", path));

        // The subvolumes of one Btrfs mount have different device numbers.
        Ok(device(path)? == device(root)? || mount_of(path)? == mount_of(root)?)
    }

    /// Returns the mount point and the birth time in a volume's disk file.
    fn recorded_disk(&self, name: &str) -> Option<(PathBuf, u128)> {
        let text = fs::read_to_string(self.disk_file(name)).ok()?;
        let mut lines = text.lines();
        Some((lines.next()?.into(), lines.next().and_then(|line| line.parse().ok()).unwrap_or(0)))
    }

    /// Checks that a disk is mounted where a volume's files last were.
    pub(super) fn check_mounted(&self, name: &str) -> Result<()> {
        let Some((point, _)) = self.recorded_disk(name) else { return Ok(()) };
        // Reading the directory triggers an automount.
        if is_mounted(&point)? || fs::read_dir(&point).is_ok() && is_mounted(&point)? {
            return Ok(());
        }

        let reason = format!(
            "its disk is not mounted at {}; mount it or its replacement, or delete {} if you have moved the files",
            point.display(),
            self.disk_file(name).display()
        );
        Err(Error::Volume { name: name.into(), reason })
    }

    /// Checks that a volume's disk is mounted and holds its files.
    pub fn check_disk(&self, name: &str) -> Result<()> {
        self.check_mounted(name)?;

        // As in Docker, a volume that no service has written to may start again in a new, empty directory.
        let is_of_service = |_: &_| self.id_path(name).exists();
        let disk = self.recorded_disk(name).filter(is_of_service).zip(self.backing_path(name));
        let reason = if self.incomplete_marker(name).exists() {
            "a restore of its files has not finished; import a backup or restore a snapshot again".to_owned()
        } else if disk.is_some_and(|((_, born), path)| birth_time(&path) != born && is_blank(&path)) {
            format!(
                "its disk was replaced by an empty one; restore its files, or delete {} to continue without them",
                self.disk_file(name).display()
            )
        } else {
            return Ok(());
        };
        Err(Error::Volume { name: name.into(), reason })
    }

    /// Records the disk that holds a volume's files. Returns `false` if the files are not on this node.
    pub(super) fn record_disk(&self, name: &str) -> Result<bool> {
        // Reading a directory triggers its automount.
        let Some(path) = self.backing_path(name).inspect(|path| drop(fs::read_dir(path))) else { return Ok(false) };
        let Some((point, kind)) = mount_of(&path)? else { return Ok(false) };

        let home = self.home(name);
        make_dir(&home)?;
        let is_separate = !fs::canonicalize(&home).map_err(Error::io("read", &home))?.starts_with(&point);
        let file = self.disk_file(name);
        let text = format!("{}\n{}\n", point.display(), birth_time(&path));
        if is_separate && !fs::read_to_string(&file).is_ok_and(|known| known == text) {
            write_atomic(&file, text.as_bytes(), 0o600, Durability::Synced).map_err(Error::io("write", &file))?;
        }
        Ok(self.directory(name).is_some() || !model::is_network_file_system(&kind))
    }

    /// Records the disk of a volume that is about to be mounted from `files`, if it is not that of the data directory.
    pub(super) fn record_separate_disk(&self, name: &str, files: &Path) -> Result<()> {
        let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
        if device(files) == device(&self.root) { Ok(()) } else { self.record_disk(name).map(drop) }
    }
}
