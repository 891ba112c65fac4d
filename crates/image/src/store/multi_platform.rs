//! Multi-platform images: manifests and indexes, together with all content that they reference.

use std::collections::BTreeSet;

use oci::Digest;
use oci::manifest::{
    DOCUMENT_LIMIT, Descriptor, ImageConfig, Index, MEDIA_MANIFEST, Manifest, NESTING_LIMIT, Platform, References,
    parse_json,
};
use oci::reference::{CLUSTER_DOMAIN, Reference};

use super::{Image, Store};
use crate::catalog::{Origin, Writer};
use crate::error::{Error, Result};

/// A stored manifest or index, with the content that it references.
pub struct ManifestNode {
    pub digest: Digest,
    pub bytes: Vec<u8>,
    pub references: References,
}

impl ManifestNode {
    /// Returns the digests of the blobs that this document references, and the document's own digest.
    pub fn digests(&self) -> impl Iterator<Item = Digest> + '_ {
        self.references.blobs().map(|blob| blob.digest).chain([self.digest])
    }
}

impl Store {
    /// Returns `root` (a manifest or index) and all digests reachable from it. Does not check whether the layers are
    /// stored.
    pub(super) fn reachable_digests(&self, root: &Digest) -> Result<BTreeSet<Digest>> {
        Ok(self.manifest_tree(root)?.iter().flat_map(ManifestNode::digests).collect())
    }

    /// Returns `root` and all manifests and indexes reachable from it. Children come before their parent, so `root` is
    /// last.
    pub fn manifest_tree(&self, root: &Digest) -> Result<Vec<ManifestNode>> {
        let mut nodes = Vec::new();
        self.walk_manifests(root, 0, &mut BTreeSet::new(), &mut nodes)?;
        Ok(nodes)
    }

    fn walk_manifests(
        &self,
        root: &Digest,
        depth: usize,
        seen: &mut BTreeSet<Digest>,
        nodes: &mut Vec<ManifestNode>,
    ) -> Result<()> {
        let what = format!("manifest {root}");
        if depth > NESTING_LIMIT {
            return Err(Error::document(what, format!("indexes are nested more than {NESTING_LIMIT} levels deep")));
        }

        if seen.insert(*root) {
            let bytes = self.content.read(root, DOCUMENT_LIMIT)?;
            let references: References = parse_json(&what, &bytes)?;
            references
                .manifests
                .iter()
                .try_for_each(|below| self.walk_manifests(&below.digest, depth + 1, seen, nodes))?;
            nodes.push(ManifestNode { digest: *root, bytes, references });
        }
        Ok(())
    }

    /// Returns the digest of the index that the name `text` resolves to. Returns `None` unless the store retains the
    /// index with all of its platforms.
    pub fn index_digest(&self, text: &str) -> Option<Digest> {
        let root = self.catalog.lock().top_digest(text)?;
        Index::parse("the index", &self.document(&root)?).ok().map(|_| root)
    }

    /// Returns whether all content of `root` is stored, for every platform.
    pub fn is_complete(&self, root: &Digest) -> bool {
        self.reachable_digests(root).is_ok_and(|tree| tree.iter().all(|digest| self.content.contains(digest)))
    }

    /// Returns whether the manifest that `root` (a manifest or index) selects for `platform` is stored, with its
    /// config and layers.
    pub fn has_platform(&self, root: &Digest, platform: &Platform) -> bool {
        let found = self.select_manifest("the index", root, |index| Ok(index.pick("the index", platform)?.digest));
        found.is_ok_and(|(digest, _)| self.complete_manifest(&digest).is_some())
    }

    /// Returns the image for `platform` from the stored manifest or index `root`. `name` is used in error messages.
    /// Verifies the layers, because a pull stores a second manifest of a known image without reading them.
    ///
    /// # Errors
    /// Returns [`oci::Error::NoPlatform`], [`Error::NoSuchBlob`], or an error if a manifest or config is invalid.
    pub fn image_for(&self, name: &Reference, root: &Digest, platform: &Platform) -> Result<Image> {
        let what = name.familiar();
        let (_, bytes) = self.select_manifest(&what, root, |index| Ok(index.pick(&what, platform)?.digest))?;
        let manifest = Manifest::parse(&what, &bytes)?;
        let config = ImageConfig::parse(&what, &self.content.read(&manifest.config.digest, DOCUMENT_LIMIT)?)?;
        self.verified_layer_sizes(&what, &manifest)?;

        let selected = config.platform();
        if !platform.accepts(&selected) {
            let wanted = platform.to_string();
            let available = vec![selected.to_string()];
            return Err(oci::Error::NoPlatform { image: what, wanted, available }.into());
        }
        Ok(Image { id: manifest.config.digest, manifest, config })
    }

