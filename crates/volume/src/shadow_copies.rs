//! The shadow copies on disk, in `volumes/.shadows/PURPOSE/NAME`.
//!
//! They are outside the volume's directory, so that moving or removing a volume never races with a pass.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use image_io::tree::remove::remove_directory;
use model::dockerignore::IgnoreRules;
use model::{BackupPolicy, Timestamp};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::error::{Error, Result};
use crate::exact::{FileVersion, Omissions, ShadowCopy, Writers};
use crate::layout::{DATA, make_private_dir};
use crate::store::Volumes;
use crate::system::now;

/// The file that records when a shadow copy expires, in nanoseconds since the Unix epoch.
const KEEP_UNTIL: &str = "keep-until";
/// The number of bytes that a pass may write between two measurements of the disk.
const MEASURE_BYTES: u64 = 4 << 20;

/// What a capture is for. Each purpose has separate shadow copies, so that a long upload does not hold up a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Purpose {
    Backup,
    Standby,
}

/// How much of a disk is free, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// Less than half of the amount at which disk pressure begins.
    Critical,
    Pressure,
    /// Too little to end disk pressure.
    Low,
    Ample,
}

/// Measures the disk at a path as if the given number of bytes had been added to it.
pub type MeasureSpace = fn(&Path, u64) -> Space;

impl Purpose {
    fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Standby => "standby",
        }
    }

    /// Returns the space that a shadow copy must leave. A backup may cause disk pressure until it has been uploaded. A
    /// standby needs a margin, or its shadow copy would be deleted and copied again in every interval.
    fn space_to_leave(self, is_new: bool) -> Space {
        match self {
            Self::Backup => Space::Pressure,
            Self::Standby if is_new => Space::Ample,
            Self::Standby => Space::Low,
        }
    }
}

/// All shadow copies of the node.
pub struct ShadowCopies {
    volumes: Arc<Volumes>,
    measure: MeasureSpace,
    slots: Mutex<BTreeMap<PathBuf, Arc<Slot>>>,
}

/// The shadow copy of one volume for one purpose.
struct Slot {
    volume: String,
    purpose: Purpose,
    dir: PathBuf,
    /// Locked for as long as the shadow copy is claimed.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Locked while the files are written or deleted.
    files: Mutex<ShadowCopy>,
    /// Changes before files are deleted.
    epoch: AtomicU64,
    keep_until: Mutex<Timestamp>,
    /// When the volume was created, which distinguishes it from a later one with the same name.
    created_at: Mutex<Option<Timestamp>>,
    has_warned: AtomicBool,
}

