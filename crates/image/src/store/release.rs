//! The images of `stack deploy --build`, which record their source and need no tag.

use std::collections::BTreeMap;

use oci::manifest::{DOCUMENT_LIMIT, Descriptor, History, ImageConfig, Index, MEDIA_MANIFEST, Manifest};
use oci::{Digest, Reference};

use super::{Image, Lease, Store};
use crate::catalog::Origin;
use crate::error::{Error, Result};

/// The prefix of the history comment that holds the digest of a build's inputs.
const SOURCE_PREFIX: &str = "orca.source.v1 ";
/// The maximum number of images in an index that is stored without a tag.
const PLATFORMS_MAX: usize = 64;

/// Returns the entry that ends the history of an image built from `source`. Derived images would inherit a label.
pub fn source_entry(source: &Digest, created: Option<String>) -> History {
    let comment = Some(format!("{SOURCE_PREFIX}{source}"));
    History { created, comment, empty_layer: Some(true), ..History::default() }
}

fn source_of(config: &ImageConfig) -> Option<Digest> {
    config.history.last()?.comment.as_deref()?.strip_prefix(SOURCE_PREFIX)?.parse().ok()
}

/// When an image was made and stored. Times are in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// The creation time in the image's config, or 0 if it has none.
    pub created: i64,
    /// When this node stored the image.
    pub added: i64,
}

fn created_at(config: &ImageConfig) -> i64 {
    config.created.as_deref().and_then(model::rfc3339::parse_utc).unwrap_or_default()
}

impl Store {
    /// Returns the provenance of the image with the manifest or index `digest`, if it is stored.
    pub fn provenance(&self, digest: &Digest) -> Option<Provenance> {
        let image = self.by_digest(digest).ok()?;
        let added = self.catalog.lock().get(&image.id)?.added;
        Some(Provenance { created: created_at(&image.config), added })
    }

    /// Returns the manifest of the image in `root`, a manifest or index, that was built from `source`.
    pub fn built_from(&self, root: &Digest, source: &Digest) -> Option<Digest> {
        let manifests = self.manifests_in(root).ok()?;
        manifests
            .into_iter()
            .find(|digest| self.read_platform(digest).is_ok_and(|(_, image)| source_of(&image.config) == Some(*source)))
    }

    /// Returns whether the tag `name` has an image from an ordinary build that supersedes the manifest `deployed`.
    pub fn is_rebuilt(&self, name: &Reference, deployed: &Digest) -> bool {
        let tagged = self.get(&name.to_string());
        tagged.is_ok_and(|image| source_of(&image.config).is_none() && self.supersedes(&image.config, deployed))
    }

    /// Returns whether `config` has other layers than the manifest `deployed` for the same platform, and is not older.
    pub fn supersedes(&self, config: &ImageConfig, deployed: &Digest) -> bool {
        self.read_platform(deployed).is_ok_and(|(_, old)| {
            config.platform() == old.config.platform()
                && config.rootfs.diff_ids != old.config.rootfs.diff_ids
                && created_at(config) >= created_at(&old.config)
        })
    }

    /// Returns the digest that stands for the stored `manifests`: that of a new index, if they have several platforms.
    ///
    /// # Errors
    /// Fails if a manifest is missing or invalid.
    pub fn combine(&self, manifests: &[Digest]) -> Result<(Digest, Lease)> {
        let mut by_platform = BTreeMap::new();
        for digest in manifests {
            let (descriptor, image) = self.read_platform(digest)?;
            let platform = image.config.platform();
            by_platform.insert(platform.clone(), Descriptor { platform: Some(platform), ..descriptor });
        }

        let listed = Vec::from_iter(by_platform.into_values());
        if let [only] = listed.as_slice() {
            return Ok((only.digest, self.lease([only.digest])));
        }

        let index = Index::write(&listed)?;
        let lease = self.lease([Digest::sha256(&index)]);
        Ok((self.content.put(&index)?, lease))
    }

    /// Adds every image of the stored manifest or index `root` to the repository of `name` for a service, and changes
    /// no tag. `now` is in seconds since the Unix epoch.
    ///
    /// # Errors
    /// Fails if content is missing or invalid.
    pub fn add_untagged(&self, name: &Reference, root: Digest, now: i64) -> Result<()> {
        let manifests = self.manifests_in(&root)?;
        let _lease = self.lease(self.reachable_digests(&root)?);
        self.add_platforms(name, root, &manifests, now)
    }

    /// Like [`Store::add_untagged`], but skips the platforms that are not stored. The caller leases the content.
    ///
    /// # Errors
    /// Fails if content is invalid.
    pub fn add_stored_platforms(&self, name: &Reference, root: Digest, now: i64) -> Result<()> {
        let mut manifests = self.manifests_in(&root)?;
        manifests.retain(|digest| self.is_complete(digest));
        self.add_platforms(name, root, &manifests, now)
    }

    /// Returns the manifest or index `root` of a stored image, followed by its manifests whose content is stored.
    pub fn complete_documents(&self, root: &Digest) -> Option<Vec<Vec<u8>>> {
        let first = self.served_manifest(root)?;
        let listed = Index::parse("the index", &first).map(|index| index.manifests).unwrap_or_default();
        let complete = listed.iter().filter(|it| self.is_complete(&it.digest));
        Some([first].into_iter().chain(complete.filter_map(|it| self.document(&it.digest))).collect())
    }