    /// Resolves `root` to a single image manifest, calling `choose` to pick an entry of each index. `what` is used in
    /// error messages.
    fn select_manifest(
        &self,
        what: &str,
        root: &Digest,
        choose: impl Fn(&Index) -> Result<Digest>,
    ) -> Result<(Digest, Vec<u8>)> {
        let mut digest = *root;
        for _ in 0..=NESTING_LIMIT {
            let bytes = self.content.read(&digest, DOCUMENT_LIMIT)?;
            let Ok(index) = Index::parse(what, &bytes) else { return Ok((digest, bytes)) };
            digest = choose(&index)?;
        }
        Err(Error::document(what, format!("indexes are nested more than {NESTING_LIMIT} levels deep")))
    }

    /// Adds the stored manifest or index `root` to the catalog as `name`, and returns the image ID. `now` is in seconds
    /// since the Unix epoch.
    ///
    /// From an index, selects the image for this node's platform, or else the first image. The tag retains all
    /// platforms of the index. Nothing is unpacked.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchBlob`] if content is missing, [`Error::TagNeeded`], or an error if the image is invalid.
    /// Tags are unchanged on error.
    pub fn tag_manifest(&self, writer: Writer, name: &Reference, root: Digest, now: i64) -> Result<Digest> {
        self.tag_manifest_from(Origin::User, writer, name, root, now)
    }

    /// Like [`Store::tag_manifest`], for an image of any `origin`.
    pub fn tag_manifest_from(
        &self,
        origin: Origin,
        writer: Writer,
        name: &Reference,
        root: Digest,
        now: i64,
    ) -> Result<Digest> {
        let what = name.familiar();
        let host = Platform::host();
        let tree = self.reachable_digests(&root)?;
        let _lease = self.lease(tree.iter().copied());
        if let Some(missing) = tree.into_iter().find(|digest| !self.content.contains(digest)) {
            return Err(Error::NoSuchBlob(missing));
        }

        let host_or_first = |index: &Index| {
            let selected = index.pick(&what, &host).or_else(|error| index.images().next().ok_or(error));
            selected.map(|selected| selected.digest).map_err(Error::Oci)
        };
        let (digest, bytes) = self.select_manifest(&what, &root, host_or_first)?;
        let manifest = Manifest::parse(&what, &bytes)?;
        let id = manifest.config.digest;
        let sizes = self.verified_layer_sizes(&what, &manifest)?;
        let media_type = manifest.media_type.as_deref().unwrap_or(MEDIA_MANIFEST);
        let descriptor = Descriptor::new(media_type, digest, bytes.len() as u64);
        let _shared = self.gc_lock.read();

        self.update_catalog(|catalog| {
            catalog.add_from(origin, id, descriptor, sizes, now);
            catalog.tag_as(writer, name, &id, now)?;
            let is_published = name.domain() == CLUSTER_DOMAIN;
            if is_published {
                catalog.set_pulled(name, root, &id);
            }
            if is_published || digest != root {
                catalog.set_top_digest(&name.clone().with_default_tag().to_string(), root);
            }
            Ok(id)
        })
    }

    /// Verifies an image's layers against the diff IDs in its config, and returns their uncompressed sizes.
    pub(super) fn verified_layer_sizes(&self, what: &str, manifest: &Manifest) -> Result<Vec<u64>> {
        if !manifest.is_image() {
            let reason = format!("not an image: its config has media type {:?}", manifest.config.media_type);
            return Err(Error::document(what, reason));
        }

        let config = ImageConfig::parse(what, &self.content.read(&manifest.config.digest, DOCUMENT_LIMIT)?)?;
        manifest.check_config(what, &config)?;
        let layers = manifest.layers.iter().zip(&config.rootfs.diff_ids);
        let size = |(layer, expected): (&Descriptor, &Digest)| {
            let info = self.layer_info(layer)?.ok_or(Error::NoSuchBlob(layer.digest))?;
            let what = format!("layer {} uncompressed", layer.digest);
            oci::verify(&what, expected, info.size, &info.diff_id, info.size)?;
            Ok(info.size)
        };
        layers.map(size).collect()
    }

    /// Creates an index of `images`, one per platform, and tags it as `name` in the cluster registry (`registry.orca`).
    /// The tag retains all of the images.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`] and [`Store::tag_manifest`].
    pub fn create_index(&self, writer: Writer, name: &Reference, images: &[Digest], now: i64) -> Result<Digest> {
        let mut listed = Vec::new();
        for id in images {
            let (image, descriptor, _) = self.get_with_manifest(&id.to_string())?;
            listed.push(Descriptor { platform: Some(image.config.platform()), ..descriptor });
        }
        let index = Index::write(&listed)?;
        let _lease = self.lease([Digest::sha256(&index)]);
        let root = self.content.put(&index)?;
        self.tag_manifest(writer, name, root, now)
    }
}
