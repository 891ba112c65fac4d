//! Store operations for builds: adds layers, holds temporary images for the duration of a step, and stores the final
//! image.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use oci::manifest::{Descriptor, ImageConfig, MEDIA_CONFIG, Manifest, to_json};
use oci::reference::Reference;
use oci::{Digest, chain_ids};
use serde::{Deserialize, Serialize};

use super::{Image, Lease, Store};
use crate::catalog::{Origin, Writer};
use crate::content::ingest;
use crate::error::{Error, Result};

/// A layer blob with the digest and size of its uncompressed content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuiltLayer {
    /// The descriptor of the layer blob.
    pub descriptor: Descriptor,
    /// The digest of the uncompressed archive.
    pub diff_id: Digest,
    /// The size of the uncompressed archive in bytes.
    pub size: u64,
}

/// A guard for a temporary image, which exists only in this process and only until the guard is dropped.
pub struct TempImage {
    store: Arc<Store>,
    id: Digest,
    _lease: Lease,
}

impl TempImage {
    /// Returns the image ID, which [`Store::get`] accepts.
    pub fn id(&self) -> Digest {
        self.id
    }
}

impl Drop for TempImage {
    fn drop(&mut self) {
        self.store.release_temp_image(&self.id);
    }
}

/// A temporary directory in the store, for unfinished or discarded data. It is removed on drop, or else when the daemon
/// next starts.
pub struct ScratchDir(PathBuf);

impl ScratchDir {
    pub fn path(&self) -> &std::path::Path {
        &self.0
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = crate::snapshot::remove_tree(&self.0) {
            tracing::warn!(%error, "failed to remove a temporary directory; it will be removed when the daemon restarts");
        }
    }
}

impl Store {
    /// Creates an empty temporary directory in the store's staging area.
    pub fn scratch(&self) -> Result<ScratchDir> {
        let number = self.next_scratch.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let path = self.root.join(format!("staging/build-{number}"));
        std::fs::create_dir_all(&path).map_err(|error| Error::io("create", path.display(), error))?;
        Ok(ScratchDir(path))
    }

    /// Stores the archive from `source` as a layer. The returned lease protects the layer from garbage collection. An
    /// empty archive also becomes a layer, because every `RUN` adds one, as in Docker.
    ///
    /// # Errors
    /// Returns [`Error::LimitExceeded`], [`Error::InvalidArchive`] or [`Error::Io`]. Nothing is stored on error.
    pub fn add_layer(&self, source: impl Read) -> Result<(BuiltLayer, Lease)> {
        let layer = ingest(&self.content, source, self.limits.bytes)?;
        let (diff_id, size) = layer.diff.clone().map_err(|reason| Error::document("a layer", reason))?;
        let built = BuiltLayer { descriptor: layer.layer_descriptor(), diff_id, size };
        let lease = self.lease([built.descriptor.digest]);
        self.publish(layer.blob)?;
        Ok((built, lease))
    }

    /// Like [`Store::add_layer`], but for an archive that `write` produces. Returns `None` if the archive has no
    /// entries.
    ///
    /// # Errors
    /// Returns the errors of [`Store::add_layer`] and of `write`.
    pub fn write_layer(&self, write: impl FnOnce(&mut dyn Write) -> Result<()>) -> Result<Option<(BuiltLayer, Lease)>> {
        let mut writer = io::BufWriter::with_capacity(256 << 10, self.content.writer()?);
        write(&mut writer)?;
        let writer = writer.into_inner().map_err(|error| Error::io("write", "a layer", error.into_error()))?;
        let layer = crate::content::Ingested::uncompressed(writer.finish()?);
        if !self.has_entries(&layer.blob)? {
            return Ok(None);
        }

        let digest = layer.blob.digest;
        let size = layer.blob.size;
        let built = BuiltLayer { descriptor: layer.layer_descriptor(), diff_id: digest, size };
        let lease = self.lease([digest]);
        self.publish(layer.blob)?;
        Ok(Some((built, lease)))
    }

