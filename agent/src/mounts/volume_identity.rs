//! The identity of a volume's data, which distinguishes it from another volume of the same name (ADR 60).
//!
//! The ID is a file next to the volume's `_data` directory, so it does not depend on the agent's database.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::{Timestamp, VolumeClaims, VolumeId, VolumeSpec};

use super::refcount::is_mounted;
use super::volumes::sync_dir;
use super::{VolumeRecord, Volumes};
use crate::identity::write_durably;
use crate::{Error, Result, random};

pub(super) fn id_file(data: &Path) -> PathBuf {
    data.with_file_name("id")
}

/// Reads the ID of the volume whose files are in `data`. Returns `None` if the ID or the directory is gone.
pub(super) fn read_id(data: &Path) -> Option<VolumeId> {
    fs::read_to_string(id_file(data)).ok()?.trim().parse().ok().filter(|_| data.is_dir())
}

pub(super) fn write_id(data: &Path, id: VolumeId) -> Result<()> {
    write_durably(&id_file(data), 0o600, format!("{id}\n").as_bytes()).map_err(Error::io("write", id_file(data)))
}

impl Volumes {
    /// Returns the IDs of the volumes that service tasks have started on, as they were last read from disk.
    pub fn ids(&self) -> BTreeMap<String, VolumeId> {
        self.ids.lock().clone()
    }

    /// Returns the entries of [`ids`](Self::ids) for `names`.
    pub fn ids_of<'a>(&self, names: impl Iterator<Item = &'a String>) -> BTreeMap<String, VolumeId> {
        let ids = self.ids.lock();
        names.filter_map(|name| Some((name.clone(), *ids.get(name)?))).collect()
    }

    fn reload_id(&self, name: &str) -> Option<VolumeId> {
        let id = self.directory(name).and_then(|data| read_id(&data));
        match id {
            Some(id) => self.ids.lock().insert(name.to_owned(), id),
            None => self.ids.lock().remove(name),
        };
        id
    }

    /// Checks that this node has the data that a task's slot last wrote.
    ///
    /// # Errors
    /// Returns [`Error::Volume`] if a volume is missing or has another identity.
    pub fn verify(&self, claims: &VolumeClaims) -> Result<()> {
        let lost = claims.iter().find(|(name, id)| id.is_some() && self.reload_id(name) != **id);
        let Some((name, _)) = lost else { return Ok(()) };
        let reason = format!(
            "the service's data was deleted or replaced on this node; restore {} and restart the daemon, or run \
             `orca volume rm --cluster --accept-data-loss {name}` on a manager",
            self.root.join(name).display()
        );
        Err(Error::Volume { name: name.clone(), reason })
    }

    /// Verifies a task's volumes, and gives an ID to each that has none. Call it before the task can write.
    ///
    /// # Errors
    /// Fails like [`verify`](Self::verify), or with [`Error::Io`].
    pub fn identify(&self, claims: &VolumeClaims) -> Result<()> {
        self.verify(claims)?;
        for name in claims.keys().filter(|name| self.directory(name).is_some()) {
            self.with_source(name, "identify", |data, _| {
                self.clear_arrival(name);
                if self.reload_id(name).is_none() {
                    let id = VolumeId::from_random(random::bits128()?);
                    write_id(data, id)?;
                    sync_dir(&self.root)?;
                    self.ids.lock().insert(name.clone(), id);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Creates the data directory of a plain volume if it is missing. The new directory is empty, so it must not
    /// inherit the identity of a deleted one.
    pub(super) fn create_data_dir(&self, name: &str) -> Result<()> {
        let data = self.mountpoint(name);
        if !data.exists() && id_file(&data).exists() {
            fs::remove_file(id_file(&data)).map_err(Error::io("remove", &id_file(&data)))?;
            self.ids.lock().remove(name);
        }
        super::volumes::make_dir(&data)
    }

    /// Reads the IDs of all volumes, and registers the volumes that are on disk but not in the database. Returns their
    /// records, which have no labels.
    pub fn rediscover(&self) -> Vec<VolumeRecord> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let Ok(name) = entry.file_name().into_string() else { continue };
            if self.get(&name).is_none() && has_local_data(&self.mountpoint(&name)) {
                let seconds = entry.metadata().map_or(0, |metadata| metadata.mtime());
                let record = VolumeRecord {
                    name: name.clone(),
                    spec: VolumeSpec::default(),
                    created_at: Timestamp(seconds.saturating_mul(1_000_000_000)),
                    anonymous: name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()),
                    owner: None,
                };
                // Directories that are not volumes, such as those being removed, have invalid names.
                found.extend(self.ensure(record.clone()).is_ok().then_some(record));
            }
            if let Err(error) = self.finish_replacements(&name) {
                tracing::warn!(volume = name, %error, "failed to finish an interrupted restore");
            }
            self.reload_id(&name);
        }
        found
    }
}

/// Returns whether `data` belongs to a plain volume. The mount point of a network volume must not be mistaken for one,
/// because containers would then get an empty directory instead of the share.
fn has_local_data(data: &Path) -> bool {
    let has_files = || fs::read_dir(data).is_ok_and(|mut entries| entries.next().is_some());
    id_file(data).exists()
        || data.with_file_name(super::volume_snapshots::SNAPSHOTS).exists()
        || is_mounted(data).is_ok_and(|mounted| !mounted) && has_files()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path) -> Volumes {
        Volumes::new(dir.join("volumes"), dir.join("mounts"), BTreeMap::new())
    }

    /// Creates the volume `data` as a task's first start does, and returns the claims of the slot's later tasks.
    fn first_start(volumes: &Volumes) -> VolumeClaims {
        volumes.create(Some("data".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
        volumes.identify(&[("data".to_owned(), None)].into()).unwrap();
        [("data".to_owned(), Some(volumes.ids()["data"]))].into()
    }

    #[test]
    fn recreated_volume_does_not_satisfy_a_claim() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = open(dir.path());
        let claims = first_start(&volumes);
        volumes.identify(&claims).unwrap();
        fs::remove_dir(volumes.mountpoint("data")).unwrap();
        volumes.source("data", "other").unwrap();
        assert!(volumes.identify(&claims).is_err());
        let claims = first_start(&volumes);
        volumes.detach("data").unwrap();
        assert!(volumes.ids().is_empty());
        first_start(&volumes);
        assert!(volumes.verify(&claims).is_err());
    }

    #[test]
    fn volumes_are_rediscovered_without_the_database() {
        let dir = tempfile::tempdir().unwrap();
        let claims = first_start(&open(dir.path()));
        for path in ["plain/_data/files", "mount-point/_data", ".gone-0/_data/files"] {
            fs::create_dir_all(dir.path().join("volumes").join(path)).unwrap();
        }
        let volumes = open(dir.path());
        assert_eq!(volumes.rediscover().len(), 2);
        assert_eq!(Vec::from_iter(volumes.node_local_names()), ["data", "plain"]);
        assert_eq!(Some(volumes.ids()["data"]), claims["data"]);
    }
}
