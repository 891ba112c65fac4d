//! Reserves free disk space, so that running containers can still write logs and state however large an incoming image
//! is.

use std::fs::File;
use std::path::Path;

use crate::error::{Error, Result};

/// The reserve is the disk size divided by this number, up to `KEPT_MAX` bytes.
const PART: u64 = 50;
const KEPT_MAX: u64 = 1 << 30;
/// Number of bytes written between two checks of the free space.
const BETWEEN: u64 = 1 << 20;

/// The number of bytes that may be written before the free space is checked again.
#[derive(Default)]
pub(crate) struct Room(u64);

impl Room {
    /// Accounts for writing `bytes` more to `file`, which is at `path`.
    ///
    /// # Errors
    /// Returns [`Error::DiskFull`] if the free space is below the reserve, or [`Error::Io`].
    pub(crate) fn take(&mut self, file: &File, path: &Path, bytes: u64) -> Result<()> {
        if self.0 < bytes {
            let disk = rustix::fs::fstatvfs(file)
                .map_err(|error| Error::io("check the free disk space of", path.display(), error))?;
            let kept = kept(disk.f_blocks.saturating_mul(disk.f_frsize));
            if disk.f_bfree.saturating_mul(disk.f_frsize) < kept {
                return Err(Error::DiskFull { path: path.to_owned(), kept: kept >> 20 });
            }
            self.0 = bytes.max(BETWEEN);
        }
        self.0 -= bytes;
        Ok(())
    }
}

/// Returns the number of bytes to keep free on a disk of `size` bytes.
fn kept(size: u64) -> u64 {
    (size / PART).min(KEPT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_part_stays_free() {
        assert_eq!(kept(100 << 20), 2 << 20);
        assert_eq!(kept(4 << 40), 1 << 30);
        // A filesystem that reports no size is never considered full.
        assert_eq!(kept(0), 0);
    }
}
