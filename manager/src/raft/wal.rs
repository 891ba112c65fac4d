//! The write-ahead log (WAL), which makes entries durable under high load.
//!
//! A database transaction writes about a dozen scattered pages, however small it is. In the WAL, a batch is a single
//! write to preallocated blocks, and the database later stores many batches in one transaction. Each such transaction
//! starts a new generation at the beginning of the file.
//!
//! Each frame starts at a block boundary and contains: the CRC-32 of the rest of the frame, the generation, the body
//! length and the body. Each entry in the body consists of its index, its length and its encrypted record. Numbers are
//! little-endian. Generations and indexes take eight bytes, and all other numbers four.
//!
//! The file ends with a trailer that is written only once. It distinguishes a truncated or overwritten file from one
//! whose first frame is torn.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::state::DecryptError;

/// The version of the WAL file format.
pub const FORMAT: u32 = 1;
const TRAILER: &[u8] = b"orca-raft-wal";
/// Size of the WAL file in bytes, without the trailer. The records in the file are also held in memory.
const FILE_SIZE: usize = 1 << 20;
/// Frame alignment in bytes. Alignment keeps a write from touching an earlier frame's block, which a power failure
/// could otherwise corrupt.
const BLOCK_SIZE: usize = 4096;

/// A log entry's index and its encrypted record.
pub type Record = (u64, Vec<u8>);

/// The WAL file. It is created on first use and deleted at the next startup.
pub struct Wal {
    path: PathBuf,
    file: Option<File>,
    generation: u64,
    /// The offset of the next frame.
    offset: usize,
}

impl Wal {
    /// Creates an empty WAL for a generation that is already recorded in the database.
    pub fn new(path: PathBuf, generation: u64) -> Self {
        Self { path, file: None, generation, offset: 0 }
    }

    /// Returns whether anything may have been written in this generation.
    pub fn is_used(&self) -> bool {
        self.offset > 0
    }

    /// Creates the file unless it is open, and then calls `register`, which must durably record that the file exists.
    /// If the file cannot be created, the next append fails.
    pub fn open<E>(&mut self, register: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        if self.file.is_none()
            && let Ok(file) = create(&self.path)
        {
            register()?;
            self.file = Some(file);
        }
        Ok(())
    }

    /// Tries to make the records durable, and returns `false` if the WAL is full or the write fails. The caller must
    /// then write them to the database, which reports any disk error.
    pub fn try_append<'a>(&mut self, records: impl Iterator<Item = &'a Record> + Clone) -> bool {
        let min_len: usize = records.clone().map(|(_, record)| record.len()).sum();
        let frame = (self.offset + min_len < FILE_SIZE).then(|| encode_frame(self.generation, records));
        let Some(frame) = frame.filter(|frame| self.offset + frame.len() <= FILE_SIZE) else { return false };
        let written = self.write(&frame);
        self.offset = if written.is_ok() { self.offset + frame.len() } else { FILE_SIZE };
        written.is_ok()
    }

    fn write(&mut self, frame: &[u8]) -> io::Result<()> {
        let file = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        file.write_all_at(frame, self.offset as u64)?;
        file.sync_data()
    }

    /// Stops accepting records in this generation. Returns the next generation, which the caller must record in the
    /// database.
    pub fn end_generation(&mut self) -> u64 {
        self.offset = FILE_SIZE;
        self.generation + 1
    }

    /// Starts a new generation, after the database has stored all records and the generation's number.
    pub fn start_generation(&mut self, generation: u64) {
        (self.generation, self.offset) = (generation, 0);
    }
}

/// Creates the file with all blocks allocated, so that later fsyncs only have to write one frame.
fn create(path: &Path) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    // Write one block at a time. Otherwise the page cache would use large folios and write each back in full.
    (0..FILE_SIZE / BLOCK_SIZE).try_for_each(|_| file.write_all(&[0; BLOCK_SIZE]))?;
    file.write_all(TRAILER)?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())?;
    Ok(file)
}

fn encode_frame<'a>(generation: u64, records: impl Iterator<Item = &'a Record>) -> Vec<u8> {
    let mut body = Vec::new();
    for (index, record) in records {
        body.extend_from_slice(&index.to_le_bytes());
        body.extend_from_slice(&(record.len() as u32).to_le_bytes());
        body.extend_from_slice(record);
    }
    let rest = [&generation.to_le_bytes()[..], &(body.len() as u32).to_le_bytes(), &body].concat();
    let mut frame = [&crc32fast::hash(&rest).to_le_bytes()[..], &rest].concat();
    frame.resize(frame.len().next_multiple_of(BLOCK_SIZE), 0);
    frame
}

