//! Measures the disk space that is left for the Raft log.

use std::io;
use std::path::Path;

/// `EXT4_SUPER_MAGIC` from `linux/magic.h`.
const EXT4_MAGIC: rustix::fs::FsWord = 0xEF53;

/// Returns how many bytes root can still write on the file system of `path`.
///
/// This includes the blocks that ext4 keeps for root. Containers and their logs fill those too, and space that is freed
/// afterwards would otherwise not count.
///
/// # Errors
/// Fails if `path` is not accessible.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    let is_ext4 = rustix::fs::statfs(path)?.f_type == EXT4_MAGIC;
    let blocks = if is_ext4 { ext4_blocks_for_root(disk.f_blocks, disk.f_bfree) } else { disk.f_bavail };
    Ok(blocks.saturating_mul(disk.f_frsize))
}

/// Subtracts the blocks that ext4 reports as free but keeps for itself (`reserved_clusters` in its documentation).
fn ext4_blocks_for_root(total: u64, free: u64) -> u64 {
    free.saturating_sub((total / 50).min(4096))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_that_ext4_keeps_for_itself_are_not_free() {
        assert_eq!(ext4_blocks_for_root(1 << 20, 4000), 0);
        assert_eq!(ext4_blocks_for_root(1 << 20, 4100), 4);
        assert_eq!(ext4_blocks_for_root(1000, 24), 4);
    }
}
