//! Pulls and pushes images according to the OCI distribution specification 1.1 and Docker's registry API (schema 2).
//!
//! | module | kind | purpose |
//! |---|---|---|
//! | [`origin`] | pure | registry hosts, mirrors, insecure registries, redirect policy |
//! | [`challenge`], [`problem`], [`range`] | pure | `WWW-Authenticate`, error bodies, `Content-Range` |
//! | [`backoff`] | pure | retry delays |
//! | [`credentials`] | pure | Docker's `config.json` |
//! | [`login`] | I/O | `config.json` on disk, and credential helpers |
//! | [`resolve`], `proxy`, `tls`, `http` | I/O | DNS, proxies, certificates, requests with timeouts and size limits |
//! | `auth`, `client` | I/O | tokens; the manifests, blobs, tags and uploads of one repository |
//! | [`artifact`] | I/O | OCI artifacts |
//! | `download` | I/O | plain HTTP downloads |
//! | [`look`] | I/O | inspecting an image without pulling it, and search |
//! | `copy` | I/O | copies between registries, nodes, directories and archives, without unpacking |
//! | [`rest`], `upload` | I/O | resuming interrupted downloads and uploads |
//! | `transfer`, [`shares`] | I/O | layer downloads shared by several pulls, or spread over several nodes |
//! | [`choose`], `pull`, `push` | I/O | platform selection; pulling and pushing complete images |
//! | `peers` | I/O | pulling from other nodes of the cluster |
//! | `search` | pure | which nodes to try after others have failed |
//! | `throughput` | I/O | the minimum transfer rate for another node |
//! | [`serve`] | I/O | the server side of the registry API |
//!
//! The daemon sends the registry requests. The CLI reads the user's `config.json` and passes the credentials with each
//! call; the daemon's client does not store them.

pub mod artifact;
mod auth;
pub mod backoff;
pub mod challenge;
mod choose;
mod client;
mod copy;
pub mod credentials;
mod download;
mod error;
mod event;
mod http;
pub mod login;
mod look;
pub mod origin;
mod peers;
pub mod problem;
mod proxy;
mod pull;
mod push;
pub mod range;
mod resolve;
mod rest;
mod retry;
mod search;
pub mod serve;
mod shares;
#[cfg(test)]
mod tests;
mod throughput;
mod tls;
mod transfer;
mod upload;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use url::Url;

pub use client::{Document, NAMESPACE, SINCE, TAKEN};
pub use copy::{End, Place};
pub use credentials::Credentials;
pub use download::WebFile;
pub use error::{Error, Result};
pub use event::{Done, Event, LayerState, Reporter};
pub use http::Body;
pub use look::{Found, RemoteImage};
pub use origin::Insecure;
pub use peers::Peer;
pub use proxy::{Proxies, Way, proxy_shown};
pub use pull::PullRequest;
pub use push::PushRequest;
pub use resolve::lookup;

use crate::digest::Digest;
use crate::manifest::{Manifest, Platform, platforms};
use crate::reference::Reference;

/// Maximum number of concurrent layer downloads across all pulls (Docker's default).
const DOWNLOADS: usize = 3;
/// Maximum number of concurrent layer uploads across all pushes (Docker's default).
const UPLOADS: usize = 5;

/// The daemon's registry configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Mirrors that are tried first for Docker Hub images.
    pub mirrors: Vec<Url>,
    /// Registries that may be used without TLS, in addition to loopback addresses.
    pub insecure: Vec<Insecure>,
    /// Certificate directories such as `/etc/docker/certs.d`. The first directory with an entry for the host is used.
    pub certificates: Vec<PathBuf>,
    /// How long to wait for data from a registry.
    pub patience: Duration,
    /// The HTTP proxies for registry requests.
    pub proxies: Proxies,
}

/// A node's client for all registries.
pub struct Registries {
    settings: Arc<Settings>,
    /// Connects to a node that has the images of the cluster registry.
    cluster: Option<Way>,
    transfers: transfer::Transfers,
    uploads: Semaphore,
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
            settings: Arc::new(settings),
            cluster: None,
            transfers: transfer::Transfers::new(DOWNLOADS),
            uploads: Semaphore::new(UPLOADS),
        }
    }

    /// Routes requests for the cluster registry to the node that `way` connects to.
    #[must_use]
    pub fn with_cluster(self, way: Way) -> Registries {
        Registries { cluster: Some(way), ..self }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Logs in to the registry `domain`. Returns an identity token to store instead of the password, if the registry
    /// issued one.
    ///
    /// # Errors
    /// Returns [`Error::Login`] if the credentials are rejected, or the error of the request.
    pub async fn login(&self, domain: &str, credentials: Credentials) -> Result<Option<String>> {
        let http = http::Http::new(Arc::clone(&self.settings));
        let endpoint = origin::endpoints(domain, &[], &self.settings.insecure)?.pop();
        let endpoint =
            endpoint.ok_or(Error::Setting { text: domain.to_owned(), reason: "not a valid registry host" })?;
        client::login(&http, &endpoint, credentials).await
    }

    /// Resolves `reference` at its registry without pulling the image. The default tag is `latest`.
    pub async fn resolve(&self, reference: &Reference, credentials: Option<&Credentials>) -> Result<Resolved> {
        let name = reference.clone().with_default_tag();
        let wanted = name.digest().map_or_else(|| name.tag().unwrap_or_default().to_owned(), ToString::to_string);
        for repository in self.repositories(&name, credentials)? {
            match repository.manifest(&wanted).await {
                Ok(found) => {
                    let manifest = Manifest::parse("the manifest", &found.bytes);
                    let image = manifest.ok().map(|manifest| manifest.config.digest);
                    let platforms = platforms(&found.bytes);
                    return Ok(Resolved { digest: found.descriptor.digest, image, platforms });
                }
                Err(error) if repository.is_mirror() => {
                    tracing::warn!(mirror = repository.host(), image = %name, %error, "request to mirror failed, trying the next endpoint");
                }
                Err(error) => return Err(error.of_pull(&name)),
            }
        }
        Err(Error::Thread("looking for a registry"))
    }

    /// Returns a client for the repository of `reference` at each of its endpoints, mirrors first.
    fn repositories(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
    ) -> Result<Vec<Arc<client::Repository>>> {
        let http = Arc::new(http::Http::new(Arc::clone(&self.settings)));
        let endpoints = origin::endpoints(reference.domain(), &self.settings.mirrors, &self.settings.insecure)?;
        let repository = |endpoint: origin::Endpoint| {
            let credentials = credentials.filter(|_| !endpoint.mirror).cloned();
            Arc::new(client::Repository::new(Arc::clone(&http), endpoint, reference.clone(), credentials))
        };
        Ok(endpoints.into_iter().map(repository).collect())
    }
}
