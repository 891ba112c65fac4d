//! Replaces the files of several volumes that belong together.
//!
//! Each replacement is atomic, but their series is not. Meanwhile, the file `<NAME>/mixed` keeps containers and
//! captures from the volumes, so that nothing reads a mixture of old and restored files after a crash.
//! A journal lists the new files, so that the next daemon can finish the series.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::VolumeSpec;
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, remove_synced, write_atomic};

use super::Volumes;
use super::snapshots::{SWAP_PREFIX, Staging};
use crate::error::{Error, Result};
use crate::layout::{DATA, make_dir, sync_dir};
use crate::record::VolumeRecord;
use crate::system::random_bytes;

pub(super) const MARKER: &str = "mixed";
const JOURNAL_PREFIX: &str = ".restore-";
/// The name prefix of the snapshot with the files that a restore has replaced.
pub const BEFORE_RESTORE: &str = "before-restore-";

/// A volume of a set, and its new files.
pub struct SetMember<'a> {
    pub name: &'a str,
    pub staging: &'a Staging,
    /// The labels of the volume if it has to be created.
    pub labels: &'a BTreeMap<String, String>,
}

/// A [`SetMember`] in a journal.
#[derive(Serialize, Deserialize)]
struct Entry {
    name: String,
    labels: BTreeMap<String, String>,
    /// The name of the staging directory.
    staging: String,
    /// The inode number of the directory with the new files, which identifies it after a rename.
    inode: u64,
    /// The identity that the volume's services require.
    id: Option<String>,
}

impl Entry {
    fn is_in(&self, dir: &Path) -> bool {
        fs::symlink_metadata(dir.join(DATA)).is_ok_and(|data| data.ino() == self.inode)
    }
}

fn paths_with_prefix(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|it| it.file_name().to_string_lossy().starts_with(prefix)).map(|it| it.path()).collect()
}

