//! What comes from registries, and goes there: layers one by one, then the image that they make.

use std::io::Read;
use std::sync::{Arc, PoisonError};

use super::{Image, Store};
use crate::archive::Limited;
use crate::catalog::Record;
use crate::content::{ContentStore, ingest, measure, verify};
use crate::digest::{Digest, drain};
use crate::error::{Error, Result};
use crate::manifest::{DOCUMENT_LIMIT, Descriptor, Manifest, Platform, platforms};
use crate::reference::Reference;
use crate::snapshot::Unpacker;

/// What a layer is when uncompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayerFacts {
    /// Of the uncompressed content.
    pub diff_id: Digest,
    /// Its bytes.
    pub size: u64,
}

/// What a name means to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Known {
    /// Under which it is fetched: of the manifest, or of the index that a registry has.
    pub digest: Digest,
    /// It came from a registry, which may have another one under this name by now.
    pub pulled: bool,
    /// When it got the name: seconds since 1970.
    pub named_at: i64,
}

/// An image that is all here, to be named.
pub(crate) struct Pulled<'a> {
    pub(crate) image: &'a Image,
    pub(crate) manifest: &'a Descriptor,
    /// Uncompressed bytes of each layer, bottom first.
    pub(crate) sizes: Vec<u64>,
    /// As asked for, with its tag or digest.
    pub(crate) name: &'a Reference,
    /// Of the manifest or index that the name means at its registry.
    pub(crate) digest: Digest,
}

impl Store {
    /// Takes a layer in: all of `source` must be the blob that `expected` names, and must uncompress.
    ///
    /// # Errors
    /// [`Error::DigestMismatch`], [`Error::SizeMismatch`], [`Error::InvalidDocument`], [`Error::Io`]; nothing stays then.
    pub(crate) fn take_layer(&self, source: impl Read, expected: &Descriptor) -> Result<LayerFacts> {
        let layer = ingest(&self.content, source, self.limits.bytes)?;
        let what = format!("layer {}", expected.digest);
        verify(&what, &expected.digest, expected.size, &layer.blob.digest, layer.blob.size)?;
        let (diff_id, size) = layer.diff.map_err(|reason| Error::document(&what, reason))?;
        self.publish(layer.blob)?;
        Ok(LayerFacts { diff_id, size })
    }

    /// Takes the blob of a layer in, all of `source`, without looking into it: [`unpacking_pulled`](Self::unpacking_pulled) will.
    ///
    /// # Errors
    /// [`Error::DigestMismatch`], [`Error::SizeMismatch`], [`Error::LimitExceeded`], [`Error::Io`]; nothing stays then.
    pub(crate) fn take_blob(&self, source: impl Read, expected: &Descriptor) -> Result<()> {
        self.content.put_coming(Limited::new(source, self.limits.bytes, "bytes"), &expected.digest, expected.size)
    }

    /// Each step unpacks a layer whose blob has come, from the bottom, and tells its uncompressed bytes once it is known to be what
    /// the image says. None is to follow an error.
    pub(crate) fn unpacking_pulled(&self, image: &Image, unpacker: &Unpacker) -> impl Iterator<Item = Result<u64>> {
        let layers = image.manifest.layers.iter().zip(&image.config.rootfs.diff_ids);
        self.unpacking(image, unpacker).zip(layers).map(|(unpacked, (blob, diff_id))| {
            if let Some(unpacked) = unpacked? {
                return Ok(unpacked.bytes);
            }
            // The snapshot is of another blob, perhaps, and this one would be taken for its like from now on.
            let facts = self.known_layer(blob)?.ok_or(Error::NoSuchBlob(blob.digest))?;
            verify(&format!("layer {} uncompressed", blob.digest), diff_id, facts.size, &facts.diff_id, facts.size)?;
            Ok(facts.size)
        })
    }

    /// Whether the layer `blob` need not be brought. What a pull left that didn't come to its end is verified: a damaged blob is as
    /// good as none.
    pub(crate) fn has_layer(&self, blob: &Descriptor) -> bool {
        let is_sound = |source| self.recorded_layer(blob).is_some() || drain(source).is_ok();
        self.content.open_verified(&blob.digest, blob.size).is_ok_and(is_sound)
    }

