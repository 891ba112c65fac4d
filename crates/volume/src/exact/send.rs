//! The sending side of a pass.

use std::io::{Read, Write};
use std::path::Path;

use image_io::Result;
use image_io::archive::Kind;
use image_io::tree::cursor::Cursor;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN, digest};
use rustix::fs::{FileType, OFlags, Stat};
use rustix::time::{ClockId, clock_gettime};

use super::chunks::{BLOCK, CHUNK, Content};
use super::inode::open_root;
use super::ranges::Ranges;
use super::walk::{MIN_AGE, TRACKS_MAPPED_WRITES, Walk, Writers, walk};
use super::wire::{BATCH, Connection, Stamp};

/// Sends one pass over the tree at `root` to a [`Receiver`](super::Receiver). `is_included` selects the root's children
/// by name.
///
/// # Errors
/// Fails if the tree cannot be read or the connection is lost. The caller should then [send the
/// error](Connection::send_error).
pub fn send(
    connection: &mut Connection<impl Read + Write>,
    root: &Path,
    is_included: fn(&[u8]) -> bool,
    writers: Writers,
) -> Result<()> {
    let started_at = clock_gettime(ClockId::RealtimeCoarse).tv_sec;
    let top = open_root(root)?;
    let disk = Content::open(&top, b".", OFlags::RDONLY)?;
    let has_stamps = rustix::fs::fstatfs(&disk.file).is_ok_and(|it| TRACKS_MAPPED_WRITES.contains(&(it.f_type as u32)));
    let unsynced = (has_stamps && writers == Writers::Running).then_some(disk);
    let mut batch = Batch { connection, files: Vec::new(), buffer: vec![0; CHUNK], unsynced };
    batch.connection.put_item(&[])?;

    let omissions = walk(root, is_included, |entry, node| {
        let Kind::File(size) = entry.kind else { return batch.connection.put_entry(&entry, None) };
        if batch.files.len() == BATCH {
            batch.finish()?;
            batch.connection.put_item(&[])?;
        }
        batch.files.push((Content::open(node, &entry.path, OFlags::RDONLY)?, size));
        let is_settled =
            has_stamps && node.stat.st_dev == top.stat.st_dev && node.stat.st_ctime <= started_at - MIN_AGE;
        batch.connection.put_entry(&entry, stamp(&entry.path, &node.stat).filter(|_| is_settled))
    })?;

    batch.finish()?;
    connection.put_end()?;
    connection.put_omissions(&omissions)?;
    connection.flush()
}

/// Identifies one version of a whole tree.
pub type Fingerprint = [u8; SHA256_OUTPUT_LEN];

/// Computes the fingerprint of a tree that no process has mapped for writing, without reading its files. Returns `None`
/// if a file has changed so recently that another change could go unnoticed.
///
/// # Errors
/// Fails if the tree cannot be read.
pub fn fingerprint(root: &Path) -> Result<Option<Fingerprint>> {
    fingerprint_until(root, clock_gettime(ClockId::RealtimeCoarse).tv_sec - MIN_AGE)
}

/// Computes the fingerprint of a received tree, however recent. Its files have the sender's mtimes, which a write
/// replaces. Returns `None` if the tree cannot be read.
pub fn fingerprint_of_copy(root: &Path) -> Option<Fingerprint> {
    fingerprint_until(root, i64::MAX).ok().flatten()
}

/// Hashes the paths, modes, owners, sizes and mtimes below `root`, without reading any file. Returns `None` if the tree
/// cannot be read.
///
/// Unlike a [`fingerprint`], it ignores inode numbers and ctimes, so it stays the same if the tree gets new security
/// labels or is copied to another disk.
pub fn listing_digest(root: &Path) -> Option<Fingerprint> {
    let mut hash = Context::new(&SHA256);
    let mut cursor = Cursor::default();
    cursor.enter(open_root(root).ok()?);

    while let Some((name, node)) = cursor.next_file().ok()? {
        hash.update(cursor.path());
        hash.update(b"/");
        hash.update(name.as_bytes_with_nul());
        for number in [node.stat.st_mode, node.stat.st_uid, node.stat.st_gid] {
            hash.update(&number.to_be_bytes());
        }

        if node.kind() == FileType::Directory {
            cursor.enter(node);
        } else {
            for number in [node.stat.st_size, node.stat.st_mtime, node.stat.st_mtime_nsec as i64] {
                hash.update(&number.to_be_bytes());
            }
        }
    }
    hash.finish().as_ref().first_chunk().copied()
}

