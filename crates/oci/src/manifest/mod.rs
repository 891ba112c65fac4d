//! Data types for OCI image manifests, indexes and configs, and their Docker equivalents. Pure.
//!
//! Sources: the OCI image specification 1.1 and Docker's "Image Manifest Version 2, Schema 2".

mod annotations;
mod config;
mod limits;
mod platform;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

pub use annotations::{AnnotationLevel, Annotations};
pub use config::{Healthcheck, History, ImageConfig, RootFs, RunConfig, Unit};
pub use limits::PORT_LIMIT;
pub use platform::{Fit, Platform};

use crate::digest::Digest;
use crate::error::{Error, Result};

/// Maximum size of a manifest, index or config: 8 MiB, twice what registries accept.
pub const DOCUMENT_LIMIT: u64 = 8 << 20;
/// Maximum nesting depth of indexes.
pub const NESTING_LIMIT: usize = 4;
/// Maximum number of layers in an image. overlayfs supports 500 lower directories.
pub const LAYER_LIMIT: usize = 500;

pub const MEDIA_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub const MEDIA_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub const MEDIA_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub const MEDIA_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
pub const MEDIA_LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
pub const MEDIA_LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
pub const MEDIA_DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub const MEDIA_DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
pub const MEDIA_DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";

/// An OCI content descriptor: the media type, digest and size of a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    pub media_type: String,
    pub digest: Digest,
    /// Size in bytes.
    pub size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

impl Descriptor {
    /// Creates a descriptor without a platform or annotations.
    pub fn new(media_type: &str, digest: Digest, size: u64) -> Descriptor {
        Descriptor { media_type: media_type.to_owned(), digest, size, platform: None, annotations: None }
    }

    /// Returns whether this refers to an index (a manifest list in Docker's terms).
    pub fn is_index(&self) -> bool {
        matches!(self.media_type.as_str(), MEDIA_INDEX | MEDIA_DOCKER_LIST)
    }

    /// Returns whether this refers to a single image manifest.
    pub fn is_manifest(&self) -> bool {
        matches!(self.media_type.as_str(), MEDIA_MANIFEST | MEDIA_DOCKER_MANIFEST)
    }

    /// Returns whether this refers to an uncompressed OCI layer.
    pub fn is_plain_layer(&self) -> bool {
        self.media_type == MEDIA_LAYER
    }

    /// Returns whether this refers to an attestation manifest, such as Docker's provenance or SBOM.
    pub fn is_attestation(&self) -> bool {
        self.annotation("vnd.docker.reference.type").is_some()
            || self.platform.as_ref().is_some_and(|platform| platform.os == "unknown")
    }

    /// Returns how well the declared platform suits `wanted`.
    pub fn fit(&self, wanted: &Platform) -> Fit {
        self.platform.as_ref().map_or(Fit::Unspecified, |declared| wanted.fit(declared))
    }

    /// Returns the value of the annotation `key`.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(key).map(String::as_str)
    }
}

/// The manifest of one image for one platform.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    pub config: Descriptor,
    /// The layers, bottom first.
    #[serde(default)]
    pub layers: Vec<Descriptor>,
}

impl Manifest {
    /// Creates an OCI manifest from `config` and `layers`, bottom first.
    pub fn new(config: Descriptor, layers: Vec<Descriptor>) -> Manifest {
        Manifest { schema_version: 2, media_type: Some(MEDIA_MANIFEST.to_owned()), config, layers }
    }

    /// Parses a manifest. `what` names the document in errors.
    ///
    /// # Errors
    /// Returns [`Error::InvalidDocument`] if the manifest is malformed, has a schema version other than 2, or has more
    /// than [`LAYER_LIMIT`] layers.
    pub fn parse(what: &str, bytes: &[u8]) -> Result<Manifest> {
        let manifest: Manifest = parse_json(what, bytes)?;
        if parse_json::<ManifestKindProbe>(what, bytes)?.suggests_index() {
            return Err(Error::document(what, AMBIGUOUS));
        }

        if manifest.schema_version != 2 {
            return Err(Error::document(
                what,
                format!("schemaVersion {} is not supported, only 2", manifest.schema_version),
            ));
        }

        if manifest.layers.len() > LAYER_LIMIT {
            return Err(Error::document(
                what,
                format!("it has {} layers, more than {LAYER_LIMIT}", manifest.layers.len()),
            ));
        }
        Ok(manifest)
    }

