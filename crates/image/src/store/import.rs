//! `image import`: creates a single-layer image from a tar archive of a root filesystem.

use std::io::{self, Read};

use model::rfc3339;
use oci::Digest;
use oci::manifest::{History, ImageConfig, Platform, RootFs, RunConfig};
use oci::reference::Reference;

use super::Store;
use crate::archive::{Compression, Decoder, LimitedReader, TarReader};
use crate::content::ingest;
use crate::error::{Error, Result};
use crate::snapshot::Unpacker;

/// Options for `image import`.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// The name of the new image. `None` leaves it untagged.
    pub name: Option<Reference>,
    /// The run configuration of the new image.
    pub config: RunConfig,
    /// The commit message.
    pub message: Option<String>,
    /// The image's platform. Defaults to this node's platform.
    pub platform: Option<Platform>,
    /// The archive's origin, recorded in the image history: a file name or `-`.
    pub source: String,
    /// Unpacks the layer before the image is added. `None` leaves that to [`Store::prepare`].
    pub unpacker: Option<Unpacker>,
    /// The current time, in seconds since the Unix epoch.
    pub now: i64,
}

impl Store {
    /// Imports a tar archive (uncompressed, gzip, zstd, xz or bzip2) from `source` and returns the image ID.
    ///
    /// # Errors
    /// Fails if the name has a digest or the archive is invalid. Nothing is stored on error.
    pub fn import(&self, source: impl Read, options: &ImportOptions) -> Result<Digest> {
        if let Some(name) = options.name.as_ref().filter(|name| name.digest().is_some()) {
            return Err(Error::TagNeeded { reference: name.familiar() });
        }
        let source = as_layer(source).map_err(|error| Error::io("read", "the archive", error))?;
        let layer = ingest(&self.content, source, self.limits.bytes)?;
        let (diff_id, _) =
            layer.diff.clone().map_err(|reason| Error::archive(format!("cannot decompress it: {reason}")))?;
        self.check_layer(&layer.blob)?;

        let created = rfc3339::format_utc(options.now, 0);
        let platform = options.platform.clone().unwrap_or_else(Platform::host);
        let comment = options.message.clone().unwrap_or_else(|| format!("Imported from {}", options.source));
        let config = ImageConfig {
            created: Some(created.clone()),
            author: None,
            comment: Some(comment.clone()),
            architecture: platform.architecture,
            os: platform.os,
            variant: platform.variant,
            config: options.config.clone(),
            rootfs: RootFs { diff_ids: vec![diff_id], ..RootFs::default() },
            history: vec![History { created: Some(created), comment: Some(comment), ..History::default() }],
        };
        self.add_image(vec![layer], &config, options.name.as_ref(), options.unpacker.as_ref(), options.now)
    }

    /// Reads all entries of a layer, so that an invalid archive is rejected before anything is stored.
    fn check_layer(&self, blob: &crate::content::StagedBlob) -> Result<()> {
        let decoder = Decoder::detect(blob.open()?).map_err(|error| Error::io("read", "the archive", error))?;
        let mut tar = TarReader::new(LimitedReader::new(decoder, self.limits.bytes, "bytes"), self.limits);
        while tar.next_entry()?.is_some() {}
        Ok(())
    }
}

/// Decompresses `source` only if OCI has no media type for its compression.
fn as_layer(mut source: impl Read) -> io::Result<impl Read> {
    let (compression, head) = Compression::detect(&mut source)?;
    let is_kept = matches!(compression, Compression::Gzip | Compression::Zstd);
    Decoder::new(if is_kept { Compression::None } else { compression }, io::Cursor::new(head).chain(source))
}
