//! Pulls and pushes images according to the OCI distribution specification 1.1 and Docker's registry API (schema 2).
//!
//! | module | kind | purpose |
//! |---|---|---|
//! | [`endpoint`] | pure | registry hosts, mirrors, insecure registries, redirect policy |
//! | `display` | pure | hosts and URLs in messages |
//! | [`challenge`], [`error_body`], [`range`] | pure | `WWW-Authenticate`, error bodies, `Content-Range` |
//! | [`backoff`] | pure | retry delays |
//! | [`credentials`] | pure | Docker's `config.json` |
//! | [`login`] | I/O | `config.json` on disk, and credential helpers |
//! | `tls`, `http` | I/O | certificates; requests with timeouts and size limits |
//! | `egress` | I/O | the addresses that the operator's and a deployer's requests may reach |
//! | `auth`, `repository` | I/O | tokens; the manifests, blobs, tags and uploads of one repository |
//! | `cache`, `schema2` | I/O | the manifests that a node has; the fallback for registries that refuse OCI manifests |
//! | `documents`, [`artifact`] | I/O | single manifests; OCI artifacts |
//! | `download` | I/O | plain HTTP downloads |
//! | [`inspect`] | I/O | inspecting an image without pulling it, and search |
//! | `copy` | I/O | copies between registries, nodes, directories and archives, without unpacking |
//! | [`resume`], `upload` | I/O | resuming interrupted downloads and uploads |
//! | `transfer`, `shared_transfers`, [`multi_source`] | I/O | layer downloads, shared by pulls or spread over nodes |
//! | [`select_platform`], `pull`, `push` | I/O | platform selection; pulling and pushing complete images |
//! | `peers` | I/O | pulling from other nodes of the cluster |
//! | `peer_selection` | pure | which nodes to try after others have failed |
//! | `throughput` | I/O | the minimum transfer rate for another node |
//!
//! The daemon sends the registry requests. The CLI reads the user's `config.json` and passes the credentials with each
//! call; the daemon's client does not store them.
//!
//! The modules that use a node's image store need the feature `store`.

pub mod artifact;
mod auth;
mod backoff;
mod cache;
mod challenge;
mod copy;
pub mod credentials;
mod display;
mod documents;
mod download;
mod egress;
pub mod endpoint;
mod error;
mod error_body;
mod http;
mod inspect;
pub mod login;
mod multi_source;
mod peer_selection;
#[cfg(feature = "store")]
mod peers;
mod progress;
#[cfg(feature = "store")]
mod pull;
#[cfg(feature = "store")]
mod push;
mod range;
pub(crate) mod repository;
mod resume;
mod retry;
#[cfg(feature = "store")]
mod schema2;
#[cfg(feature = "store")]
mod select_platform;
#[cfg(feature = "store")]
mod shared_transfers;
#[cfg(test)]
#[cfg(feature = "store")]
mod tests;
mod throughput;
mod tls;
mod transfer;
mod upload;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http_client::Proxies;
use http_client::connector::TunnelDialer;
use http_client::guard::NodeNetwork;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use url::Url;

pub use copy::CopyEndpoint;
pub use credentials::Credentials;
pub use display::display_url;
pub use download::WebFile;
pub use egress::Requester;
pub use endpoint::InsecureRegistry;
pub use error::{Error, Responder, Result};
pub use inspect::{RemoteImage, SearchResult};
#[cfg(feature = "store")]
pub use peers::Peer;
pub use progress::{Event, LayerState, Reporter, TransferResult};
#[cfg(feature = "store")]
pub use pull::PullRequest;
#[cfg(feature = "store")]
pub use push::{PushOptions, PushRequest};
pub use repository::{DEPLOYER_PARAM, DIGEST_PARAM, Document, NAMESPACE_PARAM, SERVICE_PARAM, SINCE_PARAM};

use oci::Digest;
use oci::manifest::{Manifest, Platform, platforms};
use oci::reference::{CLUSTER_DOMAIN, Reference};

/// Maximum number of concurrent layer downloads across all pulls of one requester (Docker's default).
const MAX_CONCURRENT_DOWNLOADS: usize = 3;
/// Maximum number of concurrent layer uploads across all pushes of one requester (Docker's default).
const MAX_CONCURRENT_UPLOADS: usize = 5;

