//! Peer-to-peer image distribution: finds the cluster nodes that have an image and downloads it from several of them.
//! The registry is used only if no node can supply the image.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use rustls::ClientConfig;
use url::Url;

use super::client::{EVERY, Repository};
use super::event::Reporter;
use super::http::Http;
use super::pull::PullRequest;
use super::search::{Failure, MinimumRate, Next, Search};
use super::{Error, Registries, Result, copy};
use crate::catalog::{Meaning, Published};
use crate::digest::Digest;
use crate::manifest::{Manifest, Platform};
use crate::reference::{CLUSTER_DOMAIN, Reference};
use crate::snapshot::Unpacker;
use crate::store::{Known, Lease, Store};

/// Maximum number of nodes queried concurrently.
const AT_ONCE: usize = 16;
/// Maximum number of nodes that one image is downloaded from.
const SOURCES: usize = 4;
/// Maximum number of nodes to request partial content from while they may be pulling the same image.
const AHEAD: usize = 3;
/// Timeout for a node to report whether it has an image.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long to wait for further nodes after one has reported that it has the image.
const GRACE: Duration = Duration::from_millis(200);

/// Another node of the cluster.
#[derive(Clone, Debug)]
pub struct Peer {
    pub address: SocketAddr,
    /// The mutual TLS config, which verifies that node's identity and presents this node's certificate.
    pub config: Arc<ClientConfig>,
    /// Whether the peer precedes this node in an order that all nodes agree on. When several nodes pull an image
    /// concurrently, each fetches partial content only from nodes before it, so they cannot deadlock.
    pub is_ahead: bool,
    /// Whether the peer has a manager's address. This only orders the sources of a download; it grants no trust.
    pub is_manager: bool,
}

impl Registries {
    /// Fetches an image into `store`, like [`pull`](Self::pull). An image requested by digest is downloaded from the
    /// `peers` that have it. Otherwise, or if they fail, it is pulled from its registry. On failure, the store's tags
    /// are unchanged.
    pub async fn fetch(
        &self,
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: PullRequest,
        peers: &[Peer],
        reporter: &Reporter,
    ) -> Result<()> {
        let (name, platform) = (&request.reference, request.platform.to_string());
        let (mut search, mut registry_error) = (Search::default(), None);
        loop {
            let (sources, silent) = self.asked(name, peers, &platform, &search).await;
            let have = sources.iter().filter_map(|source| source.address());
            let aside: Vec<SocketAddr> = have.chain(silent.iter().copied()).collect();
            // Layers that are still being downloaded are unverified, and may be the cause of a failure.
            let ahead = ahead(peers, &aside).filter(|_| !search.has_failures());
            let ahead: Vec<_> = ahead.filter_map(|peer| self.repository(peer, name, None)).map(Arc::new).collect();
            if self.fetch_from_nodes((&sources, &ahead), store, unpacker, &request, reporter).await {
                return Ok(());
            }
            let error = match registry_error.take() {
                Some(error) => error,
                None => {
                    let ahead = if sources.is_empty() { &ahead[..] } else { &[] };
                    let fetched = self.fetch_from_registry(ahead, store, unpacker, &request, reporter).await;
                    let Err(error) = fetched else { return Ok(()) };
                    error
                }
            };
            match search.step(&failures(&sources), !silent.is_empty()) {
                Next::Ask => registry_error = Some(error),
                Next::Wait(delay) => tokio::time::sleep(delay).await,
                Next::GiveUp => return Err(nowhere(name, peers.len(), &error)),
            }
        }
    }

    /// Fetches the content of all platforms of `name`, which must have a digest, from the `peers` that have all of it.
    /// Nothing is unpacked. The content is retained as long as the returned leases are held.
    pub async fn gather(&self, store: &Arc<Store>, name: &Reference, peers: &[Peer]) -> Result<Vec<Lease>> {
        let top = name.digest().ok_or(Error::Thread("looking for a digest"))?;
        let (mut search, mut failed) = (Search::default(), Error::Thread("looking for a node"));
        loop {
            let (sources, silent) = self.asked(name, peers, EVERY, &search).await;
            for source in &sources {
                match copy::gather(source, store, top).await {
                    Ok(leases) => return Ok(leases),
                    Err(error) => {
                        tracing::warn!(image = %name, host = source.host(), %error, "failed to fetch image from another node");
                        failed = error;
                    }
                }
            }
            match search.step(&failures(&sources), !silent.is_empty()) {
                Next::Ask => {}
                Next::Wait(delay) => tokio::time::sleep(delay).await,
                Next::GiveUp => return Err(nowhere(name, peers.len(), &failed)),
            }
        }
    }

