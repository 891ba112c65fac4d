//! `rmi`, `image prune` and the collection of unused images. Each queries which images are in use while holding the
//! garbage collection lock exclusively, so that the store cannot change between the check and the removal.

use std::collections::{BTreeMap, BTreeSet};

use model::rfc3339;
use oci::{Digest, chain_ids};

use super::Store;
use crate::catalog::{ImageRecord, ImageUsers, PruneOptions, Removal, UnusedImage, Writer};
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
        let candidates = self.only_garbage_of(text);

        let removals = self.update_catalog(|catalog| {
            catalog.check_writer(text, writer)?;
            catalog.remove(text, &users, force)
        })?;
        if retains_index || removals.iter().any(|removal| matches!(removal, Removal::Deleted(_))) {
            match candidates {
                Some(candidates) => self.sweep_among(candidates, &trash)?,
                None => self.sweep(&BTreeSet::new(), &trash)?,
            };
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

    /// Returns the images that [`Store::collect`] may delete, oldest first.
    pub fn unused(&self, users: &ImageUsers) -> Vec<UnusedImage> {
        self.catalog_with_needs().unused(users)
    }

    /// Deletes those of the `selected` images that are still unused, and that no build or transfer reads.
    ///
    /// # Errors
    /// Returns an error if the manifest or config of an image is invalid, or [`crate::Error::Io`].
    pub fn collect(&self, mut selected: Vec<UnusedImage>, users: impl FnOnce() -> ImageUsers) -> Result<Vec<Removal>> {
        let trash = self.trash();
        let _alone = self.gc_lock.write();
        let users = users();

        let leased = self.leases.digests();
        let is_leased = |id: &Digest| {
            let image = self.get(&id.to_string());
            image.is_ok_and(|image| image.manifest.layers.last().is_some_and(|top| leased.contains(&top.digest)))
        };
        selected.retain(|image| !is_leased(&image.id));

        let removals = self.update_catalog(|catalog| Ok(catalog.collect(&selected, &users)))?;
        if !removals.is_empty() {
            self.sweep(&BTreeSet::new(), &trash)?;
        }
        Ok(removals)
    }

    fn prune_info(&self) -> Result<BTreeMap<Digest, PruneInfo>> {
        let info = |(id, record): (&Digest, &ImageRecord)| {
            let outline = self.outline(id, &record.manifest)?;
            let info = PruneInfo {
                created: rfc3339::parse_utc(&outline.created).unwrap_or_default(),
                labels: outline.labels.clone(),
                layers: chain_ids(&outline.diff_ids).into_iter().zip(record.layer_sizes.iter().copied()).collect(),
            };
            Ok((*id, info))
        };

        let catalog = self.catalog.lock().clone();
        catalog.images().map(info).collect()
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
