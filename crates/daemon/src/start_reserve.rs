//! Sets disk space aside, so that the daemon can start on a full disk.
//!
//! Each such start releases half of what is left, because whatever has filled the disk may take that space too.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::FallocateFlags;

/// The name of the file in the data directory.
const FILE: &str = "reserve";
const RESERVE_BYTES: u64 = 32 << 20;
/// With less free space than this, a start uses the reserve. The manager accepts no changes below it.
const LOW_BYTES: u64 = 8 << 20;
/// The reserve grows only while this much space is free.
pub const AMPLE_BYTES: u64 = 4 * RESERVE_BYTES;
const REFILL_INTERVAL: Duration = Duration::from_secs(10);

/// Releases a part of the reserve if the disk is full.
pub fn release_if_full(data_dir: &Path) {
    let release = || -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(data_dir.join(FILE))?;
        if free_bytes(&file)? < LOW_BYTES {
            tracing::warn!("the disk is full; starting with reserved space");
            file.set_len(file.metadata()?.len() / 2)?;
            // A journaling file system reuses the blocks only after a commit.
            file.sync_all()?;
        }
        Ok(())
    };

    if let Err(error) = release() {
        tracing::debug!(%error, "no reserved disk space was released");
    }
}

/// Fills the reserve now, or as soon as there is enough space.
pub fn refill(data_dir: &Path) {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(data_dir.join(FILE));
    let started = file.and_then(|file| {
        if !try_fill(&file)? {
            // Use a separate thread, because a disk that hangs must not block the runtime.
            std::thread::Builder::new().name("disk-reserve".into()).spawn(move || {
                while !try_fill(&file).unwrap_or(false) {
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
fn try_fill(file: &File) -> io::Result<bool> {
    if free_bytes(file)? >= AMPLE_BYTES {
        rustix::fs::fallocate(file, FallocateFlags::empty(), 0, RESERVE_BYTES)?;
    }
    Ok(file.metadata()?.len() >= RESERVE_BYTES)
}

fn free_bytes(file: &File) -> io::Result<u64> {
    let disk = rustix::fs::fstatvfs(file)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}