    /// What the layer `blob` is, if it is here already.
    ///
    /// # Errors
    /// [`Error::Io`]; what is wrong with it.
    pub(crate) fn known_layer(&self, blob: &Descriptor) -> Result<Option<LayerFacts>> {
        if !self.content.contains(&blob.digest) {
            return Ok(None);
        }
        if let Some(facts) = self.recorded_layer(blob) {
            return Ok(Some(facts));
        }
        let diff = measure(self.content.open_verified(&blob.digest, blob.size)?, blob, self.limits.bytes)?;
        let (diff_id, size) = diff.map_err(|reason| Error::document(format!("layer {}", blob.digest), reason))?;
        Ok(Some(LayerFacts { diff_id, size }))
    }

    /// What the layer `blob` is in an image that is here.
    fn recorded_layer(&self, blob: &Descriptor) -> Option<LayerFacts> {
        let records: Vec<(Digest, Record)> = self.locked().images().map(|(id, record)| (*id, record.clone())).collect();
        records.into_iter().find_map(|(id, record)| {
            let image = self.read_image(id, &record).ok()?;
            let at = image.manifest.layers.iter().position(|layer| layer.digest == blob.digest)?;
            Some(LayerFacts { diff_id: *image.config.rootfs.diff_ids.get(at)?, size: *record.layer_sizes.get(at)? })
        })
    }

    /// Blobs, which need a [`Lease`](super::Lease) until an image names them.
    pub(crate) fn content(&self) -> &Arc<ContentStore> {
        &self.content
    }

    /// Whether the blob `digest` is here.
    pub(crate) fn has_blob(&self, digest: &Digest) -> bool {
        self.content.contains(digest)
    }

    /// The document `digest`, if it is here and whole.
    pub(crate) fn document(&self, digest: &Digest) -> Option<Vec<u8>> {
        self.content.read(digest, DOCUMENT_LIMIT).ok()
    }

