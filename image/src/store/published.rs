//! The tags of the cluster registry (`registry.orca`) on a manager, in the form that managers replicate to each other.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use super::Store;
use crate::catalog::{Meaning, Published, Removal, Users};
use crate::error::Result;
use crate::manifest::Index;
use crate::reference::Reference;

impl Store {
    /// Returns this node's view of the cluster registry's tags, including removed ones. Omits tags for which the node
    /// lacks some platforms, for example because it pulled only one.
    pub fn published(&self) -> Published {
        let (names, withdrawn) = {
            let catalog = self.locked();
            (catalog.published().cloned().collect::<Vec<_>>(), catalog.withdrawn().clone())
        };
        let removed = withdrawn.into_iter().map(|(name, since)| (name, Meaning { since, digest: None }));
        let known = names.into_iter().filter_map(|name| {
            let known = self.known(&name.parse::<Reference>().ok()?).filter(|known| self.is_whole(&known.digest))?;
            // Skip an index that the tag does not retain: its other platforms, left over from a build, are garbage.
            let is_index = Index::parse("the index", &self.document(&known.digest)?).is_ok();
            let is_kept = !is_index || self.locked().whole(&name).is_some();
            is_kept.then_some((name, Meaning { since: known.named_at, digest: Some(known.digest) }))
        });
        removed.chain(known).collect()
    }

    /// Removes the tag `name` cluster-wide by recording its removal at time `since`. Does nothing if the tag was set
    /// after that time. The image is deleted if nothing else needs it.
    pub fn withdraw(&self, name: &Reference, since: i64, users: impl FnOnce() -> Users) -> Result<Vec<Removal>> {
        let trash = self.trash();
        let _alone = self.collecting.write().unwrap_or_else(PoisonError::into_inner);
        let (users, name) = (users(), name.to_string());
        let removals = self.change(|catalog| {
            let given = catalog.by_name(&name).and_then(|id| Some(catalog.get(&id)?.named_at(&name)));
            if given.is_some_and(|given| given > since) {
                return Ok(Vec::new());
            }
            let removals = given.map_or_else(|| Ok(Vec::new()), |_| catalog.remove(&name, &users, true))?;
            catalog.withdraw(name.clone(), since);
            Ok(removals)
        })?;
        if !removals.is_empty() {
            self.sweep(&BTreeSet::new(), &trash)?;
        }
        Ok(removals)
    }
}
