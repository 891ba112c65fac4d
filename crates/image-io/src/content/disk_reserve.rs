//! The disk space that Orca leaves to running containers, however large its own images and copies are.
//!
//! Only the space that every user can write counts. ext4 keeps some free blocks for root, so a disk that the daemon can
//! write to may be full for a database.

use std::fs::File;
use std::path::Path;

use crate::error::{Error, Result};

/// The reserved disk space is the disk size divided by this number (2%), up to `MAX_RESERVE` bytes.
const RESERVE_DIVISOR: u64 = 50;
const MAX_RESERVE: u64 = 1 << 30;
/// Number of bytes written between two checks of the free space.
const CHECK_INTERVAL_BYTES: u64 = 1 << 20;
/// The space that the smallest file takes.
const BLOCK_BYTES: u64 = 4 << 10;

/// The number of bytes that may be written before the free space is checked again.
#[derive(Default)]
pub struct DiskBudget(u64);

impl DiskBudget {
    /// Records that `bytes` more bytes will be written to `file` at `path`, and checks the free disk space when the
    /// budget runs out.
    ///
    /// # Errors
    /// Returns [`Error::DiskFull`] if the free space is below the reserve, or [`Error::Io`].
    pub fn consume(&mut self, file: &File, path: &Path, bytes: u64) -> Result<()> {
        let bytes = bytes.max(BLOCK_BYTES);
        if self.0 < bytes {
            Self::check_usable(file, path)?;
            self.0 = bytes.max(CHECK_INTERVAL_BYTES);
        }
        self.0 -= bytes;
        Ok(())
    }

    /// Checks that the reserve is free on the disk of `file`, which is at `path`.
    ///
    /// # Errors
    /// Returns [`Error::DiskFull`] or [`Error::Io`].
    pub fn check_usable(file: &File, path: &Path) -> Result<()> {
        let disk = rustix::fs::fstatvfs(file);
        let disk = disk.map_err(|error| Error::io("check the free disk space of", path.display(), error))?;

        let reserved = reserved_bytes(disk.f_blocks.saturating_mul(disk.f_frsize));
        if disk.f_bavail.saturating_mul(disk.f_frsize) < reserved {
            let path = crate::error::shorten(path.display().to_string()).into();
            return Err(Error::DiskFull { path, reserved_mib: reserved >> 20 });
        }
        Ok(())
    }
}

/// Returns the number of bytes to keep free on a disk of `size` bytes.
pub fn reserved_bytes(size: u64) -> u64 {
    (size / RESERVE_DIVISOR).min(MAX_RESERVE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_is_two_percent_up_to_one_gib() {
        assert_eq!(reserved_bytes(100 << 20), 2 << 20);
        assert_eq!(reserved_bytes(4 << 40), 1 << 30);
        // A filesystem that reports no size is never considered full.
        assert_eq!(reserved_bytes(0), 0);
    }
}
