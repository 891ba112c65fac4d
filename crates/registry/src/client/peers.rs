//! Peer-to-peer image distribution: finds the cluster nodes that have an image and downloads it from several of them.
//! The registry is used only if no node can supply the image.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use image::catalog::{ClusterTags, TagRecord};
use image::snapshot::Unpacker;
use image::store::{Lease, Store, TagInfo};
use oci::Digest;
use oci::manifest::{Descriptor, Manifest, Platform};
use oci::reference::{CLUSTER_DOMAIN, Reference};
use rustls::ClientConfig;
use url::Url;

use super::documents::tag_or_digest;
use super::http::{HttpClient, timeout_message};
use super::inspect::describe_document;
use super::peer_selection::{MinimumRate, NextStep, PeerFailure, Search};
use super::progress::Reporter;
use super::pull::PullRequest;
use super::repository::{ALL_PLATFORMS, Repository};
use super::select_platform::{ManifestSelector, SelectedManifest};
use super::{Error, Registries, Result, blocking, copy};

/// Maximum number of nodes queried concurrently.
const MAX_CONCURRENT_QUERIES: usize = 16;
/// Maximum number of nodes that one image is downloaded from.
const MAX_SOURCES: usize = 4;
/// Maximum number of peers to use as partial sources, that is, nodes that may still be pulling the same image.
const MAX_UPSTREAM_PEERS: usize = 3;
/// Timeout for a node to report whether it has an image.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for further nodes after one has reported that it has the image.
const GRACE_PERIOD: Duration = Duration::from_millis(200);

/// Another node of the cluster.
#[derive(Clone, Debug)]
pub struct Peer {
    pub address: SocketAddr,
    /// The mutual TLS config, which verifies that node's identity and presents this node's certificate.
    pub config: Arc<ClientConfig>,
    /// Whether the peer precedes this node in an order that all nodes agree on. When several nodes pull an image
    /// concurrently, each node fetches partial content only from preceding nodes, which prevents deadlock.
    pub is_upstream: bool,
    /// Whether the peer has a manager's address. This only affects the order in which sources are tried; it grants no
    /// trust.
    pub is_manager: bool,
}

impl Registries {
    /// Describes `name`, which must have a digest, like [`describe`](Self::describe), but asks only the `peers`.
    pub async fn describe_on_peers(&self, name: &Reference, peers: &[Peer]) -> Option<(Descriptor, Vec<Platform>)> {
        let digest = name.digest()?.to_string();
        for holder in self.find_sources(name, peers, ALL_PLATFORMS, &Search::default()).await.0 {
            let Ok(document) = holder.manifest(&digest).await else { continue };
            if let Ok(found) = describe_document(&holder, name, document).await {
                return Some(found);
            }
        }
        None
    }

    /// Fetches an image into `store`, like [`pull`](Self::pull). An image requested by digest is downloaded from the
    /// `peers` that have it. An image requested by tag, or one that no peer delivers, is pulled from its registry. On
    /// failure, the store's tags are unchanged.
    pub async fn fetch(
        &self,
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: PullRequest,
        peers: &[Peer],
        reporter: &Reporter,
    ) -> Result<()> {
        let name = &request.reference;
        let platform = request.platform.to_string();
        let mut search = Search::default();
        let mut registry_error = None;
        loop {
            let (sources, unresponsive) = self.find_sources(name, peers, &platform, &search).await;
            let holders = sources.iter().filter_map(|source| source.address());
            let excluded: Vec<SocketAddr> = holders.chain(unresponsive.iter().copied()).collect();

            // After a failure, stop using partial sources. Their data is unverified and may have caused the failure.
            let upstream = upstream_peers(peers, &excluded).filter(|_| !search.has_failures());
            let upstream: Vec<_> =
                upstream.filter_map(|peer| self.repository(peer, name, None)).map(Arc::new).collect();
            if self.fetch_from_nodes((&sources, &upstream), store, unpacker, &request, reporter).await? {
                return Ok(());
            }

            let error = match registry_error.take() {
                Some(error) => error,
                None => {
                    let upstream = if sources.is_empty() { &upstream[..] } else { &[] };
                    let fetched = self.fetch_with_fallback(upstream, store, unpacker, &request, reporter).await;
                    let Err(error) = fetched else { return Ok(()) };
                    error
                }
            };

            if error.is_disk_full() {
                return Err(error);
            }
            match search.step(&failures(&sources), !unresponsive.is_empty()) {
                NextStep::Query => registry_error = Some(error),
                NextStep::Wait(delay) => tokio::time::sleep(delay).await,
                NextStep::GiveUp => return Err(not_found_error(name, peers.len(), &error)),
            }
        }
    }

