//! Store operations for pull and push: stores layers one by one and then the image, and looks up content to serve or
//! upload.

use std::io::Read;
use std::sync::Arc;

use oci::manifest::{DOCUMENT_LIMIT, Descriptor, Manifest, Platform, platforms};
use oci::reference::Reference;
use oci::{Digest, chain_ids};

use super::{Image, Lease, Store};
use crate::archive::LimitedReader;
use crate::catalog::{ImageRecord, Origin, Writer};
use crate::content::{ContentStore, compute_diff, ingest};
use crate::error::{Error, Result};
use crate::hashing::drain;
use crate::snapshot::Unpacker;

/// The digest and size of a layer's uncompressed content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayerInfo {
    pub diff_id: Digest,
    /// Uncompressed size in bytes.
    pub size: u64,
}

/// The result of resolving a tag on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TagInfo {
    /// The digest by which to fetch the image. This is the digest of the image's manifest, or of the index in its
    /// registry.
    pub digest: Digest,
    /// Whether the image came from a registry, where the tag may have moved since.
    pub pulled: bool,
    /// When the tag was set, in seconds since the Unix epoch.
    pub tagged_at: i64,
    pub writer: Writer,
}

/// An image whose layers are stored, and are known to match its config.
pub struct VerifiedImage {
    pub image: Image,
    pub manifest: Descriptor,
    /// Uncompressed size of each layer in bytes, bottom first.
    pub sizes: Vec<u64>,
}

/// A fully downloaded image that is ready to be added to the catalog.
pub struct PulledImage<'a> {
    pub image: &'a Image,
    /// The manifest of `image`. Its layers must have been verified.
    pub manifest: &'a Descriptor,
    /// Uncompressed size of each layer in bytes, bottom first.
    pub sizes: Vec<u64>,
    /// The reference as requested, with its tag or digest.
    pub name: &'a Reference,
    /// The digest of the manifest or index that `name` resolves to in its registry.
    pub digest: Digest,
}

impl Store {
    /// Stores a layer from `source`. The content must match `expected` and must decompress successfully.
    ///
    /// # Errors
    /// Returns [`oci::Error::DigestMismatch`], [`oci::Error::SizeMismatch`], [`oci::Error::InvalidDocument`] or
    /// [`Error::Io`]. Nothing is stored on error.
    pub fn ingest_layer(&self, source: impl Read, expected: &Descriptor) -> Result<LayerInfo> {
        let layer = ingest(&self.content, source, self.limits.bytes)?;
        let what = format!("layer {}", expected.digest);
        oci::verify(&what, &expected.digest, expected.size, &layer.blob.digest, layer.blob.size)?;
        let (diff_id, size) = layer.diff.map_err(|reason| Error::document(&what, reason))?;
        self.publish(layer.blob)?;
        Ok(LayerInfo { diff_id, size })
    }

    /// Stores a layer blob from `source` without decompressing it. [`Self::unpack_pulled_layers`] verifies the
    /// uncompressed content later.
    ///
    /// # Errors
    /// Returns [`oci::Error::DigestMismatch`], [`oci::Error::SizeMismatch`], [`Error::LimitExceeded`] or [`Error::Io`].
    /// Nothing is stored on error.
    pub fn ingest_blob(&self, source: impl Read, expected: &Descriptor) -> Result<()> {
        self.content.put_shared(LimitedReader::new(source, self.limits.bytes, "bytes"), &expected.digest, expected.size)
    }

    /// Returns an iterator that unpacks one downloaded layer per step, bottom first. Each step verifies the layer's
    /// diff ID and yields its uncompressed size. Do not continue after an error.
    pub fn unpack_pulled_layers(&self, image: &Image, unpacker: &Unpacker) -> impl Iterator<Item = Result<u64>> {
        let layers = image.manifest.layers.iter().zip(&image.config.rootfs.diff_ids);
        self.unpack_layers(image, unpacker, const { &super::Verified::new() }).zip(layers).map(
            |(unpacked, (blob, diff_id))| {
                if let Some(unpacked) = unpacked? {
                    return Ok(unpacked.bytes);
                }
                // The existing snapshot may come from a different blob. Verify this blob anyway, because it will be
                // trusted to have this diff ID from now on.
                let info = self.layer_info(blob)?.ok_or(Error::NoSuchBlob(blob.digest))?;
                oci::verify(
                    &format!("layer {} uncompressed", blob.digest),
                    diff_id,
                    info.size,
                    &info.diff_id,
                    info.size,
                )?;
                Ok(info.size)
            },
        )
    }

    /// Returns whether the layer `blob` is already stored. A blob left over from an interrupted pull is verified, and
    /// counts as missing if it is corrupt.
    pub fn has_layer(&self, blob: &Descriptor) -> bool {
        let is_intact = |source| self.recorded_layer(blob).is_some() || drain(source).is_ok();
        self.content.open_verified(&blob.digest, blob.size).is_ok_and(is_intact)
    }

