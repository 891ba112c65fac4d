//! A file that holds the newest entries in a fixed number of slots.
//!
//! The first slot says where the next entry goes. Each other slot has a length, a CRC-32 and an entry, and the rest of
//! it is a hole. Nothing is synced: damage loses the entries that it touches, and later writes repair it.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

/// A day of minutes.
pub const SLOTS: u64 = 1440;
/// The size of a slot.
pub const SLOT_BYTES: u64 = 32 << 10;
const HEADER_BYTES: u64 = 8;
/// The maximum size of an entry.
pub const MAX_BYTES: usize = (SLOT_BYTES - HEADER_BYTES) as usize;

/// The file is opened for each use, so it may be deleted at any time.
pub struct Ring {
    path: PathBuf,
}

impl Ring {
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Replaces the oldest entry with one of at most [`MAX_BYTES`].
    pub fn push(&self, entry: &[u8]) -> io::Result<()> {
        let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        let next = u64::from(read_u32(&file, 0).unwrap_or(0));

        let mut slot = (entry.len() as u32).to_le_bytes().to_vec();
        slot.extend(crc32fast::hash(entry).to_le_bytes());
        slot.extend_from_slice(entry);
        file.write_all_at(&slot, offset(next))?;
        file.write_all_at(&(((next + 1) % SLOTS) as u32).to_le_bytes(), 0)
    }

    /// Returns the readable ones among the last `count` entries, newest first.
    pub fn newest(&self, count: u64) -> impl Iterator<Item = Vec<u8>> + use<> {
        File::open(&self.path).ok().into_iter().flat_map(move |file| {
            let end = u64::from(read_u32(&file, 0).unwrap_or(0)) + SLOTS;
            (1..=count.min(SLOTS)).filter_map(move |back| read_entry(&file, offset(end - back)))
        })
    }
}

fn offset(number: u64) -> u64 {
    (1 + number % SLOTS) * SLOT_BYTES
}

fn read_entry(file: &File, offset: u64) -> Option<Vec<u8>> {
    let length = read_u32(file, offset)? as usize;
    if !(1..=MAX_BYTES).contains(&length) {
        return None;
    }

    let mut entry = vec![0; length];
    file.read_exact_at(&mut entry, offset + HEADER_BYTES).ok()?;
    (read_u32(file, offset + 4)? == crc32fast::hash(&entry)).then_some(entry)
}

fn read_u32(file: &File, offset: u64) -> Option<u32> {
    let mut bytes = [0; 4];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(u32::from_le_bytes(bytes))
}
