//! The identity of a volume's data, which distinguishes it from another volume of the same name.
//!
//! The ID is a file next to the volume's `_data` directory, so it does not depend on the agent's database.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::{Timestamp, VolumeClaims, VolumeId, VolumeSpec};
use sys::fs::{Durability, write_atomic};

use super::Volumes;
use crate::error::{Error, Result};
use crate::layout::{SNAPSHOTS, make_dir, sync_dir};
use crate::mounts::is_mounted;
use crate::record::{VolumeRecord, is_anonymous_name};
use crate::system::random_bytes;

pub(super) fn id_file(data: &Path) -> PathBuf {
    data.with_file_name("id")
}

/// Reads the ID of the volume whose files are in `data`. Returns `None` if the ID or the directory is gone.
pub(super) fn read_id(data: &Path) -> Option<VolumeId> {
    read_id_file(&id_file(data)).filter(|_| data.is_dir())
}

fn read_id_file(path: &Path) -> Option<VolumeId> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

pub(super) fn write_id(data: &Path, id: VolumeId) -> Result<()> {
    write_id_file(&id_file(data), id)
}

fn write_id_file(path: &Path, id: VolumeId) -> Result<()> {
    write_atomic(path, format!("{id}\n").as_bytes(), 0o600, Durability::Synced).map_err(Error::io("write", path))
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

    /// Returns the file with a volume's ID. It has another name if the volume has driver options, so that such a volume
    /// is not rediscovered as a plain one.
    pub(super) fn id_path(&self, name: &str) -> PathBuf {
        self.directory(name).map_or_else(|| self.home(name).join("device-id"), |data| id_file(&data))
    }

    pub(super) fn set_id(&self, name: &str, id: VolumeId) -> Result<()> {
        self.clear_handover(name)?;
        write_id_file(&self.id_path(name), id)?;
        sync_dir(&self.root)?;
        self.ids.lock().insert(name.to_owned(), id);
        Ok(())
    }

    /// Removes a volume's identity and the record of its disk, if the identity is `id`.
    pub(super) fn remove_id(&self, name: &str, id: VolumeId) -> Result<()> {
        if self.get(name).is_none() || read_id_file(&self.id_path(name)) != Some(id) {
            return Ok(());
        }

        self.ids.lock().remove(name);
        let mut files = [self.disk_file(name), self.id_path(name)].into_iter();
        files.try_for_each(|file| sys::fs::remove_synced(&file).map_err(Error::io("remove", &file)))
    }

    /// Reads a volume's ID from disk. Returns `None` if the ID, the files or their disk is gone.
    pub fn reload_id(&self, name: &str) -> Option<VolumeId> {
        let id = self.backing_path(name).and_then(|files| {
            read_id_file(&self.id_path(name)).filter(|_| self.check_disk(name).is_ok() && files.exists())
        });
        match id {
            Some(id) => self.ids.lock().insert(name.to_owned(), id),
            None => self.ids.lock().remove(name),
        };
        id
    }

    /// Returns the volumes whose data may come back. A node that has left or joined again has no bindings for them.
    pub fn awaited(&self) -> BTreeSet<String> {
        let ids = self.ids();
        let unread = Vec::from_iter(self.records.lock().keys().filter(|name| !ids.contains_key(*name)).cloned());
        unread.into_iter().filter(|name| self.id_path(name).exists()).chain(self.missing()).collect()
    }

    /// Checks that this node has the data that a task's slot last wrote.
    ///
    /// # Errors
    /// Returns [`Error::Volume`] if a volume is missing or has another identity.
    pub fn verify(&self, claims: &VolumeClaims) -> Result<()> {
        for name in claims.keys().filter(|name| self.disk_file(name).exists()) {
            // A disk that stays away is reported below, after the cached ID is dropped.
            let _ = self.wait_for_host_disk(name);
        }

        let lost = claims.iter().find(|(name, id)| id.is_some() && self.reload_id(name) != **id);
        let Some((name, _)) = lost else { return Ok(()) };
        self.check_disk(name)?;

        // Managers that were restored from a backup do not know that a move has finished.
        if let Some(target) = self.handovers().get(name) {
            let reason = format!("this node has handed it over to node {target}; wait until that node has reconnected");
            return Err(Error::Volume { name: name.clone(), reason });
        }
        let reason = format!(
            "the service's data was deleted or replaced on this node; restore {}, import a backup, or run \
             `orca volume rm --cluster --accept-data-loss {name}` on a manager",
            self.backing_path(name).filter(|_| self.directory(name).is_none()).unwrap_or(self.home(name)).display()
        );
        Err(Error::Volume { name: name.clone(), reason })
    }

    /// Verifies a task's volumes, and gives an ID to each local one that has none. Call it before the task can write.
    ///
    /// # Errors
    /// Fails like [`verify`](Self::verify), or with [`Error::Io`].
    pub fn identify(&self, claims: &VolumeClaims) -> Result<()> {
        self.verify(claims)?;
        for name in claims.keys() {
            self.create_device(name)?;
            let lock = self.volume_locks.get(name.clone());
            let _alone = lock.lock();
            self.check_disk(name)?;
            if self.directory(name).is_some() {
                self.check_not_fenced(name)?;
                self.create_data_dir(name)?;
                self.clear_arrival(name);
            }

            if self.record_disk(name)? && self.reload_id(name).is_none() {
                let bits = u128::from_ne_bytes(random_bytes()?);
                let replaces = self.binding(name).replaces;
                self.set_id(name, replaces.map_or(VolumeId::from_random(bits), |old| old.next_generation(bits)))?;
            }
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
        make_dir(&data)
    }

    /// Reads the IDs of all volumes, and registers the volumes that are on disk but not in the database. Returns their
    /// records, which have no labels unless they come from an interrupted restore. Such a restore is finished first.
    pub fn rediscover(&self) -> Vec<VolumeRecord> {
        let mut found = self.finish_sets();
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let Ok(name) = entry.file_name().into_string() else { continue };
            if self.get(&name).is_none() && has_local_data(&self.mountpoint(&name)) {
                let seconds = entry.metadata().map_or(0, |metadata| metadata.mtime());
                let record = VolumeRecord {
                    name: name.clone(),
                    spec: VolumeSpec::default(),
                    created_at: Timestamp(seconds.saturating_mul(1_000_000_000)),
                    anonymous: is_anonymous_name(&name),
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
        || data.with_file_name(SNAPSHOTS).exists()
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
    fn device_is_created_only_before_a_service_has_used_it() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = open(dir.path());
        let device = dir.path().join("host/db");
        let spec = VolumeSpec {
            labels: [(model::CREATE_DEVICE_LABEL.into(), "true".into())].into(),
            driver_opts: [("o".into(), "bind".into()), ("device".into(), device.display().to_string())].into(),
            ..VolumeSpec::default()
        };
        volumes.create(Some("data".into()), spec, Timestamp(1)).unwrap();
        first_start(&volumes);

        fs::remove_dir(&device).unwrap();
        assert!(volumes.source("data", "task").is_err());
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
    fn volume_is_missing_while_its_disk_is_not_mounted() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = open(dir.path());
        let data = volumes.mountpoint("data");
        fs::create_dir_all(&data).unwrap();
        let mount = || rustix::mount::mount_bind(&data, &data).unwrap();
        let unmount = || nix::mount::umount2(&data, nix::mount::MntFlags::MNT_DETACH).unwrap();

        mount();
        let claims = first_start(&volumes);
        unmount();
        assert!(volumes.verify(&claims).unwrap_err().to_string().contains("is not mounted"));
        assert!(volumes.source("data", "other").is_err());

        mount();
        let verified = volumes.verify(&claims);
        unmount();
        verified.unwrap();
    }

    #[test]
    fn abandoned_copy_loses_its_identity_and_its_replacement_is_newer() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = open(dir.path());
        let claims = first_start(&volumes);
        let old = claims["data"];

        let binding = model::VolumeBinding { abandoned: old, replaces: old, ..Default::default() };
        volumes.set_bindings(&[("data".to_owned(), binding)].into());
        assert!(volumes.verify(&claims).is_err());

        let new = first_start(&volumes)["data"].unwrap();
        assert!(new.supersedes(old.unwrap()));
        assert!(!old.unwrap().supersedes(new));
    }

    #[test]
    fn unbound_copy_may_be_newer_until_it_is_given_up() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = open(dir.path());
        for abandoned in [None, first_start(&volumes)["data"]] {
            let binding = model::VolumeBinding { abandoned, elsewhere: Some("n2".into()), ..Default::default() };
            volumes.set_bindings(&[("data".to_owned(), binding)].into());
            assert_eq!(volumes.may_be_newer("data"), abandoned.is_none());
        }
    }

    #[test]
    fn unlabelled_volume_goes_only_to_the_stack_whose_data_it_is() {
        for (was_used, other, expected) in [(true, "shop_backup", 1), (false, "shop_backup", 0), (true, "bank_db", 0)] {
            let dir = tempfile::tempdir().unwrap();
            let volumes = open(dir.path());
            let id = first_start(&volumes)["data"].filter(|_| was_used);
            let services = ["shop_db", other].map(String::from).into();
            volumes
                .set_bindings(&[("data".into(), model::VolumeBinding { services, id, ..Default::default() })].into());

            volumes.restore_owner("data", "shop");
            assert_eq!(volumes.get("data").unwrap().spec.labels.len(), expected);
        }
    }

    #[test]
    fn unlabelled_volume_does_not_go_to_a_stack_with_a_shorter_name() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = open(dir.path());
        let id = first_start(&volumes)["data"];
        let name = "shop_eu_data";
        volumes.ensure(VolumeRecord { name: name.into(), ..volumes.get("data").unwrap() }).unwrap();
        let binding = model::VolumeBinding { services: ["shop_eu_db".into()].into(), id, ..Default::default() };
        volumes.set_bindings(&[(name.into(), binding)].into());

        volumes.restore_owner(name, "shop");
        volumes.restore_owner(name, "shop_eu");
        assert_eq!(volumes.get(name).unwrap().spec.labels[model::STACK_LABEL], "shop_eu");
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