    /// Returns the diff ID and uncompressed size of the layer `blob`, or `None` if it is not stored.
    ///
    /// # Errors
    /// Returns [`Error::Io`], or an error if the layer is corrupt.
    pub fn layer_info(&self, blob: &Descriptor) -> Result<Option<LayerInfo>> {
        if !self.content.contains(&blob.digest) {
            return Ok(None);
        }
        if let Some(info) = self.recorded_layer(blob) {
            return Ok(Some(info));
        }
        let diff = compute_diff(self.content.open_verified(&blob.digest, blob.size)?, blob, self.limits.bytes)?;
        let (diff_id, size) = diff.map_err(|reason| Error::document(format!("layer {}", blob.digest), reason))?;
        Ok(Some(LayerInfo { diff_id, size }))
    }

    /// Looks up the diff ID and size of the layer `blob` in the stored and cached images, without reading the blob.
    fn recorded_layer(&self, blob: &Descriptor) -> Option<LayerInfo> {
        if let Some(layer) = self.base_layer(&blob.digest) {
            return Some(LayerInfo { diff_id: layer.diff_id, size: layer.size });
        }

        let catalog = self.catalog.lock().clone();
        let has_blob = |(id, record): &(&Digest, &ImageRecord)| {
            self.outline(id, &record.manifest).is_ok_and(|outline| outline.refs.blobs.contains(&blob.digest))
        };

        catalog.images().filter(has_blob).find_map(|(id, record)| {
            let image = self.read_image(*id, record).ok()?;
            let at = image.manifest.layers.iter().position(|layer| layer.digest == blob.digest)?;
            Some(LayerInfo { diff_id: *image.config.rootfs.diff_ids.get(at)?, size: *record.layer_sizes.get(at)? })
        })
    }

    /// Returns the content store. Blobs added to it need a [`Lease`](super::Lease) until an image references them.
    pub fn content(&self) -> &Arc<ContentStore> {
        &self.content
    }

    /// Returns whether the blob `digest` is stored.
    pub fn has_blob(&self, digest: &Digest) -> bool {
        self.content.contains(digest)
    }

    /// Returns the manifest, index or config `digest`, if it is stored and intact.
    pub fn document(&self, digest: &Digest) -> Option<Vec<u8>> {
        self.content.read(digest, DOCUMENT_LIMIT).ok()
    }

    /// Stores a manifest, index or config and returns its digest.
    pub fn put_document(&self, bytes: &[u8]) -> Result<Digest> {
        self.content.put(bytes)
    }

    /// Returns the image `id` of the catalog, with a lease that keeps its content even if the image is removed.
    pub fn lease_image(&self, id: &Digest) -> Option<(VerifiedImage, Lease)> {
        let record = self.catalog.lock().get(id)?.clone();
        let image = self.read_image(*id, &record).ok()?;
        let blobs = image.manifest.layers.iter().map(|layer| layer.digest).chain([*id, record.manifest.digest]);
        let lease = self.lease(blobs.chain(chain_ids(&image.config.rootfs.diff_ids)));

        // The image may have been removed before the lease began.
        let is_stored = self.catalog.lock().get(id)?.manifest.digest == record.manifest.digest;
        is_stored.then_some((VerifiedImage { image, manifest: record.manifest, sizes: record.layer_sizes }, lease))
    }

    /// Resolves an image name to an image ID.
    pub fn resolve(&self, text: &str) -> Option<Digest> {
        self.catalog.lock().by_name(text)
    }

    /// Returns the top-level digest of the image `text`: the digest of the index or manifest that its tag retains with
    /// all platforms, or else the digest of the image's own manifest.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`].
    pub fn root_digest(&self, text: &str) -> Result<Digest> {
        let (_, record) = self.find(text)?;
        Ok(self.catalog.lock().top_digest(text).unwrap_or(record.manifest.digest))
    }

    /// Resolves `name`, which must include a tag, on this node.
    pub fn resolve_tag(&self, name: &Reference) -> Option<TagInfo> {
        let catalog = self.catalog.lock();
        let tag = name.to_string();
        let record = catalog.get(&catalog.by_name(&tag)?)?;
        let pulled = record.pulled_tags.get(&tag).copied();

        // Prefer the registry's index if it is stored, because registries serve that digest and nodes of other
        // architectures need it. If no registry has the image under this name, use the original manifest digest, even
        // if the image was recompressed for a push under another name.
        let first = record.previous_manifests.first().unwrap_or(&record.manifest).digest;
        let stored = || pulled.filter(|digest| self.complete_manifest(digest).is_some());
        let digest = record.whole.get(&tag).copied().or_else(stored).unwrap_or(first);
        Some(TagInfo {
            digest,
            pulled: pulled.is_some(),
            tagged_at: record.tagged_at(&tag),
            writer: record.writer(&tag),
        })
    }