fn fingerprint_until(root: &Path, latest_ctime: i64) -> Result<Option<Fingerprint>> {
    let mut hash = Context::new(&SHA256);
    for found in Walk::new(root)? {
        let (entry, inode) = found?;
        let is_settled = inode.stat().st_ctime <= latest_ctime;
        let Some(stamp) = stamp(&entry.path, inode.stat()).filter(|_| is_settled) else { return Ok(None) };
        hash.update(&stamp);
    }
    Ok(hash.finish().as_ref().first_chunk().copied())
}

/// Identifies one version of the file that `key` stands for.
pub(super) fn stamp(key: &[u8], stat: &Stat) -> Option<Stamp> {
    let mut hash = Context::new(&SHA256);
    for number in [
        stat.st_ino.cast_signed(),
        stat.st_size,
        stat.st_ctime,
        stat.st_ctime_nsec as i64,
        stat.st_mtime,
        stat.st_mtime_nsec as i64,
    ] {
        hash.update(&number.to_be_bytes());
    }
    hash.update(key);
    hash.finish().as_ref().first_chunk().copied()
}

struct Batch<'a, S> {
    connection: &'a mut Connection<S>,
    /// The regular files, each with the size in its entry.
    files: Vec<(Content, u64)>,
    buffer: Vec<u8>,
    /// The filesystem, until it has been flushed in this pass.
    unsynced: Option<Content>,
}

impl<S: Read + Write> Batch<'_, S> {
    fn finish(&mut self) -> Result<()> {
        let Self { connection, files, buffer, unsynced } = self;
        connection.put_end()?;
        let mut compared = Vec::new();
        for (file, size) in files.iter() {
            if connection.below(2)? == 1 {
                compared.push((file, *size));
            }
        }

        for (file, size) in &compared {
            // Flushing makes all mapped pages clean, so that any write after the digest changes the stamp.
            if let Some(disk) = unsynced.take() {
                rustix::fs::syncfs(&disk.file).map_err(|error| disk.error("flush", error))?;
            }
            file.for_each_chunk(0..*size, buffer, |offset, chunk| {
                connection.put_item(&[offset, chunk.len() as u64])?;
                connection.put_raw(digest(&SHA256, chunk).as_ref())?;
                // Let the receiver hash its chunk meanwhile.
                if chunk.len() == CHUNK { connection.flush() } else { Ok(()) }
            })?;
            connection.put_end()?;
        }

        answer(connection, &compared, buffer, |connection, chunk| {
            chunk.chunks(BLOCK).try_for_each(|block| connection.put_raw(digest(&SHA256, block).as_ref()))
        })?;

        let all = Vec::from_iter(files.iter().map(|(file, size)| (file, *size)));
        answer(connection, &all, buffer, Connection::put_raw)?;
        files.clear();
        Ok(())
    }
}

/// Reads the ranges that the receiver requests of `files`, and sends what `put` makes of each chunk in them.
fn answer<S: Read + Write>(
    connection: &mut Connection<S>,
    files: &[(&Content, u64)],
    buffer: &mut [u8],
    put: impl Fn(&mut Connection<S>, &[u8]) -> Result<()>,
) -> Result<()> {
    let requests = Ranges::receive(connection, files.len())?;
    for ((file, size), ranges) in files.iter().zip(requests) {
        for range in ranges.0 {
            file.for_each_chunk(range.start..range.end.min(*size), buffer, |offset, chunk| {
                connection.put_item(&[offset, chunk.len() as u64])?;
                put(connection, chunk)
            })?;
        }
        connection.put_end()?;
    }
    Ok(())
}