    /// Returns the layers of an image, bottom first.
    pub fn layers_of(&self, image: &Image) -> Vec<BuiltLayer> {
        let record = self.find(&image.id.to_string()).ok();
        let sizes = record.map(|(_, record)| record.layer_sizes).unwrap_or_default();
        // Layers that were pulled only for a build are recorded in the build cache, keyed by digest.
        let cached_size =
            |digest: &Digest| Some(self.base_layer(digest).or_else(|| self.cache_get(digest)?.0.layer)?.size);
        let layers = image.manifest.layers.iter().zip(&image.config.rootfs.diff_ids).enumerate();

        layers
            .map(|(index, (descriptor, diff_id))| BuiltLayer {
                descriptor: descriptor.clone(),
                diff_id: *diff_id,
                size: sizes.get(index).copied().or_else(|| cached_size(&descriptor.digest)).unwrap_or(descriptor.size),
            })
            .collect()
    }

    /// Builds an in-memory image from `config` and `layers`, without adding it to the store.
    ///
    /// # Errors
    /// Returns [`oci::Error::InvalidDocument`] if there are too many layers.
    pub fn assemble(config: &ImageConfig, layers: &[BuiltLayer]) -> Result<Image> {
        let mut config = config.clone();
        config.rootfs.diff_ids = layers.iter().map(|layer| layer.diff_id).collect();
        let bytes = config.to_checked_json()?;
        let id = Digest::sha256(&bytes);
        let descriptors = layers.iter().map(|layer| layer.descriptor.clone()).collect();
        let manifest = Manifest::new(Descriptor::new(MEDIA_CONFIG, id, bytes.len() as u64), descriptors);
        // Parse the manifest again to enforce the usual manifest limits.
        Manifest::parse("image manifest", &to_json("image manifest", &manifest)?)?;
        Ok(Image { id, manifest, config })
    }

    /// Registers a temporary image. Until the returned guard is dropped, [`Store::get`] finds the image by ID and its
    /// content is protected from garbage collection.
    pub fn add_temp_image(self: &Arc<Store>, image: Image) -> TempImage {
        let id = image.id;
        let blobs = image.manifest.layers.iter().map(|layer| layer.digest);
        let lease = self.lease(blobs.chain(chain_ids(&image.config.rootfs.diff_ids)));
        let mut images = self.temp_images.lock();
        images.entry(id).or_insert((image, 0)).1 += 1;
        TempImage { store: Arc::clone(self), id, _lease: lease }
    }

    fn release_temp_image(&self, id: &Digest) {
        let mut images = self.temp_images.lock();
        if let Some((_, count)) = images.get_mut(id) {
            *count -= 1;
            if *count == 0 {
                images.remove(id);
            }
        }
    }

    pub(super) fn temp_image(&self, text: &str) -> Option<Image> {
        let id: Digest = text.parse().ok()?;
        self.temp_images.lock().get(&id).map(|(image, _)| image.clone())
    }

    /// Stores the result of a build as an image and tags it with `names`. Returns the image ID and the manifest digest.
    ///
    /// # Errors
    /// Returns [`Error::TagNeeded`] if a name contains a digest, [`oci::Error::InvalidDocument`], or [`Error::Io`].
    pub fn finish_build(
        &self,
        origin: Origin,
        writer: Writer,
        config: &ImageConfig,
        layers: &[BuiltLayer],
        names: &[Reference],
        now: i64,
    ) -> Result<(Digest, Digest)> {
        if let Some(name) = names.iter().find(|name| name.digest().is_some()) {
            return Err(Error::TagNeeded { reference: name.familiar() });
        }
        let image = Store::assemble(config, layers)?;
        let _shared = self.gc_lock.read();
        let descriptors = image.manifest.layers;
        let sizes = layers.iter().map(|layer| layer.size).collect();
        let id = self.add_commit(origin, None, &image.config, descriptors, sizes, now)?;
        names.iter().try_for_each(|name| self.update_catalog(|catalog| catalog.tag_as(writer, name, &id, now)))?;
        let (_, record) = self.find(&id.to_string())?;
        Ok((id, record.manifest.digest))
    }
}