    /// Pulls from all `sources` together, then from each separately. Returns whether a pull succeeded; failures are
    /// logged.
    pub(super) async fn fetch_from_nodes(
        &self,
        (sources, ahead): (&[Arc<Repository>], &[Arc<Repository>]),
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: &PullRequest,
        reporter: &Reporter,
    ) -> bool {
        // A digest mismatch on a layer assembled from several nodes does not identify the faulty node, so retry each
        // separately.
        let mut tries = Vec::new();
        if !sources.is_empty() && sources.len() + ahead.len() > 1 {
            tries.push((sources, ahead));
        }
        tries.extend(sources.chunks(1).map(|one| (one, &[][..])));
        for (sources, ahead) in tries {
            match self.pull_from(sources, ahead, store, unpacker, request, reporter).await {
                Ok(()) => {
                    tracing::info!(image = %request.reference, nodes = sources.len(), "fetched image from other nodes");
                    return true;
                }
                Err(error) => {
                    let host = sources.first().map(|source| source.host());
                    tracing::warn!(image = %request.reference, host, %error, "failed to fetch image from other nodes");
                }
            }
        }
        false
    }

    async fn fetch_from_registry(
        &self,
        ahead: &[Arc<Repository>],
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: &PullRequest,
        reporter: &Reporter,
    ) -> Result<()> {
        match self.pull_behind(ahead, store, unpacker, request.clone(), reporter).await {
            Err(Error::Image(crate::Error::DigestMismatch { .. })) if !ahead.is_empty() => {
                self.pull(store, unpacker, request.clone(), reporter).await
            }
            done => done,
        }
    }

    /// Resolves the tag of `name` on `managers`. An image that was built, loaded or copied there wins over a pulled
    /// image; after that, the newest wins.
    ///
    /// The responses cannot be verified, so each [`Peer::config`] must require a manager's certificate.
    pub async fn known_to(&self, name: &Reference, managers: &[Peer]) -> Option<Known> {
        let answers = self.ask_all(name, name.tag()?, None, managers.iter(), None);
        let answers = answers.filter_map(|answer| std::future::ready(answer.ok().flatten()));
        let known: Vec<Known> = answers.map(|(_, known)| known).collect().await;
        // Images of the cluster registry are replicated between managers, so how a manager obtained one is irrelevant.
        let is_own = |known: &Known| !known.pulled && name.domain() != CLUSTER_DOMAIN;
        known.into_iter().max_by_key(|known| (is_own(known), known.named_at, known.digest))
    }

    /// Returns the image ID for `name`, which must have a digest, by fetching its manifest from other nodes.
    pub async fn image_on(&self, name: &Reference, peers: &[Peer]) -> Option<Digest> {
        let wanted = name.digest()?.to_string();
        for holder in self.asked(name, peers, &Platform::host().to_string(), &Search::default()).await.0 {
            if let Ok(found) = holder.manifest(&wanted).await {
                return Manifest::parse("the manifest", &found.bytes).ok().map(|manifest| manifest.config.digest);
            }
        }
        None
    }

    /// Replicates the record for the tag of `name` to the managers `peers`, and returns each manager's result. They
    /// fetch the image from other nodes.
    pub async fn hand_over(
        &self,
        name: &Reference,
        meaning: &Meaning,
        peers: &[Peer],
    ) -> Vec<(SocketAddr, Result<()>)> {
        let tag = name.tag().unwrap_or_default();
        let handing = peers.iter().map(|peer| async move {
            let done = match self.repository(peer, name, None) {
                Some(repository) => repository.hand_over(tag, meaning).await,
                None => Err(Error::Thread("looking for a node")),
            };
            (peer.address, done)
        });
        futures::future::join_all(handing).await
    }

    /// Fetches the cluster registry's tag records from the managers `peers`. Managers that do not respond are skipped.
    pub async fn published_by(&self, peers: &[Peer]) -> Vec<Published> {
        let asking = peers.iter().map(|peer| async move {
            // The response lists all tags, so the repository name is arbitrary.
            let repository = self.repository(peer, &format!("{CLUSTER_DOMAIN}/all").parse().ok()?, None)?;
            let heard = tokio::time::timeout(PATIENCE, repository.published()).await.ok()?;
            let silent = |error: &Error| tracing::info!(address = %peer.address, %error, "failed to fetch cluster tags from a manager");
            heard.inspect_err(silent).ok()
        });
        futures::future::join_all(asking).await.into_iter().flatten().collect()
    }

    fn repository(&self, peer: &Peer, name: &Reference, minimum: Option<MinimumRate>) -> Option<Repository> {
        let base = Url::parse(&format!("https://{}/", peer.address)).ok()?;
        let http = Http::of_node(Arc::clone(&self.settings), Arc::clone(&peer.config)).with_minimum_rate(minimum);
        Some(Repository::of_node(Arc::new(http), base, name.clone()))
    }