impl ShadowCopies {
    pub fn new(volumes: Arc<Volumes>, measure: MeasureSpace) -> Self {
        Self { volumes, measure, slots: Mutex::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.slots.lock().is_empty()
    }

    fn created_at(&self, volume: &str) -> Option<Timestamp> {
        self.volumes.get(volume).map(|record| record.created_at)
    }

    fn slot(&self, volume: &str, purpose: Purpose) -> Arc<Slot> {
        let dir = self.volumes.shadow_copies_dir().join(purpose.name()).join(volume);
        let slot = Slot {
            volume: volume.to_owned(),
            purpose,
            dir: dir.clone(),
            turn: Arc::default(),
            files: Mutex::new(ShadowCopy::new(dir.join(DATA))),
            epoch: AtomicU64::new(0),
            keep_until: Mutex::new(Timestamp::NEVER),
            created_at: Mutex::new(self.created_at(volume)),
            has_warned: AtomicBool::new(false),
        };
        self.slots.lock().entry(dir).or_insert_with(|| Arc::new(slot)).clone()
    }

    /// Registers the shadow copies of the previous daemon. Their first pass checks every file.
    pub fn load(&self) {
        for purpose in [Purpose::Backup, Purpose::Standby] {
            for entry in
                fs::read_dir(self.volumes.shadow_copies_dir().join(purpose.name())).into_iter().flatten().flatten()
            {
                let slot = self.slot(&entry.file_name().to_string_lossy(), purpose);
                let saved = fs::read_to_string(slot.dir.join(KEEP_UNTIL)).unwrap_or_default();
                let mut keep_until = slot.keep_until.lock();
                *keep_until = Timestamp(saved.parse().unwrap_or(0)).max(*keep_until);
            }
        }
    }

    /// Waits until no capture holds a shadow copy, and claims it.
    pub async fn claim(self: &Arc<Self>, volume: &str, purpose: Purpose, keep_for: Duration) -> Result<Claim> {
        // This also keeps an invalid name out of the path.
        self.created_at(volume).ok_or_else(|| Error::NoSuchVolume(volume.into()))?;

        let slot = self.slot(volume, purpose);
        let turn = slot.turn.clone().lock_owned().await;
        *slot.created_at.lock() = self.created_at(volume);
        let epoch = slot.epoch.load(Ordering::SeqCst);
        Ok(Claim {
            shadow_copies: self.clone(),
            slot,
            epoch,
            keep_for,
            exclusions: IgnoreRules::default(),
            unneeded: Arc::default(),
            is_forgone: AtomicBool::new(false),
            _turn: turn,
        })
    }

    /// Deletes the shadow copies that have expired, have lost their volume, or take space that containers need.
    pub fn sweep(&self) {
        let mut slots = Vec::from_iter(self.slots.lock().values().cloned());
        // Unused shadow copies go first, and among them those of backups, which are needed less often.
        slots.sort_by_cached_key(|slot| (slot.turn.try_lock().is_err(), slot.purpose));

        for slot in slots {
            let unclaimed = slot.turn.try_lock().ok();
            let has_expired = unclaimed.is_some() && *slot.keep_until.lock() <= now();
            let is_unwanted = has_expired || !self.has_volume(&slot);
            let required = if unclaimed.is_some() { Space::Low } else { Space::Pressure };
            if !is_unwanted && (!slot.dir.join(DATA).exists() || (self.measure)(&slot.dir, 0) >= required) {
                continue;
            }

            if !slot.delete() {
                continue;
            }
            if !is_unwanted {
                tracing::warn!(volume = slot.volume, "deleted a shadow copy of a volume under disk pressure");
            }

            let mut registered = self.slots.lock();
            // A third reference belongs to a capture that waits for its turn.
            if unclaimed.is_some() && Arc::strong_count(&slot) == 2 {
                registered.remove(&slot.dir);
            }
        }
    }

    fn has_volume(&self, slot: &Slot) -> bool {
        let current = self.created_at(&slot.volume);
        current.is_some() && current == *slot.created_at.lock()
    }
}

impl Slot {
    /// Deletes the files, and returns whether that has worked. A pass in progress is only cancelled.
    fn delete(&self) -> bool {
        // A claim that begins after the change of the epoch must find the files locked.
        let files = self.files.try_lock();
        self.epoch.fetch_add(1, Ordering::SeqCst);
        let Some(mut files) = files else { return false };

        *files = ShadowCopy::new(self.dir.join(DATA));
        let removed = remove_directory(&self.dir);
        if let Err(error) = &removed
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(volume = self.volume, %error, "failed to delete a shadow copy of a volume; retrying");
        }
        removed.is_ok()
    }
}

/// The exclusive right to update and read a shadow copy.
pub struct Claim {
    shadow_copies: Arc<ShadowCopies>,
    slot: Arc<Slot>,
    epoch: u64,
    keep_for: Duration,
    /// The paths that the shadow copy omits.
    pub exclusions: IgnoreRules,
    /// The files that the shadow copy omits while they are unchanged.
    pub unneeded: Arc<HashSet<FileVersion>>,
    /// Whether the volume itself is read instead.
    is_forgone: AtomicBool,
    _turn: OwnedMutexGuard<()>,
}

impl Claim {
    pub fn volume(&self) -> &str {
        &self.slot.volume
    }

    pub fn data(&self) -> PathBuf {
        self.slot.dir.join(DATA)
    }

    /// Returns whether an earlier claim has asked to keep the shadow copy beyond now.
    pub fn is_kept(&self) -> bool {
        *self.slot.keep_until.lock() > now()
    }

    /// Cancels what earlier claims have asked to keep.
    pub fn expire(&self) {
        *self.slot.keep_until.lock() = Timestamp::NEVER;
    }

    /// Gives up the shadow copy, and returns the volume's directory. The caller must [`release`](Self::release) it.
    /// Blocks the thread.
    pub fn open_original(&self) -> Result<PathBuf> {
        self.is_forgone.store(true, Ordering::SeqCst);
        self.expire();
        self.source()
    }

    /// Returns whether the shadow copy is used.
    pub fn has_shadow_copy(&self) -> bool {
        !self.is_forgone.load(Ordering::SeqCst)
    }

    fn consumer(&self) -> String {
        self.slot.dir.display().to_string()
    }

    fn source(&self) -> Result<PathBuf> {
        self.shadow_copies.volumes.existing_source(self.volume(), &self.consumer())
    }

    /// Unmounts the volume if it was mounted only for this claim. Blocks the thread.
    pub fn release(&self) {
        self.shadow_copies.volumes.mounts().release(&self.consumer());
    }

