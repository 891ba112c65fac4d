//! Finds and verifies the images in an OCI layout archive or a `docker save` archive.

pub mod docker;
pub mod oci_layout;

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::Read;

use oci::Digest;
use oci::manifest::{DOCUMENT_LIMIT, Descriptor, ImageConfig, Manifest, Platform};
use oci::reference::Reference;

use crate::archive::{Decoder, Kind, LimitedReader, Limits, TarReader};
use crate::content::{ContentStore, Ingested, ingest};
use crate::error::{Error, Result};

/// Maximum number of files in an image archive. Enough for the layers, manifests and configs of a few hundred images.
const FILE_LIMIT: u64 = 20_000;
/// Maximum total bytes of manifests, indexes and configs read from one archive. Indexes can list the same document many
/// times at every level, so a small archive could otherwise cost unbounded time and memory.
const READ_LIMIT: u64 = 128 << 20;
/// Minimum number of bytes that each document counts towards [`READ_LIMIT`], which also limits the number of tiny
/// documents.
const READ_MINIMUM: u64 = 4 << 10;
/// Maximum number of links followed to resolve one file name in an archive.
const LINK_LIMIT: usize = 8;

/// An image with its manifest and config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The digest of the image config.
    pub id: Digest,
    pub manifest: Manifest,
    pub config: ImageConfig,
}

/// A complete, verified image found in an archive.
pub struct ArchiveImage {
    pub image: Image,
    platform: Platform,
    pub manifest: Descriptor,
    /// The serialized manifest. Generated for `docker save` archives, which contain none.
    pub manifest_bytes: Vec<u8>,
    pub blobs: Vec<Digest>,
    /// Uncompressed size of each layer in bytes, bottom first.
    pub sizes: Vec<u64>,
    pub names: Vec<Reference>,
}

impl ArchiveImage {
    /// Checks that the image is for `wanted`, or else for Linux.
    pub fn check_platform(&self, wanted: Option<&Platform>) -> Result<()> {
        let host = Platform::host();
        if wanted.map_or(self.platform.os == host.os, |wanted| wanted.accepts(&self.platform)) {
            return Ok(());
        }

        Err(Error::Oci(oci::Error::NoPlatform {
            image: self.names.first().map_or_else(|| self.image.id.to_string(), Reference::familiar),
            wanted: wanted.unwrap_or(&host).to_string(),
            available: vec![self.platform.to_string()],
        }))
    }
}

/// The staged files of an image archive, indexed by name and by digest.
#[derive(Default)]
pub struct ArchiveFiles {
    names: HashMap<String, Digest>,
    links: HashMap<String, String>,
    pub blobs: BTreeMap<Digest, Ingested>,
    /// Bytes counted towards [`READ_LIMIT`] so far.
    bytes_read: Cell<u64>,
}

impl ArchiveFiles {
    /// Stages all files of an archive without publishing them in `content`. The archive may be compressed.
    ///
    /// # Errors
    /// Returns [`Error::LimitExceeded`], or an error for a truncated or malformed archive. Nothing is stored on error.
    pub fn stage(content: &ContentStore, source: impl Read, limits: Limits) -> Result<ArchiveFiles> {
        let decoder = Decoder::detect(source).map_err(|error| Error::io("read", "the archive", error))?;
        let bounds = Limits { entries: limits.entries.min(FILE_LIMIT), ..limits };
        let mut tar = TarReader::new(LimitedReader::new(decoder, limits.bytes, "bytes"), bounds);
        let mut files = ArchiveFiles::default();
        while let Some(entry) = tar.next_entry()? {
            let Some(name) = normalize_path(b"", &entry.path) else {
                return Err(Error::entry(&entry.path, "its path escapes the archive"));
            };
            match entry.kind {
                Kind::File(_) => files.add(name, ingest(content, &mut tar, limits.bytes)?),
                Kind::Symlink(target) => files.link(name, &entry.path, &target, true)?,
                Kind::HardLink(target) => files.link(name, &entry.path, &target, false)?,
                Kind::Directory | Kind::Fifo | Kind::CharDevice(..) | Kind::BlockDevice(..) => {}
            }
        }
        Ok(files)
    }

    /// Returns `true` for an OCI layout and `false` for a `docker save` archive.
    ///
    /// # Errors
    /// Returns [`Error::InvalidArchive`] if the archive is neither.
    pub fn is_layout(&self) -> Result<bool> {
        let is_layout = self.has("oci-layout") && self.has("index.json");
        match is_layout || self.has("manifest.json") {
            true => Ok(is_layout),
            false => {
                Err(Error::archive("not an image archive: expected either oci-layout and index.json, or manifest.json"))
            }
        }
    }

