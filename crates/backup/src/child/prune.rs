//! Deletes snapshots, and the data that only they need.
//!
//! A copy of a used blob is deleted only after another copy has been checked against its ID. The order of the steps
//! keeps the repository valid throughout: snapshots, new packs, new index, old index, old packs.

use std::collections::{BTreeSet, HashSet};

use super::verify::{Survey, survey};
use crate::error::{Error, ErrorKind};
use crate::id::Id;
use crate::job::{Prune, Pruned};
use crate::layout::FileKind;
use crate::parallel;
use crate::repository::index::{self, Index};
use crate::repository::pack::{Blob, BlobName, Pack, Packer, Sealed};
use crate::repository::reader::Reader;
use crate::repository::{Files, Repository, if_intact};

/// A pack is rewritten if less than this share of it is used.
const MIN_USED_PERCENT: u64 = 70;

/// Every backup adds small packs. They are merged when there are many.
const SMALL_PACK_BYTES: u64 = 1 << 20;
const MAX_SMALL_PACKS: usize = 32;

pub fn prune(files: &Files, job: &Prune) -> Result<Pruned, Error> {
    let repository = Repository::open(files, &job.password)?;
    let snapshots = files.list(FileKind::Snapshot)?;
    let index = Index::load(&repository)?;

    let Survey { used, damaged } = survey(&repository, &index, &job.keep)?;
    if let Some(first) = damaged.first().filter(|_| damaged.len() == job.keep.len()) {
        return Err(Error::damaged(format!(
            "nothing was deleted, because no backup to keep is intact: {}",
            first.reason
        )));
    }

    let keep: BTreeSet<Id> = job.keep.iter().map(String::as_str).filter_map(Id::parse).collect();
    files.delete(FileKind::Snapshot, snapshots.into_keys().filter(|id| !keep.contains(id)))?;

    let needed = choose_copies(&repository, &index, &used)?;
    let mut obsolete: BTreeSet<Id> = if damaged.is_empty() {
        index.sizes.keys().copied().collect()
    } else {
        // A pack with an unreadable header may hold what is missing, and a person may be able to recover it.
        index.packs.iter().map(|pack| pack.id).collect()
    };
    for usage in &needed {
        obsolete.remove(&usage.pack.id);
    }

    let new_packs = compact(&repository, &needed, &mut obsolete)?;
    replace_index(&repository, &index, &new_packs, &obsolete)?;
    files.delete(FileKind::Pack, obsolete.iter().copied())?;
    if damaged.is_empty() {
        files.delete_lost()?;
    }

    let remains = |id: &Id| index.sizes.contains_key(id) && !obsolete.contains(id);
    files.delete(FileKind::Mark, index.marked.iter().copied().filter(|id| !remains(id)))?;

    let kept = index.sizes.iter().filter(|(id, _)| remains(id)).map(|(_, size)| *size);
    let stored_bytes = kept.chain(new_packs.iter().map(Pack::size)).fold(0, u64::saturating_add);
    let before = index.sizes.values().copied().fold(0, u64::saturating_add);
    Ok(Pruned { freed_bytes: before.saturating_sub(stored_bytes), stored_bytes, damaged })
}

/// What is needed of a pack.
struct Usage<'a> {
    pack: &'a Pack,
    chosen: Vec<&'a Blob>,
    /// The pack is damaged or has a spare copy of a used blob. restic would not try another copy if that one is bad.
    is_suspect: bool,
    /// The pack has a used blob of which no copy is intact. It stays as it is, in case the fault is temporary.
    is_pinned: bool,
}

impl Usage<'_> {
    fn is_small(&self) -> bool {
        self.pack.size() < SMALL_PACK_BYTES
    }

    fn is_wasteful(&self) -> bool {
        let chosen_bytes: u64 = self.chosen.iter().map(|blob| blob.stored_bytes()).sum();
        self.chosen.len() < self.pack.blobs.len() && chosen_bytes * 100 < self.pack.size() * MIN_USED_PERCENT
    }
}

