//! Stamps let the daemon recognize a file whose digest it knows from an earlier build.

use std::time::{SystemTime, UNIX_EPOCH};

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// File times advance in ticks of up to 16 ms, so a more recent change could be followed by one with the same time.
const SETTLE_NANOS: i128 = 100_000_000;

/// Creates the stamps of one listing.
#[derive(Clone, Copy, Debug)]
pub struct Stamper {
    started_nanos: i128,
}

impl Stamper {
    /// Starts a listing. Call this before reading the metadata of any file.
    pub fn start() -> Stamper {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Stamper { started_nanos: now.as_nanos().cast_signed() }
    }

    /// Returns the stamp of a file that last changed at `changed_nanos` since the Unix epoch, and that has the further
    /// `metadata`. It is empty if the time could stay the same through another change.
    pub fn stamp(self, changed_nanos: i128, metadata: &[u64]) -> Vec<u8> {
        // Whole seconds come from coarse filesystems, and from tools that give all files one time, such as Nix.
        if changed_nanos % NANOS_PER_SECOND == 0 || changed_nanos > self.started_nanos - SETTLE_NANOS {
            return Vec::new();
        }

        let mut stamp = Vec::with_capacity(size_of::<i128>() + size_of_val(metadata));
        stamp.extend_from_slice(&changed_nanos.to_le_bytes());
        for value in metadata {
            stamp.extend_from_slice(&value.to_le_bytes());
        }
        stamp
    }

    /// Returns the stamp of a local file. Unlike its modification time, its change time cannot be set back.
    pub fn stamp_local(self, file: &impl std::os::unix::fs::MetadataExt) -> Vec<u8> {
        let changed_nanos = i128::from(file.ctime()) * NANOS_PER_SECOND + i128::from(file.ctime_nsec());
        let metadata = [file.dev(), file.ino(), file.mtime().cast_unsigned(), file.mtime_nsec().cast_unsigned()];
        self.stamp(changed_nanos, &metadata)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_precise_and_settled_time_gives_a_stamp() {
        let stamper = Stamper { started_nanos: 10 * NANOS_PER_SECOND };
        assert_ne!(stamper.stamp(1, &[7]), stamper.stamp(2, &[7]));
        assert_ne!(stamper.stamp(1, &[7]), stamper.stamp(1, &[8]));

        for changed_nanos in [0, NANOS_PER_SECOND, 10 * NANOS_PER_SECOND - 1, 20 * NANOS_PER_SECOND + 1] {
            assert!(stamper.stamp(changed_nanos, &[7]).is_empty(), "{changed_nanos}");
        }
    }
}
