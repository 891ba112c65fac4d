//! The node's volumes. Each is stored in `<DATA>/volumes/<NAME>/_data`, which is created on first use.
//!
//! Each submodule adds the methods for one subject to [`Volumes`]:
//! - `identity`, `bindings`: which data a volume has, and which services need it
//! - `disk`: the disk that holds its files
//! - `plugin_volumes`: the volumes of plugins
//! - `snapshots`, `paths`, `sets`: replace all files, some files, or the files of several volumes
//! - `moves`, `standbys`: copies that come from or go to another node
//! - `preserved`, `survival`: copies that outlive their service or their cluster

mod bindings;
mod disk;
mod identity;
mod moves;
mod paths;
mod plugin_volumes;
mod preserved;
mod sets;
mod snapshots;
mod standbys;
mod survival;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::{ServiceId, Timestamp, VolumeSpec, check_object_name};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use parking_lot::Mutex;
use sys::fs::Durability;
use sys::keyed_lock::KeyedLocks;

use crate::driver::{Driver, FileSystem};
use crate::error::{Error, Result};
use crate::late_disk;
use crate::layout::{DATA, REMOVED_PREFIX, make_dir, remove_tree, sync_dir};
use crate::mounts::{RefCountedMounts, children_with_mounts, unmount_all};
use crate::plugins::Plugins;
use crate::record::{VolumeOwner, VolumeRecord, anonymous_name, is_anonymous_name};
use crate::remount::remount;

pub use moves::is_moved_with_volume;
pub use sets::{BEFORE_RESTORE, SetMember};
pub use snapshots::{Snapshot, Staging};
pub use standbys::{StandbyFiles, StandbyState, StandbyVolume};
pub use survival::Departure;

const STAGING_DIR: &str = ".filling";
/// Docker's label for an anonymous volume. Such a volume stays anonymous when it is migrated under its name.
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// The node's volumes. Methods that access the disk are blocking.
#[derive(Debug)]
pub struct Volumes {
    pub plugins: Arc<Plugins>,
    root: PathBuf,
    /// A cache of the ID files, by volume name.
    ids: Mutex<BTreeMap<String, model::VolumeId>>,
    /// What the managers last said about each volume name.
    bindings: Mutex<BTreeMap<String, model::VolumeBinding>>,
    /// When a restore or an import last replaced the files of each volume.
    replaced: Mutex<BTreeMap<String, model::Timestamp>>,
    /// The names that are reserved for volumes that move to this node.
    incoming: Mutex<BTreeSet<String>>,
    records: Mutex<BTreeMap<String, VolumeRecord>>,
    /// Per-volume locks, held while a volume is mounted and populated.
    volume_locks: KeyedLocks<String, Mutex<()>>,
    mounts: RefCountedMounts,
}

impl Volumes {
    /// Creates the volume store from persisted records. Image and subpath mount points are created in `mounts`.
    pub fn new(root: PathBuf, mounts: PathBuf, records: BTreeMap<String, VolumeRecord>) -> Self {
        Self {
            plugins: Arc::new(Plugins::new(&root)),
            root,
            ids: Mutex::default(),
            bindings: Mutex::default(),
            replaced: Mutex::default(),
            incoming: Mutex::default(),
            records: Mutex::new(records),
            volume_locks: KeyedLocks::default(),
            mounts: RefCountedMounts::new(mounts),
        }
    }

    /// Returns the reference-counted mounts of volumes, images and subpaths.
    pub fn mounts(&self) -> &RefCountedMounts {
        &self.mounts
    }

    /// Releases the mounts of `consumer`, including those of plugins.
    pub fn release_mounts(&self, consumer: &str) {
        self.mounts.release(consumer);
        self.plugins.release(consumer);
    }