    /// Fetches an image by digest if one of the `peers` has it, and returns whether that succeeded. Never contacts a
    /// registry.
    ///
    /// # Errors
    /// Fails if the disk is full.
    pub async fn fetch_from_peers(
        &self,
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: &PullRequest,
        peers: &[Peer],
        reporter: &Reporter,
    ) -> Result<bool> {
        let platform = request.platform.to_string();
        let (sources, _) = self.find_sources(&request.reference, peers, &platform, &Search::default()).await;
        self.fetch_from_nodes((&sources, &[]), store, unpacker, request, reporter).await
    }

    /// Fetches the content of all platforms of `name`, which must have a digest, from the `peers` that have all of it.
    /// Nothing is unpacked. The content is retained as long as the returned leases are held.
    pub async fn fetch_all_platforms(
        &self,
        store: &Arc<Store>,
        name: &Reference,
        peers: &[Peer],
    ) -> Result<Vec<Lease>> {
        let top = name.digest().ok_or(Error::Internal("looking for a digest"))?;
        let mut search = Search::default();
        let mut failed = None;
        loop {
            let (sources, unresponsive) = self.find_sources(name, peers, ALL_PLATFORMS, &search).await;
            for source in &sources {
                match copy::fetch_all_platforms(source, store, top).await {
                    Ok(leases) => return Ok(leases),
                    Err(error) if error.is_disk_full() => return Err(error),
                    Err(error) => {
                        tracing::warn!(image = %name, host = source.host(), %error, "failed to fetch image from another node");
                        failed = Some(error);
                    }
                }
            }

            match search.step(&failures(&sources), !unresponsive.is_empty()) {
                NextStep::Query => {}
                NextStep::Wait(delay) => tokio::time::sleep(delay).await,
                NextStep::GiveUp => {
                    return Err(match failed {
                        Some(error) => not_found_error(name, peers.len(), &error),
                        None => Error::no_source_for_image(name),
                    });
                }
            }
        }
    }

    /// Pulls from all `sources` together, then from each separately. Returns whether a pull succeeded; failures are
    /// logged. Only a full disk is an error, because no other source can help then.
    pub(super) async fn fetch_from_nodes(
        &self,
        (sources, upstream): (&[Arc<Repository>], &[Arc<Repository>]),
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: &PullRequest,
        reporter: &Reporter,
    ) -> Result<bool> {
        // If the combined attempt fails, retry each node separately. A digest mismatch on a layer assembled from
        // several nodes does not identify the faulty node.
        let mut attempts = Vec::new();
        if !sources.is_empty() && sources.len() + upstream.len() > 1 {
            attempts.push((sources, upstream));
        }

        attempts.extend(sources.chunks(1).map(|one| (one, &[][..])));
        for (sources, upstream) in attempts {
            match self.pull_from(sources, upstream, store, unpacker, request, reporter).await {
                Ok(()) => {
                    tracing::info!(image = %request.reference, nodes = sources.len(), "fetched image from other nodes");
                    return Ok(true);
                }
                Err(Error::Image(error)) if error.is_disk_full() => return Err(Error::Image(error)),
                Err(error) => {
                    let host = sources.first().map(|source| source.host());
                    tracing::warn!(image = %request.reference, host, %error, "failed to fetch image from other nodes");
                }
            }
        }
        Ok(false)
    }