fn write_marker(path: &Path) -> Result<()> {
    write_atomic(path, b"", 0o600, Durability::Synced).map_err(Error::io("write", path))
}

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
    pub fn replace_together<E: From<Error>>(
        &self,
        set: &[SetMember<'_>],
        replace: impl FnMut(usize) -> Result<(), E>,
    ) -> Result<(), E> {
        set.iter().try_for_each(|member| self.check_replaceable(member.name))?;

        let journal = self.root.join(format!("{JOURNAL_PREFIX}{}", hex::encode(random_bytes::<16>()?)));
        let replaced =
            self.write_journal(&journal, set).map_err(E::from).and_then(|()| self.replace_marked(set, replace));

        // The caller deletes the new files, so the journal must not outlive a failure either.
        replaced.and(remove_marker(&journal).map_err(E::from))
    }

    /// Makes the new files durable, and then commits to using them.
    fn write_journal(&self, journal: &Path, set: &[SetMember<'_>]) -> Result<()> {
        let mut entries = Vec::new();
        for member in set {
            let dir = member.staging.flush()?;
            entries.push(Entry {
                name: member.name.to_owned(),
                labels: member.labels.clone(),
                staging: dir.file_name().unwrap_or_default().to_string_lossy().into_owned(),
                inode: fs::symlink_metadata(dir.join(DATA)).map_err(Error::io("read", dir))?.ino(),
                id: self.binding(member.name).id.map(|id| id.to_string()),
            });
        }

        let bytes = serde_json::to_vec(&entries).map_err(Error::io("write", journal))?;
        write_atomic(journal, &bytes, 0o600, Durability::Synced).map_err(Error::io("write", journal))
    }

    fn replace_marked<E: From<Error>>(
        &self,
        set: &[SetMember<'_>],
        replace: impl FnMut(usize) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut created = Vec::new();
        if set.len() > 1
            && let Err(error) = set.iter().try_for_each(|it| self.mark(it.name, it.staging, &mut created))
        {
            created.iter().try_for_each(|marker| remove_marker(marker))?;
            return Err(error.into());
        }

        (0..set.len()).try_for_each(replace)?;
        Ok(set.iter().try_for_each(|member| self.accept_restored(member.name))?)
    }

    /// Finishes the restores that the previous daemon had committed to. Returns the records of the new volumes.
    pub(super) fn finish_sets(&self) -> Vec<VolumeRecord> {
        let mut created = Vec::new();
        for journal in paths_with_prefix(&self.root, JOURNAL_PREFIX) {
            // A staging directory is deleted when dropped, which must not happen while the journal names it.
            let mut staged = Vec::new();
            let finished = self.finish_set(&journal, &mut created, &mut staged);
            match finished.and(remove_marker(&journal)) {
                Ok(()) => tracing::info!("finished an interrupted restore"),
                Err(error) => tracing::error!(%error, "failed to finish a restore; repeat `backup restore`"),
            }
        }
        created
    }

    fn finish_set(&self, journal: &Path, created: &mut Vec<VolumeRecord>, staged: &mut Vec<Staging>) -> Result<()> {
        let bytes = fs::read(journal).map_err(Error::io("read", journal))?;
        let entries: Vec<Entry> = serde_json::from_slice(&bytes).map_err(Error::io("read", journal))?;
        for entry in &entries {
            created.extend(self.register_marked(entry)?);
        }

        for entry in &entries {
            let Some(staging) = self.pending_files(entry)? else { continue };
            let replaced = self.replace(&entry.name, &staging, BEFORE_RESTORE);
            staged.push(staging);
            replaced?;
        }

        for entry in &entries {
            self.accept_restored(&entry.name)?;
            if let Some(id) = entry.id.as_ref().and_then(|id| id.parse().ok()) {
                self.set_id(&entry.name, id)?;
            }
        }
        Ok(())
    }

    /// Marks the volume of `entry`, and returns its record if it had none.
    fn register_marked(&self, entry: &Entry) -> Result<Option<VolumeRecord>> {
        let home = self.home(&entry.name);
        make_dir(&home)?;
        write_marker(&home.join(MARKER))?;
        sync_dir(&self.root)?;

        let spec = VolumeSpec { labels: entry.labels.clone(), ..VolumeSpec::default() };
        let record = VolumeRecord::new(&entry.name, spec);
        Ok(self.ensure(record.clone())?.then_some(record))
    }

    /// Returns the new files of `entry`, or `None` if a rename has put them in place.
    fn pending_files(&self, entry: &Entry) -> Result<Option<Staging>> {
        let home = self.home(&entry.name);
        let dir = self.root.join(&entry.staging);
        if let Some(swap) = paths_with_prefix(&home, SWAP_PREFIX).into_iter().find(|swap| entry.is_in(swap)) {
            sys::fs::rename(swap, &dir).map_err(Error::io("create", &dir))?;
        }

        if entry.is_in(&dir) {
            self.staging_at(dir).map(Some)
        } else if entry.is_in(&home) {
            Ok(None)
        } else {
            Err(Error::Volume { name: entry.name.clone(), reason: "its downloaded files are gone".into() })
        }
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
        write_marker(&marker)
    }

    pub(super) fn clear_mixed(&self, name: &str) -> Result<()> {
        remove_marker(&self.home(name).join(MARKER))
    }

    /// Checks that no restore of some paths, or of this volume together with others, was interrupted.
    pub(super) fn check_not_mixed(&self, name: &str) -> Result<()> {
        let marker = self.home(name).join(MARKER);
        if !marker.exists() {
            return Ok(());
        }

        let reason = format!(
            "a restore has not finished; repeat `backup restore`, or delete {} to use the files as they are",
            marker.display()
        );
        Err(Error::Volume { name: name.into(), reason })
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use model::Timestamp;

    use super::*;

    /// The last volume does not exist before the restore.
    const NAMES: [&str; 3] = ["data", "log", "new"];

    fn open(dir: &Path) -> Volumes {
        let volumes = Volumes::new(dir.join("volumes"), dir.join("mounts"), BTreeMap::new());
        for name in ["data", "log"] {
            volumes.create(Some(name.into()), VolumeSpec::default(), Timestamp(1)).unwrap();
        }
        volumes
    }

    /// Restores [`NAMES`] until the daemon dies at volume `last`, after it has run `last_step`.
    fn crash(dir: &Path, last: usize, last_step: impl Fn(&Volumes, &Staging)) {
        let volumes = open(dir);
        for name in ["data", "log"] {
            fs::write(volumes.local_data(name).unwrap().join("old"), "").unwrap();
        }

        let labels = BTreeMap::from([("tier".to_owned(), "db".to_owned())]);
        let staged = NAMES.map(|_| volumes.staging().unwrap());
        let mut set = Vec::new();
        for (name, staging) in NAMES.into_iter().zip(&staged) {
            fs::write(staging.data().join("new"), name).unwrap();
            set.push(SetMember { name, staging, labels: &labels });
        }

        let replace = |index: usize| {
            if index == last {
                last_step(&volumes, &staged[index]);
                panic!("killed");
            }
            volumes.replace(NAMES[index], &staged[index], BEFORE_RESTORE).map(drop)
        };
        assert!(catch_unwind(AssertUnwindSafe(|| volumes.replace_together(&set, replace))).is_err());
        std::mem::forget(staged);
    }

    fn assert_finished_after_crash(last: usize, last_step: impl Fn(&Volumes, &Staging)) {
        let dir = tempfile::tempdir().unwrap();
        crash(dir.path(), last, last_step);

        let volumes = open(dir.path());
        assert_eq!(volumes.rediscover()[0].spec.labels["tier"], "db");
        for name in NAMES {
            let data = volumes.existing_source(name, "test").unwrap();
            assert_eq!(fs::read_to_string(data.join("new")).unwrap(), name);
        }
        for name in ["data", "log"] {
            assert_eq!(Vec::from_iter(volumes.snapshots(name).iter().map(|it| it.data.join("old").exists())), [true]);
        }
        assert_eq!(paths_with_prefix(&volumes.root, JOURNAL_PREFIX).len(), 0);
    }

    #[test]
    fn next_daemon_finishes_a_set_after_a_crash_between_volumes() {
        for last in 0..NAMES.len() {
            assert_finished_after_crash(last, |_, _| ());
        }
    }

    #[test]
    fn next_daemon_finishes_a_set_after_a_crash_before_an_exchange() {
        assert_finished_after_crash(1, |volumes, staging| {
            let inode = fs::metadata(volumes.mountpoint("log")).unwrap().ino();
            let swap = volumes.home("log").join(format!("{SWAP_PREFIX}{inode}-before"));
            sys::fs::rename(staging.flush().unwrap(), swap).unwrap();
        });
    }

    #[test]
    fn next_daemon_finishes_a_set_whose_new_volume_has_no_record() {
        assert_finished_after_crash(2, |volumes, staging| {
            sys::fs::rename(staging.flush().unwrap(), volumes.home("new")).unwrap();
        });
    }

    #[test]
    fn set_stays_unusable_if_its_new_files_are_gone() {
        let dir = tempfile::tempdir().unwrap();
        crash(dir.path(), 1, |_, staging| fs::remove_dir_all(staging.data()).unwrap());

        let volumes = open(dir.path());
        volumes.rediscover();
        for name in NAMES {
            assert!(volumes.source(name, "test").unwrap_err().to_string().contains("has not finished"));
        }
    }

    #[test]
    fn failed_set_is_unusable_until_it_is_restored_again() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        let names = ["data", "log"];
        for name in names {
            volumes.create(Some(name.into()), VolumeSpec::default(), Timestamp(1)).unwrap();
            fs::write(volumes.local_data(name).unwrap().join("old"), "").unwrap();
        }

        let restore = |steps: usize| {
            let staged = names.map(|_| volumes.staging().unwrap());
            let labels = BTreeMap::new();
            let set =
                names.into_iter().zip(&staged).map(|(name, staging)| SetMember { name, staging, labels: &labels });
            volumes.replace_together(&Vec::from_iter(set), |index| {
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
