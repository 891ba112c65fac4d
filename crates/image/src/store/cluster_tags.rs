//! The tags of the cluster registry (`registry.orca`) on a manager, in the form that managers replicate to each other.

use std::collections::BTreeSet;

use oci::manifest::Index;
use oci::reference::Reference;

use super::Store;
use crate::catalog::{ClusterTags, ImageUsers, Removal, TagRecord, Writer};
use crate::error::Result;

impl Store {
    /// Returns this node's view of the cluster registry's tags, including removed tags. Omits a tag if the node lacks
    /// some of its platforms, for example because the node pulled only one.
    pub fn published(&self) -> ClusterTags {
        let (names, tombstones) = {
            let catalog = self.catalog.lock();
            (catalog.cluster_tags().cloned().collect::<Vec<_>>(), catalog.tombstones().clone())
        };
        let known = names.into_iter().filter_map(|name| {
            let known =
                self.resolve_tag(&name.parse::<Reference>().ok()?).filter(|known| self.is_complete(&known.digest))?;
            // Skip an index that is not recorded as the tag's top-level digest. Its other platforms are left over from
            // a build and may be garbage-collected.
            let is_index = Index::parse("the index", &self.document(&known.digest)?).is_ok();
            let is_retained = !is_index || self.catalog.lock().top_digest(&name).is_some();

            let origin = self.find(&name).ok()?.1.origin;
            let record = TagRecord { since: known.tagged_at, digest: Some(known.digest), writer: known.writer, origin };
            is_retained.then_some((name, record))
        });
        tombstones.into_iter().chain(known).collect()
    }

    /// Removes the tag `name` cluster-wide by recording its removal at time `since`. Does nothing if the tag was set
    /// after that time. The image is deleted if nothing else needs it.
    pub fn remove_cluster_tag(
        &self,
        writer: Writer,
        name: &Reference,
        since: i64,
        users: impl FnOnce() -> ImageUsers,
    ) -> Result<Vec<Removal>> {
        let trash = self.trash();
        let _alone = self.gc_lock.write();
        let users = users();
        let name = name.to_string();
        let removals = self.update_catalog(|catalog| {
            catalog.check_writer(&name, writer)?;
            let tagged_at = catalog.by_name(&name).and_then(|id| Some(catalog.get(&id)?.tagged_at(&name)));
            if tagged_at.is_some_and(|tagged_at| tagged_at > since) {
                return Ok(Vec::new());
            }
            let removals = tagged_at.map_or_else(|| Ok(Vec::new()), |_| catalog.untag(&name, &users))?;
            catalog.add_tombstone(writer, name.clone(), since);
            Ok(removals)
        })?;
        if !removals.is_empty() {
            self.sweep(&BTreeSet::new(), &trash)?;
        }
        Ok(removals)
    }
}