    fn add_platforms(&self, name: &Reference, root: Digest, manifests: &[Digest], now: i64) -> Result<()> {
        let mut images = Vec::new();
        for digest in manifests {
            let (descriptor, image) = self.read_platform(digest)?;
            images.push((image.id, descriptor, self.verified_layer_sizes(&name.familiar(), &image.manifest)?));
        }

        let _shared = self.gc_lock.read();
        self.update_catalog(|catalog| {
            for (id, descriptor, sizes) in images {
                catalog.add_from(Origin::Service, id, descriptor, sizes, now);
                catalog.add_digest(name, root, &id);
            }
            Ok(())
        })
    }

    /// Returns who built the image with the manifest or index `root`: a stack if it records its source, or else a user.
    pub fn builder_of(&self, root: &Digest) -> Origin {
        let has_source =
            |digest: &Digest| self.read_platform(digest).is_ok_and(|(_, it)| source_of(&it.config).is_some());
        if self.manifests_in(root).is_ok_and(|all| all.iter().any(has_source)) { Origin::Service } else { Origin::User }
    }

    fn manifests_in(&self, root: &Digest) -> Result<Vec<Digest>> {
        let bytes = self.content.read(root, DOCUMENT_LIMIT)?;
        let Ok(index) = Index::parse("the index", &bytes) else { return Ok(vec![*root]) };
        if index.manifests.len() > PLATFORMS_MAX {
            return Err(Error::document(format!("index {root}"), format!("it has over {PLATFORMS_MAX} entries")));
        }
        Ok(index.images().map(|listed| listed.digest).collect())
    }

    fn read_platform(&self, digest: &Digest) -> Result<(Descriptor, Image)> {
        let what = format!("manifest {digest}");
        let bytes = self.content.read(digest, DOCUMENT_LIMIT)?;
        let manifest = Manifest::parse(&what, &bytes)?;
        let config = ImageConfig::parse(&what, &self.content.read(&manifest.config.digest, DOCUMENT_LIMIT)?)?;

        let media_type = manifest.media_type.as_deref().unwrap_or(MEDIA_MANIFEST);
        let descriptor = Descriptor::new(media_type, *digest, bytes.len() as u64);
        Ok((descriptor, Image { id: manifest.config.digest, manifest, config }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use oci::manifest::Platform;

    use super::*;
    use crate::catalog::{ImageUsers, PruneOptions, Writer};

    fn name() -> Reference {
        "shop_web".parse().unwrap()
    }

    /// Returns the image's ID and its manifest's digest.
    fn build(store: &Store, architecture: &str, number: u8) -> (Digest, Digest) {
        let config = ImageConfig {
            os: "linux".into(),
            architecture: architecture.into(),
            history: vec![source_entry(&Digest::sha256(&[number]), None)],
            ..ImageConfig::default()
        };
        let built = store.finish_build(Origin::User, Writer::Admin, &config, &[], &[], number.into()).unwrap();
        store.add_untagged(&name(), built.1, number.into()).unwrap();
        built
    }

    #[test]
    fn needed_release_keeps_all_platforms_without_a_tag() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let amd = build(&store, "amd64", 1).1;
        let arm = build(&store, "arm64", 2).1;
        let root = store.combine(&[amd, arm]).unwrap().0;
        assert_eq!(store.combine(&[arm, amd]).unwrap().0, root);

        store.add_untagged(&name(), root, 3).unwrap();
        store.set_needed(&Arc::new([(format!("shop_web:latest@{root}"), "shop_web".to_owned())].into()));
        store.prune(&PruneOptions::default(), ImageUsers::new).unwrap();

        assert!(store.is_complete(&root));
        assert_eq!(store.by_digest(&root).unwrap().config.platform(), Platform::host());
        assert_eq!(store.built_from(&root, &Digest::sha256(&[2])), Some(arm));
        assert_eq!(store.built_from(&root, &Digest::sha256(&[3])), None);
    }

    #[test]
    fn advice_hands_over_the_tag_of_a_needed_image() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let [old, new] = [1, 2].map(|number| build(&store, &Platform::host().architecture, number).1);
        let tag = name().with_default_tag();
        store.tag_manifest(Writer::Admin, &tag, old, 3).unwrap();
        store.set_needed(&Arc::new([(format!("shop_web:latest@{old}"), "shop_web".to_owned())].into()));

        let advice = store.tag_manifest(Writer::Deployer, &tag, new, 4).unwrap_err().to_string();
        assert!(
            advice.contains("orca tag shop_web:latest shop_web:latest-old && orca rmi shop_web:latest"),
            "{advice}"
        );
        store.tag_as(Writer::Admin, "shop_web:latest", &"shop_web:latest-old".parse().unwrap(), 5).unwrap();
        store.remove("shop_web:latest", false, ImageUsers::new).unwrap();

        store.tag_manifest(Writer::Deployer, &tag, new, 6).unwrap();
        assert!(store.by_digest(&old).is_ok());
    }
}
