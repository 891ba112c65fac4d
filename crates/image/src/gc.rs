//! Decides which blobs and snapshots garbage collection can delete. Pure.

use std::collections::BTreeSet;

use oci::manifest::Manifest;
use oci::{Digest, chain_ids};

/// The blobs and snapshots that one image references.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GcRefs {
    /// Digests of the manifest, config and layers.
    pub blobs: BTreeSet<Digest>,
    /// Chain IDs of the image's layers.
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
}

/// The blobs and snapshots to delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub blobs: BTreeSet<Digest>,
    pub snapshots: BTreeSet<Digest>,
}

/// Returns the blobs and snapshots on disk that no image references. `in_use` contains the chain IDs of containers'
/// lower directories, which are kept even if their image was removed.
pub fn plan(
    images: &[GcRefs],
    in_use: &BTreeSet<Digest>,
    blobs: &BTreeSet<Digest>,
    snapshots: &BTreeSet<Digest>,
) -> Plan {
    let referenced = |pick: fn(&GcRefs) -> &BTreeSet<Digest>| -> BTreeSet<Digest> {
        images.iter().flat_map(pick).copied().collect()
    };
    let referenced_blobs = referenced(|image| &image.blobs);
    let referenced_snapshots = referenced(|image| &image.snapshots);

    Plan {
        blobs: blobs.difference(&referenced_blobs).copied().collect(),
        snapshots: snapshots
            .iter()
            .filter(|id| !referenced_snapshots.contains(id) && !in_use.contains(id))
            .copied()
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ids(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<Digest> {
        numbers.into_iter().map(|number| Digest::sha256(&[number])).collect()
    }

    #[test]
    fn deletes_only_unreferenced_content() {
        let image = GcRefs { blobs: ids([1, 2]), snapshots: ids([10]) };
        let plan = plan(&[image], &ids([11]), &ids([1, 2, 3]), &ids([10, 11, 12]));
        assert_eq!(plan, Plan { blobs: ids([3]), snapshots: ids([12]) });
    }

    proptest! {
        #[test]
        fn referenced_content_is_never_deleted(
            referenced in proptest::collection::vec(proptest::collection::btree_set(0u8..20, 0..6), 0..4),
            used in proptest::collection::btree_set(0u8..20, 0..6),
            disk in proptest::collection::btree_set(0u8..20, 0..20),
        ) {
            let images: Vec<GcRefs> =
                referenced.iter().map(|set| GcRefs { blobs: ids(set.clone()), snapshots: ids(set.clone()) }).collect();
            let plan = plan(&images, &ids(used.clone()), &ids(disk.clone()), &ids(disk.clone()));
            for number in disk {
                let digest = Digest::sha256(&[number]);
                let is_referenced = referenced.iter().any(|set| set.contains(&number));
                prop_assert_eq!(plan.blobs.contains(&digest), !is_referenced);
                prop_assert_eq!(plan.snapshots.contains(&digest), !is_referenced && !used.contains(&number));
            }
        }
    }
}