/// Reads the records of the given generation from the WAL file at `path`. If the file `is_registered` in the database,
/// it may hold acknowledged entries, and so must be intact.
pub fn read(path: &Path, generation: u64, is_registered: bool) -> Result<Vec<Record>, Error> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(|source| Error::file("read", path, source))?,
    };
    if is_registered && bytes.get(FILE_SIZE..) != Some(TRAILER) {
        return Err(Error::Record { path: path.into(), record: "the newest entries".into(), flaw: DecryptError::Lost });
    }

    parse_frames(&bytes, generation).map_err(|at| {
        let path = path.to_owned();
        let record = format!("the frame at byte {at}");
        Error::Record { path, record, flaw: DecryptError::Missing }
    })
}

/// Parses all frames of a generation. A torn last frame is dropped, because it was never reported as durable. If an
/// earlier frame is corrupt, returns its offset as the error.
fn parse_frames(bytes: &[u8], generation: u64) -> Result<Vec<Record>, usize> {
    let mut all = Vec::new();
    let mut expected = 0;
    for at in (0..bytes.len()).step_by(BLOCK_SIZE) {
        let Some((length, records)) = parse_frame(&bytes[at..], generation) else { continue };
        if at != expected {
            return Err(expected);
        }
        all.extend(records);
        expected += length;
    }
    Ok(all)
}

/// Parses the frame at the start of `bytes` and returns its length and records. Returns `None` if the frame is corrupt
/// or from another generation.
fn parse_frame(bytes: &[u8], generation: u64) -> Option<(usize, Vec<Record>)> {
    let (sum, rest) = bytes.split_first_chunk()?;
    let (mut body, after) = split_length_prefixed(rest.strip_prefix(&generation.to_le_bytes())?)?;
    if crc32fast::hash(&rest[..rest.len() - after.len()]) != u32::from_le_bytes(*sum) {
        return None;
    }

    let mut records = Vec::new();
    while let Some((index, rest)) = body.split_first_chunk() {
        let (record, rest) = split_length_prefixed(rest)?;
        records.push((u64::from_le_bytes(*index), record.to_vec()));
        body = rest;
    }
    Some(((bytes.len() - after.len()).next_multiple_of(BLOCK_SIZE), records))
}

/// Splits off a field with a four-byte length prefix. Returns the field and the remaining bytes.
fn split_length_prefixed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(indexes: std::ops::Range<u64>, length: usize) -> Vec<Record> {
        indexes.map(|index| (index, vec![index as u8; length])).collect()
    }

    #[test]
    fn reads_golden_frame_format_1() {
        let golden = *b"\x3b\x8a\x82\x25\x07\0\0\0\0\0\0\0\x0e\0\0\0\x09\0\0\0\0\0\0\0\x02\0\0\0\x09\x09";
        assert_eq!(parse_frames(&golden, 7), Ok(batch(9..10, 2)));
        assert!(encode_frame(7, batch(9..10, 2).iter()).starts_with(&golden));
    }

    #[test]
    fn torn_last_frame_is_dropped_and_corrupt_earlier_frame_is_an_error() {
        let [first, second] = [batch(0..3, 2000), batch(3..6, 2000)];
        let bytes = [encode_frame(7, first.iter()), encode_frame(7, second.iter())].concat();
        assert_eq!(parse_frames(&bytes, 7), Ok(batch(0..6, 2000)));
        assert_eq!(parse_frames(&bytes, 8), Ok(Vec::new()));
        let used = 16 + 3 * 2012;
        for at in (0..used).step_by(7) {
            let flipped = |at: usize| [&bytes[..at], &[bytes[at] ^ 1], &bytes[at + 1..]].concat();
            assert_eq!(parse_frames(&flipped(at), 7), Err(0));
            assert_eq!(parse_frames(&flipped(2 * BLOCK_SIZE + at), 7).as_ref(), Ok(&first));
            assert_eq!(parse_frames(&bytes[..2 * BLOCK_SIZE + at], 7).as_ref(), Ok(&first));
        }
    }

    #[test]
    fn wal_fills_up_and_resets_each_generation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("intake");
        let mut wal = Wal::new(path.clone(), 1);
        assert!(!wal.try_append(batch(0..1, FILE_SIZE).iter()));
        assert!(!wal.is_used());
        assert!(!path.exists());

        wal.open(|| Ok::<(), ()>(())).unwrap();
        let taken = (0..).take_while(|&index| wal.try_append(batch(index..index + 1, FILE_SIZE / 8).iter())).count();
        assert_eq!((taken, read(&path, 1, true).unwrap()), (7, batch(0..7, FILE_SIZE / 8)));
        let generation = wal.end_generation();
        assert!(!wal.try_append(batch(7..8, 1).iter()));

        wal.start_generation(generation);
        assert!(wal.try_append(batch(7..8, 1).iter()));
        assert_eq!(read(&path, generation, true).unwrap(), batch(7..8, 1));
    }
}
