//! Records who brought each image, and selects the images that a node may delete automatically.

use oci::Digest;
use serde::{Deserialize, Serialize};

use super::{Catalog, ImageRecord, ImageUsers, Removal};

/// Who brought an image to this node. If several did, the greatest counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A stack or a service.
    Service,
    /// A Compose project.
    Project,
    /// A kubelet, which deletes its images itself.
    Kubelet,
    /// A user who pulled, loaded, built or tagged it. Also stands for an unknown origin.
    #[default]
    User,
}

impl Origin {
    pub(super) fn is_user(&self) -> bool {
        *self == Self::User
    }
}

/// Why an image may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disuse {
    /// A service brought it, and the cluster no longer needs it.
    Released,
    /// A service brought it, but the cluster is not known to have needed it. Its deployment may still be on its way.
    Unclaimed,
    /// A project brought it, and it either has no tag or can be pulled again.
    LeftByProject,
}

/// An image that no user brought, and that neither a container nor the cluster needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnusedImage {
    pub id: Digest,
    pub reason: Disuse,
    /// When the image was last stored or tagged, in seconds since the Unix epoch.
    pub stored_at: i64,
}

impl ImageRecord {
    fn disuse(&self) -> Option<Disuse> {
        match self.origin {
            Origin::Service if self.was_needed => Some(Disuse::Released),
            Origin::Service => Some(Disuse::Unclaimed),
            Origin::Project if self.tags.iter().all(|tag| self.pulled_tags.contains_key(tag)) => {
                Some(Disuse::LeftByProject)
            }
            Origin::Project | Origin::Kubelet | Origin::User => None,
        }
    }
}

impl Catalog {
    /// Returns the images that may be deleted, oldest first.
    pub fn unused(&self, users: &ImageUsers) -> Vec<UnusedImage> {
        let needed = self.needed_ids();
        let records = self.images().filter(|(id, _)| !users.contains_key(*id) && !needed.contains(*id));
        let describe = |(id, record): (&Digest, &ImageRecord)| {
            Some(UnusedImage { id: *id, reason: record.disuse()?, stored_at: record.tagged })
        };

        let mut unused = Vec::from_iter(records.filter_map(describe));
        unused.sort_by_key(|image| image.stored_at);
        unused
    }

    /// Removes those of the `selected` images that nothing has used or stored since their selection.
    pub fn collect(&mut self, selected: &[UnusedImage], users: &ImageUsers) -> Vec<Removal> {
        let unused = self.unused(users).into_iter().filter(|image| selected.contains(image));
        self.delete(unused.map(|image| image.id).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use oci::Reference;
    use oci::manifest::{Descriptor, MEDIA_MANIFEST};

    use super::*;
    use crate::catalog::{ImageUser, Writer};

    fn id() -> Digest {
        Digest::sha256(b"config")
    }

    fn manifest() -> Digest {
        Digest::sha256(b"manifest")
    }

    fn name() -> Reference {
        "example.com/shop:1".parse().unwrap()
    }

    fn bring(catalog: &mut Catalog, origin: Origin) {
        catalog.add_from(origin, id(), Descriptor::new(MEDIA_MANIFEST, manifest(), 1), vec![1], 0);
    }

    fn need(catalog: &mut Catalog) {
        catalog.set_needed(BTreeMap::from([(format!("shop:1@{}", manifest()), "web".to_owned())]).into());
    }

    /// Returns a catalog with an image that a release has named, and that none names any more.
    fn released() -> Catalog {
        let mut catalog = Catalog::default();
        bring(&mut catalog, Origin::Service);
        need(&mut catalog);
        catalog.set_needed(Default::default());
        catalog
    }

    fn reason(catalog: &Catalog) -> Option<Disuse> {
        catalog.unused(&ImageUsers::new()).first().map(|image| image.reason)
    }

    #[test]
    fn image_of_a_service_is_released_only_after_it_was_needed() {
        let mut catalog = Catalog::default();
        bring(&mut catalog, Origin::Service);
        assert_eq!(reason(&catalog), Some(Disuse::Unclaimed));

        need(&mut catalog);
        assert_eq!(reason(&catalog), None);

        catalog.set_needed(Default::default());
        assert_eq!(reason(&catalog), Some(Disuse::Released));

        let users = [(id(), ImageUser { container: "stopped".into(), running: false })].into();
        assert_eq!(catalog.unused(&users), []);
    }

    #[test]
    fn list_of_another_cluster_releases_nothing() {
        let mut catalog = released();
        catalog.forget_needs();
        assert_eq!(reason(&catalog), Some(Disuse::Unclaimed));
    }

    #[test]
    fn image_that_is_brought_again_waits_for_its_deployment() {
        let mut catalog = released();
        let selected = catalog.unused(&ImageUsers::new());

        bring(&mut catalog, Origin::Service);
        assert_eq!(catalog.collect(&selected, &ImageUsers::new()), []);
        assert_eq!(released().collect(&selected, &ImageUsers::new()), [Removal::Deleted(id())]);
    }

    #[test]
    fn image_stays_once_a_user_has_brought_or_tagged_it() {
        let mut pulled = released();
        bring(&mut pulled, Origin::User);
        bring(&mut pulled, Origin::Service);
        assert_eq!(reason(&pulled), None);

        let mut tagged = released();
        tagged.copy_tag(Writer::Admin, &id().to_string(), &name(), 0).unwrap();
        assert_eq!(reason(&tagged), None);
    }

    #[test]
    fn build_of_a_project_stays_while_only_this_node_has_its_tag() {
        let mut catalog = Catalog::default();
        bring(&mut catalog, Origin::Project);
        assert_eq!(reason(&catalog), Some(Disuse::LeftByProject));

        catalog.tag(&name(), &id(), 0).unwrap();
        assert_eq!(reason(&catalog), None);

        catalog.set_pulled(&name(), manifest(), &id());
        assert_eq!(reason(&catalog), Some(Disuse::LeftByProject));
    }

    #[test]
    fn record_without_an_origin_is_a_users() {
        let text = String::from_utf8(released().to_bytes().unwrap()).unwrap();
        let parse = |text: &str| Catalog::parse("index.json".as_ref(), text.as_bytes()).unwrap();

        assert_eq!(reason(&parse(&text)), Some(Disuse::Unclaimed));
        assert_eq!(reason(&parse(&text.replace("origin", "unknown"))), None);
    }
}