    /// Registers the running container `consumer` as a user of the volumes in `names`. Only volumes that are mounted
    /// filesystems are tracked.
    pub fn adopt<'a>(&self, names: impl Iterator<Item = &'a str>, consumer: &str) {
        self.plugins.adopt(consumer);
        for name in names {
            let driver = self.get(name).map(|record| Driver::from_spec(name, &record.spec));
            if let Some(Ok(Driver::Mounted(_))) = driver {
                self.mounts.adopt(&self.mountpoint(name), consumer);
            }
        }
    }

    /// Unmounts volumes that no container uses and finishes interrupted removals. Called after a daemon restart.
    pub fn clean_up(&self) {
        self.mounts.unmount_unused(&self.root);
        // Finish the removals that the previous daemon did not complete.
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(REMOVED_PREFIX)
                && let Err(error) = unmount_all(&entry.path()).and_then(|()| remove_tree(&entry.path()))
            {
                tracing::warn!(path = %entry.path().display(), %error, "failed to delete the files of a removed volume");
            }
        }
    }

    /// Returns the directory of a plain volume, or `None` if the volume is a host path or a separate filesystem.
    pub fn directory(&self, name: &str) -> Option<PathBuf> {
        let record = self.get(name)?;
        matches!(Driver::from_spec(name, &record.spec), Ok(Driver::Directory)).then(|| self.mountpoint(name))
    }

    /// Returns all volumes, sorted by name.
    pub fn list(&self) -> Vec<VolumeRecord> {
        self.records.lock().values().cloned().collect()
    }

    /// Returns the names of the volumes whose data exists only on this node: named volumes without driver options, and
    /// others that were found to be on a local disk when a task started.
    pub fn node_local_names(&self) -> BTreeSet<String> {
        let records = self.records.lock();
        let here = records.values().filter(|volume| !volume.anonymous && volume.spec.is_plain());
        here.map(|volume| volume.name.clone()).chain(self.ids().into_keys()).collect()
    }

    /// Returns the previews that have created volumes on this node.
    pub fn previews(&self) -> BTreeSet<String> {
        self.records.lock().values().filter_map(|it| it.spec.labels.get(model::preview::LABEL)).cloned().collect()
    }

    /// Returns whether the volume is a bind mount of a host directory, such as a plugin's mount point.
    pub fn is_host_path(&self, name: &str) -> bool {
        match self.get(name).map(|record| Driver::from_spec(name, &record.spec)) {
            Some(Ok(Driver::Path(_) | Driver::Plugin)) => true,
            Some(Ok(Driver::Mounted(system))) => system.flags.contains(MsFlags::MS_BIND),
            _ => false,
        }
    }

    /// Returns the volume with this name.
    pub fn get(&self, name: &str) -> Option<VolumeRecord> {
        self.records.lock().get(name).cloned()
    }

    /// Returns those of the volumes in `names` that exist.
    pub fn get_all<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<VolumeRecord> {
        let records = self.records.lock();
        names.filter_map(|name| records.get(name).cloned()).collect()
    }

    /// Returns the volume's data directory.
    pub fn mountpoint(&self, name: &str) -> PathBuf {
        self.root.join(name).join(DATA)
    }

    /// Registers a volume, or returns the existing volume with that name. Its directory is created on first
    /// use, by [`source`](Self::source).
    ///
    /// # Errors
    /// Returns [`Error::Name`] for an invalid name. Returns [`Error::Volume`] for unsupported driver options, or if an
    /// external volume does not exist.
    pub fn create(&self, name: Option<String>, spec: VolumeSpec, now: Timestamp) -> Result<VolumeRecord> {
        let is_labelled = spec.labels.contains_key(ANONYMOUS_LABEL);
        let anonymous = name.as_deref().is_none_or(|name| is_labelled && is_anonymous_name(name));
        let name = match name {
            Some(name) => name,
            None => anonymous_name()?,
        };
        let wanted = VolumeRecord { name, spec, created_at: now, anonymous, owner: None };
        self.ensure(wanted.clone())?;
        Ok(self.get(&wanted.name).unwrap_or(wanted))
    }

    /// Like [`create`](Self::create), but a new plain volume gets its directory now, so that users can fill it. A known
    /// volume does not, because an empty directory would hide that its data is missing.
    ///
    /// # Errors
    /// See [`create`](Self::create).
    pub fn create_with_directory(
        &self,
        name: Option<String>,
        spec: VolumeSpec,
        now: Timestamp,
    ) -> Result<VolumeRecord> {
        let is_new = name.as_deref().is_none_or(|name| self.get(name).is_none());
        let record = self.create(name, spec, now)?;

        if is_new
            && !self.home(&record.name).exists()
            && let Some(data) = self.directory(&record.name)
            && let Err(error) = make_dir(&data)
        {
            // The first use tries again, and fails with the reason.
            tracing::warn!(volume = record.name, %error, "failed to create the directory of a new volume");
        }
        Ok(record)
    }

    /// Validates the name and the driver options of a volume.
    ///
    /// # Errors
    /// Returns [`Error::Name`] or [`Error::Volume`].
    pub fn check(name: &str, spec: &VolumeSpec) -> Result<()> {
        check_object_name("volume", name)?;
        Driver::from_spec(name, spec).map(drop)
    }

    /// Registers `wanted` unless a volume with that name exists. Returns whether the volume is new. An existing volume
    /// gets the options that it lacks, because they are needed when its plugin forgets it.
    ///
    /// # Errors
    /// See [`create`](Self::create).
    pub fn ensure(&self, wanted: VolumeRecord) -> Result<bool> {
        let name = &wanted.name;
        let spec = &wanted.spec;
        Self::check(name, spec)?;
        let mut records = self.records.lock();
        if let Some(existing) = records.get_mut(name) {
            if spec.driver.is_some() && spec.driver != existing.spec.driver {
                let driver = existing.spec.driver_name();
                let reason = format!("it already exists with driver {driver}; remove it, or use another name");
                return Err(Error::Volume { name: name.into(), reason });
            }

            if existing.lacks_options_of(spec) {
                existing.spec.driver_opts.clone_from(&spec.driver_opts);
                existing.spec.external = spec.external;
            }
            return Ok(false);
        }
        if self.incoming.lock().contains(name) {
            return Err(Error::VolumeMoving(name.clone()));
        }

        if spec.external && spec.driver.is_none() {
            let reason = format!(
                "the volume is declared external but does not exist on this node; create it with \
                 `orca volume create {name}`"
            );
            return Err(Error::Volume { name: name.into(), reason });
        }

        records.insert(name.clone(), wanted);
        Ok(true)
    }

    /// Returns the name of the newest anonymous volume that an earlier container left behind for the same service slot
    /// and mount target. Skips volumes in `excluded` and volumes created for a spec version before `since`.
    pub fn find_reusable(&self, slot_owner: &VolumeOwner, since: u64, excluded: &BTreeSet<String>) -> Option<String> {
        let records = self.records.lock();
        let is_match = |owner: &VolumeOwner| owner.same_slot_and_target(slot_owner) && owner.spec_version >= since;
        let left = records
            .values()
            .filter(|record| record.owner.as_ref().is_some_and(is_match) && !excluded.contains(&record.name));
        left.max_by_key(|record| (record.created_at, &record.name)).map(|record| record.name.clone())
    }

    /// Returns the names of the anonymous volumes that belong to each service slot.
    pub fn by_slot(&self) -> BTreeMap<(ServiceId, u32), BTreeSet<String>> {
        let mut found: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for record in self.records.lock().values() {
            if let Some(owner) = &record.owner {
                found.entry((owner.service, owner.slot)).or_default().insert(record.name.clone());
            }
        }
        found
    }

    /// Gives the volume `name` to `owner` unless it has one. Returns the record to save.
    pub fn claim(&self, owner: VolumeOwner, name: &str) -> Option<VolumeRecord> {
        let mut records = self.records.lock();
        let record = records.get_mut(name).filter(|record| record.owner.is_none())?;
        record.owner = Some(owner);
        Some(record.clone())
    }

    /// Makes `name` the only volume that the next container of `owner` can reuse. Returns the records to save.
    pub fn transfer(&self, owner: &VolumeOwner, name: &str) -> Vec<VolumeRecord> {
        let mut changed = Vec::new();
        for record in self.records.lock().values_mut() {
            if record.name == name || record.owner.as_ref().is_some_and(|it| it.same_slot_and_target(owner)) {
                record.owner = (record.name == name).then(|| owner.clone());
                changed.push(record.clone());
            }
        }
        changed
    }

    /// Returns the directory to mount for a volume, creating it if necessary. A volume that is a separate filesystem
    /// stays mounted until the name `consumer` is released.
    pub fn source(&self, name: &str, consumer: &str) -> Result<PathBuf> {
        self.check_not_mixed(name)?;
        self.with_source(name, consumer, |path, _| Ok(path.to_owned()))
    }

    /// Runs `work` on the directory of a volume, while no other container can mount or populate the volume. For a plain
    /// volume, `work` also gets an unused path on the same filesystem.
    pub fn with_source<T, E: From<Error>>(
        &self,
        name: &str,
        consumer: &str,
        work: impl FnOnce(&Path, Option<&Path>) -> Result<T, E>,
    ) -> Result<T, E> {
        // Wait outside the lock, so that the waits of several containers do not add up.
        self.wait_for_host_disk(name)?;
        self.create_device(name)?;

        let lock = self.volume_locks.get(name.to_owned());
        let mut alone = lock.lock();
        let record = self.get(name).ok_or_else(|| Error::NoSuchVolume(name.into()))?;
        self.check_disk(name)?;

        let data = self.mountpoint(name);

        match Driver::from_spec(name, &record.spec)? {
            Driver::Path(path) => match rustix::fs::access(&path, rustix::fs::Access::EXISTS) {
                Ok(()) => {
                    self.record_separate_disk(name, &path)?;
                    work(&path, None)
                }
                Err(errno) => {
                    let reason = format!("cannot open device {}: {errno}", path.display());
                    Err(Error::Volume { name: name.into(), reason }.into())
                }
            },
            Driver::Plugin => {
                // The timeouts of several containers must not add up.
                let mount = || self.plugins.mount(name, &record.spec, consumer);
                work(&parking_lot::MutexGuard::unlocked(&mut alone, mount)?, None)
            }
            Driver::Mounted(system) => {
                self.mounts.acquire(&data, consumer, |point| mount_on(point, &system))?;
                work(&data, None)
            }
            Driver::Directory => {
                self.check_not_fenced(name)?;
                self.clear_handover(name)?;
                self.create_data_dir(name)?;
                self.record_separate_disk(name, &data)?;
                work(&data, Some(&self.root.join(name).join(STAGING_DIR)))
            }
        }
    }

    /// Waits briefly for the disks that `/etc/fstab` expects for a volume that is a host path. Blocks the thread.
    fn wait_for_host_disk(&self, name: &str) -> Result<()> {
        if self.is_host_path(name)
            && let Some(record) = self.get(name)
            && record.spec.driver.is_none()
            && let Some(device) = record.spec.driver_opts.get("device")
        {
            late_disk::wait_for(|| late_disk::check(Path::new(device), None))?;
        }
        Ok(())
    }

    /// Unregisters volumes that were created for a container whose creation failed. They have nothing on disk yet.
    pub fn unregister<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let mut records = self.records.lock();
        names.for_each(|name| drop(records.remove(name)));
    }

    /// Unregisters a volume and renames its directory, so that its name can be reused immediately. Pass the result
    /// to [`discard`](Self::discard) to delete the files.
    ///
    /// The caller must check that the volume is unused, under a lock that prevents new users.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchVolume`] or [`Error::Io`].
    pub fn detach(&self, name: &str) -> Result<DetachedVolume> {
        let mut records = self.records.lock();
        let prefix = trash_prefix(records.get(name).ok_or_else(|| Error::NoSuchVolume(name.into()))?);

        let dir = self.root.join(name);
        let free = |path: &PathBuf| fs::symlink_metadata(path).is_err();
        let trash_dir = (0..u32::MAX).map(|number| self.root.join(format!("{prefix}{number}"))).find(free);
        let trash_dir = trash_dir.ok_or_else(|| Error::NoSuchVolume(name.into()))?;
        match sys::fs::rename(&dir, &trash_dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            renamed => renamed.map_err(Error::io("rename", &dir))?,
        }

        let record = records.remove(name).ok_or_else(|| Error::NoSuchVolume(name.into()))?;
        self.ids.lock().remove(name);
        Ok(DetachedVolume { record, trash_dir, durability: Durability::Synced })
    }

    /// Unregisters the volumes that the previous daemon detached without deleting their records, and returns their
    /// names. A volume that `is_mounted` by a container stays, because it may have been about to be recreated.
    pub fn unregister_detached(&self, is_mounted: impl Fn(&str) -> bool) -> Vec<String> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let dirs = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let trash: Vec<String> = dirs.filter(|dir| dir.starts_with(REMOVED_PREFIX)).collect();
        let is_detached = |record: &VolumeRecord| {
            trash.iter().any(|dir| dir.starts_with(&trash_prefix(record)))
                && !self.root.join(&record.name).exists()
                && !is_mounted(&record.name)
        };

        let names: Vec<String> = self.list().into_iter().filter(is_detached).map(|record| record.name).collect();
        self.unregister(names.iter().map(String::as_str));
        names
    }

    /// Deletes the files of detached volumes, and returns the result for each. If that fails for a volume, it is
    /// restored under its name, unless the name has been reused.
    pub async fn discard(&self, detached: Vec<DetachedVolume>) -> Vec<Result<()>> {
        let files = detached.clone();
        let results = tokio::task::spawn_blocking(move || {
            let mut deletion = Deletion::default();
            Vec::from_iter(files.iter().map(|volume| deletion.delete(volume)))
        });
        let interrupted = |_| Vec::from_iter(detached.iter().map(|_| Err(Error::Thread("removing a volume"))));
        let results = results.await.unwrap_or_else(interrupted);

        let failed = detached.into_iter().zip(&results).filter(|(_, result)| result.is_err());
        for (DetachedVolume { record, trash_dir, .. }, _) in failed {
            let mut records = self.records.lock();
            if !records.contains_key(&record.name) && sys::fs::rename(trash_dir, self.root.join(&record.name)).is_ok() {
                records.insert(record.name.clone(), record);
            }
        }
        results
    }
}