    /// Keeps a document.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn keep_document(&self, bytes: &[u8]) -> Result<Digest> {
        self.content.put(bytes)
    }

    /// The uncompressed bytes of each layer of the image `id`, if it is here.
    pub(crate) fn sizes_of(&self, id: &Digest) -> Option<Vec<u64>> {
        self.locked().get(id).map(|record| record.layer_sizes.clone())
    }

    /// The image that `text` means, if any.
    pub(crate) fn meaning(&self, text: &str) -> Option<Digest> {
        self.locked().by_name(text)
    }

    /// The manifest of the image that `text` means, or the index that it means to all managers.
    ///
    /// # Errors
    /// As [`Store::get`].
    pub fn top(&self, text: &str) -> Result<Digest> {
        let (_, record) = self.find(text)?;
        Ok(self.locked().whole(text).unwrap_or(record.manifest.digest))
    }

    /// What `name`, which has a tag, means here.
    pub fn known(&self, name: &Reference) -> Option<Known> {
        let catalog = self.locked();
        let tag = name.to_string();
        let record = catalog.get(&catalog.by_name(&tag)?)?;
        let of_name = record.digests_of(name);
        let pulled = !of_name.is_empty();
        // An index is what registries have and other architectures need, as far as it was kept. What no registry has
        // under this name keeps its first digest, whatever was done for another name's.
        let first = record.earlier.first().unwrap_or(&record.manifest).digest;
        let kept = || of_name.into_iter().find(|digest| self.whole(digest).is_some());
        let digest = record.whole.get(&tag).copied().or_else(kept).unwrap_or(first);
        Some(Known { digest, pulled, named_at: record.named_at(&tag) })
    }

    /// The manifest or index `digest`, if an image that is here has it, with all its layers.
    pub fn served_manifest(&self, digest: &Digest) -> Option<Vec<u8>> {
        let (is_known, tops) = {
            let catalog = self.locked();
            let tops: Vec<Digest> = catalog.images().flat_map(|(_, record)| record.whole.values().copied()).collect();
            (catalog.images().any(|(_, record)| record.has_digest(digest)), tops)
        };
        let is_kept = || tops.iter().any(|top| self.tree(top).is_ok_and(|tree| tree.contains(digest)));
        if is_known || is_kept() { self.whole(digest) } else { None }
    }

    /// The manifest or index `digest`. An image that came under another manifest has its layers in another compression:
    /// who asked here for those of this one would ask in vain.
    pub(super) fn whole(&self, digest: &Digest) -> Option<Vec<u8>> {
        let bytes = self.document(digest)?;
        let layers = Manifest::parse("a manifest", &bytes).map(|manifest| manifest.layers).unwrap_or_default();
        layers.iter().all(|layer| self.content.contains(&layer.digest)).then_some(bytes)
    }

    /// The id of the image whose manifest `digest` is; nothing if that is not here, and for an index, which may be of
    /// several images.
    pub fn image_of(&self, digest: &Digest) -> Option<Digest> {
        Manifest::parse("a manifest", &self.document(digest)?).ok().map(|manifest| manifest.config.digest)
    }

    /// What the image of this manifest or index runs on; nothing if it is not here.
    pub fn platforms(&self, digest: &Digest) -> Vec<Platform> {
        let (Ok(image), Some(document)) = (self.by_digest(digest), self.document(digest)) else { return Vec::new() };
        match platforms(&document) {
            listed if !listed.is_empty() => listed,
            _ => vec![image.config.platform()],
        }
    }

    /// The blob `digest` as a file, and its size.
    pub fn served_blob(&self, digest: &Digest) -> Option<(std::fs::File, u64)> {
        self.content.file(digest).ok()
    }

    /// Names an image whose content is here, at `now`; returns whether the name meant another one before.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn add_pulled(&self, pulled: Pulled<'_>, now: i64) -> Result<bool> {
        let _shared = self.collecting.read().unwrap_or_else(PoisonError::into_inner);
        let Pulled { image, manifest, sizes, name, digest } = pulled;
        self.change(|catalog| {
            let before = catalog.by_name(&name.to_string());
            catalog.add(image.id, manifest.clone(), sizes, now);
            catalog.add_digest(name, digest, &image.id);
            if name.digest().is_none() {
                catalog.tag(name, &image.id, now)?;
            }
            Ok(before != Some(image.id))
        })
    }

    /// Notes that a registry has `id` under `name@digest` now.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn note_digest(&self, name: &Reference, digest: Digest, id: &Digest) -> Result<()> {
        self.change(|catalog| {
            catalog.add_digest(name, digest, id);
            Ok(())
        })
    }

    /// An image with its manifest's descriptor and bytes.
    ///
    /// # Errors
    /// As [`Store::get`].
    pub(crate) fn with_manifest(&self, text: &str) -> Result<(Image, Descriptor, Vec<u8>)> {
        let (id, record) = self.find(text)?;
        let bytes = self.content.read(&record.manifest.digest, DOCUMENT_LIMIT)?;
        Ok((self.read_image(id, &record)?, record.manifest, bytes))
    }

    /// The canonical tags of `name`'s repository.
    pub(crate) fn tags_of(&self, name: &Reference) -> Vec<String> {
        self.locked().tags_of(&name.name()).into_iter().map(|(tag, _)| tag).collect()
    }

    /// Repositories of the registry `domain` that are known to have had the layer `blob`, without `except`.
    pub(crate) fn repositories_with(&self, domain: &str, blob: &Digest, except: &str) -> Vec<String> {
        let records: Vec<(Digest, Record)> = self.locked().images().map(|(id, record)| (*id, record.clone())).collect();
        let mut found: Vec<String> = Vec::new();
        for (id, record) in records.into_iter().filter(|(_, record)| !record.digests.is_empty()) {
            let names = record.digests.iter().filter_map(|name| name.parse::<Reference>().ok());
            let paths = names.filter(|name| name.domain() == domain && name.path() != except);
            let paths: Vec<String> = paths.map(|name| name.path().to_owned()).collect();
            let has = |image: Image| image.manifest.layers.iter().any(|layer| layer.digest == *blob);
            if !paths.is_empty() && self.read_image(id, &record).is_ok_and(has) {
                found.extend(paths);
            }
        }
        found.sort();
        found.dedup();
        found
    }

    /// A file of the blob's bytes, for uploads.
    ///
    /// # Errors
    /// [`Error::NoSuchBlob`], [`Error::SizeMismatch`], [`Error::Io`].
    pub(crate) fn blob_reader(&self, blob: &Descriptor) -> Result<impl Read + use<>> {
        self.content.open_verified(&blob.digest, blob.size)
    }
}
