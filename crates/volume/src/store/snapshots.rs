//! Snapshots of a volume, in `<NAME>/snapshots/<SNAPSHOT>/_data`, and the atomic replacement of its files.
//!
//! New files are written to a staging directory and flushed before a rename makes them visible. A volume on a separate
//! disk is overwritten instead, and is unusable until that has finished.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::{Timestamp, check_object_name};
use rustix::fs::{CWD, RenameFlags};
use sys::fs::{Durability, write_atomic};

use super::Volumes;
use crate::error::{Error, Result};
use crate::exact::{self, Omissions};
use crate::layout::{DATA, REMOVED_PREFIX, SNAPSHOTS, is_blank, make_dir, remove_tree, sync_dir};
use crate::record::VolumeRecord;
use crate::system::{now, random_bytes};

/// The prefix of a directory `.swap-<INODE>-<SNAPSHOT>` whose files are exchanged with the volume's. If its `_data` has
/// that inode number, it holds the volume's previous files.
pub(super) const SWAP_PREFIX: &str = ".swap-";

/// A copy of a volume's files at one point in time.
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub name: String,
    pub created_at: Timestamp,
    /// The directory with the files.
    pub data: PathBuf,
}

/// A temporary directory next to the volumes. It is deleted when dropped, which blocks, or else by the next daemon.
#[derive(Debug)]
pub struct Staging {
    path: PathBuf,
    /// Opened before the first write, because syncfs(2) may not report earlier write errors.
    disk: fs::File,
    /// What the files lack, compared with their origin.
    pub omissions: Omissions,
}

impl Staging {
    /// Returns the directory to write files to.
    pub fn data(&self) -> PathBuf {
        self.path.join(DATA)
    }

    /// Returns whether the disk has less free space than is reserved for running containers.
    pub fn is_disk_full(&self) -> bool {
        image_io::content::DiskBudget::check_usable(&self.disk, &self.path).is_err()
    }

    /// Makes the files durable, and returns the directory to rename.
    pub(super) fn flush(&self) -> Result<&Path> {
        rustix::fs::syncfs(&self.disk).map_err(Error::io("sync", &self.path))?;
        Ok(&self.path)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = remove_tree(&self.path) {
            tracing::warn!(%error, "failed to delete temporary files; they stay until the daemon restarts");
        }
    }
}

/// Renames a directory durably. Fails if `to` has files.
fn rename(from: &Path, to: &Path) -> Result<()> {
    sys::fs::rename(from, to).map_err(Error::io("create", to))?;
    to.parent().map_or(Ok(()), sync_dir)
}

impl Volumes {
    /// Returns the directory of a volume whose files Orca stores, and creates it if necessary.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchVolume`], [`Error::VolumeMoving`], or [`Error::Volume`] for a volume with driver options.
    pub fn local_data(&self, name: &str) -> Result<PathBuf> {
        self.check_plain(name, "copy them where they are")?;
        self.with_source(name, "copy", |path, _| Ok(path.to_owned()))
    }

    /// Checks that Orca stores the files of a volume, if it exists. `advice` is for a volume with driver options.
    pub(super) fn check_plain(&self, name: &str, advice: &str) -> Result<()> {
        if let Some(driver) = self.get(name).and_then(|record| record.spec.driver) {
            let reason =
                format!("driver {driver} stores its files, so Orca cannot copy them; use the tools of that storage");
            return Err(Error::Volume { name: name.into(), reason });
        }
        if self.get(name).is_some() && self.directory(name).is_none() {
            let reason = format!("it has driver options, so its files are stored outside Orca; {advice}");
            return Err(Error::Volume { name: name.into(), reason });
        }
        Ok(())
    }

    /// Like [`source`](Self::source) for a volume on a local disk, but never replaces lost data with an empty
    /// directory. A copy of that directory would displace good backups.
    pub(crate) fn existing_source(&self, name: &str, consumer: &str) -> Result<PathBuf> {
        self.get(name).ok_or_else(|| Error::NoSuchVolume(name.into()))?;
        self.check_disk(name)?;

        let reason = match self.backing_path(name) {
            None => "its files are not on a disk of this node; copy them where they are",
            Some(files) if !files.exists() && self.id_path(name).exists() => "its files are missing; restore them",
            Some(_) => return make_dir(&self.root).and_then(|()| self.source(name, consumer)),
        };
        Err(Error::Volume { name: name.into(), reason: reason.into() })
    }

    /// Returns the directory of the shadow copies.
    pub fn shadow_copies_dir(&self) -> PathBuf {
        self.root.join(".shadows")
    }

