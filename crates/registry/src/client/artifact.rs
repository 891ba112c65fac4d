//! OCI artifacts: manifests whose layers are arbitrary files, such as a Compose application.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http_body_util::{BodyExt, Full};
use oci::Digest;
use oci::manifest::{Descriptor, MEDIA_MANIFEST, parse_json, to_json};
use oci::reference::Reference;
use serde::{Deserialize, Serialize};

use super::repository::{Document, Repository, Upload};
use super::{Credentials, Error, Registries, Result};

/// Media type of the empty config of an artifact (OCI image specification 1.1).
pub const MEDIA_EMPTY: &str = "application/vnd.oci.empty.v1+json";
const EMPTY: &[u8] = b"{}";
/// Maximum number of layers in an artifact, and their maximum total size in bytes.
const MAX_LAYERS: usize = 256;
const MAX_TOTAL_BYTES: u64 = 32 << 20;

/// The manifest of an artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArtifactManifest {
    schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    media_type: Option<String>,
    /// The artifact type. Before OCI 1.1, the config's media type served this purpose.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// The descriptor of the artifact's config. The config is empty; only its media type matters.
    pub config: Descriptor,
    /// The artifact's files.
    pub layers: Vec<Descriptor>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
}

/// One file (layer) of an artifact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArtifactLayer {
    pub media_type: String,
    pub annotations: BTreeMap<String, String>,
    pub content: Vec<u8>,
}

/// The type of an artifact, and the manifest field that declares it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArtifactType<'t> {
    /// Declared in `artifactType` (OCI 1.1).
    Artifact(&'t str),
    /// Declared as the config's media type (OCI 1.0).
    Config(&'t str),
}

/// An artifact to push.
#[derive(Clone, Debug)]
pub struct NewArtifact<'t> {
    pub artifact_type: ArtifactType<'t>,
    pub layers: &'t [ArtifactLayer],
    /// Annotations for the manifest.
    pub annotations: BTreeMap<String, String>,
}

impl ArtifactLayer {
    fn descriptor(&self) -> Descriptor {
        let mut descriptor =
            Descriptor::new(&self.media_type, Digest::sha256(&self.content), self.content.len() as u64);
        descriptor.annotations = Some(self.annotations.clone()).filter(|annotations| !annotations.is_empty());
        descriptor
    }
}

impl NewArtifact<'_> {
    fn manifest(&self) -> ArtifactManifest {
        let (artifact_type, config) = match self.artifact_type {
            ArtifactType::Artifact(name) => (Some(name.to_owned()), MEDIA_EMPTY),
            ArtifactType::Config(name) => (None, name),
        };
        ArtifactManifest {
            schema_version: 2,
            media_type: Some(MEDIA_MANIFEST.to_owned()),
            artifact_type,
            config: Descriptor::new(config, Digest::sha256(EMPTY), EMPTY.len() as u64),
            layers: self.layers.iter().map(ArtifactLayer::descriptor).collect(),
            annotations: self.annotations.clone(),
        }
    }
}

/// The fields of an index that are needed to find an artifact.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ArtifactIndex {
    manifests: Vec<TypedDescriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TypedDescriptor {
    digest: Digest,
    artifact_type: Option<String>,
}

impl Registries {
    fn registry(&self, reference: &Reference, credentials: Option<&Credentials>) -> Result<Arc<Repository>> {
        // Mirrors serve only images, so use the registry itself.
        self.repositories(reference, credentials)?.pop().ok_or(Error::Internal("looking for a registry"))
    }

    /// Pushes an artifact under a tag. On failure, the tag is unchanged.
    pub async fn push_artifact(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
        artifact: &NewArtifact<'_>,
    ) -> Result<Descriptor> {
        let name = reference.clone().with_default_tag();
        let Some(tag) = name.tag().filter(|_| name.digest().is_none()) else {
            return Err(Error::InvalidSetting {
                text: name.familiar(),
                reason: "cannot push to a digest: specify a tag",
            });
        };

        let repository = self.registry(reference, credentials)?;
        let push = async {
            let manifest = artifact.manifest();
            put(&repository, &manifest.config, EMPTY).await?;
            let mut done = BTreeSet::new();
            for (layer, part) in manifest.layers.iter().zip(artifact.layers) {
                if done.insert(layer.digest) {
                    put(&repository, layer, &part.content).await?;
                }
            }

            let bytes = to_json("the manifest of an artifact", &manifest)?;
            let descriptor = Descriptor::new(MEDIA_MANIFEST, Digest::sha256(&bytes), bytes.len() as u64);
            repository.put_manifest(tag, &Document { bytes, descriptor: descriptor.clone() }).await?;
            Ok(descriptor)
        };
        push.await.map_err(|error: Error| error.for_push(reference))
    }

    /// Fetches the manifest of the artifact `reference`, and returns it with its digest. For an index, selects the
    /// first entry with the artifact type `artifact_type`.
    pub async fn artifact(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
        artifact_type: &str,
    ) -> Result<(Digest, ArtifactManifest)> {
        let name = reference.clone().with_default_tag();
        let tag_or_digest =
            name.digest().map_or_else(|| name.tag().unwrap_or_default().to_owned(), ToString::to_string);
        let repository = self.registry(reference, credentials)?;
        let fetch = async {
            let mut document = repository.manifest(&tag_or_digest).await?;
            let what = name.familiar();
            if document.descriptor.is_index() {
                let index: ArtifactIndex = parse_json(&what, &document.bytes)?;
                let found = index.manifests.iter().find(|entry| entry.artifact_type.as_deref() == Some(artifact_type));
                let Some(found) = found else {
                    let reason = format!("the index has no artifact of type {artifact_type}");
                    return Err(oci::Error::InvalidDocument { what, reason }.into());
                };
                document = repository.manifest(&found.digest.to_string()).await?;
            }

            let manifest: ArtifactManifest = parse_json(&what, &document.bytes)?;
            let bytes = manifest.layers.iter().map(|layer| layer.size).fold(0, u64::saturating_add);
            if manifest.layers.len() > MAX_LAYERS || bytes > MAX_TOTAL_BYTES {
                let reason = format!(
                    "the artifact has more than {MAX_LAYERS} files or is larger than {} MiB",
                    MAX_TOTAL_BYTES >> 20
                );
                return Err(oci::Error::InvalidDocument { what, reason }.into());
            }
            Ok((document.descriptor.digest, manifest))
        };
        fetch.await.map_err(|error: Error| error.for_pull(&name))
    }

    /// Downloads and verifies the layers of an artifact.
    pub async fn artifact_layers(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
        manifest: &ArtifactManifest,
    ) -> Result<Vec<ArtifactLayer>> {
        let repository = self.registry(reference, credentials)?;
        let mut parts = Vec::new();
        for layer in &manifest.layers {
            let content = repository.document(layer).await.map_err(|error| error.for_pull(reference))?;
            let annotations = layer.annotations.clone().unwrap_or_default();
            parts.push(ArtifactLayer { media_type: layer.media_type.clone(), annotations, content });
        }
        Ok(parts)
    }
}

/// Uploads an in-memory blob, unless the repository already has it.
async fn put(repository: &Repository, blob: &Descriptor, content: &[u8]) -> Result<()> {
    if repository.has_blob(&blob.digest).await? {
        return Ok(());
    }
    match repository.start_upload(&blob.digest, None).await? {
        Upload::Mounted => Ok(()),
        Upload::Started(url) => {
            let body = Full::new(content.to_vec().into()).map_err(|never| match never {}).boxed_unsync();
            repository.put_blob(&url, blob, 0, body).await
        }
    }
}
