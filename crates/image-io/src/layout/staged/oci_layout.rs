//! Loads OCI image layouts. `index.json` may contain nested indexes, with one manifest per platform.

use std::collections::BTreeMap;

use oci::manifest::{Descriptor, ImageConfig, Index, Manifest, NESTING_LIMIT, Platform, parse_json};
use oci::reference::Reference;
use serde::Deserialize;

use super::{ArchiveFiles, ArchiveImage, docker};
use crate::error::{Error, Result};

/// The supported `imageLayoutVersion`.
const VERSION: &str = "1.0.0";
/// Maximum number of manifests considered for one image name.
const MANIFEST_LIMIT: usize = 1000;
/// The annotation in which containerd and Docker store the full image name. The OCI annotation may hold just a tag.
pub(crate) const FULL_NAME: &str = "io.containerd.image.name";
pub(crate) const REF_NAME: &str = "org.opencontainers.image.ref.name";

/// The content of the `oci-layout` file.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LayoutMarker {
    image_layout_version: String,
}

/// Validates the content of the `oci-layout` file.
///
/// # Errors
/// Returns [`oci::Error::InvalidDocument`] if it is malformed, or [`Error::InvalidArchive`] for an unsupported layout
/// version.
pub(crate) fn check_marker(bytes: &[u8]) -> Result<()> {
    let marker: LayoutMarker = parse_json("oci-layout", bytes)?;
    if marker.image_layout_version != VERSION {
        let version = marker.image_layout_version;
        return Err(Error::archive(format!("unsupported OCI layout version {version:?}: expected {VERSION}")));
    }
    Ok(())
}

/// Validates the layout version and reads `index.json`.
///
/// # Errors
/// Returns the errors of [`check_marker`], or [`oci::Error::TooLarge`].
pub fn index(files: &ArchiveFiles) -> Result<Vec<u8>> {
    check_marker(&files.document("oci-layout")?)?;
    files.document("index.json")
}

/// Returns one image for each name in the layout.
pub fn images(files: &ArchiveFiles, platform: Option<&Platform>) -> Result<Vec<ArchiveImage>> {
    let index = Index::parse("index.json", &index(files)?)?;
    let mut candidates = Vec::new();
    for (name, descriptors) in group_by_name(index)? {
        let mut leaves = Vec::new();
        for descriptor in &descriptors {
            flatten(files, descriptor, 0, &mut leaves)?;
        }
        if leaves.is_empty() {
            continue;
        }

        let platform = platform.cloned().unwrap_or_else(|| default_platform(files, &leaves));
        leaves.sort_by_cached_key(|leaf| (files.blob(leaf).is_err(), leaf.fit(&platform)));
        candidates.push(pick(files, name, leaves, &platform)?);
    }

    name_from_docker(files, &mut candidates)?;
    Ok(candidates)
}

/// Groups the index's entries by image name. Each unnamed entry forms a separate group.
fn group_by_name(index: Index) -> Result<Vec<(Option<Reference>, Vec<Descriptor>)>> {
    let mut named: BTreeMap<Reference, Vec<Descriptor>> = BTreeMap::new();
    let mut groups = Vec::new();
    for descriptor in index.manifests {
        match name(&descriptor)? {
            Some(name) => named.entry(name).or_default().push(descriptor),
            None => groups.push((None, vec![descriptor])),
        }
    }
    groups.extend(named.into_iter().map(|(name, descriptors)| (Some(name), descriptors)));
    Ok(groups)
}

fn name(descriptor: &Descriptor) -> Result<Option<Reference>> {
    if let Some(full) = descriptor.annotation(FULL_NAME) {
        return Ok(Some(full.parse()?));
    }
    match descriptor.annotation(REF_NAME) {
        Some(text) if text.contains(['/', ':']) => Ok(Some(text.parse()?)),
        _ => Ok(None),
    }
}