/// The daemon's registry configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Mirrors that are tried first for Docker Hub images.
    pub mirrors: Vec<Url>,
    /// Registries that may be used without TLS, in addition to loopback addresses.
    pub insecure: Vec<InsecureRegistry>,
    /// The registries that deployers may use with the node's network access and client certificates, as `host[:port]`.
    pub for_deployers: Vec<String>,
    /// The servers that may direct the client to private addresses, as `host[:port]`. A mirror among them receives the
    /// credentials for Docker Hub.
    pub trusted: Vec<String>,
    /// Certificate directories such as `/etc/docker/certs.d`. The first directory with an entry for the host is used.
    pub certificates: Vec<PathBuf>,
    /// How long to wait for data from a registry.
    pub timeout: Duration,
    /// The HTTP proxies for registry requests.
    pub proxies: Proxies,
}

/// A node's client for all registries. It acts for the operator unless it comes from [`Registries::on_behalf_of`].
/// Clones share their settings and transfers.
#[derive(Clone)]
pub struct Registries {
    settings: Arc<RwLock<Arc<Settings>>>,
    egress: egress::Egress,
    /// Dialer for a node that serves the images of the cluster registry.
    cluster: Option<TunnelDialer>,
    cache: Option<Arc<cache::ManifestCache>>,
    #[cfg(feature = "store")]
    transfers: Arc<shared_transfers::Transfers>,
    uploads: Arc<Mutex<HashMap<Requester, Arc<Semaphore>>>>,
    /// If set, a pull records its image in the build cache under this key, instead of tagging it.
    #[cfg(feature = "store")]
    build_cache_key: Option<Digest>,
    /// Whether a pull accepts an image that has no index, whatever its architecture.
    #[cfg(feature = "store")]
    any_architecture: bool,
    /// Who brings the images that a pull stores.
    #[cfg(feature = "store")]
    origin: image::catalog::Origin,
}

/// An image reference with the credentials for its registry.
#[derive(Clone, Debug)]
pub struct RemoteRef {
    pub reference: Reference,
    pub credentials: Option<Credentials>,
}

/// The result of resolving an image reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// Digest of the manifest or index.
    pub digest: Digest,
    /// The image ID. `None` if it is unknown, or for an index, which may list several images.
    pub image: Option<Digest>,
    /// The supported platforms. Empty if unknown.
    pub platforms: Vec<Platform>,
}

impl From<Digest> for Resolved {
    fn from(digest: Digest) -> Resolved {
        Resolved { digest, image: None, platforms: Vec::new() }
    }
}

impl Registries {
    pub fn new(settings: Settings) -> Registries {
        Registries {
            settings: Arc::new(RwLock::new(Arc::new(settings))),
            egress: egress::Egress::default(),
            cluster: None,
            cache: None,
            #[cfg(feature = "store")]
            transfers: Arc::new(shared_transfers::Transfers::new(MAX_CONCURRENT_DOWNLOADS)),
            uploads: Arc::default(),
            #[cfg(feature = "store")]
            build_cache_key: None,
            #[cfg(feature = "store")]
            any_architecture: false,
            #[cfg(feature = "store")]
            origin: image::catalog::Origin::User,
        }
    }

    /// Routes requests for the cluster registry to the node that `dialer` connects to.
    #[must_use]
    pub fn with_cluster(self, dialer: TunnelDialer) -> Registries {
        Registries { cluster: Some(dialer), ..self }
    }

    /// Makes the client resolve names with HEAD requests, and download only the manifests that the node lacks. `read`
    /// returns a verified document of the node's store, and may block.
    #[must_use]
    pub fn with_stored_manifests(
        self,
        read: impl Fn(&Digest) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Registries {
        Registries { cache: Some(Arc::new(cache::ManifestCache::new(Arc::new(read)))), ..self }
    }

    /// Sets the network of the node that this client runs on. Without it, the only addresses that confined requests
    /// cannot reach are loopback and cloud metadata.
    #[must_use]
    pub fn with_network(mut self, network: Arc<dyn NodeNetwork>) -> Registries {
        self.egress.network = Some(network);
        self
    }

    /// Returns a client that makes all its requests on behalf of `requester`.
    #[must_use]
    pub fn on_behalf_of(&self, requester: Requester) -> Registries {
        let mut registries = self.clone();
        registries.egress.requester = requester;
        registries
    }

    /// Makes a pull record its image in the build cache as `key`, and leave the node's images and tags unchanged.
    #[cfg(feature = "store")]
    #[must_use]
    pub fn with_build_cache_key(self, key: Digest) -> Registries {
        Registries { build_cache_key: Some(key), ..self }
    }

    /// Sets whether a pull accepts an image that has no index, whatever its architecture. Docker does, unless the user
    /// names a platform.
    #[cfg(feature = "store")]
    #[must_use]
    pub fn with_any_architecture(self, any_architecture: bool) -> Registries {
        Registries { any_architecture, ..self }
    }

    /// Sets who brings the images that a pull stores. The default is a user.
    #[cfg(feature = "store")]
    #[must_use]
    pub fn with_origin(self, origin: image::catalog::Origin) -> Registries {
        Registries { origin, ..self }
    }

    /// Returns the requester's upload slots. With shared slots, a deployer's slow registry could stall every push.
    fn upload_slots(&self) -> Arc<Semaphore> {
        let new = || Arc::new(Semaphore::new(MAX_CONCURRENT_UPLOADS));
        self.uploads.lock().entry(self.egress.requester.clone()).or_insert_with(new).clone()
    }

    /// Returns the current settings.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.read().clone()
    }

