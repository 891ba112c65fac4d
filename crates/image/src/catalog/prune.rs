//! Selects unused images for `image prune`, and for eviction under disk pressure.

use model::filter::PruneFilter;
use oci::Digest;
use oci::reference::{CLUSTER_DOMAIN, Reference};

use super::{Catalog, ImageRecord, ImageUsers, Removal, familiar};

/// The options of `image prune`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PruneOptions {
    /// Whether to also remove tagged images that no container uses.
    pub all: bool,
    /// An image is removed only if it matches all filters.
    pub filters: Vec<PruneFilter>,
}

/// An unused image that may be deleted once registries confirm that they serve it under all its names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionCandidate {
    pub id: Digest,
    /// The digest of the manifest that each name must resolve to.
    pub manifest: Digest,
    /// The image's tags, followed by its repository digests. Never empty.
    pub names: Vec<Reference>,
    /// When the image was last pulled or tagged, in seconds since the Unix epoch.
    pub tagged_at: i64,
}

impl Catalog {
    /// Returns the image `id` as a candidate for eviction, or `None` if it is in use or may exist only in the cluster.
    pub fn eviction_candidate(&self, id: &Digest, users: &ImageUsers) -> Option<EvictionCandidate> {
        let record = self.images.get(id).filter(|_| !users.contains_key(id) && !self.is_needed(id))?;
        let names = record.tags.iter().chain(&record.digests).map(|name| name.parse().ok());
        let names: Vec<Reference> = names.collect::<Option<_>>()?;
        let is_remote = |name: &Reference| name.domain() != CLUSTER_DOMAIN && record.pulled_digest(name).is_some();

        // A pull restores neither other platforms nor earlier manifests, which services may refer to.
        let is_plain = record.whole.is_empty() && record.previous_manifests.is_empty();
        let manifest = record.manifest.digest;
        let tagged_at = record.tagged;
        (is_plain && !names.is_empty() && names.iter().all(is_remote)).then_some(EvictionCandidate {
            id: *id,
            manifest,
            names,
            tagged_at,
        })
    }

    /// Removes untagged images and, with `all`, tagged images too. Keeps images that a container uses, that the
    /// cluster needs, that have a `registry.orca` tag (other nodes depend on them), or that `filter` rejects.
    pub fn prune(&mut self, users: &ImageUsers, all: bool, filter: impl Fn(&Digest) -> bool) -> Vec<Removal> {
        let published = format!("{CLUSTER_DOMAIN}/");
        let is_candidate = |record: &ImageRecord| match all {
            true => !record.tags.iter().any(|tag| tag.starts_with(&published)),
            false => record.tags.is_empty(),
        };
        let is_prunable = |id: &Digest, record: &ImageRecord| {
            !users.contains_key(id) && is_candidate(record) && filter(id) && !self.is_needed(id)
        };
        let ids: Vec<Digest> =
            self.images.iter().filter(|(id, record)| is_prunable(id, record)).map(|(id, _)| *id).collect();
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
