//! Loads `docker save` archives, whose `manifest.json` lists a config and layer tars for each image. They contain no
//! image manifest, so one is generated.

use std::collections::BTreeSet;

use oci::manifest::{Descriptor, ImageConfig, MEDIA_CONFIG, Manifest, parse_json, to_json};
use oci::reference::Reference;
use serde::Deserialize;

use super::{ArchiveFiles, ArchiveImage};
use crate::content::Ingested;
use crate::error::{Error, Result};

/// Maximum total number of images and tags in `manifest.json`.
const NAME_LIMIT: usize = 20_000;

/// One image entry in `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SavedImage {
    config: String,
    pub(super) repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Vec<String>,
}

/// Reads `manifest.json`.
pub(super) fn saved_images(files: &ArchiveFiles) -> Result<Vec<SavedImage>> {
    let images: Vec<SavedImage> = parse_json("manifest.json", &files.document("manifest.json")?)?;
    if images.len() + images.iter().flat_map(|image| image.repo_tags.iter().flatten()).count() > NAME_LIMIT {
        return Err(Error::LimitExceeded { what: "images and tags", limit: NAME_LIMIT as u64 });
    }
    Ok(images)
}

impl SavedImage {
    /// Returns the image ID, or `None` if the image's config is not in the archive.
    pub(super) fn id(&self, files: &ArchiveFiles) -> Option<oci::Digest> {
        files.find(&self.config).map(|file| file.blob.digest)
    }

    /// Parses the image's `RepoTags` as references.
    pub(super) fn names(&self) -> Result<Vec<Reference>> {
        self.repo_tags.iter().flatten().map(|name| name.parse().map_err(Error::Oci)).collect()
    }
}

/// Returns the diff IDs of the layers whose file is missing or has other content.
pub fn omitted_layers(files: &ArchiveFiles) -> Result<BTreeSet<oci::Digest>> {
    let mut omitted = BTreeSet::new();
    for saved in saved_images(files)? {
        let config = ImageConfig::parse(&saved.config, &files.document(&saved.config)?)?;
        for (name, diff_id) in saved.layers.iter().zip(config.rootfs.diff_ids) {
            let found = files.find(name).and_then(|file| file.diff.as_ref().ok());
            if found.is_none_or(|(found, _)| *found != diff_id) {
                omitted.insert(diff_id);
            }
        }
    }
    Ok(omitted)
}

/// Returns all images in the archive.
pub fn images(files: &ArchiveFiles) -> Result<Vec<ArchiveImage>> {
    saved_images(files)?.iter().map(|saved| image(files, saved)).collect()
}

fn image(files: &ArchiveFiles, saved: &SavedImage) -> Result<ArchiveImage> {
    let file = |name: &str| -> Result<&Ingested> {
        files.find(name).ok_or_else(|| Error::archive(format!("manifest.json references {name}, which is missing")))
    };
    let config_file = file(&saved.config)?;

    // The config file is usually named after its digest. If the name is a digest, it must match.
    let stem = saved.config.rsplit('/').next().unwrap_or_default().trim_end_matches(".json");
    if let Ok(expected) = oci::Digest::from_hex(stem) {
        oci::verify(&saved.config, &expected, config_file.blob.size, &config_file.blob.digest, config_file.blob.size)?;
    }

    let config = ImageConfig::parse(&saved.config, &files.read(config_file)?)?;
    let names = saved.names()?;

    let mut layers = Vec::new();
    for (position, name) in saved.layers.iter().enumerate() {
        let stored = config.rootfs.diff_ids.get(position).and_then(|diff_id| files.find(&diff_id.to_string()));
        layers.push(stored.map_or_else(|| file(name), Ok)?.layer_descriptor());
    }

    let manifest = Manifest::new(Descriptor::new(MEDIA_CONFIG, config_file.blob.digest, config_file.blob.size), layers);
    let bytes = to_json("image manifest", &manifest)?;

    // Parse the manifest again to enforce the usual manifest limits.
    let manifest = Manifest::parse("manifest.json", &bytes)?;
    files.verify_image(bytes, &manifest, &config, names)
}
