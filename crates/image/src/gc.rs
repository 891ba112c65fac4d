//! Sets of blobs and snapshots, from which garbage collection subtracts what is referenced. Pure.

use std::collections::BTreeSet;

use oci::manifest::Manifest;
use oci::{Digest, chain_ids};

/// Some blobs and snapshots, such as those that one image references.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GcRefs {
    /// Digests of manifests, configs and layers.
    pub blobs: BTreeSet<Digest>,
    /// Chain IDs of layers.
    pub snapshots: BTreeSet<Digest>,
}

impl GcRefs {
    /// Collects the references of the image with this manifest and these diff IDs. `manifest_digest` is the digest of
    /// the manifest itself.
    pub fn new(manifest_digest: Digest, manifest: &Manifest, diff_ids: &[Digest]) -> GcRefs {
        let layers = manifest.layers.iter().map(|layer| layer.digest);
        GcRefs {
            blobs: layers.chain([manifest_digest, manifest.config.digest]).collect(),
            snapshots: chain_ids(diff_ids).into_iter().collect(),
        }
    }

    /// Adds the contents of `other`.
    pub fn add(&mut self, other: &GcRefs) {
        self.blobs.extend(&other.blobs);
        self.snapshots.extend(&other.snapshots);
    }

    /// Removes the contents of `other`, in a time that depends on the smaller of the two.
    pub fn subtract(&mut self, other: &GcRefs) {
        for (own, theirs) in [(&mut self.blobs, &other.blobs), (&mut self.snapshots, &other.snapshots)] {
            if own.len() < theirs.len() {
                own.retain(|digest| !theirs.contains(digest));
            } else {
                theirs.iter().for_each(|digest| _ = own.remove(digest));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;

    fn refs() -> impl Strategy<Value = GcRefs> {
        let digests = || btree_set((0u8..20).prop_map(|number| Digest::sha256(&[number])), 0..12);
        (digests(), digests()).prop_map(|(blobs, snapshots)| GcRefs { blobs, snapshots })
    }

    proptest! {
        #[test]
        fn exactly_the_unreferenced_content_remains(stored in refs(), referenced in refs()) {
            let mut garbage = stored.clone();
            garbage.subtract(&referenced);

            prop_assert_eq!(garbage.blobs, &stored.blobs - &referenced.blobs);
            prop_assert_eq!(garbage.snapshots, &stored.snapshots - &referenced.snapshots);
        }
    }
}
