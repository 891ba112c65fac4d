//! Measures and test-writes the data directory. A hung disk blocks one thread, and never the caller.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use tokio::task::JoinHandle;
use volume::shadow_copies::Space;

use super::detect::{Capacity, Disk, WriteProbe};
use crate::offload::on_dedicated_thread;
use crate::{Result, identity};

/// The time between two test writes to a healthy disk.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a sample waits for the disk. A later sample collects a slower result.
const RESULT_TIMEOUT: Duration = Duration::from_millis(200);

type Measurement = (Option<Disk>, Option<WriteProbe>);

/// Runs at most one measurement at a time.
pub struct DiskProbe {
    data_dir: PathBuf,
    /// The number of the file system's device, which cannot be looked up once the disk hangs.
    device: Option<u64>,
    written_at: Instant,
    running: Option<JoinHandle<Result<Measurement>>>,
}

impl DiskProbe {
    /// Creates a probe for a data directory that has just been opened.
    pub fn new(data_dir: PathBuf) -> Self {
        let device = fs::metadata(&data_dir).ok().map(|metadata| metadata.dev());
        Self { data_dir, device, written_at: Instant::now(), running: None }
    }

    /// Returns the capacity, and the state of the test write if there is one. A suspect disk is written every time.
    pub async fn sample(&mut self, is_suspect: bool) -> Measurement {
        let mut running = self.running.take().unwrap_or_else(|| self.start(is_suspect));
        if let Ok(result) = tokio::time::timeout(RESULT_TIMEOUT, &mut running).await {
            return result.ok().and_then(Result::ok).unwrap_or_default();
        }

        self.running = Some(running);
        (None, Some(WriteProbe::Pending(self.device.and_then(completed_writes))))
    }

    fn start(&mut self, is_suspect: bool) -> JoinHandle<Result<Measurement>> {
        let writes = is_suspect || self.written_at.elapsed() >= WRITE_INTERVAL;
        if writes {
            self.written_at = Instant::now();
        }

        let dir = self.data_dir.clone();
        tokio::spawn(on_dedicated_thread("probing the disk", move || Ok((capacity(&dir), writes.then(|| write(&dir))))))
    }
}

/// Returns the capacity of the file system at `path`. May block.
pub fn capacity(path: &Path) -> Option<Disk> {
    let stat = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Some(Disk {
        bytes: Capacity { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) },
        inodes: Capacity { free: stat.f_favail, total: stat.f_files },
    })
}

/// Returns how much of the file system at `path` is free once `bytes` have been added to it. May block.
pub(crate) fn space_after(path: &Path, bytes: u64) -> Space {
    let mut disk = capacity(path).unwrap_or_default();
    disk.bytes.free = disk.bytes.free.saturating_sub(bytes);

    let double = |capacity: Capacity| Capacity { free: capacity.free.saturating_mul(2), ..capacity };
    let doubled = Disk { bytes: double(disk.bytes), inodes: double(disk.inodes) };
    if doubled.is_low(false) {
        Space::Critical
    } else if disk.is_low(false) {
        Space::Pressure
    } else if disk.is_low(true) {
        Space::Low
    } else {
        Space::Ample
    }
}

/// Returns whether the file system at `path` is well clear of disk pressure. May block.
pub(crate) fn has_room(path: &Path) -> bool {
    space_after(path, 0) == Space::Ample
}

/// Returns the free bytes of the file system at `path`. May block.
pub(crate) fn free_bytes(path: &Path) -> u64 {
    capacity(path).unwrap_or_default().bytes.free
}

/// Overwrites one byte of the lock file, whose content has no meaning.
fn write(data_dir: &Path) -> WriteProbe {
    let file = OpenOptions::new().write(true).open(data_dir.join(identity::LOCK));
    let written = file.and_then(|file| file.write_all_at(b"\n", 0).and_then(|()| file.sync_data()));

    match written.as_ref().err().and_then(Errno::from_io_error) {
        // These errors are not the disk's fault. A full disk has a separate condition.
        None | Some(Errno::NOSPC | Errno::DQUOT | Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOENT) => {
            WriteProbe::Succeeded
        }
        Some(error) => {
            tracing::debug!(%error, "a test write to the data directory failed");
            WriteProbe::Failed
        }
    }
}

/// Returns the number of writes that a block device has completed, which is the fifth field of its statistics.
fn completed_writes(device: u64) -> Option<u64> {
    let path = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    let writes = fs::read_to_string(path).ok()?.split_whitespace().nth(4)?.parse().ok();
    // A device whose accounting is off reports zero.
    writes.filter(|writes| *writes > 0)
}
