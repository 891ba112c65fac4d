//! Peer-to-peer image distribution: finds the other nodes in the cluster, serves images to them, and pulls images from
//! them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use api::listener::Caller;
use http::{Request, StatusCode};
use image::manifest::Platform;
use image::registry::serve::node::Asker;
use image::registry::serve::{Answer, NodeImages, answer};
use image::registry::{Peer, PullRequest, Registries, Settings};
use image::store::Known;
use image::{Reference, Store, Unpacker};
use model::{MeshEnd, NodeId, NodeRole};
use tokio::sync::watch;

use crate::containers::Containers;
use crate::network::Networks;
use crate::published::take_over;
use crate::pulls::Pulls;
use crate::session::Managers;
use crate::{Result, clock};

/// The other nodes in the cluster, as reported by the managers.
#[derive(Clone)]
pub struct Neighbours {
    managers: watch::Receiver<Managers>,
    networks: Arc<Networks>,
}

impl Neighbours {
    /// Creates the view of the other nodes from the manager list and the node's assignments.
    pub fn new(managers: watch::Receiver<Managers>, networks: Arc<Networks>) -> Self {
        Self { managers, networks }
    }

    /// Returns whether this node is a manager.
    pub fn is_manager(&self) -> bool {
        self.managers.borrow().socket.is_some()
    }

    /// Returns whether this node is in a cluster, and may therefore have peers.
    pub fn is_in_cluster(&self) -> bool {
        self.managers.borrow().identity.is_some()
    }

    /// Returns the other managers, which are the only nodes that are trusted to resolve image names.
    ///
    /// None of this data comes from a worker: the addresses come from the managers, and the role from the certificate.
    pub fn managers(&self) -> Vec<Peer> {
        let Managers { identity, addresses, images: own, .. } = self.managers.borrow().clone();
        let Some(identity) = identity else { return Vec::new() };
        let config = identity.client_of_manager();
        let config = config.inspect_err(|error| tracing::warn!(%error, "failed to create the TLS configuration for requesting images from managers"));
        let Ok(config) = config.map(Arc::new) else { return Vec::new() };
        let peer = |address| Peer { address, config: Arc::clone(&config), is_ahead: false, is_manager: true };
        addresses.into_iter().filter(|address| Some(*address) != own).map(peer).collect()
    }

    fn is_manager_address(&self, address: SocketAddr) -> bool {
        self.managers.borrow().addresses.contains(&address)
    }

    /// Returns the address and TLS configuration of each node that serves images.
    pub fn peers(&self) -> Vec<Peer> {
        let Some(identity) = self.managers.borrow().identity.clone() else { return Vec::new() };
        let (own, known) = (self.networks.node(), self.networks.assigned());
        let peer = |(node, end): (&NodeId, &MeshEnd)| {
            let config = identity.client_of(*node);
            let config = config.inspect_err(|error| tracing::warn!(%error, "failed to create the TLS configuration for requesting images from another node"));
            let (address, config) = (end.images?, Arc::new(config.ok()?));
            Some(Peer { address, config, is_ahead: *node < own, is_manager: self.is_manager_address(address) })
        };
        after(&known.peers, own).filter_map(peer).collect()
    }

    /// Authorizes a caller and returns its role. The error message is meant for the caller.
    fn admit(&self, caller: &Caller) -> Result<Asker, &'static str> {
        let certificate = caller.certificate.as_ref().ok_or("a cluster node certificate is required")?;
        let peer = api::identity::peer(certificate).ok_or("the certificate does not identify a cluster node")?;
        // The certificate was issued by this cluster's CA, but only the managers know whether the node is still a
        // member.
        let end = self.networks.assigned().peers.get(&peer.node).copied();
        let end = end.ok_or("the managers do not list this node as a cluster member")?;
        // A demoted manager's certificate stays valid until it expires, but its address is no longer listed.
        let is_listed = end.images.is_some_and(|address| self.is_manager_address(address));
        Ok(if peer.role == NodeRole::Manager && is_listed { Asker::Manager } else { Asker::Worker })
    }
}

