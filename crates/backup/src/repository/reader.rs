//! Reads blobs, and checks each against its ID.

use std::collections::{HashSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use super::index::Index;
use super::pack::{Blob, BlobKind, BlobName};
use super::tree::Tree;
use super::{Repository, corrupt, if_intact};
use crate::error::Error;
use crate::id::Id;
use crate::layout::FileKind;

/// A small blob is read together with its neighbours, which are usually needed next.
const WINDOW_BYTES: usize = 256 << 10;
const WINDOWS: usize = 16;

/// A reader for one thread.
pub struct Reader<'a> {
    pub(super) repository: &'a Repository,
    index: &'a Index,
    /// Parts of packs with their offsets, newest first.
    windows: VecDeque<(Id, usize, Bytes)>,
    /// The blobs of which this reader has found no intact copy.
    pub unreadable: HashSet<BlobName>,
}

impl<'a> Reader<'a> {
    pub fn new(repository: &'a Repository, index: &'a Index) -> Self {
        Self { repository, index, windows: VecDeque::new(), unreadable: HashSet::new() }
    }

    /// Returns the first intact copy of a blob.
    pub fn blob(&mut self, name: BlobName) -> Result<Vec<u8>, Error> {
        let index = self.index;
        let mut damaged_pack = None;
        for (pack, blob) in index.copies(name) {
            match self.copy(pack, &blob)? {
                Some(plain) => return Ok(plain),
                None => damaged_pack = Some(pack),
            }
        }

        self.unreadable.insert(name);
        Err(match damaged_pack {
            Some(pack) => corrupt(FileKind::Pack, pack),
            None => {
                Error::damaged(format!("the pack with blob {:.8} is missing from the repository or corrupt", name.1))
            }
        })
    }

    /// Returns one copy of a blob, if it is intact.
    pub fn copy(&mut self, pack: Id, blob: &Blob) -> Result<Option<Vec<u8>>, Error> {
        let sealed = if_intact(self.fetch(pack, blob.range()))?;
        Ok(sealed.and_then(|sealed| blob.open(&self.repository.key, &sealed)))
    }

    pub fn tree(&mut self, id: Id) -> Result<Tree, Error> {
        Tree::new(self.blob((BlobKind::Tree, id))?)
    }

    fn fetch(&mut self, pack: Id, range: Range<usize>) -> Result<Bytes, Error> {
        if let Some(data) = self.cached(pack, &range) {
            return Ok(data);
        }

        let name = FileKind::Pack.name(pack);
        if range.len() >= WINDOW_BYTES {
            return self.repository.files.read(&name, range.start as u64..range.end as u64);
        }

        // A blob that crosses into the next window must not fetch the previous one again.
        let end = range.end.next_multiple_of(WINDOW_BYTES);
        let start = range.start.min(end.saturating_sub(WINDOW_BYTES));
        let data = self.repository.files.read(&name, start as u64..end as u64)?;
        self.windows.push_front((pack, start, data));
        self.windows.truncate(WINDOWS);
        self.cached(pack, &range).ok_or_else(|| corrupt(FileKind::Pack, pack))
    }

    fn cached(&self, pack: Id, range: &Range<usize>) -> Option<Bytes> {
        self.windows.iter().find_map(|(id, start, data)| {
            let is_inside = *id == pack && *start <= range.start && range.end <= start + data.len();
            is_inside.then(|| data.slice(range.start - start..range.end - start))
        })
    }
}
