//! `image load`: loads OCI layouts and both old and new `docker save` archives.
//!
//! Every file in the archive is staged (hashed and fsynced, but not published) as it is streamed, because the manifests
//! that describe the files may come last. Only the files of complete, verified images are published. The rest are
//! discarded.

use std::io::Read;

use image_io::layout::staged::{ArchiveFiles, ArchiveImage, docker, oci_layout};
use oci::Digest;
use oci::manifest::Platform;
use oci::reference::Reference;

use super::{Image, Store};
use crate::content::ingest;
use crate::error::{Error, Result};
use crate::snapshot::Unpacker;

/// An image that was loaded from an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedImage {
    pub id: Digest,
    /// `name:tag` references in familiar (short) form. Empty if the archive gives the image no name.
    pub names: Vec<String>,
}

impl Store {
    /// Loads all images for `platform` from a tar archive (uncompressed, gzip, zstd, xz or bzip2) and returns them with
    /// their names. Without a platform, it prefers that of the node, but loads any image for Linux. `now` is in seconds
    /// since the Unix epoch.
    ///
    /// # Errors
    /// Returns [`oci::Error::NoPlatform`] with the available platforms, or an error for a digest mismatch, a
    /// malformed archive or a layer that cannot be unpacked. On error, none of the archive's images is added.
    pub fn load(
        &self,
        source: impl Read,
        platform: Option<&Platform>,
        unpacker: &Unpacker,
        now: i64,
    ) -> Result<Vec<LoadedImage>> {
        let mut files = ArchiveFiles::stage(&self.content, source, self.limits)?;
        let candidates = if files.is_layout()? {
            oci_layout::images(&files, platform)?
        } else {
            self.stage_omitted_layers(&mut files)?;
            docker::images(&files)?
        };

        if candidates.is_empty() {
            return Err(Error::archive("it contains no images"));
        }
        candidates.iter().try_for_each(|image| image.check_platform(platform))?;
        self.add_candidates(files, candidates, unpacker, now)
    }

    /// Adds the stored layers that the archive omits, named by their diff IDs. Buildpacks and Bazel omit the layers
    /// that the daemon already has.
    fn stage_omitted_layers(&self, files: &mut ArchiveFiles) -> Result<()> {
        let mut omitted = docker::omitted_layers(files)?;
        if omitted.is_empty() {
            return Ok(());
        }

        for image in self.list()?.iter().filter_map(|summary| self.get(&summary.id.to_string()).ok()) {
            for (layer, diff_id) in image.manifest.layers.iter().zip(&image.config.rootfs.diff_ids) {
                if omitted.remove(diff_id) {
                    let blob = self.content.open_verified(&layer.digest, layer.size)?;
                    files.add(diff_id.to_string(), ingest(&self.content, blob, self.limits.bytes)?);
                }
            }
        }
        Ok(())
    }

    fn add_candidates(
        &self,
        mut files: ArchiveFiles,
        candidates: Vec<ArchiveImage>,
        unpacker: &Unpacker,
        now: i64,
    ) -> Result<Vec<LoadedImage>> {
        let digests = candidates.iter().flat_map(|candidate| &candidate.blobs);
        let blobs = digests.filter_map(|digest| files.blobs.remove(digest)).collect();
        let images: Vec<&Image> = candidates.iter().map(|candidate| &candidate.image).collect();
        let _lease = self.publish_layers(&images, blobs, Some(unpacker))?;

        let _shared = self.gc_lock.read();
        for candidate in &candidates {
            self.content.put(&candidate.manifest_bytes)?;
        }

        self.update_catalog(|catalog| {
            for candidate in &candidates {
                catalog.add(candidate.image.id, candidate.manifest.clone(), candidate.sizes.clone(), now);
                candidate.names.iter().try_for_each(|name| catalog.tag(name, &candidate.image.id, now))?;
            }
            Ok(())
        })?;

        let names =
            |names: Vec<Reference>| names.iter().map(|name| name.clone().with_default_tag().familiar()).collect();
        Ok(candidates
            .into_iter()
            .map(|candidate| LoadedImage { id: candidate.image.id, names: names(candidate.names) })
            .collect())
    }
}
