//! Finds the local images that the cluster's services need, with or without containers (ADR 84).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oci::Digest;

use super::Catalog;

/// Maps each image reference that the cluster needs to the name of one service that needs it.
pub type NeededImages = Arc<BTreeMap<String, String>>;

impl Catalog {
    /// Replaces the needed images, and records their digests so that they still resolve after a tag has moved.
    pub fn set_needed(&mut self, needed: NeededImages) {
        let digests: BTreeSet<Digest> = needed.keys().filter_map(|reference| pinned_digest(reference)).collect();
        for record in self.images.values_mut() {
            let known = record.registry_digests().chain(record.whole.values().chain(&record.pinned).copied());
            record.pinned = known.filter(|digest| digests.contains(digest)).collect();
        }
        self.needed = needed;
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
