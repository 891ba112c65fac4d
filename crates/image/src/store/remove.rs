//! `rmi` and `image prune`. Both query which images are in use while holding the garbage collection lock exclusively,
//! so that the store cannot change between the check and the removal.

use std::collections::{BTreeMap, BTreeSet};

use model::rfc3339;
use oci::{Digest, chain_ids};

use super::Store;
use crate::catalog::{EvictionCandidate, ImageRecord, ImageUsers, PruneOptions, Removal, Writer};
use crate::error::Result;

/// The result of `image prune`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PruneReport {
    pub removals: Vec<Removal>,
    /// Total uncompressed size in bytes of the removed layers that no other image uses.
    pub reclaimed: u64,
}

/// The properties of an image that pruning needs.
struct PruneInfo {
    created: i64,
    labels: BTreeMap<String, String>,
    /// Uncompressed layer sizes in bytes, by chain ID.
    layers: BTreeMap<Digest, u64>,
}

impl Store {
    /// Removes a tag or an image according to Docker's rules, and deletes the content that is no longer referenced.
    ///
    /// # Errors
    /// Returns the errors of [`crate::catalog::Catalog::remove`], or [`crate::Error::Io`].
    pub fn remove(&self, text: &str, force: bool, users: impl FnOnce() -> ImageUsers) -> Result<Vec<Removal>> {
        self.remove_as(Writer::Admin, text, force, users)
    }

    /// Like [`Store::remove`], on behalf of `writer`. A deployer must name a tag.
    ///
    /// # Errors
    /// Also returns [`crate::Error::AdminTag`].
    pub fn remove_as(
        &self,
        writer: Writer,
        text: &str,
        force: bool,
        users: impl FnOnce() -> ImageUsers,
    ) -> Result<Vec<Removal>> {
        let trash = self.trash();
        let _alone = self.gc_lock.write();
        let users = users();
        let retains_index = self.catalog.lock().top_digest(text).is_some();
        let removals = self.update_catalog(|catalog| {
            catalog.check_writer(text, writer)?;
            catalog.remove(text, &users, force)
        })?;
        if retains_index || removals.iter().any(|removal| matches!(removal, Removal::Deleted(_))) {
            self.sweep(&BTreeSet::new(), &trash)?;
        }
        Ok(removals)
    }

    /// Removes every image that matches `rules` and that neither a container nor the cluster needs.
    ///
    /// # Errors
    /// Returns an error if the manifest or config of an image is invalid, or [`crate::Error::Io`].
    pub fn prune(&self, rules: &PruneOptions, users: impl FnOnce() -> ImageUsers) -> Result<PruneReport> {
        let trash = self.trash();
        let _alone = self.gc_lock.write();
        let users = users();
        let info = self.prune_info()?;
        let passes = |id: &Digest| {
            let info = info.get(id);
            info.is_some_and(|info| rules.filters.iter().all(|filter| filter.matches(info.created, &info.labels)))
        };
        let removals = self.update_catalog(|catalog| Ok(catalog.prune(&users, rules.all, passes)))?;
        self.sweep(&BTreeSet::new(), &trash)?;

        let removed: BTreeSet<Digest> = removals.iter().filter_map(Removal::deleted).collect();
        let (removed, kept): (Vec<_>, Vec<_>) = info.iter().partition(|(id, _)| removed.contains(id));
        let kept: BTreeSet<Digest> = kept.iter().flat_map(|(_, info)| info.layers.keys().copied()).collect();
        let mut freed: BTreeMap<Digest, u64> = removed.into_iter().flat_map(|(_, info)| info.layers.clone()).collect();
        freed.retain(|chain_id, _| !kept.contains(chain_id));

        let reclaimed = freed.values().sum();
        Ok(PruneReport { reclaimed, removals })
    }

    /// Returns the candidates for [`Store::evict`] that were last pulled or tagged before the Unix time `before`,
    /// oldest first.
    pub fn eviction_candidates(&self, users: &ImageUsers, before: i64) -> Vec<EvictionCandidate> {
        let catalog = self.catalog_with_needs();
        let candidates = catalog.images().filter_map(|(id, _)| catalog.eviction_candidate(id, users));
        let mut candidates: Vec<_> = candidates.filter(|candidate| candidate.tagged_at < before).collect();
        candidates.sort_by_key(|candidate| candidate.tagged_at);
        candidates
    }

    /// Deletes an image, unless it has changed since it was selected, or a container, build or transfer uses it.
    /// Returns whether the image was deleted.
    ///
    /// # Errors
    /// Returns an error if the manifest or config of an image is invalid, or [`crate::Error::Io`].
    pub fn evict(&self, candidate: &EvictionCandidate, users: impl FnOnce() -> ImageUsers) -> Result<bool> {
        let trash = self.trash();
        let _alone = self.gc_lock.write();
        let users = users();
        let leased = self.leases.digests();
        let Some(record) = self.catalog.lock().get(&candidate.id).cloned() else { return Ok(false) };
        let layers = self.read_manifest(&candidate.id, &record.manifest)?.layers;
        if layers.last().is_some_and(|top| leased.contains(&top.digest)) {
            return Ok(false);
        }

        let removals = self.update_catalog(|catalog| {
            let is_unchanged = catalog.eviction_candidate(&candidate.id, &users).as_ref() == Some(candidate);
            Ok(catalog.prune(&users, true, |id| is_unchanged && *id == candidate.id))
        })?;
        self.sweep(&BTreeSet::new(), &trash)?;
        Ok(!removals.is_empty())
    }

    fn prune_info(&self) -> Result<BTreeMap<Digest, PruneInfo>> {
        let records: Vec<(Digest, ImageRecord)> =
            self.catalog.lock().images().map(|(id, record)| (*id, record.clone())).collect();
        let info = |(id, record): (Digest, ImageRecord)| {
            let image = self.read_image(id, &record)?;
            let chain = chain_ids(&image.config.rootfs.diff_ids);
            let created = image.config.created.as_deref().and_then(rfc3339::parse_utc).unwrap_or_default();
            let layers = chain.into_iter().zip(record.layer_sizes).collect();
            Ok((id, PruneInfo { created, labels: image.config.config.labels, layers }))
        };
        records.into_iter().map(info).collect()
    }
}

impl Removal {
    fn deleted(&self) -> Option<Digest> {
        match self {
            Removal::Deleted(id) => Some(*id),
            Removal::Untagged(..) => None,
        }
    }
}
