//! The local manifest list that `orca manifest` stores until it is pushed. Pure.

use oci::Digest;
use oci::manifest::{MEDIA_DOCKER_LIST, MEDIA_INDEX, MEDIA_MANIFEST};
use serde::{Deserialize, Serialize};

/// Version of the on-disk format.
const VERSION: u32 = 1;

/// A local manifest list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ManifestList {
    version: u32,
    /// The fully qualified reference of the list.
    pub name: String,
    /// The manifests, in the order in which they were added.
    pub entries: Vec<Entry>,
}

/// A manifest in a manifest list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The fully qualified reference under which the manifest was added.
    pub reference: String,
    pub descriptor: ManifestDescriptor,
}

/// The descriptor of a manifest, as it appears in a manifest list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ManifestDescriptor {
    pub media_type: String,
    /// Size of the manifest in bytes.
    pub size: u64,
    pub digest: Digest,
    pub platform: Platform,
}

/// The `platform` object of an image index. It can also be deserialized from an image config, which has the same fields
/// at its top level.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    /// The CPU architecture, as a Go `GOARCH` value.
    #[serde(default)]
    pub architecture: String,
    #[serde(default)]
    pub os: String,
    #[serde(default, rename = "os.version", skip_serializing_if = "Option::is_none")]
    pub os_version: Option<String>,
    #[serde(default, rename = "os.features", skip_serializing_if = "Vec::is_empty")]
    pub os_features: Vec<String>,
    /// The CPU variant, such as `v8`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

/// The platform fields that `orca manifest annotate` changes. `None` keeps the current value.
#[derive(Debug, Clone, Default)]
pub struct Annotation {
    pub architecture: Option<String>,
    pub os: Option<String>,
    pub os_version: Option<String>,
    /// OS features to add to the existing ones.
    pub os_features: Vec<String>,
    /// The CPU variant, such as `v8`.
    pub variant: Option<String>,
}

/// Why a stored manifest list cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("unsupported format version {0}: this binary supports up to version {VERSION}")]
    UnsupportedVersion(u32),
}

impl ManifestList {
    /// Creates an empty manifest list.
    pub fn new(name: String) -> Self {
        Self { version: VERSION, name, entries: Vec::new() }
    }

    /// Parses a stored manifest list. Fails if its format version is newer than this binary supports.
    pub fn parse(bytes: &[u8]) -> Result<Self, ParseError> {
        let list: Self = serde_json::from_slice(bytes)?;
        if list.version > VERSION {
            return Err(ParseError::UnsupportedVersion(list.version));
        }
        Ok(list)
    }

    /// Adds a manifest, replacing any entry with the same reference.
    pub fn add(&mut self, entry: Entry) {
        match self.entries.iter_mut().find(|existing| existing.reference == entry.reference) {
            Some(existing) => *existing = entry,
            None => self.entries.push(entry),
        }
    }

    /// Updates the platform of the manifest with this reference. Returns `false` if the list has no such manifest.
    pub fn annotate(&mut self, reference: &str, annotation: Annotation) -> bool {
        let Some(entry) = self.entries.iter_mut().find(|entry| entry.reference == reference) else { return false };
        let platform = &mut entry.descriptor.platform;
        let Annotation { architecture, os, os_version, os_features, variant } = annotation;
        platform.architecture = architecture.unwrap_or(std::mem::take(&mut platform.architecture));
        platform.os = os.unwrap_or(std::mem::take(&mut platform.os));
        platform.os_version = os_version.or(platform.os_version.take());
        platform.variant = variant.or(platform.variant.take());

        for feature in os_features {
            if !platform.os_features.contains(&feature) {
                platform.os_features.push(feature);
            }
        }
        true
    }

    /// Returns the reference of the first manifest that lacks an OS or architecture.
    pub fn missing_platform(&self) -> Option<&str> {
        let lacks_platform = |entry: &&Entry| {
            entry.descriptor.platform.os.is_empty() || entry.descriptor.platform.architecture.is_empty()
        };
        self.entries.iter().find(lacks_platform).map(|entry| entry.reference.as_str())
    }

    /// Returns the media type and JSON document to push. The result is an OCI index if any manifest is an OCI manifest,
    /// and a Docker manifest list otherwise.
    pub fn index(&self) -> (&'static str, serde_json::Value) {
        let is_oci = self.entries.iter().any(|entry| entry.descriptor.media_type == MEDIA_MANIFEST);
        let media_type = if is_oci { MEDIA_INDEX } else { MEDIA_DOCKER_LIST };
        let manifests: Vec<&ManifestDescriptor> = self.entries.iter().map(|entry| &entry.descriptor).collect();
        (media_type, serde_json::json!({ "schemaVersion": 2, "mediaType": media_type, "manifests": manifests }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(reference: &str, media_type: &str, architecture: &str) -> Entry {
        let platform = Platform { architecture: architecture.into(), os: "linux".into(), ..Platform::default() };
        let descriptor = ManifestDescriptor {
            media_type: media_type.into(),
            size: 3,
            digest: Digest::sha256(reference.as_bytes()),
            platform,
        };
        Entry { reference: reference.into(), descriptor }
    }

    #[test]
    fn list_can_be_built_annotated_and_parsed() {
        let mut list = ManifestList::new("host/app:1".into());
        list.add(entry("host/a:1", oci::manifest::MEDIA_DOCKER_MANIFEST, "amd64"));
        list.add(entry("host/b:1", oci::manifest::MEDIA_DOCKER_MANIFEST, ""));
        assert_eq!((list.index().0, list.missing_platform()), (MEDIA_DOCKER_LIST, Some("host/b:1")));

        let annotation = Annotation {
            architecture: Some("arm64".into()),
            variant: Some("v8".into()),
            os_features: vec!["x".into(), "x".into()],
            ..Annotation::default()
        };
        assert!(list.annotate("host/b:1", annotation));
        assert!(!list.annotate("host/c:1", Annotation::default()));

        let platform = &list.index().1["manifests"][1]["platform"];
        let expected =
            serde_json::json!({ "architecture": "arm64", "os": "linux", "os.features": ["x"], "variant": "v8" });
        assert_eq!((platform, list.missing_platform()), (&expected, None));

        list.add(entry("host/a:1", MEDIA_MANIFEST, "amd64"));
        assert_eq!((list.index().0, list.entries.len()), (MEDIA_INDEX, 2));
        assert_eq!(ManifestList::parse(&serde_json::to_vec(&list).unwrap()).unwrap(), list);
        list.version = 2;
        assert!(
            ManifestList::parse(&serde_json::to_vec(&list).unwrap()).unwrap_err().to_string().contains("version 2")
        );
    }
}
