//! The registry's manifest endpoints. A manifest is accepted only if the content it references exists. A manifest with
//! a `subject` is listed among that subject's referrers.

use std::collections::BTreeMap;

use http::{HeaderName, Method, StatusCode, header};
use image::{Error, Result};
use oci::Digest;
use oci::manifest::{Descriptor, MEDIA_INDEX};
use serde::Deserialize;
use serde_json::json;

use super::Registry;
use super::repository::{LinkKind, Repository};
use crate::client::repository::DIGEST_HEADER;
use crate::server::response::{self, HttpResponse, with_header};
use crate::server::route::TagOrDigest;

const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
const FILTERS: HeaderName = HeaderName::from_static("oci-filters-applied");

/// The fields of a manifest or index that the registry needs.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Document {
    schema_version: u64,
    media_type: Option<String>,
    artifact_type: Option<String>,
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Vec<Layer>,
    #[serde(default)]
    manifests: Vec<Descriptor>,
    subject: Option<Descriptor>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Layer {
    digest: Digest,
    /// External URLs of a foreign layer. Such a layer does not have to be in the registry.
    #[serde(default)]
    urls: Vec<String>,
}

impl Document {
    /// Parses a manifest or index. Only schema version 2 is supported.
    pub fn parse(bytes: &[u8]) -> Result<Document> {
        let document: Document = oci::manifest::parse_json("the manifest", bytes)?;
        match document.schema_version {
            2 => Ok(document),
            other => Err(Error::document("the manifest", format!("schemaVersion {other} is not supported, only 2"))),
        }
    }

    /// Returns the blobs that must exist in the repository: the config and all layers except foreign ones.
    fn required_blobs(&self) -> impl Iterator<Item = &Digest> {
        let layers = self.layers.iter().filter(|layer| layer.urls.is_empty()).map(|layer| &layer.digest);
        self.config.iter().map(|config| &config.digest).chain(layers)
    }

    /// Returns all blobs that the manifest references, including foreign layers.
    pub fn referenced_blobs(&self) -> impl Iterator<Item = Digest> {
        let layers = self.layers.iter().map(|layer| layer.digest);
        self.config.iter().map(|config| config.digest).chain(layers)
    }

    /// Returns the digests of the manifests that an index lists.
    pub fn children(&self) -> Vec<Digest> {
        self.manifests.iter().map(|child| child.digest).collect()
    }

    /// Returns the digest of the manifest that this one refers to, for example the image that a signature signs.
    pub fn subject(&self) -> Option<Digest> {
        self.subject.as_ref().map(|subject| subject.digest)
    }

    fn artifact_type(&self) -> Option<&str> {
        let config = || self.config.as_ref().map(|config| config.media_type.as_str());
        self.artifact_type.as_deref().or_else(config)
    }
}

impl Registry {
    /// Handles `GET` and `HEAD` requests for a manifest.
    pub(super) fn get_manifest(&self, method: &Method, name: &str, requested: &TagOrDigest) -> Result<HttpResponse> {
        let repository = self.repository(name);
        let Some(digest) = resolve_manifest(&repository, requested) else { return Ok(response::manifest_unknown()) };
        match self.content.read(&digest, oci::manifest::DOCUMENT_LIMIT) {
            Ok(bytes) => Ok(response::manifest(method, bytes, &digest)),
            Err(Error::NoSuchBlob(_)) => Ok(response::manifest_unknown()),
            Err(error) => Err(error),
        }
    }