    /// Checks that `config` has the same number of layers as the manifest and passes [`ImageConfig::check_limits`].
    ///
    /// # Errors
    /// Returns [`Error::InvalidDocument`].
    pub fn check_config(&self, what: &str, config: &ImageConfig) -> Result<()> {
        let manifest_layers = self.layers.len();
        let config_layers = config.rootfs.diff_ids.len();
        if manifest_layers != config_layers {
            return Err(Error::document(
                what,
                format!("its config has {config_layers} layers, but its manifest has {manifest_layers}"),
            ));
        }
        config.check_limits(what)
    }

    /// Returns whether the manifest describes an image, and not an artifact such as a signature or attestation.
    pub fn is_image(&self) -> bool {
        // Old versions of Docker copied the other types from a registry's response.
        matches!(
            self.config.media_type.as_str(),
            MEDIA_CONFIG | MEDIA_DOCKER_CONFIG | "application/octet-stream" | "application/json" | "text/html" | ""
        )
    }
}

/// An image index: a list of manifests, one per platform.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Index {
    pub schema_version: u32,
    pub manifests: Vec<Descriptor>,
}

impl Index {
    /// Parses an index.
    ///
    /// # Errors
    /// Returns [`Error::InvalidDocument`] if `bytes` is not a valid index.
    pub fn parse(what: &str, bytes: &[u8]) -> Result<Index> {
        let index: Index = parse_json(what, bytes)?;
        if parse_json::<ManifestKindProbe>(what, bytes)?.suggests_manifest() {
            return Err(Error::document(what, AMBIGUOUS));
        }
        if index.schema_version != 2 {
            return Err(Error::document(
                what,
                format!("schemaVersion {} is not supported, only 2", index.schema_version),
            ));
        }
        Ok(index)
    }

    /// Returns the listed manifests, excluding attestations.
    pub fn images(&self) -> impl Iterator<Item = &Descriptor> {
        self.manifests.iter().filter(|descriptor| !descriptor.is_attestation())
    }

    /// Selects the first manifest with the best [`Fit`] for `platform`. `image` is used in the error message.
    ///
    /// # Errors
    /// Returns [`Error::NoPlatform`], which lists the available platforms.
    pub fn pick(&self, image: &str, platform: &Platform) -> Result<&Descriptor> {
        let usable = self.images().filter(|descriptor| descriptor.fit(platform) != Fit::Foreign);
        let chosen = usable.min_by_key(|descriptor| descriptor.fit(platform));

        chosen.filter(|descriptor| descriptor.size <= DOCUMENT_LIMIT).ok_or_else(|| {
            let mut available: Vec<String> =
                self.images().filter_map(|descriptor| Some(descriptor.platform.as_ref()?.to_string())).collect();
            available.sort();
            available.dedup();
            Error::NoPlatform { image: image.to_owned(), wanted: platform.to_string(), available }
        })
    }

    /// Serializes an OCI index that lists `manifests`.
    ///
    /// # Errors
    /// Never fails in practice. A serialization failure would be returned as [`Error::InvalidDocument`].
    pub fn write(manifests: &[Descriptor]) -> Result<Vec<u8>> {
        let index = serde_json::json!({"schemaVersion": 2, "mediaType": MEDIA_INDEX, "manifests": manifests});
        to_json("image index", &index)
    }
}

const AMBIGUOUS: &str = "it is ambiguous: it has the fields or media type of both a manifest and an index";

/// The fields that distinguish a manifest from an index. A document that has the fields of both is rejected, because
/// different readers could resolve its digest to different images (CVE-2021-41190).
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestKindProbe {
    media_type: Option<String>,
    layers: Option<Vec<IgnoredAny>>,
    manifests: Option<Vec<IgnoredAny>>,
}