    fn unused_staging(&self) -> Result<Staging> {
        self.staging_at(self.root.join(format!("{REMOVED_PREFIX}{}", hex::encode(random_bytes::<16>()?))))
    }

    pub(super) fn staging_at(&self, path: PathBuf) -> Result<Staging> {
        make_dir(&self.root)?;
        let disk = fs::File::open(&self.root).map_err(Error::io("open", &self.root))?;
        Ok(Staging { path, disk, omissions: Omissions::default() })
    }

    /// Creates an empty staging directory.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn staging(&self) -> Result<Staging> {
        let staging = self.unused_staging()?;
        make_dir(&staging.data()).map(|()| staging)
    }

    /// Copies the directory `data` to a new staging directory.
    ///
    /// # Errors
    /// Fails if the files cannot be read or the disk is full.
    pub fn stage_copy(&self, data: &Path) -> Result<Staging> {
        let mut staging = self.staging()?;
        staging.omissions = exact::copy(data, &staging.data())?;
        Ok(staging)
    }

    fn snapshot_dir(&self, volume: &str, name: &str) -> PathBuf {
        self.root.join(volume).join(SNAPSHOTS).join(name)
    }

    /// Looks up a snapshot.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchVolume`], [`Error::Name`] or [`Error::NoSuchSnapshot`].
    pub fn snapshot(&self, volume: &str, name: &str) -> Result<Snapshot> {
        self.get(volume).ok_or_else(|| Error::NoSuchVolume(volume.into()))?;
        check_object_name("snapshot", name)?;
        let dir = self.snapshot_dir(volume, name);
        // Snapshots may have come from another node, which could have sent symlinks.
        let directory = |path: &Path| fs::symlink_metadata(path).ok().filter(fs::Metadata::is_dir);
        let found = directory(&dir).filter(|_| directory(&dir.join(DATA)).is_some());
        let found = found.ok_or_else(|| Error::NoSuchSnapshot { volume: volume.into(), name: name.into() })?;
        let created_at = Timestamp(found.mtime().saturating_mul(1_000_000_000).saturating_add(found.mtime_nsec()));
        Ok(Snapshot { name: name.into(), created_at, data: dir.join(DATA) })
    }

    /// Returns the snapshots of a volume, oldest first.
    pub fn snapshots(&self, volume: &str) -> Vec<Snapshot> {
        let entries = fs::read_dir(self.snapshot_dir(volume, "")).into_iter().flatten().flatten();
        let mut found: Vec<_> = entries.filter_map(|it| self.snapshot(volume, it.file_name().to_str()?).ok()).collect();
        found.sort_by_key(|snapshot| snapshot.created_at);
        found
    }

    /// Returns an unused snapshot name that consists of `prefix` and the time in UTC, such as `20260131-235959`.
    pub fn generate_snapshot_name(&self, volume: &str, prefix: &str) -> String {
        let time: String = now().to_rfc3339().replace(['-', ':'], "").replace('T', "-").chars().take(15).collect();
        let suffixes = [String::new()].into_iter().chain((2..u32::MAX).map(|number| format!("-{number}")));
        let mut names = suffixes.map(|suffix| format!("{prefix}{time}{suffix}"));
        names.find(|name| !self.snapshot_dir(volume, name).exists()).unwrap_or_default()
    }

    /// Turns staged files into the snapshot `name`, which must be a valid and unused name.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn add_snapshot(&self, volume: &str, name: &str, staging: &Staging) -> Result<Snapshot> {
        make_dir(&self.snapshot_dir(volume, ""))?;
        rename(staging.flush()?, &self.snapshot_dir(volume, name))?;
        self.snapshot(volume, name)
    }

    /// Removes a snapshot. Its files are deleted when the result is dropped.
    ///
    /// # Errors
    /// Fails like [`snapshot`](Self::snapshot), or with [`Error::VolumeMoving`] or [`Error::Io`].
    pub fn remove_snapshot(&self, volume: &str, name: &str) -> Result<Staging> {
        self.snapshot(volume, name)?;
        self.check_not_fenced(volume)?;
        let trash = self.unused_staging()?;
        rename(&self.snapshot_dir(volume, name), &trash.path).map(|()| trash)
    }

    /// Replaces the files of a volume that no running container uses. The volume keeps its identity. Its previous
    /// files become a snapshot whose name starts with `prefix` and is returned, unless the volume was empty.
    ///
    /// # Errors
    /// Fails like [`local_data`](Self::local_data), or with [`Error::Io`].
    pub fn replace(&self, volume: &str, staging: &Staging, prefix: &str) -> Result<Option<String>> {
        if self.directory(volume).is_some() && self.has_own_disk(volume)? {
            return self.overwrite(volume, staging, prefix);
        }

        self.local_data(volume)?;
        let previous = self.generate_snapshot_name(volume, prefix);
        self.with_source(volume, "copy", |data, _| {
            make_dir(&self.snapshot_dir(volume, ""))?;
            let inode = fs::symlink_metadata(data).map_err(Error::io("read", data))?.ino();
            let swap = data.with_file_name(format!("{SWAP_PREFIX}{inode}-{previous}"));
            rename(staging.flush()?, &swap)?;
            let exchanged = rustix::fs::renameat_with(CWD, swap.join(DATA), CWD, data, RenameFlags::EXCHANGE);
            sync_dir(&self.root.join(volume))?;
            self.finish_replacements(volume)?;
            exchanged.map_err(Error::io("replace", data))
        })?;
        Ok(self.snapshot_dir(volume, &previous).exists().then_some(previous))
    }

    /// Like [`replace`](Self::replace), for a volume on a separate disk. If the new files do not fit, the previous ones
    /// are put back.
    fn overwrite(&self, volume: &str, staging: &Staging, prefix: &str) -> Result<Option<String>> {
        let lock = self.volume_locks.get(volume.to_owned());
        let _alone = lock.lock();
        self.check_not_fenced(volume)?;
        self.check_mounted(volume)?;
        self.clear_handover(volume)?;

        let data = self.mountpoint(volume);
        let marker = self.incomplete_marker(volume);
        let previous = (!marker.exists() && !is_blank(&data)).then(|| self.generate_snapshot_name(volume, prefix));
        if let Some(name) = &previous {
            make_dir(&self.snapshot_dir(volume, ""))?;
            let kept = self.stage_copy(&data)?;
            if let Some(warning) = kept.omissions.warning() {
                let reason = format!("its current files cannot be kept, because {warning}; change or delete that file");
                return Err(Error::Volume { name: volume.into(), reason });
            }
            rename(kept.flush()?, &self.snapshot_dir(volume, name))?;
        }

        let empty = self.staging()?;
        let fill = |from: &Path| {
            let disk = fs::File::open(&data).map_err(Error::io("open", &data))?;
            // Mirroring an empty directory deletes all files.
            exact::copy(&empty.data(), &data)?;
            exact::copy(from, &data)?;
            rustix::fs::syncfs(disk).map_err(Error::io("sync", &data))?;

            fs::remove_file(&marker).map_err(Error::io("remove", &marker))?;
            sync_dir(&self.home(volume))
        };

        write_atomic(&marker, b"", 0o600, Durability::Synced).map_err(Error::io("write", &marker))?;
        let filled = fill(&staging.data());
        if let Some(name) = previous.as_ref().filter(|_| marker.exists()) {
            fill(&self.snapshot_dir(volume, name).join(DATA))?;
        }
        filled.map(|()| previous)
    }

    /// Keeps the previous files of each replacement that has taken effect, and deletes the new files of any other.
    pub(super) fn finish_replacements(&self, volume: &str) -> Result<()> {
        for entry in fs::read_dir(self.root.join(volume)).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let data = entry.path().join(DATA);
            let swap = name.to_str().and_then(|name| name.strip_prefix(SWAP_PREFIX)?.split_once('-'));
            let Some((inode, snapshot)) = swap else { continue };
            let current = fs::symlink_metadata(self.mountpoint(volume));
            let is_unchanged = current.is_ok_and(|current| inode.parse() == Ok(current.ino()));
            match is_unchanged || !data.exists() || fs::remove_dir(&data).is_ok() {
                true => remove_tree(&entry.path())?,
                false => rename(&entry.path(), &self.snapshot_dir(volume, snapshot))?,
            }
        }
        Ok(())
    }

    /// Turns staged files into a new volume. The caller saves the record. If a disk is already mounted for the
    /// volume, its files are kept as in [`replace`](Self::replace).
    ///
    /// # Errors
    /// Returns [`Error::Volume`] if the volume exists, [`Error::VolumeMoving`], [`Error::Name`] or [`Error::Io`].
    pub fn create_from(&self, record: VolumeRecord, staging: &Staging, prefix: &str) -> Result<Option<String>> {
        if self.incoming.lock().contains(&record.name) {
            return Err(Error::VolumeMoving(record.name));
        }
        if !self.has_own_disk(&record.name)? {
            return self.install(record, staging.flush()?).map(|()| None);
        }

        let previous = self.overwrite(&record.name, staging, prefix)?;
        self.ensure(record)?;
        Ok(previous)
    }

    /// Makes `dir` the directory of a new volume.
    pub(super) fn install(&self, record: VolumeRecord, dir: &Path) -> Result<()> {
        Self::check(&record.name, &record.spec)?;
        let (mut records, home) = (self.records.lock(), self.root.join(&record.name));
        if records.contains_key(&record.name) {
            let reason =
                format!("another volume with this name was created meanwhile; run `orca volume rm {}`", record.name);
            return Err(Error::Volume { name: record.name, reason });
        }

        // An empty volume is not rediscovered if the database is lost, so its directory may be in the way.
        let _ = fs::remove_dir(home.join(DATA));
        sys::fs::rename(dir, &home).map_err(Error::io("create", &home))?;
        records.insert(record.name.clone(), record);
        drop(records);
        sync_dir(&self.root)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// A file system of 1 MiB, which is unmounted when dropped.
    struct Disk(PathBuf);

    impl Disk {
        fn mount(point: &Path) -> Self {
            make_dir(point).unwrap();
            rustix::mount::mount("tmpfs", point, "tmpfs", rustix::mount::MountFlags::empty(), c"size=1m").unwrap();
            Self(point.into())
        }
    }

    impl Drop for Disk {
        fn drop(&mut self) {
            let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
        }
    }

    #[test]
    fn volume_on_a_separate_disk_is_restored_completely_or_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        let data = volumes.mountpoint("data");
        let staged = |name: &str, size: usize| {
            let staging = volumes.staging().unwrap();
            fs::write(staging.data().join(name), vec![1; size]).unwrap();
            staging
        };
        let names = |dir: &Path| Vec::from_iter(fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()));

        let disk = Disk::mount(&data);
        assert!(volumes.incoming_dir(model::MoveId::from_random(1), "data").is_err());
        let record = VolumeRecord {
            name: "data".into(),
            spec: Default::default(),
            created_at: Timestamp(1),
            anonymous: false,
            owner: None,
        };
        assert_eq!(volumes.create_from(record, &staged("old", 1), "a").unwrap(), None);
        volumes.identify(&[("data".to_owned(), None)].into()).unwrap();
        let claims = [("data".to_owned(), volumes.reload_id("data"))].into();

        let previous = volumes.replace("data", &staged("new", 1), "b").unwrap().unwrap();
        assert_eq!(names(&volumes.snapshot("data", &previous).unwrap().data), ["old"]);
        assert!(volumes.replace("data", &staged("large", 2 << 20), "c").is_err());
        assert_eq!(names(&data), ["new"]);
        volumes.verify(&claims).unwrap();

        // Two disks could be created within one tick of the kernel's clock.
        fs::write(volumes.disk_file("data"), format!("{}\n1\n", data.display())).unwrap();
        drop(disk);
        let _replacement = Disk::mount(&data);
        assert!(volumes.verify(&claims).unwrap_err().to_string().contains("an empty one"));
        assert!(volumes.awaited().contains("data"), "the disk is awaited even without a binding");
        assert!(volumes.replace("data", &staged("large", 2 << 20), "d").is_err());
        assert!(volumes.verify(&claims).unwrap_err().to_string().contains("has not finished"));

        volumes.replace("data", &staged("backup", 1), "e").unwrap();
        volumes.verify(&claims).unwrap();
    }

    #[test]
    fn restore_that_is_interrupted_at_any_step_loses_nothing() {
        for steps in 0..3 {
            let dir = tempfile::tempdir().unwrap();
            let open = || Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
            let volumes = open();
            volumes.create(Some("data".into()), Default::default(), Timestamp(1)).unwrap();
            let data = volumes.local_data("data").unwrap();
            let staging = volumes.staging().unwrap();
            fs::write(data.join("file"), "old").unwrap();
            fs::write(staging.data().join("file"), "new").unwrap();
            make_dir(&volumes.snapshot_dir("data", "")).unwrap();
            let swap = data.with_file_name(format!("{SWAP_PREFIX}{}-before-1", fs::metadata(&data).unwrap().ino()));
            if steps > 0 {
                rename(&staging.path, &swap).unwrap();
            }
            if steps > 1 {
                rustix::fs::renameat_with(CWD, swap.join(DATA), CWD, &data, RenameFlags::EXCHANGE).unwrap();
            }

            let volumes = open();
            volumes.rediscover();
            volumes.clean_up();
            let all = [data].into_iter().chain(volumes.snapshots("data").into_iter().map(|it| it.data));
            let contents: Vec<_> = all.map(|data| fs::read_to_string(data.join("file")).unwrap()).collect();
            assert_eq!(contents, if steps > 1 { &["new", "old"][..] } else { &["old"] });
            assert!(!swap.exists());
            assert!(!staging.path.exists());
        }
    }
}
