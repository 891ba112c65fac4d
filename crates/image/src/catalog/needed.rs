//! Finds the local images that the cluster's services need, with or without containers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oci::Digest;

use super::{Catalog, ImageRecord};

/// Maps each image reference that the cluster needs to the name of one service that needs it.
pub type NeededImages = Arc<BTreeMap<String, String>>;

impl Catalog {
    /// Replaces the needed images, and records their digests so that they still resolve after a tag has moved.
    pub fn set_needed(&mut self, needed: NeededImages) {
        let digests: BTreeSet<Digest> = needed.keys().filter_map(|reference| pinned_digest(reference)).collect();
        for record in self.images.values_mut() {
            let known = record.registry_digests().chain(record.whole.values().chain(&record.pinned).copied());
            let pinned = known.filter(|digest| digests.contains(digest)).collect();
            if record.pinned != pinned {
                record.pinned = pinned;
            }
        }

        self.needed = needed;
        self.mark_needed();
    }

    /// Remembers which images are needed, so that they count as released once they no longer are.
    pub(crate) fn mark_needed(&mut self) {
        for id in self.needed_ids() {
            if let Some(record) = self.images.get_mut(&id).filter(|record| !record.was_needed) {
                record.was_needed = true;
            }
        }
    }

    /// Forgets which images were needed, because that was in another cluster.
    pub(crate) fn forget_needs(&mut self) {
        for record in self.images.values_mut() {
            record.was_needed = false;
        }
    }

    /// Returns the IDs of all needed images.
    pub(super) fn needed_ids(&self) -> BTreeSet<Digest> {
        let digests: BTreeSet<Digest> = self.needed.keys().filter_map(|reference| pinned_digest(reference)).collect();
        let is_pinned = |(id, record): &(&Digest, &ImageRecord)| {
            digests.contains(*id) || record.all_digests().any(|digest| digests.contains(&digest))
        };
        let by_digest = self.images().filter(is_pinned).map(|(id, _)| *id);

        let names = self.needed.keys().filter(|reference| pinned_digest(reference).is_none());
        by_digest.chain(names.filter_map(|name| self.resolve(name).ok())).collect()
    }

    /// Returns the needed references that lead to the image `id`, each with its service.
    pub(super) fn needs_of(&self, id: &Digest) -> impl Iterator<Item = (&String, &String)> {
        self.needed.iter().filter(move |(reference, _)| self.leads_to(reference, id))
    }

    pub(super) fn is_needed(&self, id: &Digest) -> bool {
        self.needs_of(id).next().is_some()
    }

    /// Returns whether a task with the image `reference` can run the image `id`.
    pub(super) fn leads_to(&self, reference: &str, id: &Digest) -> bool {
        match pinned_digest(reference) {
            Some(digest) => self.get(id).is_some_and(|record| digest == *id || record.has_digest(&digest)),
            None => self.resolve(reference).is_ok_and(|found| found == *id),
        }
    }
}

fn pinned_digest(reference: &str) -> Option<Digest> {
    reference.split_once('@')?.1.parse().ok()
}