impl ManifestKindProbe {
    fn suggests_index(&self) -> bool {
        self.manifests.as_ref().is_some_and(|manifests| !manifests.is_empty())
            || matches!(self.media_type.as_deref(), Some(MEDIA_INDEX | MEDIA_DOCKER_LIST))
    }

    fn suggests_manifest(&self) -> bool {
        self.layers.as_ref().is_some_and(|layers| !layers.is_empty())
            || matches!(self.media_type.as_deref(), Some(MEDIA_MANIFEST | MEDIA_DOCKER_MANIFEST))
    }
}

/// The descriptors that a manifest or index references.
#[derive(Deserialize)]
pub struct References {
    pub config: Option<Descriptor>,
    #[serde(default)]
    pub layers: Vec<Descriptor>,
    #[serde(default)]
    pub manifests: Vec<Descriptor>,
}

impl References {
    /// Returns the config and layers, but not the child manifests.
    pub fn blobs(&self) -> impl Iterator<Item = &Descriptor> {
        self.config.iter().chain(&self.layers)
    }
}

/// Returns the platforms of the images in an index. The list is empty if `document` is not an index.
pub fn platforms(document: &[u8]) -> Vec<Platform> {
    let index = Index::parse("an index", document).map(|index| index.manifests).unwrap_or_default();
    // Attestations are listed as images of an unknown platform.
    index.into_iter().filter_map(|found| found.platform).filter(|platform| platform.os != "unknown").collect()
}

impl ImageConfig {
    /// Serializes a config that was produced on this node, and checks that the store could read it back.
    ///
    /// # Errors
    /// Returns [`Error::InvalidDocument`] or [`Error::TooLarge`] if the config exceeds a limit.
    pub fn to_checked_json(&self) -> Result<Vec<u8>> {
        self.check_limits("the new image")?;
        let bytes = to_json("image config", self)?;
        if bytes.len() as u64 > DOCUMENT_LIMIT {
            let what = "the config of the new image, including its history,".to_owned();
            return Err(Error::TooLarge { what, actual: bytes.len() as u64, limit: DOCUMENT_LIMIT });
        }
        ImageConfig::parse("config of the new image", &bytes)?;
        Ok(bytes)
    }

    /// Parses an image config.
    ///
    /// # Errors
    /// Returns [`Error::InvalidDocument`] if `bytes` is not a valid image config.
    pub fn parse(what: &str, bytes: &[u8]) -> Result<ImageConfig> {
        let config: ImageConfig = parse_json(what, bytes)?;
        if !matches!(config.rootfs.kind.as_str(), "layers" | "") {
            return Err(Error::document(
                what,
                format!("rootfs type {:?} is not supported, only layers", config.rootfs.kind),
            ));
        }
        Ok(config)
    }
}

/// Parses JSON by [Go's rules](crate::json). `what` names the document in the error.
pub fn parse_json<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T> {
    let value = crate::json::parse(bytes).map_err(|error| Error::document(what, error))?;
    crate::json::from_value(&value).map_err(|error| Error::document(what, error))
}

/// Serializes `value` as JSON. `what` names the document in the error.
pub fn to_json<T: Serialize>(what: &str, value: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::document(what, error))
}

/// Returns the media type that a manifest or index declares. Falls back to the OCI manifest or index type.
pub fn declared_media_type(bytes: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct MediaTypeProbe {
        media_type: Option<String>,
        manifests: Option<serde::de::IgnoredAny>,
    }

    let typed = parse_json::<MediaTypeProbe>("manifest", bytes).ok();
    let is_index = typed.as_ref().is_some_and(|typed| typed.manifests.is_some());
    let declared =
        typed.and_then(|typed| typed.media_type).filter(|declared| !declared.is_empty() && declared.len() < 256);
    let default = if is_index { MEDIA_INDEX } else { MEDIA_MANIFEST };
    declared.unwrap_or_else(|| default.to_owned())
}
