//! Replaces single files and directories of a volume.
//!
//! The previous ones are first copied to a partial snapshot, whose file `paths` lists them. Restoring that snapshot
//! changes only those paths. While they are replaced, the marker `mixed` keeps containers from the volume.

use std::fs;
use std::path::Path;

use sys::fs::{Durability, write_atomic};

use super::Volumes;
use super::sets::{BEFORE_RESTORE, MARKER};
use super::snapshots::Snapshot;
use crate::error::{Error, Result};
use crate::exact::copy_paths;
use crate::system::now;

/// The JSON list of the paths in a partial snapshot, next to its `_data`.
const PATHS: &str = "paths";
const PATHS_BYTES_MAX: u64 = 8 << 20;
/// The content of the marker. That of a restore of several volumes is empty.
const MARKER_CONTENT: &[u8] = b"paths\n";

impl Snapshot {
    /// Returns the only paths that the snapshot has, or `None` if it has the whole volume.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn paths(&self) -> Result<Option<Vec<String>>> {
        let file = self.data.with_file_name(PATHS);
        let found = match fs::symlink_metadata(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            found => found.map_err(Error::io("read", &file))?,
        };

        // Snapshots may have come from another node.
        if !found.is_file() || found.len() > PATHS_BYTES_MAX {
            return Err(Error::io("read", &file)(std::io::Error::from(std::io::ErrorKind::InvalidData)));
        }
        let list = fs::read(&file).map_err(Error::io("read", &file))?;
        serde_json::from_slice(&list).map_err(Error::io("read", &file))
    }
}

impl Volumes {
    /// Copies `paths` of a volume that no running container uses to a partial snapshot. Changes none of its files.
    ///
    /// # Errors
    /// Returns [`Error::Volume`] if the paths cannot be kept exactly, or if the volume awaits a restore as a whole.
    pub fn keep_paths(&self, volume: &str, paths: &[String]) -> Result<Snapshot> {
        if fs::read(self.home(volume).join(MARKER)).is_ok_and(|content| content != MARKER_CONTENT) {
            self.check_not_mixed(volume)?;
        }
        let refusal = |reason: String| Error::Volume {
            name: volume.into(),
            reason: format!("nothing was restored, because its current files cannot be kept: {reason}"),
        };

        let kept = self.staging()?;
        let omissions = copy_paths(&self.local_data(volume)?, &kept.data(), paths);
        if let Some(warning) = omissions.map_err(|error| refusal(error.to_string()))?.warning() {
            return Err(refusal(warning));
        }

        let file = kept.data().with_file_name(PATHS);
        let list = serde_json::to_vec(paths).map_err(Error::io("write", &file))?;
        fs::write(&file, list).map_err(Error::io("write", &file))?;
        self.add_snapshot(volume, &self.generate_snapshot_name(volume, BEFORE_RESTORE), &kept)
    }

    /// Replaces the paths that [`keep_paths`](Self::keep_paths) has copied to `previous` with those in the directory
    /// `from`. After an error, the previous ones are put back.
    ///
    /// # Errors
    /// Fails if the files cannot be copied. The volume is unusable if they cannot be put back either.
    pub fn replace_paths(&self, volume: &str, from: &Path, previous: &Snapshot) -> Result<()> {
        let paths = previous.paths()?.unwrap_or_default();
        let data = self.local_data(volume)?;
        let disk = fs::File::open(&data).map_err(Error::io("open", &data))?;
        let fill = |from: &Path| -> Result<()> {
            if let Some(warning) = copy_paths(from, &data, &paths)?.warning() {
                return Err(Error::Volume {
                    name: volume.into(),
                    reason: format!("cannot restore exactly: {warning}"),
                });
            }
            rustix::fs::syncfs(&disk).map_err(Error::io("sync", &data))
        };

        let marker = self.home(volume).join(MARKER);
        let was_mixed = marker.exists();
        write_atomic(&marker, MARKER_CONTENT, 0o600, Durability::Synced).map_err(Error::io("write", &marker))?;

        if let Err(error) = fill(from) {
            if fill(&previous.data).is_ok() && !was_mixed {
                self.clear_mixed(volume)?;
            }
            return Err(error);
        }

        self.replaced.lock().insert(volume.to_owned(), now());
        self.clear_mixed(volume)
    }
}