/// Iterates over `map` from `key` on and wraps around, so that different nodes start with different peers.
fn after<V>(map: &BTreeMap<NodeId, V>, key: NodeId) -> impl Iterator<Item = (&NodeId, &V)> {
    map.range(key..).chain(map.range(..key))
}

/// The sources from which images are pulled: other nodes and registries.
pub struct Sources {
    registries: Registries,
    neighbours: Neighbours,
    pulls: Pulls,
}

impl Sources {
    /// Creates the image sources. Other nodes are tried before the registries.
    pub fn new(registries: Settings, neighbours: Neighbours) -> Self {
        Self { registries: Registries::new(registries), neighbours, pulls: Pulls::default() }
    }

    /// Returns the registry clients.
    pub fn registries(&self) -> &Registries {
        &self.registries
    }

    /// Returns the other nodes in the cluster.
    pub fn neighbours(&self) -> &Neighbours {
        &self.neighbours
    }

    /// Returns the pulls that tasks are waiting for.
    pub(crate) fn pulls(&self) -> &Pulls {
        &self.pulls
    }

    /// Pulls the image for a task. `reference` must include a digest.
    ///
    /// # Errors
    /// Fails if neither another node nor the registry can provide the image.
    pub async fn bring(&self, store: &Arc<Store>, unpacker: &Unpacker, reference: Reference) -> Result<()> {
        let (request, peers) = (request(reference.clone()), self.neighbours.peers());
        let fetching = self.pulls.follow(&reference, |reporter| async move {
            self.registries.fetch(store, unpacker, request, &peers, &reporter).await
        });
        Ok(fetching.await?)
    }

    /// Returns the number of bytes that [`bring`](Self::bring) would download.
    ///
    /// # Errors
    /// Fails if neither another node nor the registry provides that information.
    pub async fn missing(&self, store: &Arc<Store>, reference: Reference) -> Result<u64> {
        Ok(self.registries.missing(store, &request(reference), &self.neighbours.peers()).await?)
    }

    /// Resolves the tag of `name` on the other managers. Workers are never queried (ADR 18).
    pub async fn known_to_managers(&self, name: &Reference) -> Option<Known> {
        self.registries.known_to(name, &self.neighbours.managers()).await
    }

    /// Resolves a reference with a digest to an image ID by querying other nodes.
    pub async fn image_of_others(&self, name: &Reference) -> Option<image::Digest> {
        self.registries.image_on(name, &self.neighbours.peers()).await
    }
}

fn request(reference: Reference) -> PullRequest {
    let now = clock::wall().0.div_euclid(1_000_000_000);
    PullRequest { reference, all_tags: false, platform: Platform::host(), credentials: None, now }
}

/// Serves this node's images to other nodes.
pub struct ForNeighbours {
    containers: Containers,
    images: NodeImages,
}

impl ForNeighbours {
    /// Creates a server for this node's images.
    pub fn new(containers: Containers) -> Self {
        let images = NodeImages::new(Arc::clone(containers.images()));
        Self { containers, images }
    }

    /// Handles a registry API request from `caller`.
    pub async fn answer<B>(&self, caller: &Caller, request: Request<B>) -> Answer {
        let (parts, _) = request.into_parts();
        match self.containers.sources().neighbours().admit(caller) {
            Ok(asker) => {
                if let Some(answer) = take_over(&self.containers, asker, &parts.method, &parts.uri).await {
                    return answer;
                }
                let (path, query) = (parts.uri.path(), parts.uri.query());
                self.images.answer(asker, parts.method, path, query, parts.headers).await
            }
            Err(reason) => answer::refusal(StatusCode::FORBIDDEN, "DENIED", reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_begins_behind_itself() {
        let id = NodeId::from_random;
        let map: BTreeMap<NodeId, ()> = [1, 2, 4].map(|number| (id(number), ())).into();
        let order = |key| after(&map, id(key)).map(|(node, ())| *node).collect::<Vec<_>>();
        assert_eq!(order(3), [id(4), id(1), id(2)]);
        assert_eq!(order(0), [id(1), id(2), id(4)]);
        assert_eq!(order(9), [id(1), id(2), id(4)]);
    }
}
