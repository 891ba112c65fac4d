//! Fetches and pushes single manifests and configs.

use std::sync::Arc;

use http_client::connector::TunnelDialer;
use oci::manifest::Descriptor;
use oci::reference::Reference;
use url::Url;

use super::http::HttpClient;
use super::repository::{Document, Repository};
use super::{Error, Registries, RemoteRef, Result};

impl Registries {
    /// Fetches the manifest or index of `remote` from its registry.
    pub async fn manifest(&self, remote: &RemoteRef) -> Result<Document> {
        let name = remote.reference.clone().with_default_tag();
        self.repository_client(remote)?.manifest(&tag_or_digest(&name)).await.map_err(|error| error.for_pull(&name))
    }

    /// Downloads and verifies a small blob, such as an image config, from the repository of `remote`.
    pub async fn document(&self, remote: &RemoteRef, descriptor: &Descriptor) -> Result<Vec<u8>> {
        let document = self.repository_client(remote)?.document(descriptor).await;
        document.map_err(|error| error.for_pull(&remote.reference))
    }

    /// Pushes `document` under the tag of `remote`. If `remote` names the document's digest, pushes it without a tag.
    /// The content that the document references must already be in the repository.
    pub async fn put_manifest(&self, remote: &RemoteRef, document: &Document) -> Result<()> {
        let name = remote.reference.clone().with_default_tag();
        let digest = name.digest().filter(|digest| **digest == document.descriptor.digest);
        let tag = digest.map_or_else(|| tag(&name).map(str::to_owned), |digest| Ok(digest.to_string()))?;
        let put = self.repository_client(remote)?.put_manifest(&tag, document).await;
        put.map_err(|error| error.for_push(&name))
    }

    pub(super) fn repository_client(&self, remote: &RemoteRef) -> Result<Arc<Repository>> {
        let repositories = self.repositories(&remote.reference, remote.credentials.as_ref())?;
        // Mirrors are used only for pulling complete images.
        repositories.into_iter().next_back().ok_or(Error::Internal("looking for a registry"))
    }

    /// Returns a client for the repository of `image` on another node.
    pub(super) fn node_client(&self, dialer: &TunnelDialer, image: &Reference) -> Result<Arc<Repository>> {
        let http = HttpClient::via_tunnel(self.settings(), Arc::clone(dialer));
        let base = Url::parse("http://node/").map_err(|_| Error::Internal("looking for a node"))?;
        Ok(Arc::new(Repository::for_node(Arc::new(http), base, image.clone())))
    }
}

/// Returns the digest of `name` or, if it has none, its tag.
pub fn tag_or_digest(name: &Reference) -> String {
    name.digest().map_or_else(|| name.tag().unwrap_or_default().to_owned(), ToString::to_string)
}

/// Returns the tag under which `name` is pushed.
pub fn tag(name: &Reference) -> Result<&str> {
    let reason = "cannot push to a digest: specify a tag";
    name.tag()
        .filter(|_| name.digest().is_none())
        .ok_or_else(|| Error::InvalidSetting { text: name.familiar(), reason })
}

/// Returns the media type of a manifest or index, from the registry's `Content-Type` or else from the document itself.
pub fn media_type(what: &str, document: &Document) -> Result<String> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct MediaTypeProbe {
        media_type: Option<String>,
        schema_version: Option<u64>,
        manifests: Option<serde::de::IgnoredAny>,
        layers: Option<serde::de::IgnoredAny>,
    }

    let typed: MediaTypeProbe = oci::manifest::parse_json(what, &document.bytes)?;
    if typed.schema_version == Some(1) {
        let reason = "Docker's schema 1 is not supported: push the image again with a newer tool".to_owned();
        return Err(oci::Error::InvalidDocument { what: what.to_owned(), reason }.into());
    }

    // Reject a document with both fields. Otherwise the server could use Content-Type to serve two different images
    // under one digest (CVE-2021-41190).
    if typed.manifests.is_some() && typed.layers.is_some() {
        let reason = "it is ambiguous: it has both \"manifests\" and \"layers\"".to_owned();
        return Err(oci::Error::InvalidDocument { what: what.to_owned(), reason }.into());
    }

    let served = &document.descriptor;
    if let Some(image_platform) = typed.media_type {
        // If the document contradicts its Content-Type, two clients could interpret it differently.
        if (served.is_manifest() || served.is_index()) && image_platform != served.media_type {
            let reason =
                format!("it is served as {:?} but declares the media type {image_platform:?}", served.media_type);
            return Err(oci::Error::InvalidDocument { what: what.to_owned(), reason }.into());
        }
        return Ok(image_platform);
    }

    if served.is_manifest() || served.is_index() {
        return Ok(served.media_type.clone());
    }

    let guess = if typed.manifests.is_some() { oci::manifest::MEDIA_INDEX } else { oci::manifest::MEDIA_MANIFEST };
    Ok(guess.to_owned())
}
