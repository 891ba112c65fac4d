//! `rmi` and `image prune`. The images that containers use are queried while the garbage collection lock is held
//! exclusively, so that the store cannot change between the check and the removal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use super::Store;
use crate::catalog::{PruneRules, Record, Removal, Users};
use crate::digest::{Digest, chain_ids};
use crate::error::Result;
use crate::rfc3339;

/// The result of `image prune`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    pub removals: Vec<Removal>,
    /// Total uncompressed size in bytes of the removed layers that no other image uses.
    pub reclaimed: u64,
}

/// The properties of an image that pruning needs.
struct Facts {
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
    pub fn remove(&self, text: &str, force: bool, users: impl FnOnce() -> Users) -> Result<Vec<Removal>> {
        let trash = self.trash();
        let _alone = self.collecting.write().unwrap_or_else(PoisonError::into_inner);
        let users = users();
        let is_whole = self.locked().whole(text).is_some();
        let removals = self.change(|catalog| catalog.remove(text, &users, force))?;
        if is_whole || removals.iter().any(|removal| matches!(removal, Removal::Deleted(_))) {
            self.sweep(&BTreeSet::new(), &trash)?;
        }
        Ok(removals)
    }

    /// Removes every image that matches `rules` and that no container uses.
    ///
    /// # Errors
    /// Returns an error if the manifest or config of an image is invalid, or [`crate::Error::Io`].
    pub fn prune(&self, rules: &PruneRules, users: impl FnOnce() -> Users) -> Result<Pruned> {
        let trash = self.trash();
        let _alone = self.collecting.write().unwrap_or_else(PoisonError::into_inner);
        let users = users();
        let facts = self.facts()?;
        let passes = |id: &Digest| {
            let facts = facts.get(id);
            facts.is_some_and(|facts| rules.filters.iter().all(|filter| filter.passes(facts.created, &facts.labels)))
        };
        let removals = self.change(|catalog| Ok(catalog.prune(&users, rules.all, passes)))?;
        self.sweep(&BTreeSet::new(), &trash)?;
        let gone: BTreeSet<Digest> = removals.iter().filter_map(Removal::deleted).collect();
        let (gone, kept): (Vec<_>, Vec<_>) = facts.iter().partition(|(id, _)| gone.contains(id));
        let kept: BTreeSet<Digest> = kept.iter().flat_map(|(_, facts)| facts.layers.keys().copied()).collect();
        let mut freed: BTreeMap<Digest, u64> = gone.into_iter().flat_map(|(_, facts)| facts.layers.clone()).collect();
        freed.retain(|chain_id, _| !kept.contains(chain_id));
        let reclaimed = freed.values().sum();
        Ok(Pruned { reclaimed, removals })
    }

    fn facts(&self) -> Result<BTreeMap<Digest, Facts>> {
        let records: Vec<(Digest, Record)> = self.locked().images().map(|(id, record)| (*id, record.clone())).collect();
        let facts = |(id, record): (Digest, Record)| {
            let image = self.read_image(id, &record)?;
            let chain = chain_ids(&image.config.rootfs.diff_ids);
            let sizes = self.layer_sizes(&record, &image);
            let created = image.config.created.as_deref().and_then(rfc3339::parse_utc).unwrap_or_default();
            let layers = chain.into_iter().zip(sizes).collect();
            Ok((id, Facts { created, labels: image.config.config.labels, layers }))
        };
        records.into_iter().map(facts).collect()
    }
}

impl Removal {
    fn deleted(&self) -> Option<Digest> {
        match self {
            Removal::Deleted(id) => Some(*id),
            Removal::Untagged(_) => None,
        }
    }
}
