//! Peer-to-peer image distribution: finds the other nodes in the cluster, and pulls images from them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::listener::Caller;
use image::catalog::Origin;
use image::store::TagInfo;
use image::{Store, Unpacker};
use model::{NodeId, NodeRole, WireGuardEndpoint};
use oci::Reference;
use oci::manifest::Platform;
use registry::server::peer::CallerRole;
use registry::{Credentials, Peer, PullRequest, Registries, Requester, Settings};
use tokio::sync::watch;

use super::pull_progress::ActivePulls;
use crate::managers::{ManagerEndpoints, SessionStatus};
use crate::network::NetworkController;
use crate::{Result, clock};

/// How long a failed pull waits for a new cluster member to learn the addresses of its peers.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(250);

/// The other nodes in the cluster, as reported by the managers.
#[derive(Clone)]
pub struct ImagePeers {
    managers: watch::Receiver<ManagerEndpoints>,
    session: watch::Receiver<SessionStatus>,
    networks: Arc<NetworkController>,
}

impl ImagePeers {
    /// Creates the view of the other nodes from the manager list and the node's assignments.
    pub fn new(
        managers: watch::Receiver<ManagerEndpoints>,
        session: watch::Receiver<SessionStatus>,
        networks: Arc<NetworkController>,
    ) -> Self {
        Self { managers, session, networks }
    }

    /// Returns whether this node is a manager.
    pub fn is_manager(&self) -> bool {
        self.managers.borrow().socket.is_some()
    }

    /// Returns whether this node is in a cluster, and may therefore have peers.
    pub fn is_in_cluster(&self) -> bool {
        self.managers.borrow().identity.is_some()
    }

    /// Returns whether this node has a session with a manager.
    pub fn has_session(&self) -> bool {
        self.session.borrow().error.is_none()
    }

    /// Returns the other managers, which are the only nodes that are trusted to resolve image names.
    ///
    /// A worker cannot pose as a manager: the addresses come from the managers, and the role is verified from the
    /// certificate.
    pub fn managers(&self) -> Vec<Peer> {
        let ManagerEndpoints { identity, image_addr: own, .. } = self.managers.borrow().clone();
        let Some(identity) = identity else { return Vec::new() };
        let config = identity.client_for_manager();
        let config = config.inspect_err(|error| tracing::warn!(%error, "failed to create the TLS configuration for requesting images from managers"));
        let Ok(config) = config.map(Arc::new) else { return Vec::new() };
        let peer = |address| Peer { address, config: Arc::clone(&config), is_upstream: false, is_manager: true };
        self.manager_addresses().into_iter().filter(|address| Some(*address) != own).map(peer).collect()
    }

    /// Returns the addresses that arrived with the assignments, or the saved ones until there is a session. The saved
    /// list lags behind, so it may lack the only manager that has a new task's image.
    fn manager_addresses(&self) -> Vec<SocketAddr> {
        match &self.session.borrow().view {
            Some(view) => view.managers.iter().filter_map(|address| address.parse().ok()).collect(),
            None => self.managers.borrow().addresses.clone(),
        }
    }

    /// Returns the address and TLS configuration of each node that serves images.
    pub fn all(&self) -> Vec<Peer> {
        let Some(identity) = self.managers.borrow().identity.clone() else { return Vec::new() };
        let own = self.networks.node();
        let known = self.networks.assignments();
        let managers = self.manager_addresses();

        let peer = |(node, endpoint): (&NodeId, &WireGuardEndpoint)| {
            let config = identity.client_for_node(*node);
            let config = config.inspect_err(|error| tracing::warn!(%error, "failed to create the TLS configuration for requesting images from another node"));
            let address = endpoint.images?;
            let config = Arc::new(config.ok()?);
            Some(Peer { address, config, is_upstream: *node < own, is_manager: managers.contains(&address) })
        };
        with_managers(rotate_from(&known.peers, own).filter_map(peer).collect(), self.managers())
    }

    /// Returns whether this node has yet to advertise its endpoint, or is a worker that knows no other node. Tasks can
    /// arrive in that state just after `swarm init` or `swarm join`.
    fn is_discovering(&self) -> bool {
        let is_advertised = self.networks.watch_mesh_endpoint().borrow().is_some();
        let has_peers = self.is_manager() || !self.networks.assignments().peers.is_empty();
        self.is_in_cluster() && !(is_advertised && has_peers)
    }

    /// Waits until discovery has finished. Returns `false` on timeout.
    async fn wait_for_discovery(&self) -> bool {
        let finished = async {
            while self.is_discovering() {
                tokio::time::sleep(DISCOVERY_INTERVAL).await;
            }
        };
        tokio::time::timeout(DISCOVERY_TIMEOUT, finished).await.is_ok()
    }

    /// Authorizes a caller and returns its role. The error message is meant for the caller.
    pub(super) fn authorize(&self, caller: &Caller) -> Result<CallerRole, &'static str> {
        let certificate = caller.certificate.as_ref().ok_or("a cluster node certificate is required")?;
        let peer = api::identity::peer(certificate).ok_or("the certificate does not identify a cluster node")?;
        // The certificate was issued by this cluster's CA, but only the managers know whether the node is still a
        // member.
        let endpoint = self.networks.assignments().peers.get(&peer.node).copied();
        let endpoint = endpoint.ok_or("the managers do not list this node as a cluster member")?;
        // A demoted manager's certificate stays valid until it expires, but its address is no longer listed.
        let is_listed = endpoint.images.is_some_and(|address| self.manager_addresses().contains(&address));
        Ok(if peer.role == NodeRole::Manager && is_listed { CallerRole::Manager } else { CallerRole::Worker })
    }
}