    /// Pulls from the registry, and anonymously if it denies the credentials. They may have expired since they were
    /// stored, and the image may be public.
    async fn fetch_with_fallback(
        &self,
        upstream: &[Arc<Repository>],
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: &PullRequest,
        reporter: &Reporter,
    ) -> Result<()> {
        let denial = match self.fetch_from_registry(upstream, store, unpacker, request, reporter).await {
            Err(error) if request.credentials.is_some() && error.is_denial() => error,
            done => return done,
        };

        let anonymous = PullRequest { credentials: None, ..request.clone() };
        let fetched = self.fetch_from_registry(upstream, store, unpacker, &anonymous, reporter).await;
        fetched.map_err(|error| if error.is_denial() { denial } else { error })
    }

    async fn fetch_from_registry(
        &self,
        upstream: &[Arc<Repository>],
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: &PullRequest,
        reporter: &Reporter,
    ) -> Result<()> {
        match self.pull_with_peers(upstream, store, unpacker, request.clone(), reporter).await {
            Err(Error::Oci(oci::Error::DigestMismatch { .. })) if !upstream.is_empty() => {
                self.pull(store, unpacker, request.clone(), reporter).await
            }
            done => done,
        }
    }

    /// Resolves the tag of `name` on `managers`. If they disagree, prefers an admin's tag, then an image that was
    /// built, loaded or copied to a manager over a pulled image, and then the most recently tagged image.
    ///
    /// The responses cannot be verified, so each [`Peer::config`] must require a manager's certificate.
    pub async fn resolve_on_managers(&self, name: &Reference, managers: &[Peer]) -> Option<TagInfo> {
        let responses = self.query_peers(name, name.tag()?, None, managers.iter(), None);
        let responses = responses.filter_map(|response| std::future::ready(response.ok().flatten()));
        let known: Vec<TagInfo> = responses.map(|(_, known)| known).collect().await;
        // Images of the cluster registry are replicated between managers, so how a manager obtained one is irrelevant.
        let is_local = |known: &TagInfo| !known.pulled && name.domain() != CLUSTER_DOMAIN;
        known.into_iter().max_by_key(|known| (known.writer, is_local(known), known.tagged_at, known.digest))
    }

    /// Returns the image ID for `name`, which must have a digest, by fetching its manifest from other nodes.
    pub async fn image_id_from_peers(&self, name: &Reference, peers: &[Peer]) -> Option<Digest> {
        let tag_or_digest = name.digest()?.to_string();
        for holder in self.find_sources(name, peers, &Platform::host().to_string(), &Search::default()).await.0 {
            if let Ok(found) = holder.manifest(&tag_or_digest).await {
                return Manifest::parse("the manifest", &found.bytes).ok().map(|manifest| manifest.config.digest);
            }
        }
        None
    }

    /// Replicates the record for the tag of `name` to the managers `peers`, and returns each manager's result. Each
    /// manager fetches the image itself from the nodes that have it.
    pub async fn replicate_tag(
        &self,
        name: &Reference,
        record: &TagRecord,
        peers: &[Peer],
    ) -> Vec<(SocketAddr, Result<()>)> {
        let tag = name.tag().unwrap_or_default();
        let requests = peers.iter().map(|peer| async move {
            let done = match self.repository(peer, name, None) {
                Some(repository) => repository.replicate_tag(tag, record).await,
                None => Err(Error::Internal("looking for a node")),
            };
            (peer.address, done)
        });
        futures::future::join_all(requests).await
    }

    /// Makes the manager `peer` store the image of `record` under `name`, which has a tag or that image's digest.
    ///
    /// # Errors
    /// Fails if the manager cannot fetch the image, or does not respond to a first query within a few seconds.
    pub async fn replicate_image(&self, name: &Reference, record: &TagRecord, peer: &Peer) -> Result<()> {
        let repository = self.repository(peer, name, None).ok_or(Error::Internal("looking for a node"))?;
        let target = tag_or_digest(name);

        // The copy itself may take many minutes, so its timeout cannot detect a daemon that hangs.
        let probe = tokio::time::timeout(QUERY_TIMEOUT, repository.lookup(&target, None)).await;
        probe.map_err(|_| Error::Interrupted {
            host: repository.host(),
            what: "the response".into(),
            reason: timeout_message(QUERY_TIMEOUT),
        })??;
        repository.replicate_tag(&target, record).await
    }

