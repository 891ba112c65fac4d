//! Deletes the blobs and snapshots that nothing references.

use std::collections::BTreeSet;

use oci::Digest;

use super::Store;
use super::trash::Trash;
use crate::catalog::ImageRecord;
use crate::error::Result;
use crate::gc::GcRefs;

/// The number of blobs and snapshots that garbage collection removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GcStats {
    pub blobs: usize,
    pub snapshots: usize,
}

/// Counts the events that can leave garbage behind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Epoch {
    catalog_changes: u64,
    released_leases: u64,
}

impl Store {
    /// Deletes the blobs and snapshots that no image references. `in_use` holds the IDs of the snapshots that
    /// containers have mounted.
    ///
    /// # Errors
    /// Returns [`crate::Error::Io`], in which case the remaining garbage is deleted by the next run. If an image's
    /// manifest or config cannot be read, nothing is deleted.
    pub fn collect_garbage(&self, in_use: &BTreeSet<Digest>) -> Result<GcStats> {
        let trash = self.trash();
        let _alone = self.gc_lock.write();
        self.sweep(in_use, &trash)
    }

    /// Like [`Store::collect_garbage`], for callers that already hold the write lock. Garbage is only moved into
    /// `trash`, and is deleted when `trash` is dropped. Release the lock before dropping `trash`, because every
    /// container start waits for that lock.
    pub(super) fn sweep(&self, in_use: &BTreeSet<Digest>, trash: &Trash<'_>) -> Result<GcStats> {
        let stored = GcRefs {
            blobs: self.content.list()?.into_iter().collect(),
            snapshots: self.snapshots.list()?.into_iter().filter(|id| !in_use.contains(id)).collect(),
        };
        self.sweep_among(stored, trash)
    }

    /// Returns what the image `text` references, if that is all the garbage that its removal can leave. A series of
    /// removals then lists the store's directories only once.
    pub(super) fn only_garbage_of(&self, text: &str) -> Option<GcRefs> {
        if *self.swept.lock() != Some(self.epoch()) {
            return None;
        }

        let (id, record) = self.find(text).ok()?;
        let mut all = GcRefs::default();
        self.visit_refs(&id, &record, |refs| all.add(refs)).ok()?;
        Some(all)
    }

    /// Like [`Store::sweep`], for a caller who knows that all garbage is among the `candidates`.
    pub(super) fn sweep_among(&self, candidates: GcRefs, trash: &Trash<'_>) -> Result<GcStats> {
        let epoch = self.epoch();
        let catalog = self.catalog.lock().clone();

        let mut garbage = candidates;
        for (id, record) in catalog.images() {
            self.visit_refs(id, record, |refs| garbage.subtract(refs))?;
        }

        let leased = self.leases.digests();
        garbage.subtract(&GcRefs { blobs: leased.clone(), snapshots: leased });
        garbage.subtract(&self.cache_refs()?);

        // Remove blobs first, because that needs no disk space and frees some.
        for digest in &garbage.blobs {
            self.outlines.forget(digest);
            trash.discard(&self.content.path(digest))?;
        }
        garbage.snapshots.iter().try_for_each(|chain_id| trash.discard(&self.snapshots.path(chain_id)))?;

        *self.swept.lock() = Some(epoch);
        Ok(GcStats { blobs: garbage.blobs.len(), snapshots: garbage.snapshots.len() })
    }

    /// Passes everything that an image references to `visit`.
    fn visit_refs(&self, id: &Digest, record: &ImageRecord, mut visit: impl FnMut(&GcRefs)) -> Result<()> {
        for manifest in record.manifests() {
            visit(&self.outline(id, manifest)?.refs);
        }

        // These include any stored index that a registry has served for the image.
        let mut blobs = BTreeSet::from_iter(record.registry_digests());
        let is_other = |digest: &&Digest| !record.has_manifest(digest);

        for digest in record.pinned.iter().filter(is_other) {
            // A node that pulled one platform has the index, but not the other manifests.
            blobs.extend(self.reachable_digests(digest).unwrap_or_else(|_| [*digest].into()));
        }

        for digest in record.whole.values().filter(is_other) {
            blobs.extend(self.reachable_digests(digest)?);
        }

        visit(&GcRefs { blobs, ..GcRefs::default() });
        Ok(())
    }

    fn epoch(&self) -> Epoch {
        Epoch { catalog_changes: *self.changes.borrow(), released_leases: self.leases.released() }
    }
}
