//! `commit`: creates an image by adding a container's changes as a layer on top of its image.

use std::io::Read;

use model::rfc3339;
use oci::Digest;
use oci::manifest::{Descriptor, History, ImageConfig, MEDIA_CONFIG, MEDIA_MANIFEST, Manifest, RunConfig, to_json};
use oci::reference::Reference;

use super::{Image, Store};
use crate::archive::{Decoder, LimitedReader, TarReader};
use crate::catalog::Origin;
use crate::content::{Ingested, StagedBlob, ingest};
use crate::error::{Error, Result};

/// Options for `commit`.
#[derive(Clone, Debug, Default)]
pub struct CommitOptions {
    /// The name of the new image. `None` leaves it untagged.
    pub name: Option<Reference>,
    /// The author of the new image.
    pub author: Option<String>,
    /// The commit message.
    pub message: Option<String>,
    /// The run configuration of the new image.
    pub config: RunConfig,
    /// The container's command, recorded in the image history.
    pub created_by: String,
    /// The current time, in seconds since the Unix epoch.
    pub now: i64,
}

impl Store {
    /// Creates an image from `parent` and one more layer, given as an uncompressed archive. An empty archive adds no
    /// layer.
    ///
    /// # Errors
    /// Fails if the name has a digest or the archive is invalid. Nothing is stored on error.
    pub fn commit(&self, parent: &Image, layer: impl Read, options: CommitOptions) -> Result<Digest> {
        let CommitOptions { name, author, message, config: run, created_by, now } = options;
        if let Some(name) = name.as_ref().filter(|name| name.digest().is_some()) {
            return Err(Error::TagNeeded { reference: name.familiar() });
        }

        let _lease = self.lease(parent.manifest.layers.iter().map(|layer| layer.digest));
        let layer = ingest(&self.content, layer, self.limits.bytes)?;
        let layer = Some(layer).filter(|layer| self.has_entries(&layer.blob).unwrap_or(true));
        let created = rfc3339::format_utc(now, 0);
        let mut config = parent.config.clone();
        let mut layers = parent.manifest.layers.clone();
        if let Some(layer) = &layer {
            let diff = layer.diff.clone();
            config.rootfs.diff_ids.push(diff.map_err(|reason| Error::document("the container's layer", reason))?.0);
            layers.push(layer.layer_descriptor());
        }

        config.history.push(History {
            created: Some(created.clone()),
            created_by: Some(created_by),
            author: author.clone(),
            comment: message.clone(),
            empty_layer: layer.is_none().then_some(true),
        });

        let config = ImageConfig { created: Some(created), author, comment: message, config: run, ..config };
        let mut sizes = Vec::from_iter(self.layers_of(parent).iter().map(|layer| layer.size));
        sizes.extend(layer.as_ref().and_then(|layer| layer.diff.as_ref().ok()).map(|(_, size)| *size));
        let _shared = self.gc_lock.read();
        let id = self.add_commit(Origin::User, layer, &config, layers, sizes, now)?;
        name.map_or(Ok(()), |name| self.update_catalog(|catalog| catalog.tag(&name, &id, now)))?;
        Ok(id)
    }

    pub(super) fn has_entries(&self, blob: &StagedBlob) -> Result<bool> {
        let decoder = Decoder::detect(blob.open()?).map_err(|error| Error::io("read", "the layer", error))?;
        let mut tar = TarReader::new(LimitedReader::new(decoder, self.limits.bytes, "bytes"), self.limits);
        Ok(tar.next_entry()?.is_some())
    }

    pub(super) fn add_commit(
        &self,
        origin: Origin,
        layer: Option<Ingested>,
        config: &ImageConfig,
        layers: Vec<Descriptor>,
        sizes: Vec<u64>,
        now: i64,
    ) -> Result<Digest> {
        let bytes = config.to_checked_json()?;
        let id = Digest::sha256(&bytes);
        let manifest = Manifest::new(Descriptor::new(MEDIA_CONFIG, id, bytes.len() as u64), layers);
        let manifest = to_json("image manifest", &manifest)?;

        // Parse the manifest again to enforce the usual manifest limits.
        Manifest::parse("image manifest", &manifest)?;
        layer.map_or(Ok(()), |layer| self.publish(layer.blob))?;
        self.content.put(&bytes)?;
        let descriptor = Descriptor::new(MEDIA_MANIFEST, self.content.put(&manifest)?, manifest.len() as u64);

        self.update_catalog(|catalog| {
            catalog.add_from(origin, id, descriptor, sizes, now);
            Ok(id)
        })
    }
}
