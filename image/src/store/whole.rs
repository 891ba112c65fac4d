//! Multi-platform images: manifests and indexes, together with all content that they reference.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use super::{Image, Store};
use crate::content::verify;
use crate::digest::Digest;
use crate::error::{Error, Result};
use crate::manifest::{
    DOCUMENT_LIMIT, Descriptor, Holds, ImageConfig, Index, MEDIA_MANIFEST, Manifest, NESTING_LIMIT, Platform,
    parse_json,
};
use crate::reference::{CLUSTER_DOMAIN, Reference};

/// A stored manifest or index, with the content that it references.
pub(crate) struct Part {
    pub(crate) digest: Digest,
    pub(crate) bytes: Vec<u8>,
    pub(crate) holds: Holds,
}

impl Part {
    /// Returns the digests of the blobs that this document references, and the document's own digest.
    pub(crate) fn digests(&self) -> impl Iterator<Item = Digest> + '_ {
        self.holds.blobs().map(|blob| blob.digest).chain([self.digest])
    }
}

impl Store {
    /// Returns `top` (a manifest or index) and all digests reachable from it. Does not check whether the layers are
    /// stored.
    pub(super) fn tree(&self, top: &Digest) -> Result<BTreeSet<Digest>> {
        Ok(self.parts(top)?.iter().flat_map(Part::digests).collect())
    }

    /// Returns `top` and all manifests and indexes reachable from it. Children come before their parent, so `top` is
    /// last.
    pub(crate) fn parts(&self, top: &Digest) -> Result<Vec<Part>> {
        let mut parts = Vec::new();
        self.add_parts(top, 0, &mut BTreeSet::new(), &mut parts)?;
        Ok(parts)
    }

    fn add_parts(&self, top: &Digest, depth: usize, seen: &mut BTreeSet<Digest>, parts: &mut Vec<Part>) -> Result<()> {
        let what = format!("manifest {top}");
        if depth > NESTING_LIMIT {
            return Err(Error::document(what, format!("indexes are nested more than {NESTING_LIMIT} levels deep")));
        }
        if seen.insert(*top) {
            let bytes = self.content.read(top, DOCUMENT_LIMIT)?;
            let holds: Holds = parse_json(&what, &bytes)?;
            holds.manifests.iter().try_for_each(|below| self.add_parts(&below.digest, depth + 1, seen, parts))?;
            parts.push(Part { digest: *top, bytes, holds });
        }
        Ok(())
    }

    /// Returns the digest of the index that the name `text` resolves to, if the store retains all of its platforms.
    pub(crate) fn index_of(&self, text: &str) -> Option<Digest> {
        let top = self.locked().whole(text)?;
        Index::parse("the index", &self.document(&top)?).ok().map(|_| top)
    }

    /// Returns whether all content of `top` is stored, for every platform.
    pub fn is_whole(&self, top: &Digest) -> bool {
        self.tree(top).is_ok_and(|tree| tree.iter().all(|digest| self.content.contains(digest)))
    }

    /// Returns whether the image of `top` for `platform` is stored.
    pub fn has_for(&self, top: &Digest, platform: &Platform) -> bool {
        let found = self.image_in("the index", top, |index| Ok(index.pick("the index", platform)?.digest));
        found.is_ok_and(|(digest, _)| self.whole(&digest).is_some())
    }

    /// Returns the image for `platform` from the stored manifest or index `top`. `name` is used in error messages. Does
    /// not check the layers.
    ///
    /// # Errors
    /// Returns [`Error::NoPlatform`], [`Error::NoSuchBlob`], or an error if a manifest or config is invalid.
    pub fn image_for(&self, name: &Reference, top: &Digest, platform: &Platform) -> Result<Image> {
        let what = name.familiar();
        let (_, bytes) = self.image_in(&what, top, |index| Ok(index.pick(&what, platform)?.digest))?;
        let manifest = Manifest::parse(&what, &bytes)?;
        let config = ImageConfig::parse(&what, &self.content.read(&manifest.config.digest, DOCUMENT_LIMIT)?)?;
        manifest.check_config(&what, &config)?;
        let own = config.platform();
        if !platform.runs(&own) {
            let (wanted, available) = (platform.to_string(), vec![own.to_string()]);
            return Err(Error::NoPlatform { image: what, wanted, available });
        }
        Ok(Image { id: manifest.config.digest, manifest, config })
    }

