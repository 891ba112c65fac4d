//! Packs: encrypted blobs, followed by an encrypted header that lists them, and the header's length.

use std::cell::RefCell;
use std::num::NonZeroU32;
use std::ops::Range;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::keys::{Key, OVERHEAD};
use super::{COMPRESSION_LEVEL, Repository, corrupt};
use crate::error::Error;
use crate::id::Id;
use crate::layout::FileKind;
use crate::store::MAX_FILE_BYTES;

/// The size at which a pack is complete.
const PACK_BYTES: usize = 8 << 20;
/// restic's limit.
const MAX_HEADER_BYTES: u64 = 16 << 20;
const LENGTH_BYTES: u64 = 4;

/// Bits of the first byte of a header entry.
const IS_TREE: u8 = 1;
const IS_COMPRESSED: u8 = 2;

thread_local! {
    /// Creating one takes longer than decompressing a small file.
    static DECOMPRESSOR: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BlobKind {
    Data,
    Tree,
}

impl BlobKind {
    /// Returns the largest supported plaintext.
    pub fn max_bytes(self) -> usize {
        match self {
            Self::Data => 8 << 20,
            Self::Tree => 512 << 20,
        }
    }
}

/// Identifies a blob. The ID alone does not, because a file may have the same content as a tree.
pub type BlobName = (BlobKind, Id);

/// A blob's place in a pack, as the index stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    pub id: Id,
    #[serde(rename = "type")]
    pub kind: BlobKind,
    pub offset: u32,
    pub length: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncompressed_length: Option<NonZeroU32>,
}

impl Blob {
    pub fn name(&self) -> BlobName {
        (self.kind, self.id)
    }

    pub fn range(&self) -> Range<usize> {
        self.offset as usize..self.offset as usize + self.length as usize
    }

    pub fn plain_bytes(&self) -> usize {
        self.uncompressed_length.map_or(self.length.saturating_sub(OVERHEAD as u32), NonZeroU32::get) as usize
    }

    /// Returns the size of the blob and its header entry.
    pub fn stored_bytes(&self) -> u64 {
        u64::from(self.length) + if self.uncompressed_length.is_some() { 41 } else { 37 }
    }

    /// Returns the plaintext, if it matches the ID.
    pub fn open(&self, key: &Key, sealed: &[u8]) -> Option<Vec<u8>> {
        let mut plain = key.open(sealed)?;
        if self.uncompressed_length.is_some() {
            plain = DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress(&plain, self.plain_bytes())).ok()?;
        }
        (plain.len() == self.plain_bytes() && Id::of(&plain) == self.id).then_some(plain)
    }

    fn write_entry(&self, header: &mut Vec<u8>) {
        let tree = if self.kind == BlobKind::Tree { IS_TREE } else { 0 };
        header.push(tree | self.uncompressed_length.map_or(0, |_| IS_COMPRESSED));
        header.extend(self.length.to_le_bytes());
        header.extend(self.uncompressed_length.iter().flat_map(|length| length.get().to_le_bytes()));
        header.extend(self.id.0);
    }
}

/// The content of a pack, as the index stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pack {
    pub id: Id,
    pub blobs: Vec<Blob>,
}

impl Pack {
    pub fn size(&self) -> u64 {
        self.blobs.iter().map(Blob::stored_bytes).sum::<u64>() + OVERHEAD as u64 + LENGTH_BYTES
    }

    /// Returns whether the blobs are within the limits, and exactly fill a file of this size.
    pub fn fits(&self, size: u64) -> bool {
        let end = self.blobs.iter().try_fold(0, |end, blob| {
            let is_valid = blob.length as usize >= OVERHEAD && blob.plain_bytes() <= blob.kind.max_bytes();
            (is_valid && blob.range().start == end).then_some(blob.range().end)
        });
        end.is_some_and(|end| size.saturating_sub(end as u64) <= MAX_HEADER_BYTES)
            && size <= MAX_FILE_BYTES
            && self.size() == size
    }