    /// Returns the manifest or index `digest` for serving to other nodes, provided that it belongs to a stored image
    /// and all of its layers are present.
    pub fn served_manifest(&self, digest: &Digest) -> Option<Vec<u8>> {
        let (is_known, roots) = {
            let catalog = self.catalog.lock();
            let roots: Vec<Digest> =
                catalog.images().flat_map(|(_, record)| record.whole.values().chain(&record.pinned)).copied().collect();
            (catalog.images().any(|(_, record)| record.has_digest(digest)), roots)
        };
        let is_retained =
            || roots.iter().any(|root| self.reachable_digests(root).is_ok_and(|tree| tree.contains(digest)));
        if is_known || is_retained() { self.complete_manifest(digest) } else { None }
    }

    /// Returns the manifest or index `digest` if its config and layers are stored. They may be missing during a pull,
    /// or if the image was pulled through another manifest with differently compressed layers.
    pub(super) fn complete_manifest(&self, digest: &Digest) -> Option<Vec<u8>> {
        let bytes = self.document(digest)?;
        let manifest = Manifest::parse("a manifest", &bytes).ok();
        let mut blobs = manifest.iter().flat_map(|it| it.layers.iter().chain([&it.config]));
        blobs.all(|blob| self.content.contains(&blob.digest)).then_some(bytes)
    }

    /// Returns the ID of the image with the manifest `digest`. Returns `None` if the manifest is not stored, or if
    /// `digest` is an index, which may list several images.
    pub fn image_id_for(&self, digest: &Digest) -> Option<Digest> {
        Manifest::parse("a manifest", &self.document(digest)?).ok().map(|manifest| manifest.config.digest)
    }

    /// Returns the platforms that the manifest or index `digest` supports. The list is empty if the image is not
    /// stored.
    pub fn platforms(&self, digest: &Digest) -> Vec<Platform> {
        let image = self.images_with(digest).unwrap_or_default().pop();
        let (Some(image), Some(document)) = (image, self.document(digest)) else { return Vec::new() };
        match platforms(&document) {
            listed if !listed.is_empty() => listed,
            _ => vec![image.config.platform()],
        }
    }

    /// Opens the blob `digest` for serving, and returns the file and its size.
    pub fn served_blob(&self, digest: &Digest) -> Option<(std::fs::File, u64)> {
        self.content.file(digest).ok()
    }

    /// Adds a pulled image to the catalog and tags it at time `now`. Returns whether the name is new or previously
    /// resolved to another image.
    pub fn add_pulled(&self, origin: Origin, pulled: PulledImage<'_>, now: i64) -> Result<bool> {
        let _shared = self.gc_lock.read();
        let PulledImage { image, manifest, sizes, name, digest } = pulled;
        self.update_catalog(|catalog| {
            let before = catalog.by_name(&name.to_string());
            catalog.add_from(origin, image.id, manifest.clone(), sizes, now);
            catalog.add_digest(name, digest, &image.id);
            if name.digest().is_none() {
                catalog.tag(name, &image.id, now)?;
                catalog.set_pulled(name, digest, &image.id);
            }
            Ok(before != Some(image.id))
        })
    }

    /// Records that an admin has pushed the tag `name` of the image `id`, and that the registry has it as `digest`.
    pub fn record_repo_digest(&self, name: &Reference, digest: Digest, id: &Digest) -> Result<()> {
        self.update_catalog(|catalog| {
            catalog.set_pulled(name, digest, id);
            Ok(())
        })
    }

    /// Returns an image together with the descriptor and the bytes of its manifest.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`].
    pub fn get_with_manifest(&self, text: &str) -> Result<(Image, Descriptor, Vec<u8>)> {
        let (id, record) = self.find(text)?;
        let bytes = self.content.read(&record.manifest.digest, DOCUMENT_LIMIT)?;
        Ok((self.read_image(id, &record)?, record.manifest, bytes))
    }

    /// Returns the local tags of `name`'s repository, in canonical form.
    pub fn tags_of(&self, name: &Reference) -> Vec<String> {
        self.catalog.lock().tags_of(&name.name()).into_iter().map(|(tag, _)| tag).collect()
    }

    /// Returns the repositories in the registry `domain` that are known to have had the layer `blob`, other than the
    /// repository `except`.
    pub fn repositories_with(&self, domain: &str, blob: &Digest, except: &str) -> Vec<String> {
        let records: Vec<(Digest, ImageRecord)> =
            self.catalog.lock().images().map(|(id, record)| (*id, record.clone())).collect();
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

        let cached = self.base_repositories(blob);
        let paths = cached.iter().filter_map(|name| name.strip_prefix(domain)?.strip_prefix('/'));
        found.extend(paths.filter(|path| *path != except).map(str::to_owned));

        found.sort();
        found.dedup();
        found
    }

    /// Opens a blob for upload. The reader verifies the blob's digest.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchBlob`], [`oci::Error::SizeMismatch`] or [`Error::Io`].
    pub fn blob_reader(&self, blob: &Descriptor) -> Result<impl Read + use<>> {
        self.content.open_verified(&blob.digest, blob.size)
    }
}
