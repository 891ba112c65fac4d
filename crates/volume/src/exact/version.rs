//! Recognizes a file that has not changed, without opening it.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde::{Deserialize, Serialize};

/// The metadata that differs after any change of a [settled](super::Inode::settle) file.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ChangeMarks {
    pub inode: u64,
    pub size: u64,
    /// Seconds and nanoseconds.
    pub mtime: (i64, u32),
    pub ctime: (i64, u32),
}

impl ChangeMarks {
    /// Takes the marks from the result of stat(2).
    pub fn of(stat: &rustix::fs::Stat) -> Self {
        Self {
            inode: stat.st_ino,
            size: stat.st_size.cast_unsigned(),
            mtime: (stat.st_mtime, stat.st_mtime_nsec as u32),
            ctime: (stat.st_ctime, stat.st_ctime_nsec as u32),
        }
    }

    /// Returns the version of the file with these marks that is called `name` in `directory`.
    pub fn version(&self, directory: &[u8], name: &[u8]) -> FileVersion {
        let ctime_nanos = self.ctime.0.wrapping_mul(1_000_000_000).wrapping_add(self.ctime.1.into());
        let digest = BuildHasherDefault::<DefaultHasher>::new().hash_one((directory, name, self));
        FileVersion([self.inode, ctime_nanos.cast_unsigned(), digest])
    }
}

/// One state of a file at one path: its inode, its ctime, and a digest of the rest. Only processes of the same binary
/// can compare versions, so they must not be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileVersion([u64; 3]);