    /// Finds the nodes that have the image with this digest for `platform`, which may be [`EVERY`]. Returns them in the
    /// order of their responses, and the addresses of the nodes that did not respond.
    pub(super) async fn asked(
        &self,
        name: &Reference,
        peers: &[Peer],
        platform: &str,
        search: &Search,
    ) -> (Vec<Arc<Repository>>, Vec<SocketAddr>) {
        let (mut found, mut silent) = (Vec::new(), Vec::new());
        let Some(digest) = name.digest().map(ToString::to_string) else { return (found, silent) };
        let candidates = peers.iter().filter(|peer| search.is_candidate(peer.address, peer.is_manager));
        let mut answers = self.ask_all(name, &digest, Some(platform), candidates, Some(search.minimum_rate()));
        while found.len() < SOURCES {
            let next = answers.next();
            let answer = match found.is_empty() {
                true => next.await,
                false => tokio::time::timeout(GRACE, next).await.ok().flatten(),
            };
            match answer {
                Some(Ok(holder)) => found.extend(holder.map(|(repository, _)| repository)),
                Some(Err(Silent(address))) => silent.push(address),
                None => break,
            }
        }
        (found, silent)
    }

    fn ask_all<'p>(
        &self,
        name: &Reference,
        wanted: &str,
        platform: Option<&str>,
        peers: impl Iterator<Item = &'p Peer>,
        minimum: Option<MinimumRate>,
    ) -> BoxStream<'static, Answer> {
        let ask = |peer: &Peer| {
            let (wanted, platform) = (wanted.to_owned(), platform.map(str::to_owned));
            Some(ask(self.repository(peer, name, minimum)?, peer.address, wanted, platform).boxed())
        };
        let asked: Vec<BoxFuture<'static, Answer>> = peers.filter_map(ask).collect();
        futures::stream::iter(asked).buffer_unordered(AT_ONCE).boxed()
    }
}

/// A node that has an image, and what it reported about the image.
type Holder = (Arc<Repository>, Known);

/// The address of a node that failed to report whether it has an image.
struct Silent(SocketAddr);

/// The result of asking a node for an image. `Ok(None)` means that the node does not have it.
type Answer = Result<Option<Holder>, Silent>;

/// Returns the preceding nodes that may be pulling the same image, nearest first.
///
/// `aside` excludes two groups. Unresponsive nodes would delay every layer. Nodes with the complete image are excluded
/// so that their neighbors fetch from a node that is still pulling, and can pass the data on.
fn ahead<'p>(peers: &'p [Peer], aside: &[SocketAddr]) -> impl Iterator<Item = &'p Peer> {
    peers.iter().rev().filter(move |peer| peer.is_ahead && !aside.contains(&peer.address)).take(AHEAD)
}

fn failures(sources: &[Arc<Repository>]) -> Vec<Failure> {
    let failure =
        |source: &Arc<Repository>| Some(Failure { address: source.address()?, was_slow: source.http().is_too_slow() });
    sources.iter().filter_map(failure).collect()
}

async fn ask(repository: Repository, address: SocketAddr, wanted: String, platform: Option<String>) -> Answer {
    match tokio::time::timeout(PATIENCE, repository.known(&wanted, platform.as_deref())).await {
        Ok(Ok(known)) => Ok(known.map(|known| (Arc::new(repository), known))),
        Ok(Err(error)) => {
            tracing::info!(%address, %error, "failed to query a node for an image");
            Err(Silent(address))
        }
        Err(_) => Err(Silent(address)),
    }
}

fn nowhere(name: &Reference, nodes: usize, error: &Error) -> Error {
    // Tasks run without the user's registry credentials.
    let is_denied = matches!(error, Error::PullDenied { .. });
    let hint =
        if is_denied { "; run 'orca login', then create or update the service with --with-registry-auth" } else { "" };
    // Unwrap the error, because the outer message already names the image.
    let error: &Error = match error {
        Error::Pull { error, .. } => error,
        other => other,
    };
    Error::Nowhere { image: name.familiar(), nodes, reason: format!("{error}{hint}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::tls;

    #[test]
    fn nodes_that_bring_an_image_pass_it_on_and_leave_alone_who_has_it() {
        let config = Arc::new(tls::config("node", true, &[]).unwrap());
        let address = |number: u8| SocketAddr::from(([10, 77, 0, number], 2377));
        // The peer list of node 5 of 6: the nodes after it, then those from node 1 onwards.
        let peers = [6, 1, 2, 3, 4].map(|number| {
            let (config, is_ahead) = (Arc::clone(&config), number < 5);
            Peer { address: address(number), config, is_ahead, is_manager: false }
        });
        for (aside, expected) in [(&[][..], &[4, 3, 2][..]), (&[4][..], &[3, 2, 1][..]), (&[4, 2][..], &[3, 1][..])] {
            let aside: Vec<SocketAddr> = aside.iter().map(|number| address(*number)).collect();
            let found: Vec<SocketAddr> = ahead(&peers, &aside).map(|peer| peer.address).collect();
            assert_eq!(found, expected.iter().map(|number| address(*number)).collect::<Vec<_>>());
        }
    }
}