    /// Returns the [`unneeded`](Self::unneeded) files that the last pass has found unchanged. Blocks the thread.
    pub fn skipped(&self) -> Vec<FileVersion> {
        self.slot.files.lock().skipped().versions.clone()
    }

    /// Returns the disk space of the shadow copy in bytes, as if it had skipped no file. Blocks the thread.
    pub fn size(&self) -> u64 {
        let files = self.slot.files.lock();
        files.size().saturating_add(files.skipped().bytes)
    }

    /// Returns how many more bytes the disk can hold before a shadow copy of that [`size`](Self::size) has to go, in
    /// whole MiB. Blocks the thread.
    pub fn spare_bytes(&self) -> u64 {
        let skipped = self.slot.files.lock().skipped().bytes;
        let required = self.slot.purpose.space_to_leave(false);
        let fits = |bytes: u64| (self.shadow_copies.measure)(&self.slot.dir, bytes.saturating_add(skipped)) >= required;
        (20..60).rev().fold(0, |spare: u64, bit| if fits(spare | (1 << bit)) { spare | (1 << bit) } else { spare })
    }

    fn is_revoked(&self) -> bool {
        self.has_shadow_copy() && self.slot.epoch.load(Ordering::SeqCst) != self.epoch
    }

    /// Checks that the volume exists, and that nothing has been deleted since the claim began.
    pub fn check(&self) -> Result<()> {
        if !self.shadow_copies.has_volume(&self.slot) {
            return Err(Error::NoSuchVolume(self.slot.volume.clone()));
        }
        if self.is_revoked() { Err(self.no_space("a copy of it")) } else { Ok(()) }
    }

    fn no_space(&self, what: &str) -> Error {
        let mut reason = format!("the disk of Orca's data directory has no space to spare for {what}");
        if self.slot.purpose == Purpose::Backup {
            reason += &format!("; to need less, {}", BackupPolicy::REMEDIES);
        }
        Error::Volume { name: self.slot.volume.clone(), reason }
    }

    /// Checks that the disk has space for the shadow copy. Blocks the thread.
    pub fn reserve(&self) -> Result<()> {
        self.with_files(|files, source| self.prepare(files, source))
    }

    /// Runs one pass, unless `stop` is set meanwhile. Blocks the thread.
    pub fn update(&self, writers: Writers, stop: &AtomicBool) -> Result<Omissions> {
        self.with_files(|files, source| {
            if writers == Writers::Running {
                self.prepare(files, source)?;
            }
            self.copy(files, source, writers, stop)
        })
    }

    /// Runs `work` on the shadow copy and the volume's directory.
    fn with_files<T>(&self, work: impl FnOnce(&mut ShadowCopy, &Path) -> Result<T>) -> Result<T> {
        let mut files = self.slot.files.lock();
        self.check()?;
        files.exclude(self.exclusions.clone());
        files.skip(Arc::clone(&self.unneeded));

        let done = self.source().and_then(|source| work(&mut files, &source));
        self.release();
        self.check().and(done)
    }

    /// Creates the directory of a new shadow copy if the copy will fit, and saves the expiry.
    fn prepare(&self, files: &ShadowCopy, source: &Path) -> Result<()> {
        let data = self.data();
        if !data.exists() {
            make_private_dir(&data)?;
            self.check_fit(files, source).inspect_err(|_| drop(fs::remove_dir(&data)))?;
        }

        // If a crash damages the file, the shadow copy only expires early.
        let path = self.slot.dir.join(KEEP_UNTIL);
        fs::write(&path, self.renew().0.to_string()).map_err(Error::io("write", &path))
    }

    fn check_fit(&self, files: &ShadowCopy, source: &Path) -> Result<()> {
        let bytes = files.space_needed(source)?;
        if (self.shadow_copies.measure)(&self.slot.dir, bytes) < self.slot.purpose.space_to_leave(true) {
            return Err(self.no_space(&format!("a copy of {} MiB", bytes.div_ceil(1 << 20))));
        }
        Ok(())
    }

    fn copy(&self, files: &mut ShadowCopy, source: &Path, writers: Writers, stop: &AtomicBool) -> Result<Omissions> {
        let mut unmeasured = MEASURE_BYTES;
        let mut has_space = true;
        let copied = files.update(source, writers, &mut |bytes| {
            unmeasured += bytes;
            if unmeasured >= MEASURE_BYTES {
                unmeasured = 0;
                has_space = (self.shadow_copies.measure)(&self.slot.dir, 0) >= self.slot.purpose.space_to_leave(false);
            }
            has_space && !stop.load(Ordering::Relaxed) && !self.is_revoked()
        });

        if !has_space {
            return Err(self.no_space("a copy of it"));
        }
        copied.map_err(|error| Error::Volume { name: self.slot.volume.clone(), reason: error.to_string() })
    }