    /// Publishes all staged files in `content`.
    pub fn publish(self, content: &ContentStore) -> Result<()> {
        self.blobs.into_values().try_for_each(|file| content.publish(file.blob))
    }

    /// Adds a staged file under `name`.
    pub fn add(&mut self, name: String, file: Ingested) {
        self.names.insert(name, file.blob.digest);
        self.blobs.insert(file.blob.digest, file);
    }

    fn link(&mut self, name: String, path: &[u8], target: &[u8], relative: bool) -> Result<()> {
        let dir = match path.iter().rposition(|&b| b == b'/') {
            Some(end) if relative => &path[..end],
            _ => &b""[..],
        };
        let target =
            normalize_path(dir, target).ok_or_else(|| Error::entry(path, "its link target escapes the archive"))?;
        self.links.insert(name, target);
        Ok(())
    }

    fn has(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Finds the file `name`, following links.
    fn find(&self, name: &str) -> Option<&Ingested> {
        let mut name = normalize_path(b"", name.as_bytes())?;
        for _ in 0..LINK_LIMIT {
            if let Some(digest) = self.names.get(&name) {
                return self.blobs.get(digest);
            }
            name = self.links.get(&name)?.clone();
        }
        None
    }

    /// Reads the JSON document `name`.
    fn document(&self, name: &str) -> Result<Vec<u8>> {
        let file = self.find(name).ok_or_else(|| Error::archive(format!("{name} is missing")))?;
        self.read(file)
    }

    /// Reads a manifest, index or config, and counts it towards [`READ_LIMIT`].
    fn read(&self, file: &Ingested) -> Result<Vec<u8>> {
        let bytes = file.blob.read(DOCUMENT_LIMIT)?;
        self.bytes_read.set(self.bytes_read.get() + READ_MINIMUM.max(bytes.len() as u64));
        if self.bytes_read.get() > READ_LIMIT {
            return Err(Error::LimitExceeded { what: "bytes of manifests, indexes and configs", limit: READ_LIMIT });
        }
        Ok(bytes)
    }

    /// Finds the blob for `descriptor` at its path in the OCI layout, and verifies its digest and size.
    fn blob(&self, descriptor: &Descriptor) -> Result<&Ingested> {
        let name = format!("blobs/sha256/{}", descriptor.digest.hex());
        let file = self.find(&name).ok_or_else(|| Error::archive(format!("blob {} is missing", descriptor.digest)))?;
        oci::verify(
            &format!("blob {}", descriptor.digest),
            &descriptor.digest,
            descriptor.size,
            &file.blob.digest,
            file.blob.size,
        )?;
        Ok(file)
    }

    /// Verifies the layers of `manifest` against the diff IDs in `config`, and returns the image.
    fn verify_image(
        &self,
        manifest_bytes: Vec<u8>,
        manifest: &Manifest,
        config: &ImageConfig,
        names: Vec<Reference>,
    ) -> Result<ArchiveImage> {
        let what = || names.first().map_or_else(|| "an image".to_owned(), Reference::familiar);
        let diff_ids = &config.rootfs.diff_ids;
        manifest.check_config(&what(), config)?;
        let mut sizes = Vec::with_capacity(diff_ids.len());
        for (layer, expected) in manifest.layers.iter().zip(diff_ids) {
            let file = self.blobs.get(&layer.digest).ok_or(Error::NoSuchBlob(layer.digest))?;
            let (actual, bytes) =
                file.diff.as_ref().map_err(|reason| Error::document(format!("layer {}", layer.digest), reason))?;
            oci::verify(&format!("layer {} uncompressed", layer.digest), expected, *bytes, actual, *bytes)?;
            sizes.push(*bytes);
        }

        let digest = Digest::sha256(&manifest_bytes);
        let layers = manifest.layers.iter().map(|layer| layer.digest);
        Ok(ArchiveImage {
            image: Image { id: manifest.config.digest, manifest: manifest.clone(), config: config.clone() },
            platform: config.platform().normalize(),
            manifest: Descriptor::new(oci::manifest::MEDIA_MANIFEST, digest, manifest_bytes.len() as u64),
            blobs: layers.chain([manifest.config.digest]).collect::<HashSet<_>>().into_iter().collect(),
            manifest_bytes,
            sizes,
            names,
        })
    }
}

/// Resolves `path` relative to `dir`, removing `.`, `..` and empty components. Returns `None` if the path escapes the
/// archive or is not UTF-8.
fn normalize_path(dir: &[u8], path: &[u8]) -> Option<String> {
    let from = if path.starts_with(b"/") { &b""[..] } else { dir };
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in from.split(|&b| b == b'/').chain(path.split(|&b| b == b'/')) {
        match part {
            b"" | b"." => {}
            b".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    String::from_utf8(parts.join(&b'/')).ok()
}