    /// Resolves `top` to a single image manifest, calling `choose` to pick an entry of each index. `what` is used in
    /// error messages.
    fn image_in(
        &self,
        what: &str,
        top: &Digest,
        choose: impl Fn(&Index) -> Result<Digest>,
    ) -> Result<(Digest, Vec<u8>)> {
        let mut digest = *top;
        for _ in 0..=NESTING_LIMIT {
            let bytes = self.content.read(&digest, DOCUMENT_LIMIT)?;
            let Ok(index) = Index::parse(what, &bytes) else { return Ok((digest, bytes)) };
            digest = choose(&index)?;
        }
        Err(Error::document(what, format!("indexes are nested more than {NESTING_LIMIT} levels deep")))
    }

    /// Adds the stored manifest or index `top` to the catalog as `name`, and returns the image ID. `now` is in seconds
    /// since the Unix epoch.
    ///
    /// From an index, selects the image for this node's platform, or else the first image. The tag retains all
    /// platforms of the index. Nothing is unpacked.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchBlob`] if content is missing, [`Error::TagNeeded`], or an error if the image is invalid.
    /// Tags are unchanged on error.
    pub fn adopt(&self, name: &Reference, top: Digest, now: i64) -> Result<Digest> {
        let (what, host) = (name.familiar(), Platform::host());
        let tree = self.tree(&top)?;
        let _lease = self.lease(tree.iter().copied());
        if let Some(missing) = tree.into_iter().find(|digest| !self.content.contains(digest)) {
            return Err(Error::NoSuchBlob(missing));
        }
        let own_or_first = |index: &Index| {
            let own = index.pick(&what, &host).or_else(|error| index.images().next().ok_or(error));
            own.map(|own| own.digest)
        };
        let (digest, bytes) = self.image_in(&what, &top, own_or_first)?;
        let manifest = Manifest::parse(&what, &bytes)?;
        let (id, sizes) = (manifest.config.digest, self.checked_sizes(&what, &manifest)?);
        let media_type = manifest.media_type.as_deref().unwrap_or(MEDIA_MANIFEST);
        let descriptor = Descriptor::new(media_type, digest, bytes.len() as u64);
        let _shared = self.collecting.read().unwrap_or_else(PoisonError::into_inner);
        self.change(|catalog| {
            catalog.add(id, descriptor, sizes, now);
            catalog.tag(name, &id, now)?;
            let is_published = name.domain() == CLUSTER_DOMAIN;
            if is_published {
                catalog.add_digest(name, top, &id);
            }
            if is_published || digest != top {
                catalog.keep_whole(&name.clone().with_default_tag().to_string(), top);
            }
            Ok(id)
        })
    }

    /// Verifies an image's layers against the diff IDs in its config, and returns their uncompressed sizes.
    fn checked_sizes(&self, what: &str, manifest: &Manifest) -> Result<Vec<u64>> {
        if !manifest.is_image() {
            let reason = format!("not an image: its config has media type {:?}", manifest.config.media_type);
            return Err(Error::document(what, reason));
        }
        let config = ImageConfig::parse(what, &self.content.read(&manifest.config.digest, DOCUMENT_LIMIT)?)?;
        manifest.check_config(what, &config)?;
        let layers = manifest.layers.iter().zip(&config.rootfs.diff_ids);
        let size = |(layer, expected): (&Descriptor, &Digest)| {
            let facts = self.known_layer(layer)?.ok_or(Error::NoSuchBlob(layer.digest))?;
            let what = format!("layer {} uncompressed", layer.digest);
            verify(&what, expected, facts.size, &facts.diff_id, facts.size).map(|()| facts.size)
        };
        layers.map(size).collect()
    }

    /// Creates an index of `images`, one per platform, and tags it as `name` in the cluster registry (`registry.orca`).
    /// The tag retains all of the images.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`] and [`Store::adopt`].
    pub fn unite(&self, name: &Reference, images: &[Digest], now: i64) -> Result<Digest> {
        let mut listed = Vec::new();
        for id in images {
            let (image, descriptor, _) = self.with_manifest(&id.to_string())?;
            listed.push(Descriptor { platform: Some(image.config.platform()), ..descriptor });
        }
        let index = Index::write(&listed)?;
        let _lease = self.lease([Digest::of(&index)]);
        let top = self.content.put(&index)?;
        self.adopt(name, top, now)
    }
}