    /// Replaces the mirrors and the lists of registries. Transfers in progress keep the previous ones.
    pub fn set_endpoints(&self, mirrors: Vec<Url>, insecure: Vec<InsecureRegistry>, for_deployers: Vec<String>) {
        let mut current = self.settings.write();
        let settings = Arc::make_mut(&mut *current);
        settings.mirrors = mirrors;
        settings.insecure = insecure;
        settings.for_deployers = for_deployers;
    }

    /// Logs in to the registry `domain`. Returns an identity token to store instead of the password, if the registry
    /// issued one.
    ///
    /// # Errors
    /// Returns [`Error::Login`] if the credentials are rejected, or the error of the request.
    pub async fn login(&self, domain: &str, credentials: Credentials) -> Result<Option<String>> {
        let http = http::HttpClient::new(self.settings(), self.egress.clone());
        let endpoint = endpoint::endpoints(domain, &[], &http.settings().insecure)?.pop();
        let endpoint =
            endpoint.ok_or(Error::InvalidSetting { text: domain.to_owned(), reason: "not a valid registry host" })?;
        repository::login(&http, &endpoint, credentials).await
    }

    /// Resolves `reference` at its registry without pulling the image. The default tag is `latest`.
    pub async fn resolve(&self, reference: &Reference, credentials: Option<&Credentials>) -> Result<Resolved> {
        let (_, found) = self.find_manifest(reference, credentials).await?;
        let image = Manifest::parse("the manifest", &found.bytes).ok().map(|manifest| manifest.config.digest);
        Ok(Resolved { digest: found.descriptor.digest, image, platforms: platforms(&found.bytes) })
    }

    /// Fetches the manifest or index of `reference` from the first endpoint that has it.
    async fn find_manifest(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
    ) -> Result<(Arc<repository::Repository>, Document)> {
        let name = reference.clone().with_default_tag();
        let tag_or_digest =
            name.digest().map_or_else(|| name.tag().unwrap_or_default().to_owned(), ToString::to_string);
        let mut advice = None;
        for repository in self.repositories(&name, credentials)? {
            match repository.manifest(&tag_or_digest).await {
                Ok(found) => return Ok((repository, found)),
                Err(error) if repository.is_mirror() => advice = repository.report_mirror_failure(&error).or(advice),
                Err(error) => return Err(error.with_note(advice).for_pull(&name)),
            }
        }
        Err(Error::no_source_for_image(&name))
    }

    /// Returns a client for the repository of `reference` at each of its endpoints, mirrors first.
    fn repositories(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
    ) -> Result<Vec<Arc<repository::Repository>>> {
        if let Some(dialer) = self.cluster.as_ref().filter(|_| reference.domain() == CLUSTER_DOMAIN) {
            return Ok(vec![self.node_client(dialer, reference)?]);
        }

        let settings = self.settings();
        let endpoints = endpoint::endpoints(reference.domain(), &settings.mirrors, &settings.insecure)?;
        let repository = |endpoint: endpoint::Endpoint| {
            let egress = self.egress.for_registry(&endpoint, &settings.for_deployers);
            let http = Arc::new(http::HttpClient::new(Arc::clone(&settings), egress));
            let gets_credentials = !endpoint.mirror || egress::is_listed(&endpoint.base, &settings.trusted);
            let credentials = credentials.filter(|_| gets_credentials).cloned();
            let repository = repository::Repository::new(http, endpoint, reference.clone(), credentials);
            Arc::new(repository.with_cache(self.cache.clone()))
        };
        Ok(endpoints.into_iter().map(repository).collect())
    }
}

/// Runs disk I/O on a blocking thread.
async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Internal(what))?
}