    /// Fetches the cluster registry's tag records from the managers `peers`. Managers that do not respond are skipped.
    pub async fn fetch_cluster_tags(&self, peers: &[Peer]) -> Vec<ClusterTags> {
        let requests = peers.iter().map(|peer| async move {
            // The response lists all tags, so the repository name is arbitrary.
            let repository = self.repository(peer, &format!("{CLUSTER_DOMAIN}/all").parse().ok()?, None)?;
            let result = tokio::time::timeout(QUERY_TIMEOUT, repository.cluster_tags()).await.ok()?;
            let unresponsive = |error: &Error| tracing::info!(address = %peer.address, %error, "failed to fetch cluster tags from a manager");
            result.inspect_err(unresponsive).ok()
        });
        futures::future::join_all(requests).await.into_iter().flatten().collect()
    }

    fn repository(&self, peer: &Peer, name: &Reference, minimum: Option<MinimumRate>) -> Option<Repository> {
        let base = Url::parse(&format!("https://{}/", peer.address)).ok()?;
        let http = HttpClient::for_node(self.settings(), Arc::clone(&peer.config)).with_minimum_rate(minimum);
        Some(Repository::for_node(Arc::new(http), base, name.clone()))
    }

    /// Finds the nodes that have the image with this digest for `platform`, which may be [`ALL_PLATFORMS`]. Returns
    /// them in the order of their responses, and the addresses of the nodes that did not respond.
    pub(super) async fn find_sources(
        &self,
        name: &Reference,
        peers: &[Peer],
        platform: &str,
        search: &Search,
    ) -> (Vec<Arc<Repository>>, Vec<SocketAddr>) {
        let mut found = Vec::new();
        let mut unresponsive = Vec::new();
        let Some(digest) = name.digest().map(ToString::to_string) else { return (found, unresponsive) };
        let candidates = peers.iter().filter(|peer| search.is_candidate(peer.address, peer.is_manager));
        let mut responses = self.query_peers(name, &digest, Some(platform), candidates, Some(search.minimum_rate()));
        while found.len() < MAX_SOURCES {
            let next = responses.next();
            let response = match found.is_empty() {
                true => next.await,
                false => tokio::time::timeout(GRACE_PERIOD, next).await.ok().flatten(),
            };
            match response {
                Some(Ok(holder)) => found.extend(holder.map(|(repository, _)| repository)),
                Some(Err(Unresponsive(address))) => unresponsive.push(address),
                None => break,
            }
        }
        (found, unresponsive)
    }

    fn query_peers<'p>(
        &self,
        name: &Reference,
        tag_or_digest: &str,
        platform: Option<&str>,
        peers: impl Iterator<Item = &'p Peer>,
        minimum: Option<MinimumRate>,
    ) -> BoxStream<'static, QueryResult> {
        let query = |peer: &Peer| {
            let tag_or_digest = tag_or_digest.to_owned();
            let platform = platform.map(str::to_owned);
            Some(query_peer(self.repository(peer, name, minimum)?, peer.address, tag_or_digest, platform).boxed())
        };
        let queries: Vec<BoxFuture<'static, QueryResult>> = peers.filter_map(query).collect();
        futures::stream::iter(queries).buffer_unordered(MAX_CONCURRENT_QUERIES).boxed()
    }
}

/// A node that has an image, and what it reported about the image.
type Holder = (Arc<Repository>, TagInfo);

/// The address of a node that failed to report whether it has an image.
struct Unresponsive(SocketAddr);

/// The result of asking a node for an image. `Ok(None)` means that the node does not have it.
type QueryResult = Result<Option<Holder>, Unresponsive>;

/// Returns the preceding nodes that may be pulling the same image, nearest first.
///
/// `excluded` holds the unresponsive nodes, which would delay every layer, and the nodes that have the complete image.
/// Skipping the latter makes this node fetch from a node that is still pulling, so that data is passed on from node to
/// node.
fn upstream_peers<'p>(peers: &'p [Peer], excluded: &[SocketAddr]) -> impl Iterator<Item = &'p Peer> {
    peers
        .iter()
        .rev()
        .filter(move |peer| peer.is_upstream && !excluded.contains(&peer.address))
        .take(MAX_UPSTREAM_PEERS)
}

