//! Build cache import and export (`--cache-from`, `--cache-to`), and images from the client's OCI layouts.

use std::sync::Arc;

use agent::offload::blocking;
use api::image as wire;
use image::store::{BuiltLayer, CacheKey, CacheRecord, Image, Lease};
use oci::Reference;
use oci::manifest::{ImageConfig, Manifest, Platform};
use wire::build_output::Output;

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::job::{BuildJob, ImportedCache};
use super::state::StageState;
use crate::layer::inline_cache;

impl BuildJob {
    /// Looks up a step in the local cache, then in local images, then in the remote caches. The result is protected
    /// from garbage collection while the lease is held.
    pub(super) async fn lookup_cache(&self, key: &CacheKey) -> Result<Option<(CacheRecord, Lease)>> {
        let store = self.store.clone();
        let own = *key;
        let cached = blocking("reading the build cache", move || Ok(store.cache_get(&own))).await?;
        if cached.is_some() || self.start.cache_from.is_empty() {
            return Ok(cached);
        }

        if let Some((_, record)) = self.image_cache.get_or_init(|| self.read_local_images()).await.get(key) {
            let store = self.store.clone();
            let record = record.clone();
            let copy = move || Ok(store.cache_put(&own, &record).map(|()| store.cache_get(&own))?);
            return Ok(blocking("caching a build step", copy).await?);
        }

        let imported = self.imported_cache.get_or_init(|| self.import_caches()).await;
        let Some((cache, record)) = imported.get(key) else { return Ok(None) };
        if let Err(failure) = self.client.import_step(*cache, &self.store, key, record.clone()).await {
            let name = &self.start.cache_from[*cache as usize];
            self.client.send(Output::Warning(format!("[Warning] {name}: {}", failure.message))).await?;
            return Ok(None);
        }

        let store = self.store.clone();
        let own = *key;
        Ok(blocking("reading the build cache", move || Ok(store.cache_get(&own))).await?)
    }

    /// Lists the steps of the `--cache-from` images that the node has.
    async fn read_local_images(&self) -> ImportedCache {
        let mut steps = ImportedCache::new();
        for (number, name) in (0..).zip(&self.start.cache_from) {
            for platform in &self.platforms {
                let Some(image) = self.local_cache_image(name, platform).await else { continue };
                for (key, record) in self.cache_records(&image.config, self.store.layers_of(&image)) {
                    steps.entry(key).or_insert((number, record));
                }
                self.hold_image(image);
            }
        }
        steps
    }

    /// Returns the local image `name`, if the client may use it.
    async fn local_cache_image(&self, name: &str, platform: &Platform) -> Option<Image> {
        self.service.access().check_read(&name.parse::<Reference>().ok()?).ok()?;
        self.find_local(name, platform).await.ok()?
    }

    /// Lists the steps in all remote caches for each platform. An unreadable cache causes only a warning, since the
    /// build does not depend on it.
    async fn import_caches(&self) -> ImportedCache {
        let mut imported = ImportedCache::new();
        for (number, name) in (0..).zip(&self.start.cache_from) {
            for platform in &self.platforms {
                let found = self.import_cache(number, platform).await;
                if let Err(failure) = &found
                    && self.local_cache_image(name, platform).await.is_none()
                {
                    let suffix = if self.platforms.len() > 1 { format!(" for {platform}") } else { String::new() };
                    let text = format!("[Warning] the cache {name} is not used{suffix}: {}", failure.message);
                    let _ = self.client.send(Output::Warning(text)).await;
                }
                for (key, record) in found.unwrap_or_default() {
                    imported.entry(key).or_insert((number, record));
                }
            }
        }
        imported
    }