    /// Starts the time for which the shadow copy is kept again, and returns its end.
    fn renew(&self) -> Timestamp {
        let mut keep_until = self.slot.keep_until.lock();
        if !self.keep_for.is_zero() && self.has_shadow_copy() {
            *keep_until = now().plus(self.keep_for);
        }
        *keep_until
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.renew();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt;
    use tempfile::TempDir;

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    thread_local! {
        static SPACE: Cell<Space> = const { Cell::new(Space::Ample) };
    }

    fn open(dir: &TempDir) -> Arc<ShadowCopies> {
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        volumes.create(Some("data".into()), Default::default(), Timestamp(1)).unwrap();
        fs::write(volumes.local_data("data").unwrap().join("file"), "content").unwrap();

        let shadow_copies = Arc::new(ShadowCopies::new(Arc::new(volumes), |_, _| SPACE.get()));
        shadow_copies.load();
        shadow_copies
    }

    fn copy(shadow_copies: &Arc<ShadowCopies>, purpose: Purpose, keep_for: Duration) -> Result<Claim> {
        let claim = shadow_copies.claim("data", purpose, keep_for).now_or_never().unwrap()?;
        claim.update(Writers::Running, &AtomicBool::new(false)).map(|_| claim)
    }

    #[test]
    fn shadow_copy_stays_while_it_is_held_or_wanted_and_goes_with_its_volume() {
        let dir = tempfile::tempdir().unwrap();
        let shadow_copies = open(&dir);
        let manual = copy(&shadow_copies, Purpose::Backup, Duration::ZERO).unwrap();
        let backup = manual.data();
        let standby = copy(&shadow_copies, Purpose::Standby, DAY).unwrap().data();
        assert!(shadow_copies.claim("data", Purpose::Backup, DAY).now_or_never().is_none());
        shadow_copies.sweep();
        assert!(backup.join("file").exists());

        let restarted = open(&dir);
        copy(&restarted, Purpose::Standby, Duration::ZERO).unwrap();
        restarted.sweep();
        assert!(!backup.exists());
        assert!(standby.exists());

        restarted.volumes.detach("data").unwrap();
        restarted.volumes.create(Some("data".into()), Default::default(), Timestamp(2)).unwrap();
        restarted.sweep();
        assert!(!standby.exists());
        assert!(restarted.is_empty());
    }

    #[test]
    fn shadow_copies_give_way_as_the_disk_fills() {
        let dir = tempfile::tempdir().unwrap();
        let shadow_copies = open(&dir);
        let held = copy(&shadow_copies, Purpose::Backup, DAY).unwrap();
        let idle = copy(&shadow_copies, Purpose::Standby, DAY).unwrap().data();

        SPACE.set(Space::Pressure);
        shadow_copies.sweep();
        assert!(!idle.exists());
        held.check().unwrap();

        SPACE.set(Space::Critical);
        shadow_copies.sweep();
        assert!(!held.data().exists());
        assert!(held.check().unwrap_err().to_string().contains("no space"));

        SPACE.set(Space::Low);
        assert!(copy(&shadow_copies, Purpose::Standby, DAY).is_err());
        assert!(!idle.exists());

        SPACE.set(Space::Ample);
        copy(&shadow_copies, Purpose::Standby, DAY).unwrap();
        assert!(idle.join("file").exists());
    }

    #[test]
    fn volume_that_is_read_directly_loses_its_shadow_copy_and_needs_no_space() {
        let dir = tempfile::tempdir().unwrap();
        let shadow_copies = open(&dir);
        let shadow_copy = copy(&shadow_copies, Purpose::Backup, DAY).unwrap().data();
        let claim = || shadow_copies.claim("data", Purpose::Backup, DAY).now_or_never().unwrap().unwrap();

        assert!(claim().open_original().unwrap().join("file").exists());
        shadow_copies.sweep();
        assert!(!shadow_copy.exists());

        copy(&shadow_copies, Purpose::Backup, DAY).unwrap();
        let direct = claim();
        direct.open_original().unwrap();
        SPACE.set(Space::Critical);
        shadow_copies.sweep();
        assert!(!shadow_copy.exists());
        direct.check().unwrap();
    }

    #[test]
    fn deleted_data_is_not_captured_as_an_empty_volume() {
        let dir = tempfile::tempdir().unwrap();
        let shadow_copies = open(&dir);
        shadow_copies.volumes.identify(&[("data".to_owned(), None)].into()).unwrap();
        remove_directory(&shadow_copies.volumes.mountpoint("data")).unwrap();

        assert!(copy(&shadow_copies, Purpose::Standby, DAY).is_err());
    }
}
