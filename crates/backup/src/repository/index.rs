//! Finds the copies of a blob.
//!
//! Index files only save reading every pack's header. The header decides where they are missing, corrupt or disagree.
//! So a forged index file cannot hide a pack's blobs, and the packs of an interrupted backup are not uploaded again.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::pack::{Blob, BlobName, Pack};
use super::{Repository, if_intact};
use crate::error::Error;
use crate::id::Id;
use crate::layout::FileKind;
use crate::parallel;

const BLOBS_PER_FILE: usize = 50_000;
const MAX_INDEX_BYTES: u64 = 64 << 20;

#[derive(Serialize, Deserialize)]
struct IndexFile<P> {
    packs: Vec<P>,
}

pub struct Index {
    /// The index files, including the corrupt ones.
    pub files: Vec<Id>,
    /// Whether an index file is corrupt, or contradicts the packs or another index file.
    pub has_faults: bool,
    /// The sizes of all packs, including those whose content is unknown.
    pub sizes: BTreeMap<Id, u64>,
    /// The packs that are marked as damaged.
    pub marked: BTreeSet<Id>,
    /// The packs that no index file describes.
    pub unindexed: BTreeSet<Id>,
    /// The marked packs come last.
    pub packs: Vec<Pack>,
    /// All blobs, sorted by their prefix, their name and their position.
    by_name: Vec<Place>,
}

/// The position of a blob in [`Index::packs`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The start of the blob's ID. It decides most comparisons, without a cache miss for the blob itself.
    prefix: u32,
    pack: u32,
    blob: u32,
}

impl Place {
    fn compare(self, packs: &[Pack], name: impl FnOnce() -> BlobName, prefix: u32) -> Ordering {
        self.prefix.cmp(&prefix).then_with(|| self.blob_in(packs).name().cmp(&name()))
    }

    fn blob_in(self, packs: &[Pack]) -> &Blob {
        &packs[self.pack as usize].blobs[self.blob as usize]
    }
}

fn prefix(Id([a, b, c, d, ..]): Id) -> u32 {
    u32::from_be_bytes([a, b, c, d])
}

impl Index {
    pub fn load(repository: &Repository) -> Result<Self, Error> {
        let files = repository.files.list(FileKind::Index)?;
        let sizes = repository.files.list(FileKind::Pack)?;
        let marked: BTreeSet<Id> = repository.files.list(FileKind::Mark)?.into_keys().collect();

        let Claims { claims, has_faults } = read_claims(repository, &files, &sizes)?;
        let unindexed = sizes.keys().filter(|id| !claims.contains_key(*id)).copied().collect();
        let unknown = sizes.iter().filter(|(id, _)| claims.get(*id).is_none_or(Option::is_none));
        let headers = parallel::try_map(unknown, |(id, size)| if_intact(Pack::load(repository, *id, *size)))?;

        let mut packs: Vec<Pack> = claims.into_values().chain(headers).flatten().collect();
        packs.sort_by_key(|pack| marked.contains(&pack.id));

        let mut by_name = Vec::new();
        for (pack, content) in (0..).zip(&packs) {
            by_name.extend((0..).zip(&content.blobs).map(|(blob, it)| Place { prefix: prefix(it.id), pack, blob }));
        }
        by_name.sort_unstable_by(|one, other| {
            one.compare(&packs, || other.blob_in(&packs).name(), other.prefix).then(one.cmp(other))
        });

        Ok(Self { files: files.into_keys().collect(), has_faults, sizes, marked, unindexed, packs, by_name })
    }

    /// Returns every pack that claims to have the blob. Only reading a copy shows whether that is true.
    pub fn copies(&self, name: BlobName) -> impl Iterator<Item = (Id, Blob)> {
        let prefix = prefix(name.1);
        let compare = move |place: &Place| place.compare(&self.packs, || name, prefix);
        let first = self.by_name.partition_point(|place| compare(place).is_lt());
        let places = self.by_name[first..].iter().take_while(move |place| compare(place).is_eq());
        places.map(|place| (self.packs[place.pack as usize].id, *place.blob_in(&self.packs)))
    }

    /// Returns whether the blob is in a pack that is not known to be damaged.
    pub fn has(&self, name: BlobName) -> bool {
        self.copies(name).any(|(pack, _)| !self.marked.contains(&pack))
    }
}

struct Claims {
    /// What the index files say about each existing pack, or `None` where they disagree.
    claims: BTreeMap<Id, Option<Pack>>,
    has_faults: bool,
}

fn read_claims(repository: &Repository, files: &BTreeMap<Id, u64>, sizes: &BTreeMap<Id, u64>) -> Result<Claims, Error> {
    let load = |id: Id| if_intact(repository.load::<IndexFile<Pack>>(FileKind::Index, id, MAX_INDEX_BYTES));
    parallel::map(files.keys().copied(), load, |loaded| {
        let mut claims: BTreeMap<Id, Option<Pack>> = BTreeMap::new();
        let mut has_faults = false;
        for file in loaded {
            let file = file?;
            has_faults |= file.is_none();
            for mut pack in file.map(|file| file.packs).unwrap_or_default() {
                pack.blobs.sort_by_key(|blob| blob.offset);
                if sizes.get(&pack.id).is_some_and(|size| pack.fits(*size)) {
                    claims.entry(pack.id).or_insert_with(|| Some(pack.clone())).take_if(|earlier| *earlier != pack);
                } else {
                    has_faults = true;
                }
            }
        }

        has_faults |= claims.values().any(Option::is_none);
        Ok(Claims { claims, has_faults })
    })
}

/// Writes index files that describe `packs`.
pub fn save<'a>(repository: &Repository, packs: impl IntoIterator<Item = &'a Pack>) -> Result<(), Error> {
    let mut packs = packs.into_iter().peekable();
    while packs.peek().is_some() {
        let mut file = IndexFile { packs: Vec::new() };
        let mut blobs = 0;
        while let Some(pack) = packs.next_if(|_| blobs < BLOBS_PER_FILE) {
            blobs += pack.blobs.len();
            file.packs.push(pack);
        }
        repository.save(FileKind::Index, &file)?;
    }
    Ok(())
}
