//! Sets disk space aside, so that the daemon can start and remove projects on a full disk.
//!
//! Each such start releases half of what is left, because whatever has filled the disk may take that space too.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use manager::raft::disk_space::free_bytes;
use parking_lot::Mutex;
use rustix::fs::FallocateFlags;

/// The name of the file in the data directory.
const FILE: &str = "reserve";
const RESERVE_BYTES: u64 = 32 << 20;
/// With less free space than this, the reserve is used. The manager accepts no changes below it.
const LOW_BYTES: u64 = 8 << 20;
/// The reserve grows only while this much space is free.
pub const AMPLE_BYTES: u64 = 4 * RESERVE_BYTES;
const REFILL_INTERVAL: Duration = Duration::from_secs(10);
/// How much is released, and for how long it must stay free, to show that nothing is still filling the disk.
const PROBE_BYTES: u64 = 512 << 10;
const PROBE_TIME: Duration = Duration::from_millis(500);

/// Releases a part of the reserve if the disk is full.
pub fn release_if_full(data_dir: &Path) {
    let release = || -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(data_dir.join(FILE))?;
        if free_bytes(data_dir)? < LOW_BYTES {
            tracing::warn!("the disk is full; starting with reserved space");
            shrink(&file, file.metadata()?.len() / 2)?;
        }
        Ok(())
    };

    if let Err(error) = release() {
        tracing::debug!(%error, "no reserved disk space was released");
    }
}

/// Releases a part of the reserve if the disk is full, so that the manager can record a removal. Keeps it if another
/// process would take the space.
pub fn release_for_removal(data_dir: &Path) -> io::Result<()> {
    static RELEASING: Mutex<()> = Mutex::new(());
    let _alone = RELEASING.lock();
    let free = free_bytes(data_dir)?;
    if free >= LOW_BYTES + PROBE_BYTES {
        return Ok(());
    }

    let file = OpenOptions::new().write(true).open(data_dir.join(FILE))?;
    let reserved = file.metadata()?.len();
    let Some(left) = reserved.checked_sub(PROBE_BYTES) else { return Ok(()) };
    shrink(&file, left)?;
    std::thread::sleep(PROBE_TIME);

    if free_bytes(data_dir)? > free + PROBE_BYTES / 2 {
        tracing::warn!("the disk is full; releasing reserved space");
        // Half of a small reserve would not be enough for the manager.
        shrink(&file, left.saturating_sub(RESERVE_BYTES / 2))?;
    } else {
        tracing::warn!("the disk is full, and a process takes all space that is freed; stop it first");
    }

    // An incomplete reserve already has a thread that waits to fill it.
    if reserved >= RESERVE_BYTES {
        refill(data_dir);
    }
    Ok(())
}

/// Fills the reserve now, or as soon as there is enough space.
pub fn refill(data_dir: &Path) {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(data_dir.join(FILE));
    let started = file.and_then(|file| {
        if !try_fill(&file, data_dir)? {
            let data_dir = data_dir.to_owned();
            // Use a separate thread, because a disk that hangs must not block the runtime.
            std::thread::Builder::new().name("disk-reserve".into()).spawn(move || {
                while !try_fill(&file, &data_dir).unwrap_or(false) {
                    std::thread::sleep(REFILL_INTERVAL);
                }
            })?;
        }
        Ok(())
    });

    if let Err(error) = started {
        tracing::warn!(%error, "failed to reserve disk space; the daemon may not start on a full disk");
    }
}

/// Deletes the reserve. The next start creates it again.
pub fn remove(data_dir: &Path) {
    if let Err(error) = sys::fs::remove_synced(&data_dir.join(FILE)) {
        tracing::warn!(%error, "failed to release the reserved disk space");
    }
}

/// Returns whether the reserve is complete.
fn try_fill(file: &File, data_dir: &Path) -> io::Result<bool> {
    if free_bytes(data_dir)? >= AMPLE_BYTES {
        rustix::fs::fallocate(file, FallocateFlags::empty(), 0, RESERVE_BYTES)?;
    }
    Ok(file.metadata()?.len() >= RESERVE_BYTES)
}

fn shrink(file: &File, bytes: u64) -> io::Result<()> {
    file.set_len(bytes)?;
    // A journaling file system reuses the blocks only after a commit.
    file.sync_all()
}
