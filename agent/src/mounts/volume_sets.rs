//! Replaces the files of several volumes that belong together.
//!
//! Each replacement is atomic, but their series is not. Meanwhile, the file `<NAME>/mixed` keeps containers and
//! captures from the volumes, so that nothing reads a mixture of old and restored files after a crash.

use std::path::{Path, PathBuf};

use model::VolumeSpec;
use sys::fs::{Durability, remove_synced, write_atomic};

use super::volumes::make_dir;
use super::{Staging, Volumes};
use crate::{Error, Result};

const MARKER: &str = "mixed";

fn remove_marker(path: &Path) -> Result<()> {
    if path.exists() { remove_synced(path).map_err(Error::io("remove", path)) } else { Ok(()) }
}

impl Volumes {
    /// Checks that a volume can be created, or its files replaced. Changes nothing.
    ///
    /// # Errors
    /// Fails if the name is invalid, or if the volume has driver options, is moving or lacks its disk.
    pub fn check_replaceable(&self, name: &str) -> Result<()> {
        Self::check(name, &VolumeSpec::default())?;
        self.check_plain(name, "restore them to a volume with another name, and copy them from there")?;
        if self.get(name).is_none() && self.incoming.lock().contains(name) {
            return Err(Error::VolumeMoving(name.into()));
        }

        self.check_not_fenced(name)?;
        self.check_mounted(name)
    }

    /// Calls `replace` with each index of `set`, and [accepts](Self::accept_restored) the files once all are in place.
    ///
    /// # Errors
    /// If `replace` fails in a set of several volumes, they are unusable until they are restored again.
    pub fn replace_together(&self, set: &[(&str, &Staging)], replace: impl FnMut(usize) -> Result<()>) -> Result<()> {
        set.iter().try_for_each(|(name, _)| self.check_replaceable(name))?;

        let mut created = Vec::new();
        if set.len() > 1
            && let Err(error) = set.iter().try_for_each(|(name, staging)| self.mark(name, staging, &mut created))
        {
            created.iter().try_for_each(|marker| remove_marker(marker))?;
            return Err(error);
        }

        (0..set.len()).try_for_each(replace)?;
        set.iter().try_for_each(|(name, _)| self.accept_restored(name))
    }

    /// Writes a volume's marker, and adds it to `created` unless an earlier restore has left it.
    fn mark(&self, name: &str, staging: &Staging, created: &mut Vec<PathBuf>) -> Result<()> {
        let marker = if self.get(name).is_some() || self.has_own_disk(name)? {
            make_dir(&self.home(name))?;
            self.home(name).join(MARKER)
        } else {
            // The staging directory becomes the directory of the new volume.
            staging.data().with_file_name(MARKER)
        };

        if !marker.exists() {
            created.push(marker.clone());
        }
        write_atomic(&marker, b"", 0o600, Durability::Synced).map_err(Error::io("write", &marker))
    }

    pub(super) fn clear_mixed(&self, name: &str) -> Result<()> {
        remove_marker(&self.home(name).join(MARKER))
    }

    /// Checks that no restore of this volume together with others was interrupted.
    pub(super) fn check_not_mixed(&self, name: &str) -> Result<()> {
        let marker = self.home(name).join(MARKER);
        if !marker.exists() {
            return Ok(());
        }

        let reason = format!(
            "a restore of it together with other volumes has not finished; repeat `orca backup restore`, or delete {} \
             to use the files as they are",
            marker.display()
        );
        Err(Error::Volume { name: name.into(), reason })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;

    use model::Timestamp;

    use super::*;

    #[test]
    fn interrupted_set_is_unusable_until_it_is_restored_again() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        let names = ["data", "log"];
        for name in names {
            volumes.create(Some(name.into()), VolumeSpec::default(), Timestamp(1)).unwrap();
            fs::write(volumes.local_data(name).unwrap().join("old"), "").unwrap();
        }

        let restore = |steps: usize| {
            let staged = names.map(|_| volumes.staging().unwrap());
            volumes.replace_together(&Vec::from_iter(names.into_iter().zip(&staged)), |index| {
                if index == steps {
                    return Err(Error::Thread("restoring volumes"));
                }
                fs::write(staged[index].data().join("new"), "").unwrap();
                volumes.replace(names[index], &staged[index], "before-").map(drop)
            })
        };

        assert!(restore(1).is_err());
        for name in names {
            assert!(volumes.existing_source(name, "test").unwrap_err().to_string().contains("has not finished"));
        }

        restore(2).unwrap();
        for name in names {
            assert!(volumes.existing_source(name, "test").unwrap().join("new").exists());
            assert!(volumes.snapshots(name).iter().any(|snapshot| snapshot.data.join("old").exists()));
        }
    }
}