    /// Handles a `PUT` request: validates and stores the manifest, and tags it if it was pushed by tag.
    pub(super) fn put_manifest(
        &self,
        name: &str,
        requested: &TagOrDigest,
        content_type: Option<&str>,
        bytes: &[u8],
    ) -> Result<HttpResponse> {
        let _shared = self.gc_lock.read();
        let invalid = |reason: &str| response::error(StatusCode::BAD_REQUEST, "MANIFEST_INVALID", reason);
        let document = match Document::parse(bytes) {
            Ok(document) => document,
            Err(error) => return Ok(invalid(&error.to_string())),
        };
        let content_type = content_type.and_then(|content_type| content_type.split(';').next()).map(str::trim);

        if let (Some(declared), Some(content_type)) = (&document.media_type, content_type)
            && declared != content_type
        {
            return Ok(invalid(&format!(
                "Content-Type {content_type:?} does not match the manifest's mediaType {declared:?}"
            )));
        }

        let digest = Digest::sha256(bytes);
        if matches!(requested, TagOrDigest::Digest(requested) if *requested != digest) {
            let message = format!("digest mismatch: the manifest's digest is {digest}");
            return Ok(response::error(StatusCode::BAD_REQUEST, "DIGEST_INVALID", &message));
        }

        let repository = self.repository(name);
        let has_blob = |digest: &Digest| repository.has(LinkKind::Blobs, digest) && self.content.contains(digest);
        let missing = document.required_blobs().find(|digest| !has_blob(digest));
        let children = document.manifests.iter().map(|child| &child.digest);
        let missing =
            missing.or_else(|| children.into_iter().find(|child| !repository.has(LinkKind::Manifests, child)));

        if let Some(missing) = missing {
            let message = format!("the manifest references {missing}, which is not in repository {name}");
            return Ok(response::error(StatusCode::NOT_FOUND, "MANIFEST_BLOB_UNKNOWN", &message));
        }

        self.content.put(bytes)?;
        repository.link(LinkKind::Manifests, &digest)?;
        if let Some(subject) = &document.subject {
            repository.add_referrer(&subject.digest, &digest)?;
        }
        if let TagOrDigest::Tag(tag) = requested {
            repository.set_tag(tag, &digest)?;
        }

        let response = with_header(response::from_status(StatusCode::CREATED), DIGEST_HEADER, &digest.to_string());
        let response = with_header(response, header::LOCATION, &format!("/v2/{name}/manifests/{digest}"));
        Ok(match document.subject {
            Some(subject) => with_header(response, SUBJECT, &subject.digest.to_string()),
            None => response,
        })
    }

    /// Handles a `DELETE` request. A tag removes only that tag. A digest removes the manifest and all tags that point
    /// to it.
    pub(super) fn delete_manifest(&self, name: &str, requested: &TagOrDigest) -> Result<HttpResponse> {
        let repository = self.repository(name);
        let digest = match requested {
            TagOrDigest::Tag(tag) if repository.remove_tag(tag)? => {
                return Ok(response::from_status(StatusCode::ACCEPTED));
            }
            TagOrDigest::Digest(digest) if repository.has(LinkKind::Manifests, digest) => digest,
            _ => return Ok(response::manifest_unknown()),
        };

        for tag in repository.tags()?.into_iter().filter(|tag| repository.resolve_tag(tag).as_ref() == Some(digest)) {
            repository.remove_tag(&tag)?;
        }

        let document = self.content.read(digest, oci::manifest::DOCUMENT_LIMIT);
        if let Some(subject) = document.ok().and_then(|bytes| Document::parse(&bytes).ok()?.subject) {
            repository.remove_referrer(&subject.digest, digest)?;
        }

        repository.unlink(LinkKind::Manifests, digest)?;
        Ok(response::from_status(StatusCode::ACCEPTED))
    }

    /// Responds with an index of the manifests that refer to `subject`, optionally filtered by artifact type.
    pub(super) fn referrers(&self, name: &str, subject: &Digest, requested: Option<&str>) -> Result<HttpResponse> {
        let requested =
            requested.map(|requested| requested.replace("%2F", "/").replace("%2f", "/").replace("%2B", "+"));
        let mut manifests = Vec::new();
        for digest in self.repository(name).referrers(subject)? {
            let Ok(bytes) = self.content.read(&digest, oci::manifest::DOCUMENT_LIMIT) else { continue };
            let Ok(document) = Document::parse(&bytes) else { continue };
            if requested.as_deref().is_some_and(|requested| document.artifact_type() != Some(requested)) {
                continue;
            }

            let mut descriptor = json!({
                "mediaType": oci::manifest::declared_media_type(&bytes),
                "digest": digest.to_string(),
                "size": bytes.len(),
            });
            if let Some(kind) = document.artifact_type() {
                descriptor["artifactType"] = json!(kind);
            }
            if !document.annotations.is_empty() {
                descriptor["annotations"] = json!(document.annotations);
            }
            manifests.push(descriptor);
        }

        let index = json!({ "schemaVersion": 2, "mediaType": MEDIA_INDEX, "manifests": manifests });
        let response = with_header(response::json_document(StatusCode::OK, &index), header::CONTENT_TYPE, MEDIA_INDEX);
        Ok(if requested.is_some() { with_header(response, FILTERS, "artifactType") } else { response })
    }
}

fn resolve_manifest(repository: &Repository, requested: &TagOrDigest) -> Option<Digest> {
    let digest = match requested {
        TagOrDigest::Tag(tag) => repository.resolve_tag(tag)?,
        TagOrDigest::Digest(digest) => *digest,
    };
    repository.has(LinkKind::Manifests, &digest).then_some(digest)
}