/// Appends the `managers` that are not among the nodes of the `mesh`. A new manager resolves names before it has joined
/// the mesh, and may be the only node that has the resulting image.
fn with_managers(mut mesh: Vec<Peer>, mut managers: Vec<Peer>) -> Vec<Peer> {
    managers.retain(|manager| mesh.iter().all(|node| node.address != manager.address));
    mesh.append(&mut managers);
    mesh
}

/// Iterates over `map` from `key` on and wraps around, so that different nodes start with different peers.
fn rotate_from<V>(map: &BTreeMap<NodeId, V>, key: NodeId) -> impl Iterator<Item = (&NodeId, &V)> {
    map.range(key..).chain(map.range(..key))
}

/// The sources from which images are pulled: other nodes and registries.
pub struct ImageSources {
    registries: Registries,
    peers: ImagePeers,
    pulls: ActivePulls,
}

impl ImageSources {
    /// Creates the image sources. Other nodes are tried before the registries.
    pub fn new(registries: Settings, store: Arc<Store>, peers: ImagePeers) -> Self {
        let registries = Registries::new(registries)
            .with_network(peers.networks.clone())
            .with_stored_manifests(move |digest| store.document(digest));
        Self { registries, peers, pulls: ActivePulls::default() }
    }

    /// Returns the operator's registry client. For a name that a deployer chose, use [`Registries::on_behalf_of`].
    pub fn registries(&self) -> &Registries {
        &self.registries
    }

    /// Returns the other nodes in the cluster.
    pub fn peers(&self) -> &ImagePeers {
        &self.peers
    }

    /// Returns the pulls that tasks are waiting for.
    pub(crate) fn pulls(&self) -> &ActivePulls {
        &self.pulls
    }

    /// Pulls the image for a task. Other nodes can supply it only if `reference` includes a digest.
    ///
    /// # Errors
    /// Fails if neither another node nor the registry can provide the image.
    pub async fn fetch(
        &self,
        store: &Arc<Store>,
        unpacker: &Unpacker,
        reference: Reference,
        requester: Requester,
        credentials: Option<Credentials>,
    ) -> Result<()> {
        let registries = self.registries.on_behalf_of(requester).with_origin(Origin::Service);
        let name = &reference;
        let request = PullRequest { credentials, ..request(name.clone()) };
        let fetching = self.pulls.track(name, |reporter| async move {
            let was_discovering = self.peers.is_discovering();
            let fetched = registries.fetch(store, unpacker, request.clone(), &self.peers.all(), &reporter).await;
            if fetched.is_ok() || !was_discovering || !self.peers.wait_for_discovery().await {
                return fetched;
            }
            registries.fetch(store, unpacker, request, &self.peers.all(), &reporter).await
        });
        Ok(fetching.await?)
    }

    /// Copies an image from the other managers, and returns whether one of them provided it. `name` must include a
    /// digest.
    ///
    /// # Errors
    /// Fails if the disk is full.
    pub async fn copy_from_managers(&self, store: &Arc<Store>, unpacker: &Unpacker, name: Reference) -> Result<bool> {
        let unobserved = registry::Reporter::new(tokio::sync::mpsc::channel(1).0);
        let managers = self.peers.managers();
        let registries = self.registries.clone().with_origin(Origin::Service);
        Ok(registries.fetch_from_peers(store, unpacker, &request(name), &managers, &unobserved).await?)
    }

    /// Returns the number of bytes that [`fetch`](Self::fetch) would download.
    ///
    /// # Errors
    /// Fails if neither another node nor the registry provides that information.
    pub async fn missing_bytes(&self, store: &Arc<Store>, reference: Reference, requester: Requester) -> Result<u64> {
        let registries = self.registries.on_behalf_of(requester);
        Ok(registries.missing_bytes(store, &request(reference), &self.peers.all()).await?)
    }

    /// Resolves the tag of `name` on the other managers. Workers are never queried.
    pub async fn resolve_on_managers(&self, name: &Reference) -> Option<TagInfo> {
        self.registries.resolve_on_managers(name, &self.peers.managers()).await
    }

    /// Resolves a reference with a digest to an image ID by querying other nodes.
    pub async fn resolve_on_peers(&self, name: &Reference) -> Option<oci::Digest> {
        self.registries.image_id_from_peers(name, &self.peers.all()).await
    }
}

fn request(reference: Reference) -> PullRequest {
    let now = clock::wall().0.div_euclid(1_000_000_000);
    PullRequest { reference, all_tags: false, platform: Platform::host(), credentials: None, now }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls;

    use super::*;

    #[test]
    fn manager_is_a_source_before_it_has_joined_the_mesh() {
        let builder = rustls::ClientConfig::builder_with_provider(sys::tls::provider());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = Arc::new(builder.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth());
        let peer = |port| Peer {
            address: SocketAddr::from(([10, 0, 0, 1], port)),
            config: Arc::clone(&config),
            is_upstream: false,
            is_manager: false,
        };

        let sources = with_managers(vec![peer(1), peer(2)], vec![peer(2), peer(3)]);
        assert_eq!(Vec::from_iter(sources.iter().map(|source| source.address.port())), [1, 2, 3]);
    }

    #[test]
    fn peer_order_starts_after_own_id() {
        let id = NodeId::from_random;
        let map: BTreeMap<NodeId, ()> = [1, 2, 4].map(|number| (id(number), ())).into();
        let order = |key| rotate_from(&map, id(key)).map(|(node, ())| *node).collect::<Vec<_>>();
        assert_eq!(order(3), [id(4), id(1), id(2)]);
        assert_eq!(order(0), [id(1), id(2), id(4)]);
        assert_eq!(order(9), [id(1), id(2), id(4)]);
    }
}
