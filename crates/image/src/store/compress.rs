//! Compresses uncompressed layers, such as those of imported images, before they are pushed to a registry.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use oci::Digest;
use oci::manifest::{Descriptor, MEDIA_LAYER_GZIP, to_json};

use super::Store;
use crate::archive::Decoder;
use crate::content::StagedBlob;
use crate::error::{Error, Result};

/// On programs and libraries, this takes 70% of the time of the default level 6, and its output is 3% larger.
const GZIP_LEVEL: Compression = Compression::new(4);

impl Store {
    /// Compresses the uncompressed layers of the image `id` and gives the image a new manifest. The old manifest and
    /// its layers are retained, because services may reference them. Compression is deterministic, so a layer that was
    /// pushed before gets the same digest again.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`], or [`Error::Io`].
    pub fn compress(&self, id: &Digest) -> Result<()> {
        let (mut image, descriptor, _bytes) = self.get_with_manifest(&id.to_string())?;
        if !image.manifest.layers.iter().any(Descriptor::is_plain_layer) {
            return Ok(());
        }

        let _lease = self.lease(image.manifest.layers.iter().map(|layer| layer.digest));
        let mut staged = Vec::new();
        for layer in image.manifest.layers.iter_mut().filter(|layer| layer.is_plain_layer()) {
            let blob = self.compress_layer(layer)?;
            *layer = Descriptor::new(MEDIA_LAYER_GZIP, blob.digest, blob.size);
            staged.push(blob);
        }

        let manifest = to_json("image manifest", &image.manifest)?;
        let _shared = self.gc_lock.read();
        staged.into_iter().try_for_each(|blob| self.publish(blob))?;
        let digest = self.content.put(&manifest)?;
        let descriptor = Descriptor::new(&descriptor.media_type, digest, manifest.len() as u64);

        self.update_catalog(|catalog| {
            catalog.replace_manifest(id, descriptor);
            Ok(())
        })
    }

    fn compress_layer(&self, layer: &Descriptor) -> Result<StagedBlob> {
        let failed = |error| Error::io("compress", format!("layer {}", layer.digest), error);
        // The media type does not prove that the layer is uncompressed.
        let mut content = Decoder::detect(self.content.open_verified(&layer.digest, layer.size)?).map_err(failed)?;
        let mut encoder = GzEncoder::new(io::BufWriter::new(self.content.writer()?), GZIP_LEVEL);
        io::copy(&mut content, &mut encoder).map_err(failed)?;
        let mut writer = encoder.finish().map_err(failed)?;
        writer.flush().map_err(failed)?;
        writer.into_inner().map_err(|error| failed(error.into_error()))?.finish()
    }
}