fn failures(sources: &[Arc<Repository>]) -> Vec<PeerFailure> {
    let failure = |source: &Arc<Repository>| {
        Some(PeerFailure { address: source.address()?, was_slow: source.http().is_too_slow() })
    };
    sources.iter().filter_map(failure).collect()
}

async fn query_peer(
    repository: Repository,
    address: SocketAddr,
    tag_or_digest: String,
    platform: Option<String>,
) -> QueryResult {
    match tokio::time::timeout(QUERY_TIMEOUT, repository.lookup(&tag_or_digest, platform.as_deref())).await {
        Ok(Ok(known)) => Ok(known.map(|known| (Arc::new(repository), known))),
        Ok(Err(error)) => {
            tracing::info!(%address, %error, "failed to query a node for an image");
            Err(Unresponsive(address))
        }
        Err(_) => Err(Unresponsive(address)),
    }
}

fn not_found_error(name: &Reference, nodes: usize, error: &Error) -> Error {
    let hint = if error.is_denial() {
        "; the service has no valid credentials for this image: run 'orca login', then deploy or update it with \
         --with-registry-auth"
    } else {
        ""
    };

    // Unwrap the error, because the outer message already names the image.
    let error: &Error = match error {
        Error::Pull { error, .. } => error,
        other => other,
    };
    Error::NotFoundAnywhere { image: name.familiar(), nodes, reason: format!("{error}{hint}") }
}

impl Registries {
    /// Returns the number of bytes that [`fetch`](Self::fetch) would download for an image requested by digest. Fetches
    /// only the manifest and config, and stores nothing.
    pub async fn missing_bytes(&self, store: &Arc<Store>, request: &PullRequest, peers: &[Peer]) -> Result<u64> {
        let name = &request.reference;
        let wanted = name.digest().map_or_else(|| name.tag().unwrap_or_default().to_owned(), ToString::to_string);
        let mut sources = self.find_sources(name, peers, &request.platform.to_string(), &Search::default()).await.0;
        // Only the nodes store the images of the cluster registry.
        if name.domain() != oci::reference::CLUSTER_DOMAIN {
            sources.extend(self.repositories(name, request.credentials.as_ref())?);
        }

        let mut failed = Error::no_source_for_image(name);
        for repository in sources {
            let selector = ManifestSelector {
                repository: &repository,
                store,
                platform: &request.platform,
                any_architecture: false,
            };
            let found = match repository.manifest(&wanted).await {
                Ok(top) => selector.select(name, top).await,
                Err(error) => Err(error),
            };

            match found {
                Ok(SelectedManifest { manifest, .. }) => {
                    let store = Arc::clone(store);
                    let is_missing = move |layer: &&Descriptor| !store.has_blob(&layer.digest);
                    return blocking("looking for layers", move || {
                        Ok(manifest.layers.iter().filter(is_missing).map(|layer| layer.size).sum())
                    })
                    .await;
                }
                Err(error) => failed = error,
            }
        }
        Err(failed.for_pull(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tls;

    #[test]
    fn peers_ahead_are_nearest_first_without_excluded_nodes() {
        let config = Arc::new(tls::config("node", true, &[]).unwrap());
        let address = |number: u8| SocketAddr::from(([10, 77, 0, number], 2377));
        // The peer list of node 5 of 6: the nodes after it, then those from node 1 onwards.
        let peers = [6, 1, 2, 3, 4].map(|number| {
            let config = Arc::clone(&config);
            let is_upstream = number < 5;
            Peer { address: address(number), config, is_upstream, is_manager: false }
        });

        for (excluded, expected) in [(&[][..], &[4, 3, 2][..]), (&[4][..], &[3, 2, 1][..]), (&[4, 2][..], &[3, 1][..])]
        {
            let excluded: Vec<SocketAddr> = excluded.iter().map(|number| address(*number)).collect();
            let found: Vec<SocketAddr> = upstream_peers(&peers, &excluded).map(|peer| peer.address).collect();
            assert_eq!(found, expected.iter().map(|number| address(*number)).collect::<Vec<_>>());
        }
    }
}
