//! The disk that holds a volume's files, which may be another than that of the data directory (ADR 80).
//!
//! `<NAME>/disk` names the mount point of such a disk. Without the disk, the volume would be an empty directory.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::Volumes;
use super::driver::Driver;
use super::refcount::{is_mounted, mount_table};
use crate::identity::write_durably;
use crate::{Error, Result};

impl Volumes {
    /// Returns the directory or block device with a volume's files, unless its options say that it is not local.
    pub(super) fn backing_path(&self, name: &str) -> Option<PathBuf> {
        let record = self.get(name).filter(|record| record.spec.is_local())?;
        match Driver::from_spec(name, &record.spec).ok()? {
            Driver::Directory => Some(self.mountpoint(name)),
            Driver::Path(path) => Some(path),
            Driver::Mounted(system) => Some(PathBuf::from(system.device)).filter(|device| device.is_absolute()),
        }
    }

    pub(super) fn disk_file(&self, name: &str) -> PathBuf {
        self.home(name).join("disk")
    }

    /// Checks that the disk which last held a volume's files is mounted.
    pub(super) fn check_disk(&self, name: &str) -> Result<()> {
        let file = self.disk_file(name);
        let Ok(point) = fs::read_to_string(&file) else { return Ok(()) };
        if is_mounted(Path::new(&point))? {
            return Ok(());
        }

        let file = file.display();
        let reason =
            format!("its disk is not mounted at {point}; mount it, or delete {file} if you have moved the files");
        Err(Error::Volume { name: name.into(), reason })
    }

    /// Records the disk that holds a volume's files. Returns `false` if the files are not on this node.
    pub(super) fn record_disk(&self, name: &str) -> Result<bool> {
        // Reading a directory triggers its automount.
        let Some(path) = self.backing_path(name).inspect(|path| drop(fs::read_dir(path))) else { return Ok(false) };
        let Ok(path) = fs::canonicalize(path) else { return Ok(false) };
        let mounts = mount_table()?.into_iter().filter(|(point, _)| path.starts_with(point));
        let (point, kind) = mounts.max_by_key(|(point, _)| point.as_os_str().len()).unwrap_or_default();
        if self.directory(name).is_none() && model::is_network_file_system(&kind) {
            return Ok(false);
        }

        let home = self.home(name);
        super::volumes::make_dir(&home)?;
        let is_separate = !fs::canonicalize(&home).map_err(Error::io("read", &home))?.starts_with(&point);
        let file = self.disk_file(name);
        if is_separate && !fs::read_to_string(&file).is_ok_and(|known| Path::new(&known) == point) {
            write_durably(&file, 0o600, point.as_os_str().as_bytes()).map_err(Error::io("write", &file))?;
        }
        Ok(true)
    }
}
