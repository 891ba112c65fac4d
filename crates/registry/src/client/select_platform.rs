//! Selects the manifest of an image for a platform.

use image::store::Store;
use oci::manifest::{ImageConfig, Index, Manifest, NESTING_LIMIT, Platform};
use oci::reference::Reference;

use super::Result;
use super::documents::media_type;
use super::repository::{Document, Repository};

/// The manifest selected for a platform, with its config.
pub struct SelectedManifest {
    pub document: Document,
    pub manifest: Manifest,
    pub config: ImageConfig,
    pub config_bytes: Vec<u8>,
}

/// Selects the manifest for a platform from a repository.
pub struct ManifestSelector<'a> {
    pub repository: &'a Repository,
    pub store: &'a Store,
    pub platform: &'a Platform,
    /// Whether an image that has no index may have any architecture.
    pub any_architecture: bool,
}

impl ManifestSelector<'_> {
    /// Follows indexes down to the first manifest that runs on the platform.
    pub async fn select(&self, name: &Reference, top: Document) -> Result<SelectedManifest> {
        let mut document = top;
        for depth in 0..=NESTING_LIMIT {
            let what = format!("manifest {}", document.descriptor.digest);
            let media_type = media_type(&what, &document)?;
            document.descriptor.media_type = media_type;
            if document.descriptor.is_manifest() {
                return self.image(name, document, self.any_architecture && depth == 0).await;
            }

            if !document.descriptor.is_index() {
                let media_type = &document.descriptor.media_type;
                let reason = format!("its media type {media_type:?} is not supported");
                return Err(oci::Error::InvalidDocument { what, reason }.into());
            }

            let index = Index::parse(&what, &document.bytes)?;
            let next = index.pick(&name.familiar(), self.platform)?;
            let fetched = self.repository.manifest(&next.digest.to_string()).await?;
            oci::verify(&what, &next.digest, next.size, &fetched.descriptor.digest, fetched.descriptor.size)?;
            document = fetched;
        }

        let reason = format!("indexes are nested more than {NESTING_LIMIT} levels deep");
        Err(oci::Error::InvalidDocument { what: name.familiar(), reason }.into())
    }

    async fn image(&self, name: &Reference, document: Document, any_architecture: bool) -> Result<SelectedManifest> {
        let what = name.familiar();
        let manifest = Manifest::parse(&what, &document.bytes)?;
        if !manifest.is_image() {
            let reason = format!("it is not an image: its config has media type {:?}", manifest.config.media_type);
            return Err(oci::Error::InvalidDocument { what, reason }.into());
        }

        let cached = self.store.document(&manifest.config.digest);
        let config_bytes = match cached {
            Some(bytes) => bytes,
            None => self.repository.document(&manifest.config).await?,
        };
        let config = ImageConfig::parse(&what, &config_bytes)?;
        manifest.check_config(&what, &config)?;

        let wanted = self.platform;
        let image_platform = config.platform();
        let is_usable = wanted.accepts(&image_platform) || (any_architecture && wanted.os == image_platform.os);
        if !is_usable {
            let wanted = wanted.to_string();
            let available = vec![image_platform.to_string()];
            return Err(oci::Error::NoPlatform { image: what, wanted, available }.into());
        }
        Ok(SelectedManifest { document, manifest, config, config_bytes })
    }
}