/// Returns how the name of a detached volume's directory starts. A later volume with the same name has another prefix.
fn trash_prefix(record: &VolumeRecord) -> String {
    format!("{REMOVED_PREFIX}{}-{}-", oci::Digest::sha256(record.name.as_bytes()).hex(), record.created_at.0)
}

/// A volume that has been detached from its name and is waiting to be deleted.
#[derive(Debug, Clone)]
pub struct DetachedVolume {
    record: VolumeRecord,
    trash_dir: PathBuf,
    /// Whether the removal must survive a power loss.
    pub durability: Durability,
}

impl DetachedVolume {
    pub fn name(&self) -> &str {
        &self.record.name
    }

    /// Deletes the files. If that fails, the next daemon tries again.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn delete(&self) -> Result<()> {
        Deletion::default().delete(self)
    }
}

/// Deletes volumes that are all detached already, with one sync and one reading of the mount table.
#[derive(Default)]
struct Deletion {
    is_synced: bool,
    /// The directories next to the volumes that have a mount at or below them.
    with_mounts: Option<BTreeSet<PathBuf>>,
}

impl Deletion {
    fn delete(&mut self, volume: &DetachedVolume) -> Result<()> {
        let Some(root) = volume.trash_dir.parent().filter(|root| root.exists()) else { return Ok(()) };

        // Otherwise a power loss could bring the name back, and the old files would count as a copy of the volume.
        if volume.durability == Durability::Synced && !self.is_synced {
            sync_dir(root)?;
            self.is_synced = true;
        }

        // Unmount first, so that the contents of mounted filesystems are not deleted.
        let with_mounts = match &mut self.with_mounts {
            Some(known) => known,
            unknown => unknown.insert(children_with_mounts(root)?),
        };
        if with_mounts.contains(&volume.trash_dir) {
            unmount_all(&volume.trash_dir)?;
        }
        remove_tree(&volume.trash_dir)
    }
}