/// Chooses one copy of each used blob, and returns the packs that are needed.
fn choose_copies<'a>(
    repository: &Repository,
    index: &'a Index,
    used: &HashSet<BlobName>,
) -> Result<Vec<Usage<'a>>, Error> {
    let mut reader = Reader::new(repository, index);
    let mut wanted = used.clone();
    let mut usages = Vec::new();

    for pack in &index.packs {
        let is_marked = index.marked.contains(&pack.id);
        let mut usage = Usage { pack, chosen: Vec::new(), is_suspect: is_marked, is_pinned: false };
        for blob in pack.blobs.iter().filter(|blob| used.contains(&blob.name())) {
            let needs_proof = is_marked || index.copies(blob.name()).nth(1).is_some();
            if wanted.contains(&blob.name()) && (!needs_proof || reader.copy(pack.id, blob)?.is_some()) {
                wanted.remove(&blob.name());
                usage.chosen.push(blob);
            } else {
                usage.is_suspect = true;
            }
        }
        usages.push(usage);
    }

    for usage in &mut usages {
        usage.is_pinned = usage.pack.blobs.iter().any(|blob| wanted.contains(&blob.name()));
    }
    usages.retain(|usage| usage.is_pinned || !usage.chosen.is_empty());
    Ok(usages)
}

/// Copies the chosen blobs of some packs into new packs, which it returns, and adds the old ones to `obsolete`.
fn compact(repository: &Repository, needed: &[Usage<'_>], obsolete: &mut BTreeSet<Id>) -> Result<Vec<Pack>, Error> {
    let merges_small = needed.iter().filter(|usage| usage.is_small()).count() > MAX_SMALL_PACKS;
    let movable = needed.iter().filter(|usage| !usage.is_pinned);
    let selected =
        movable.filter(|usage| usage.is_suspect || usage.is_wasteful() || (merges_small && usage.is_small()));

    let packer = Packer::new(repository);
    let copied = parallel::try_map(selected, |usage| copy_chosen(repository, usage, &packer));
    let copied = copied.and_then(|copied| packer.flush().map(|()| copied));
    let written = packer.into_written();

    match copied {
        Ok(copied) => {
            obsolete.extend(copied.into_iter().flatten());
            Ok(written)
        }
        // Deleting the unused packs still makes room.
        Err(error) if error.kind == ErrorKind::Full => {
            obsolete.extend(written.iter().map(|pack| pack.id));
            Ok(Vec::new())
        }
        Err(error) => Err(error),
    }
}

/// Returns the pack's ID, unless it turns out to be damaged.
fn copy_chosen(repository: &Repository, usage: &Usage<'_>, packer: &Packer<'_>) -> Result<Option<Id>, Error> {
    let id = usage.pack.id;
    let data = if_intact(repository.files.read(&FileKind::Pack.name(id), 0..usage.pack.size()))?.unwrap_or_default();
    let checked = usage.chosen.iter().map(|blob| {
        let sealed = data.get(blob.range())?;
        blob.open(&repository.key, sealed).map(|_| (**blob, sealed.to_vec()))
    });

    let blobs: Option<Vec<Sealed>> = checked.collect();
    drop(data);
    match blobs {
        Some(blobs) => packer.add(blobs).map(|()| Some(id)),
        None => repository.files.mark_damaged(id).map(|()| None),
    }
}

fn replace_index(
    repository: &Repository,
    old: &Index,
    new_packs: &[Pack],
    obsolete: &BTreeSet<Id>,
) -> Result<(), Error> {
    let save =
        || index::save(repository, old.packs.iter().filter(|pack| !obsolete.contains(&pack.id)).chain(new_packs));
    match save() {
        // Orca tolerates an index that lists missing packs. restic needs the rest of this prune, or the next one.
        Err(error) if error.kind == ErrorKind::Full => {
            repository.files.delete(FileKind::Pack, obsolete.iter().copied())?;
            save()?;
        }
        saved => saved?,
    }
    repository.files.delete(FileKind::Index, old.files.iter().copied())
}
