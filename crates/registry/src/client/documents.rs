//! Fetches and pushes single manifests and configs.

use std::sync::Arc;

use oci::manifest::Descriptor;
use oci::reference::Reference;
use url::Url;

use super::http::HttpClient;
use super::proxy::TunnelDialer;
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