fn mount_on(point: &Path, system: &FileSystem) -> Result<()> {
    let FileSystem { kind, device, flags, data } = system;
    let data = match system.server() {
        None => data.clone(),
        Some(host) => {
            let address = http_client::blocking_dns::resolve_host(host);
            let address = address.map_err(|source| Error::FileServer { host: host.into(), source })?;
            system.data_with(address)
        }
    };

    let kind = Some(kind.as_str());
    let data = Some(data.as_str()).filter(|data| !data.is_empty());
    let failed = |error: std::io::Error| Error::io("mount the volume's file system on", point)(error);
    mount(Some(device.as_str()), point, kind, *flags, data).map_err(|errno| {
        match system.user_namespace_remedy(errno).filter(|_| !sys::userns::is_initial()) {
            Some(remedy) => failed(std::io::Error::other(format!("{}; {remedy}", errno.desc()))),
            None => failed(errno.into()),
        }
    })?;

    // The options of a bind mount take effect only on a remount (mount(2)).
    if flags.contains(MsFlags::MS_BIND) {
        remount(point, *flags - MsFlags::MS_REC).map_err(|error| {
            let _ = umount2(point, MntFlags::MNT_DETACH);
            failed(error)
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::ServiceId;
    use rustix::fs::{Mode, OFlags};

    use super::*;

    /// A FUSE filesystem whose server never responds (fuse(4)). Closing the descriptor aborts it.
    struct HungFuse {
        server: Option<fs::File>,
        point: PathBuf,
    }

    impl HungFuse {
        fn options(&self) -> BTreeMap<String, String> {
            use std::os::fd::AsRawFd;
            let server = self.server.as_ref().map_or(-1, AsRawFd::as_raw_fd);
            let options = format!("fd={server},rootmode=40000,user_id=0,group_id=0");
            [("type", "fuse"), ("device", "silent"), ("o", options.as_str())]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into()
        }
    }

    impl Drop for HungFuse {
        fn drop(&mut self) {
            self.server.take();
            let _ = umount2(&self.point, MntFlags::MNT_DETACH);
        }
    }

    #[test]
    fn only_a_new_volume_gets_its_directory_at_creation() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        let gets_directory = || {
            volumes.create_with_directory(Some("data".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
            volumes.mountpoint("data").is_dir()
        };
        assert!(gets_directory());

        remove_tree(&volumes.home("data")).unwrap();
        assert!(!gets_directory(), "deleted data stays missing");

        volumes.unregister(["data"].into_iter());
        make_dir(&volumes.home("data")).unwrap();
        assert!(!gets_directory(), "the remains of a volume may include its identity");
    }

    #[test]
    fn interrupted_removal_leaves_no_empty_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        let record = volumes.create(Some("data".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
        make_dir(&volumes.mountpoint("data")).unwrap();
        volumes.detach("data").unwrap();

        // The next daemon still finds the record in its database.
        volumes.ensure(record).unwrap();
        assert_eq!(volumes.unregister_detached(|_| false), ["data"]);
        assert_eq!(volumes.get("data"), None);

        volumes.create(Some("data".into()), VolumeSpec::default(), Timestamp(2)).unwrap();
        assert!(volumes.unregister_detached(|_| false).is_empty(), "a later volume with the same name stays");
    }

    #[test]
    fn hung_file_server_blocks_only_its_own_volume() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("volumes");
        let server = fs::OpenOptions::new().read(true).write(true).open("/dev/fuse").unwrap();
        let mut silent = HungFuse { server: Some(server), point: root.join("silent").join(DATA) };
        let volumes = std::sync::Arc::new(Volumes::new(root.clone(), dir.path().join("mounts"), BTreeMap::new()));
        let create = |name: &str, driver_opts| {
            let spec = VolumeSpec { driver_opts, ..VolumeSpec::default() };
            volumes.create(Some(name.into()), spec, Timestamp(1)).unwrap();
        };
        create("silent", silent.options());
        create("plain", BTreeMap::new());
        create("memory", [("type".to_owned(), "tmpfs".to_owned())].into());

        let (entered, has_entered) = std::sync::mpsc::channel();
        let uses = |consumer: &'static str| {
            let volumes = volumes.clone();
            let entered = entered.clone();
            let list = move |path: &Path| {
                // This does not contact the server, and still refers to it if the volume is unmounted before the read.
                let mount = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
                entered.send(()).unwrap();
                rustix::fs::openat(mount, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            };
            std::thread::spawn(move || {
                volumes.with_source::<_, Error>("silent", consumer, |path, _| Ok(list(path).is_ok())).is_ok()
            })
        };

        let waiting = [uses("one"), uses("two")];
        has_entered.recv_timeout(std::time::Duration::from_secs(30)).unwrap();

        let (done, others) = std::sync::mpsc::channel();
        let free = volumes.clone();
        std::thread::spawn(move || {
            let sources = ["plain", "memory"].map(|name| free.source(name, "other").is_ok());
            free.clean_up();
            free.mounts().release("other");
            // Release a consumer that has exited. Unmounting does not contact the server.
            free.mounts().release("one");
            done.send(sources)
        });

        let in_time = others.recv_timeout(std::time::Duration::from_secs(30));
        assert!(waiting.iter().all(|thread| !thread.is_finished()));
        silent.server.take();
        assert!(waiting.into_iter().all(|thread| thread.join().is_ok()));
        assert_eq!(in_time.unwrap(), [true, true]);
        assert!(!crate::mounts::is_mounted(&root.join("memory").join(DATA)).unwrap());
    }

    #[test]
    fn slot_reuses_newest_volume_not_older_than_minimum_spec_version() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().into(), dir.path().join("mounts"), BTreeMap::new());
        let slot_owner = |slot: u32, target: &str, spec_version: u64| VolumeOwner {
            service: ServiceId::from_random(1),
            slot,
            member: None,
            target: target.into(),
            spec_version,
        };

        let leave = |name: &str, owner: VolumeOwner, at: i64| {
            let name = name.to_owned();
            let owner = Some(owner);
            let spec = VolumeSpec::default();
            let created_at = Timestamp(at);
            volumes.ensure(VolumeRecord { name, spec, created_at, anonymous: true, owner }).unwrap();
        };

        leave("old", slot_owner(1, "/data", 1), 1);
        leave("new", slot_owner(1, "/data/", 2), 2);
        leave("other", slot_owner(2, "/data", 3), 3);
        let none = BTreeSet::new();
        let left = |since| volumes.find_reusable(&slot_owner(1, "/data", 9), since, &none);
        assert_eq!((left(0).as_deref(), left(2).as_deref(), left(3)), (Some("new"), Some("new"), None));

        let trash_dir = BTreeSet::from(["new".to_owned()]);
        assert_eq!(volumes.find_reusable(&slot_owner(1, "/data", 9), 0, &trash_dir).as_deref(), Some("old"));
        assert_eq!(volumes.find_reusable(&slot_owner(1, "/else", 9), 0, &none), None);
    }

    #[tokio::test]
    async fn volume_name_can_be_reused_during_removal() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        let make = |number: u8| {
            volumes.create(Some("data".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
            let data = volumes.source("data", "one").unwrap();
            fs::write(data.join("file"), [number]).unwrap();
            data.join("file")
        };

        make(1);
        let first = volumes.detach("data").unwrap();
        assert!(matches!(volumes.detach("data"), Err(Error::NoSuchVolume(_))));
        let file = make(2);
        let second = volumes.detach("data").unwrap();
        make(3);
        assert!(matches!(volumes.discard(vec![first, second]).await[..], [Ok(()), Ok(())]));
        assert_eq!(fs::read(file).unwrap(), [3]);
        assert_eq!(fs::read_dir(dir.path().join("volumes")).unwrap().count(), 1);

        // A volume that cannot be deleted is restored under its name, unless the name has been reused.
        let stuck = volumes.detach("data").unwrap();
        fs::remove_dir_all(&stuck.trash_dir).unwrap();
        fs::write(&stuck.trash_dir, "").unwrap();
        assert!(matches!(volumes.discard(vec![stuck]).await[..], [Err(_)]));
        assert!(volumes.get("data").is_some());
    }

    #[test]
    fn an_external_volume_must_exist() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().into(), dir.path().join("mounts"), BTreeMap::new());
        let external = VolumeSpec { external: true, ..VolumeSpec::default() };
        assert!(volumes.create(Some("data".into()), external, Timestamp(1)).is_err());
    }
}