    /// Requests the config and layer descriptors of an image that the client has. The layers are not downloaded.
    async fn fetch_image_metadata(&self, number: u32, platform: &Platform) -> Result<(ImageConfig, Vec<BuiltLayer>)> {
        let (manifest, config) = self.client.cache(number, platform).await?;
        let manifest = Manifest::parse("image manifest", &manifest)?;
        let config = ImageConfig::parse("image config", &config)?;
        manifest.check_config("image manifest", &config)?;
        let layers = manifest.layers.into_iter().zip(config.rootfs.diff_ids.iter().copied());
        let layers = layers.map(|(descriptor, diff_id)| BuiltLayer { size: descriptor.size, descriptor, diff_id });
        let layers = layers.collect();
        Ok((config, layers))
    }

    /// Loads an image from one of the client's OCI layouts. Its layers are stored in the build cache, keyed by digest.
    pub(super) async fn load_oci_layout(&self, number: &str, platform: &Platform) -> Result<Image> {
        let number = number
            .parse::<u32>()
            .map_err(|_| BuildError::invalid("invalid OCI layout reference from the client: expected a number"))?;
        let (config, layers) = self.fetch_image_metadata(number, platform).await?;
        for layer in &layers {
            let digest = layer.descriptor.digest;
            let key = self.own_key(digest);
            if self.lookup_cache(&key).await?.is_none() {
                let description = "layer of an OCI layout".to_owned();
                let record = CacheRecord::new(description, Some(layer.clone()), None, self.now);
                self.client.import_step(number, &self.store, &key, record).await?;
            }

            // Only the record has been verified. The layout may claim any diff ID for a layer that is already cached.
            let is_same = |known: &BuiltLayer| known.descriptor.digest == digest && known.diff_id == layer.diff_id;
            let known = self.lookup_cache(&key).await?.filter(|(record, _)| record.layer.as_ref().is_some_and(is_same));
            let invalid = || BuildError::invalid(format!("layer {digest} is missing or does not match its image"));
            self.hold_lease(known.ok_or_else(invalid)?.1);
        }
        Ok(image::Store::assemble(&config, &layers)?)
    }

    async fn import_cache(&self, number: u32, platform: &Platform) -> Result<Vec<(CacheKey, CacheRecord)>> {
        let (config, layers) = self.fetch_image_metadata(number, platform).await?;
        Ok(self.cache_records(&config, layers))
    }

    fn cache_records(&self, config: &ImageConfig, layers: Vec<BuiltLayer>) -> Vec<(CacheKey, CacheRecord)> {
        let found = inline_cache::cached_steps(&config.history, layers).into_iter().map(|(key, entry, layer)| {
            let created = entry.created.as_deref().and_then(model::rfc3339::parse_utc).unwrap_or(self.now);
            (key, CacheRecord::new(entry.created_by.clone().unwrap_or_default(), layer, None, created))
        });
        found.collect()
    }

    /// Stores the steps of all platforms as a cache image and sends its ID to the client.
    pub(super) async fn export_cache(&self, builders: &[Arc<Builder>], targets: &[Arc<StageState>]) -> Result<()> {
        let states = match self.start.cache_to() {
            wire::BuildCacheExport::None => return Ok(()),
            wire::BuildCacheExport::Target => targets.to_vec(),
            wire::BuildCacheExport::All => {
                let mut states = Vec::new();
                for builder in builders {
                    let stages = builder.graph().order.clone();
                    for stage in stages {
                        states.push(builder.wait_for_stage(stage).await?);
                    }
                }
                states
            }
        };

        let images = states.iter().map(|state| (&state.config, state.layers.as_slice()));
        let (config, layers) = inline_cache::cache_image(images, &Platform::host());
        let store = self.store.clone();
        let now = self.now;
        let writer = self.service.access().writer();

        // No user has asked for this image, so the node deletes it like one that no release has claimed.
        let origin = image::catalog::Origin::Service;
        let make = move || Ok(store.finish_build(origin, writer, &config, &layers, &[], now)?);
        let made = blocking("creating the cache image", make);
        self.client.send(Output::Cache(made.await?.0.to_string())).await
    }
}