/// Collects the manifests reachable from `descriptor` into `leaves`, skipping attestations. Manifests that a nested
/// index lists but the archive lacks are included, so that errors can name their platforms.
fn flatten(files: &ArchiveFiles, descriptor: &Descriptor, depth: usize, leaves: &mut Vec<Descriptor>) -> Result<()> {
    if leaves.len() >= MANIFEST_LIMIT || depth > NESTING_LIMIT {
        return Err(Error::archive("its indexes are nested too deeply or list too many manifests"));
    }
    if descriptor.is_attestation() {
        return Ok(());
    }

    if descriptor.is_manifest() {
        leaves.push(descriptor.clone());
        return Ok(());
    }

    // The OCI specification says that an unknown media type is not an error.
    if !descriptor.is_index() {
        return Ok(());
    }

    let bytes = files.read(files.blob(descriptor)?)?;
    let index = Index::parse(&format!("index {}", descriptor.digest), &bytes)?;
    index.manifests.iter().try_for_each(|nested| flatten(files, nested, depth + 1, leaves))
}

/// Returns the platform that suits this node best, among the images that the archive really contains.
fn default_platform(files: &ArchiveFiles, leaves: &[Descriptor]) -> Platform {
    let host = Platform::host();
    let present = leaves.iter().filter(|leaf| files.blob(leaf).is_ok());
    let platforms =
        present.filter_map(|leaf| leaf.platform.clone().or_else(|| Some(read_image(files, leaf).ok()?.2.platform())));

    let best = platforms.min_by_key(|found| (host.fit(found), found.os != host.os));
    best.filter(|best| !host.can_run(best)).unwrap_or(host)
}

/// Reads a manifest, as bytes and parsed, and its config.
fn read_image(files: &ArchiveFiles, leaf: &Descriptor) -> Result<(Vec<u8>, Manifest, ImageConfig)> {
    let bytes = files.read(files.blob(leaf)?)?;
    let manifest = Manifest::parse(&format!("manifest {}", leaf.digest), &bytes)?;
    if !manifest.is_image() {
        return Err(Error::archive(format!(
            "manifest {} is not an image: its config has media type {:?}",
            leaf.digest, manifest.config.media_type
        )));
    }

    let config = files.read(files.blob(&manifest.config)?)?;
    let config = ImageConfig::parse(&format!("config {}", manifest.config.digest), &config)?;
    Ok((bytes, manifest, config))
}

/// Returns the first image that runs on `platform`. A manifest's platform comes from its descriptor, or else from its
/// config.
fn pick(
    files: &ArchiveFiles,
    name: Option<Reference>,
    leaves: Vec<Descriptor>,
    platform: &Platform,
) -> Result<ArchiveImage> {
    let mut available = Vec::new();
    for leaf in leaves {
        if let Some(declared) = leaf.platform.as_ref().filter(|declared| !platform.accepts(declared)) {
            available.push(declared.to_string());
            continue;
        }

        let (bytes, manifest, config) = read_image(files, &leaf)?;
        if !platform.accepts(&config.platform()) {
            available.push(config.platform().to_string());
            continue;
        }

        for layer in &manifest.layers {
            files.blob(layer)?;
        }
        return files.verify_image(bytes, &manifest, &config, name.into_iter().collect());
    }

    available.sort();
    available.dedup();
    let image = name.map_or_else(|| "the archive".to_owned(), |name| name.familiar());
    Err(oci::Error::NoPlatform { image, wanted: platform.to_string(), available }.into())
}

/// Takes image names from `manifest.json` if the OCI layout lacks them. `docker save` writes both formats.
fn name_from_docker(files: &ArchiveFiles, candidates: &mut [ArchiveImage]) -> Result<()> {
    if !files.has("manifest.json") || candidates.iter().all(|candidate| !candidate.names.is_empty()) {
        return Ok(());
    }

    for saved in docker::saved_images(files)? {
        let id = saved.id(files);
        if let Some(candidate) = candidates.iter_mut().find(|candidate| Some(candidate.image.id) == id) {
            candidate.names.extend(saved.names()?);
        }
    }

    for candidate in candidates {
        candidate.names.sort();
        candidate.names.dedup();
    }
    Ok(())
}