    /// Reads a pack's own header.
    pub fn load(repository: &Repository, id: Id, size: u64) -> Result<Self, Error> {
        let name = FileKind::Pack.name(id);
        let corrupt = || corrupt(FileKind::Pack, id);
        let end = size.checked_sub(LENGTH_BYTES).ok_or_else(corrupt)?;
        let length = repository.files.read(&name, end..size)?;
        let length = u64::from(u32::from_le_bytes(*length.first_chunk::<4>().ok_or_else(corrupt)?));

        let start = end.checked_sub(length).filter(|_| length <= MAX_HEADER_BYTES).ok_or_else(corrupt)?;
        let header = repository.key.open(&repository.files.read(&name, start..end)?).ok_or_else(corrupt)?;
        parse_header(&header).map(|blobs| Self { id, blobs }).filter(|pack| pack.fits(size)).ok_or_else(corrupt)
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk::<N>()?;
    *bytes = rest;
    Some(*first)
}

fn parse_header(mut header: &[u8]) -> Option<Vec<Blob>> {
    let mut blobs = Vec::new();
    let mut offset = 0u32;
    while let Some([flags]) = take::<1>(&mut header) {
        let kind = if flags & IS_TREE == 0 { BlobKind::Data } else { BlobKind::Tree };
        let length = u32::from_le_bytes(take(&mut header)?);
        let plain = if flags & IS_COMPRESSED == 0 { 0 } else { u32::from_le_bytes(take(&mut header)?) };
        let id = Id(take(&mut header)?);

        blobs.push(Blob { id, kind, offset, length, uncompressed_length: NonZeroU32::new(plain) });
        offset = offset.checked_add(length)?;
    }
    Some(blobs)
}

/// A blob and its ciphertext. Its offset is not yet known.
pub type Sealed = (Blob, Vec<u8>);

/// Encrypts blobs, and first compresses those that become smaller.
pub fn seal(key: &Key, blobs: Vec<(BlobName, Vec<u8>)>) -> Result<Vec<Sealed>, Error> {
    let mut compressor = zstd::bulk::Compressor::new(COMPRESSION_LEVEL).map_err(Error::failed)?;
    let mut sealed = Vec::new();
    for ((kind, id), plain) in blobs {
        let compressed = compressor.compress(&plain).map_err(Error::failed)?;
        let uncompressed_length = NonZeroU32::new(plain.len() as u32).filter(|_| compressed.len() < plain.len());
        let data = key.seal(if uncompressed_length.is_some() { &compressed } else { &plain })?;
        sealed.push((Blob { id, kind, offset: 0, length: data.len() as u32, uncompressed_length }, data));
    }
    Ok(sealed)
}

#[derive(Default)]
struct OpenPack {
    blobs: Vec<Sealed>,
    bytes: usize,
}

/// Collects the blobs of several threads into packs, and uploads them.
pub struct Packer<'a> {
    repository: &'a Repository,
    /// One pack for each [`BlobKind`].
    open: Mutex<[OpenPack; 2]>,
    written: Mutex<Vec<Pack>>,
}

impl<'a> Packer<'a> {
    pub fn new(repository: &'a Repository) -> Self {
        Self { repository, open: Mutex::default(), written: Mutex::default() }
    }

    /// Adds blobs next to each other, and uploads the packs that they complete.
    pub fn add(&self, blobs: Vec<Sealed>) -> Result<(), Error> {
        let mut complete = Vec::new();
        let mut open = self.open.lock();
        for (blob, data) in blobs {
            let pack = &mut open[blob.kind as usize];
            pack.bytes += blob.stored_bytes() as usize;
            pack.blobs.push((blob, data));
            if pack.bytes >= PACK_BYTES {
                complete.push(std::mem::take(pack));
            }
        }
        drop(open);

        complete.into_iter().try_for_each(|pack| self.upload(pack))
    }

    /// Uploads the incomplete packs.
    pub fn flush(&self) -> Result<(), Error> {
        let open = std::mem::take(&mut *self.open.lock());
        open.into_iter().filter(|pack| pack.bytes > 0).try_for_each(|pack| self.upload(pack))
    }

    pub fn into_written(self) -> Vec<Pack> {
        self.written.into_inner()
    }

    fn upload(&self, pack: OpenPack) -> Result<(), Error> {
        let mut file = Vec::with_capacity(pack.bytes + OVERHEAD + LENGTH_BYTES as usize);
        let mut header = Vec::new();
        let mut blobs = Vec::with_capacity(pack.blobs.len());
        for (blob, data) in pack.blobs {
            blob.write_entry(&mut header);
            blobs.push(Blob { offset: file.len() as u32, ..blob });
            file.extend_from_slice(&data);
        }

        let header = self.repository.key.seal(&header)?;
        file.extend_from_slice(&header);
        file.extend_from_slice(&(header.len() as u32).to_le_bytes());

        let id = self.repository.files.save(FileKind::Pack, file)?;
        self.written.lock().push(Pack { id, blobs });
        Ok(())
    }
}
