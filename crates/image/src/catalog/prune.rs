//! Selects unused images for `image prune`.

use model::filter::PruneFilter;
use oci::Digest;
use oci::reference::CLUSTER_DOMAIN;

use super::{Catalog, ImageRecord, ImageUsers, Removal, familiar};

/// The options of `image prune`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PruneOptions {
    /// Whether to also remove tagged images that no container uses.
    pub all: bool,
    /// An image is removed only if it matches all filters.
    pub filters: Vec<PruneFilter>,
}

impl Catalog {
    /// Removes untagged images and, with `all`, tagged images too. Keeps images that a container uses, that the
    /// cluster needs, that have a `registry.orca` tag (other nodes depend on them), that only a kubelet brought, or
    /// that `filter` rejects.
    pub fn prune(&mut self, users: &ImageUsers, all: bool, filter: impl Fn(&Digest) -> bool) -> Vec<Removal> {
        let published = format!("{CLUSTER_DOMAIN}/");
        let is_candidate = |record: &ImageRecord| match all {
            _ if record.origin == super::Origin::Kubelet => false,
            true => !record.tags.iter().any(|tag| tag.starts_with(&published)),
            false => record.tags.is_empty(),
        };
        let needed = self.needed_ids();
        let is_prunable = |id: &Digest, record: &ImageRecord| {
            !users.contains_key(id) && is_candidate(record) && filter(id) && !needed.contains(id)
        };
        let ids: Vec<Digest> =
            self.images.iter().filter(|(id, record)| is_prunable(id, record)).map(|(id, _)| *id).collect();
        self.delete(ids)
    }

    /// Removes the images `ids` with all their names.
    pub(super) fn delete(&mut self, ids: Vec<Digest>) -> Vec<Removal> {
        let mut removals = Vec::new();
        for id in ids {
            let Some(record) = self.images.remove(&id) else { continue };
            let names = record.tags.iter().chain(&record.digests);
            removals.extend(names.map(|name| Removal::Untagged(familiar(name), id)));
            removals.push(Removal::Deleted(id));
        }
        removals
    }
}
