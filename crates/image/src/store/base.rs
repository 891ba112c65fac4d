//! Base images that only builds have pulled. They are in the build cache, and not in the catalog.
//!
//! An image has one record for its documents, and one for each layer, so that a shared layer counts once.

use oci::manifest::{ImageConfig, Manifest};
use oci::{Digest, chain_ids};

use super::{BuiltLayer, CacheKey, CacheRecord, Image, Lease, PulledImage, Store};
use crate::error::Result;

/// The maximum number of repositories that are recorded for a layer.
const REPOSITORIES_MAX: usize = 8;

/// Returns the key of a layer's record. It is not the digest itself, because the image's author chooses that.
fn layer_key(blob: &Digest) -> CacheKey {
    Digest::sha256(format!("layer of a base image {blob}").as_bytes())
}

impl Store {
    /// Records a pulled image in the build cache as `key`. `now` is in seconds since the Unix epoch. `served` is
    /// the registry's manifest, which differs from the image's if the catalog already had the image.
    pub fn cache_base(&self, key: &CacheKey, pulled: &PulledImage<'_>, served: Digest, now: i64) -> Result<()> {
        let _shared = self.gc_lock.read();
        let id = pulled.image.id;
        let description = format!("pulled from {}", pulled.name);
        let repository = format!("{}/{}", pulled.name.domain(), pulled.name.path());
        let blobs = pulled.image.manifest.layers.clone();
        let diff_ids = &pulled.image.config.rootfs.diff_ids;

        for ((descriptor, size), (diff_id, chain)) in
            blobs.into_iter().zip(&pulled.sizes).zip(diff_ids.iter().zip(chain_ids(diff_ids)))
        {
            let mut repositories = self.base_repositories(&descriptor.digest);
            repositories.retain(|known| *known != repository);
            repositories.insert(0, repository.clone());
            repositories.truncate(REPOSITORIES_MAX);

            let key = layer_key(&descriptor.digest);
            let layer = BuiltLayer { descriptor, diff_id: *diff_id, size: *size };
            let mut record = CacheRecord::new(description.clone(), Some(layer), Some(chain), now);
            record.repositories = repositories;
            self.cache_put(&key, &record)?;
        }

        let mut record = CacheRecord::new(description, None, None, now);
        record.documents = vec![pulled.manifest.digest, id, served, pulled.digest];
        self.cache_put(key, &record)
    }

    /// Returns the base image that was last recorded as `key`, unless a part of it has been pruned. The lease protects
    /// its layers from garbage collection.
    pub fn cached_base(&self, key: &CacheKey) -> Option<(Image, Lease)> {
        let (record, _documents) = self.cache_get(key)?;
        let manifest = Manifest::parse("a manifest", &self.document(record.documents.first()?)?).ok()?;
        let id = manifest.config.digest;
        let config = ImageConfig::parse("a config", &self.document(&id)?).ok()?;

        let blobs: Vec<Digest> = manifest.layers.iter().map(|layer| layer.digest).collect();
        let lease = self.lease(blobs.iter().copied().chain(chain_ids(&config.rootfs.diff_ids)));
        let is_complete = blobs.iter().all(|blob| self.base_layer(blob).is_some() && self.has_blob(blob));
        is_complete.then_some((Image { id, manifest, config }, lease))
    }

    /// Returns the repositories, as `DOMAIN/PATH`, from which builds have pulled the layer `blob`.
    pub(super) fn base_repositories(&self, blob: &Digest) -> Vec<String> {
        self.touch_record(&layer_key(blob)).map(|record| record.repositories).unwrap_or_default()
    }

    /// Looks up a layer of a base image, and marks it as used.
    pub(super) fn base_layer(&self, blob: &Digest) -> Option<BuiltLayer> {
        self.touch_record(&layer_key(blob))?.layer
    }
}
