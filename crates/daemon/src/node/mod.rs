//! This node's cluster membership: whether it runs a manager, which managers its agent connects to, and with which
//! identity. All of these can change while containers keep running.
//!
//! - `state_file`: the persisted membership
//! - `damage`: detects damaged state files at startup
//! - `formats`: the versions of the stored formats
//! - `log_switch`: follows the switch of the logs from format 1
//! - `key`: the node's private key, including while its manager is locked
//! - `address`: listen and advertise addresses
//! - `certificate`: first issue and renewal of the node certificate
//! - `cfssl`: the client for an external CA
//! - `acme`: the client for an ACME server
//! - `role`: transitions between standalone node, worker and manager
//! - `reconnect`: `swarm join` on a member whose managers have moved
//! - `projects`: the manager of the node's Compose projects
//! - `recover`: recovery from a backup or from one manager's state
//! - `rebuild`: the first node of a cluster that is rebuilt from a backup target
//! - `survivor`: keeps the data of a node that has outlived its managers
//! - `removal`: stops a node that was removed from its cluster
//! - `rolling`: the health checks of a rolling upgrade
//! - `readiness`: waits until the node can serve the next command
//! - `user_port`: where the daemon listens for users by default
//! - `service`: the gRPC service that the CLI calls
//! - `reconcile`: applies the state that the managers request

mod acme;
mod address;
mod certificate;
mod cfssl;
pub mod damage;
pub mod formats;
mod key;
mod log_switch;
mod port;
mod project_backups;
mod projects;
mod readiness;
mod rebuild;
mod reconcile;
mod reconnect;
mod recover;
mod removal;
mod role;
mod rolling;
mod service;
mod state_file;
mod survivor;
mod user_port;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::containers::ContainerManager;
use agent::images::PeerImageServer;
use agent::managers::{ManagerEndpoints, SessionStatus};
use agent::network::NetworkController;
use agent::volumes::mover::VolumeMover;
use api::identity::NodeKey;
use api::remote::ClientConfig;
use api::tls::{ClientAuth, Identity, ServerConfig};
use manager::nodes::ca::external::OptionalSigner;
use manager::raft::PeerConfig;
use manager::server::middleware::AuthProxyLayer;
use manager::{Manager, ManagerConfig};
use model::{NodeId, NodeRole, UnlockKey};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tonic::service::Routes;

use crate::error::{Error, Result, failed};
use crate::router::Router;
use state_file::{MembershipState, StateFiles};

pub use address::{AddressSpec, PORT as CLUSTER_PORT, default_route_source};
pub use projects::project_log;
pub use service::SwarmApi;

/// The channels that the agent and the cluster node share. Created before either is started.
pub struct Channels {
    /// The current manager addresses and credentials, which the cluster node publishes.
    pub managers: watch::Sender<ManagerEndpoints>,
    /// The status of the agent's session with a manager.
    pub status: watch::Sender<SessionStatus>,
}

impl Channels {
    /// Creates channels that initially point the agent to the local manager at `socket`.
    pub fn new(socket: &Path, data_dir: &Path) -> Self {
        // The agent needs the id to read its saved assignments. A damaged file is reported by `ClusterNode::start`.
        let node = StateFiles::new(data_dir).load().ok().flatten().and_then(|membership| membership.node);
        let managers = watch::Sender::new(ManagerEndpoints { node, ..ManagerEndpoints::local(socket.into()) });
        Self { managers, status: watch::Sender::new(SessionStatus::default()) }
    }
}

/// The arguments of [`ClusterNode::start`].
pub struct NodeConfig {
    /// The ID that the node uses until managers assign one.
    pub local_id: NodeId,
    pub data_dir: PathBuf,
    /// The Unix socket at which the agent reaches the local manager.
    pub socket: PathBuf,
    pub channels: Channels,
    /// The server that provides images to other nodes.
    pub images: PeerImageServer,
    pub image_store: Arc<image::Store>,
    /// The server that provides moving volumes to their targets.
    pub volumes: Arc<VolumeMover>,
    pub networks: Arc<NetworkController>,
    pub containers: ContainerManager,
    /// The agent's description of the node, to which the backup policies of projects are added.
    pub description: watch::Sender<model::NodeDescription>,
    /// The addresses that the daemon was started with.
    pub addresses: AddressSpec,
    /// The highest feature level that this node's manager supports.
    pub feature_level: u32,
    /// Whether the daemon only serves the API and performs removals.
    pub safe_mode: bool,
    /// The proxies for requests to an ACME server.
    pub proxies: http_client::Proxies,
}

/// This node's cluster membership, and the manager and listener that it runs.
pub struct ClusterNode {
    local_id: NodeId,
    data_dir: PathBuf,
    socket: PathBuf,
    /// The address flags that the daemon was started with.
    flags: AddressSpec,
    /// The highest feature level that this node's manager supports.
    feature_level: u32,
    safe_mode: bool,
    proxies: http_client::Proxies,
    files: StateFiles,
    /// The node's private key, cached after it is first loaded.
    key: parking_lot::Mutex<Option<NodeKey>>,
    /// The node's membership, or `None` for a standalone node.
    membership: watch::Sender<Option<Arc<MembershipState>>>,
    managers: watch::Sender<ManagerEndpoints>,
    status: watch::Sender<SessionStatus>,
    /// The TLS configuration for connections to other managers.
    tls: watch::Sender<Option<Arc<ClientConfig>>>,
    /// The address at which other managers reach this node.
    advertised_address: watch::Sender<String>,
    gate: watch::Sender<Option<AuthProxyLayer>>,
    /// The API of [`Components::projects`].
    projects_gate: watch::Sender<Option<AuthProxyLayer>>,
    /// Whether the log of the node's projects may leave format 1.
    projects_may_switch: watch::Sender<bool>,
    /// Whether one of the node's logs has left format 1.
    has_switched_log: watch::Sender<bool>,
    /// Whether the local manager is waiting for the unlock key.
    locked: watch::Sender<bool>,
    /// The address at which the daemon listens for users without `--host`.
    user_listener: watch::Sender<Option<SocketAddr>>,
    /// The server that provides images to other nodes.
    images: Arc<PeerImageServer>,
    image_store: Arc<image::Store>,
    volumes: Arc<VolumeMover>,
    networks: Arc<NetworkController>,
    containers: ContainerManager,
    description: watch::Sender<model::NodeDescription>,
    running: Mutex<Components>,
    /// Held while a rebuild reads its backup.
    rebuilding: Mutex<()>,
}

/// The running manager and cluster listener. A role change holds the mutex around this value until the change is
/// complete.
#[derive(Default)]
struct Components {
    manager: Option<Arc<Manager>>,
    /// The project manager. On a standalone node, `manager` has the projects.
    projects: Option<Manager>,
    project_backups: Option<project_backups::PolicyReporter>,
    /// The autolock key that is needed to decrypt the manager's state, if autolock is enabled.
    unlock_key: Option<UnlockKey>,
    listener: Option<Listener>,
}

/// The listener on the cluster port, which other nodes connect to.
struct Listener {
    config: watch::Sender<Arc<ServerConfig>>,
    task: JoinHandle<()>,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ClusterNode {
    /// Loads the node's membership, and starts a manager unless the node is a worker.
    pub async fn start(config: NodeConfig) -> Result<Arc<Self>> {
        let NodeConfig {
            local_id,
            data_dir,
            socket,
            channels,
            images,
            image_store,
            volumes,
            networks,
            containers,
            description,
            addresses: flags,
            feature_level,
            safe_mode,
            proxies,
        } = config;

        let Channels { managers, status } = channels;
        let files = StateFiles::new(&data_dir);
        let membership = files.load()?;

        // Finish or discard a restore that was interrupted.
        let restored = membership.as_ref().map(|membership| membership.cluster);
        manager::backups::recovery::finish_restore(&data_dir, restored)
            .map_err(failed("finish an interrupted restore"))?;
        let cluster = Arc::new(Self {
            local_id,
            data_dir,
            socket,
            flags,
            feature_level,
            safe_mode,
            proxies,
            files,
            key: parking_lot::Mutex::default(),
            membership: watch::channel(membership.clone().map(Arc::new)).0,
            managers,
            status,
            tls: watch::channel(None).0,
            advertised_address: watch::channel(String::new()).0,
            gate: watch::channel(None).0,
            projects_gate: watch::channel(None).0,
            projects_may_switch: watch::Sender::new(true),
            has_switched_log: watch::Sender::new(false),
            locked: watch::channel(false).0,
            user_listener: watch::Sender::new(None),
            images: Arc::new(images),
            image_store,
            volumes,
            networks,
            containers,
            description,
            running: Mutex::default(),
            rebuilding: Mutex::default(),
        });

        let mut running = cluster.running.lock().await;
        match membership {
            None => cluster.run_standalone_manager(&mut running).await?,
            Some(membership) => cluster.resume(&mut running, membership).await?,
        }

        drop(running);
        tokio::spawn(reconcile::run(cluster.clone()));
        tokio::spawn(removal::watch(cluster.clone()));
        Ok(cluster)
    }

    async fn resume(&self, running: &mut Components, membership: MembershipState) -> Result<()> {
        self.projects_may_switch.send_replace(membership.role == NodeRole::Worker);
        self.run_project_manager(running).await?;

        if self.files.is_clone() {
            let node = self.node_id();
            let reason = api::cloned::rejection(node).message().to_owned();
            tracing::error!(reason, "not running the cluster's tasks");
            self.status.send_modify(|status| {
                status.clone_of = Some(node);
                status.error = Some(reason);
            });
        }

        // An interrupted join may have left the state of the previous cluster behind.
        let stored = match membership.role {
            NodeRole::Worker => None,
            NodeRole::Manager => Manager::cluster_in(&self.data_dir).map_err(failed("start its manager"))?,
        };
        if stored != Some(membership.cluster) {
            if stored.is_some() {
                Manager::verify_cluster_in(&self.data_dir).await.map_err(failed("start its manager"))?;
            }
            Manager::wipe(&self.data_dir).map_err(failed("remove its previous cluster state"))?;
        }
        // Treat the manager as locked if the node key is encrypted but the manager state that is needed to decrypt it
        // was deleted.
        let is_lost = || Ok::<_, Error>(self.files.encrypted_key()?.is_some() && !Manager::has_state(&self.data_dir));
        if membership.role == NodeRole::Manager
            && (Manager::is_locked(&self.data_dir).map_err(failed("start its manager"))? || is_lost()?)
        {
            tracing::warn!("this manager is locked and waiting for `orca swarm unlock`; containers keep running");
            self.locked.send_replace(true);
            return self.activate(&membership);
        }
        self.decrypt_key(None).map_err(failed("load its private key"))?;
        self.activate(&membership)?;
        if membership.role == NodeRole::Worker || membership.removed || self.is_clone() {
            return Ok(());
        }
        self.run_manager(running, Some(&membership)).await?;
        if self.init_was_interrupted(running) {
            tracing::warn!("a previous `orca swarm init` was interrupted before it took effect: run it again");
            self.delete_identity()?;
            self.clear_membership();
            self.stop_project_manager(running).await;
            return Ok(());
        }
        // Leave opening the cluster port to the reconcile loop, so that startup does not block if another process still
        // holds the port.
        Ok(())
    }

    /// Returns whether `swarm init` was interrupted: the membership file exists, but the Raft state has no cluster
    /// identity.
    fn init_was_interrupted(&self, running: &Components) -> bool {
        let Some(manager) = &running.manager else { return false };
        let state = manager.store().snapshot();
        manager.store().is_leader() && state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_none())
    }

    fn clear_membership(&self) {
        self.membership.send_replace(None);
        self.tls.send_replace(None);
        self.managers.send_replace(ManagerEndpoints::local(self.socket.clone()));
    }

    /// Publishes the membership's TLS identity and addresses, so that connections to other managers and the agent's
    /// sessions use them.
    fn activate(&self, membership: &MembershipState) -> Result<()> {
        let (presented, key) = self.active_credentials(membership)?;
        let identity = presented.identity(&key);
        let tls = Arc::new(identity.client()?);
        self.tls.send_replace(Some(tls.clone()));
        self.advertised_address.send_replace(membership.address.to_string());

        let socket = (membership.role == NodeRole::Manager).then(|| self.socket.clone());
        let advertise_addr = Some(membership.data_path.unwrap_or(membership.address.ip()));
        let addresses = membership.manager_addresses();
        let image_addr = Some(membership.address);
        let identity = Some(Arc::new(identity));
        let issuer_digest = membership.issuer_digest()?;

        self.managers.send_replace(ManagerEndpoints {
            node: membership.node,
            is_removed: membership.removed,
            socket,
            addresses,
            tls: Some(tls),
            advertise_addr,
            identity,
            image_addr,
            issuer_digest,
        });

        self.membership.send_replace(Some(Arc::new(membership.clone())));
        Ok(())
    }

    async fn run_manager(&self, running: &mut Components, membership: Option<&MembershipState>) -> Result<()> {
        let manager = self.start_manager(running.unlock_key.clone(), membership).await;
        self.install_manager(running, manager.map_err(failed("start its manager"))?);
        Ok(())
    }

    async fn start_manager(
        &self,
        unlock: Option<UnlockKey>,
        membership: Option<&MembershipState>,
    ) -> Result<Manager, manager::Error> {
        let config = ManagerConfig {
            data_dir: self.data_dir.clone(),
            node: self.node_id(),
            peers: PeerConfig::new(self.tls.subscribe(), self.advertised_address.subscribe(), self.feature_level),
            joins: membership.map(|membership| membership.cluster),
            backups: Some(self.proxies.clone()),
            unlock,
            signers: self.signers(None),
            acme: Some(Arc::new(acme::Connector(self.proxies.clone()))),
            safe_mode: self.safe_mode,
        };
        Manager::start(config).await
    }

    /// Returns the client for external CAs. A standalone node that restores a backup authenticates with the
    /// `backup_identity` taken from that backup.
    fn signers(&self, backup_identity: Option<Identity>) -> OptionalSigner {
        Some(Arc::new(cfssl::Cfssl {
            managers: self.managers.subscribe(),
            backup_identity: backup_identity.map(Arc::new),
        }))
    }

    fn install_manager(&self, running: &mut Components, manager: Manager) {
        self.gate.send_replace(Some(manager.authorized_services()));
        running.projects.iter().for_each(|projects| projects.set_swarm_manager(Some(&manager)));
        // The log of the projects waits for that of the cluster, because the old binary needs both.
        log_switch::signal(&manager, self.projects_may_switch.clone());
        log_switch::signal(&manager, self.has_switched_log.clone());
        running.manager = Some(Arc::new(manager));
        self.locked.send_replace(false);
    }

    async fn stop_manager(&self, running: &mut Components) {
        running.listener = None;
        self.gate.send_replace(None);
        running.projects.iter().for_each(|projects| projects.set_swarm_manager(None));
        if let Some(manager) = running.manager.take() {
            running.unlock_key = manager.unlock_key().borrow().clone();
            manager.shutdown().await;
        }
    }

    /// Stops the manager, if one is running, and deletes its state. Decrypts the node key first so that it stays
    /// usable.
    async fn remove_manager(&self, running: &mut Components) -> Result<()> {
        self.store_key_unencrypted()?;
        self.wipe_manager(running).await
    }

    /// Stops the manager and deletes its state without decrypting the node key. Use this only if the node key will also
    /// be deleted, or cannot be decrypted.
    async fn wipe_manager(&self, running: &mut Components) -> Result<()> {
        self.stop_manager(running).await;
        running.unlock_key = None;
        self.locked.send_replace(false);
        self.projects_may_switch.send_replace(true);
        Manager::wipe(&self.data_dir).map_err(failed("remove its cluster state"))
    }

    /// Starts serving other nodes on the cluster port.
    fn listen(
        &self,
        running: &mut Components,
        listener: TcpListener,
        membership: &MembershipState,
        key: &NodeKey,
    ) -> Result<()> {
        let config = Arc::new(membership.identity(key).server(ClientAuth::Optional)?);
        let (config, configs) = watch::channel(config);
        let router = Router::manager_only(self.gate.subscribe(), self.locked.subscribe());
        let clients = port::accept(listener, configs, router.clone()).map_err(failed("serve the cluster port"))?;
        tracing::info!(address = %membership.listen, "listening for cluster nodes");
        let task = tokio::spawn(port::serve(clients, router, self.images.clone(), self.volumes.clone()));
        running.listener = Some(Listener { config, task });
        Ok(())
    }

    /// Returns a task that keeps the cluster port, the users' port and the `other` addresses closed to containers.
    pub fn protect_ports(&self, other: Vec<SocketAddr>) -> impl Future<Output = ()> + use<> {
        let mut membership = self.membership.subscribe();
        let mut users = self.user_listener.subscribe();
        let networks = self.networks.clone();
        async move {
            loop {
                let cluster = membership.borrow_and_update().as_ref().map(|membership| membership.listen);
                let for_users = *users.borrow_and_update();
                networks.set_daemon_addresses(other.iter().copied().chain(cluster).chain(for_users));

                let changed = tokio::select! {
                    changed = membership.changed() => changed,
                    changed = users.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
            }
        }
    }

    /// Returns the router for client connections, which serves `services` and the manager's API.
    pub fn client_router(&self, services: Routes, audit: crate::audit::Recorder) -> Router {
        Router::with_services(self.gate.subscribe(), self.locked.subscribe(), services, audit)
            .with_projects(self.projects_gate.subscribe())
            .with_reserve(self.data_dir.clone())
    }

    /// Returns the layer for the local agent's connections, which serves only the manager's API.
    pub fn manager_layer(&self) -> impl tower::Layer<Routes, Service = Router> + Clone + use<> {
        tower_layer(Router::manager_only(self.gate.subscribe(), self.locked.subscribe()))
    }

    /// Returns the layer for the local agent's connections to the project manager.
    pub fn projects_layer(&self) -> impl tower::Layer<Routes, Service = Router> + Clone + use<> {
        tower_layer(Router::manager_only(self.projects_gate.subscribe(), watch::channel(false).1))
    }

    /// Returns a watch of the local manager's API, which is `None` on a worker or a locked manager.
    pub fn manager_services(&self) -> watch::Receiver<Option<AuthProxyLayer>> {
        self.gate.subscribe()
    }

    /// Returns the address at which other machines probably reach a socket that is bound to `bound`.
    pub fn reachable_address(&self, bound: SocketAddr) -> SocketAddr {
        if !bound.ip().is_unspecified() {
            return bound;
        }
        let ip = self.membership().map(|membership| membership.address.ip()).or_else(address::default_route_source);
        SocketAddr::new(ip.unwrap_or(std::net::Ipv4Addr::LOCALHOST.into()), bound.port())
    }

    /// Returns the local manager, if one is running.
    pub async fn manager(&self) -> Option<Arc<Manager>> {
        self.running.lock().await.manager.clone()
    }

    /// Returns a reader of the project manager's state, if that manager is running.
    pub async fn project_reader(&self) -> Option<manager::server::control::ClusterReader> {
        self.running.lock().await.projects.as_ref().map(Manager::cluster_reader)
    }

    /// Returns the proxies for requests to servers outside the cluster.
    pub fn proxies(&self) -> http_client::Proxies {
        self.proxies.clone()
    }

    /// Returns whether the agent has a session with a manager.
    pub fn has_session(&self) -> bool {
        self.status.borrow().error.is_none()
    }

    /// Gracefully stops the managers that are running.
    pub async fn shutdown(&self) {
        let mut running = self.running.lock().await;

        // The cluster port must still be open, because the next leader may need this manager's vote.
        if let Some(manager) = &running.manager {
            manager.store().raft().step_down().await;
        }

        self.stop_manager(&mut running).await;
        self.stop_project_manager(&mut running).await;
    }

    /// Returns this node's ID: the ID that the managers assigned, or else the local ID.
    fn node_id(&self) -> NodeId {
        self.membership().and_then(|membership| membership.node).unwrap_or(self.local_id)
    }

    /// Returns the node's membership, including its addresses, or `None` for a standalone node.
    fn membership(&self) -> Option<Arc<MembershipState>> {
        self.membership.borrow().clone()
    }
}

/// Returns a tower layer that discards the inner service and uses `router` instead. The router already holds the
/// services that it routes to.
fn tower_layer(router: Router) -> impl tower::Layer<Routes, Service = Router> + Clone {
    tower::layer::layer_fn(move |_: Routes| router.clone())
}

/// Binds the cluster port. On failure, the error explains how to choose another address.
async fn bind(address: SocketAddr) -> Result<TcpListener, tonic::Status> {
    TcpListener::bind(address).await.map_err(|error| {
        tonic::Status::failed_precondition(format!(
            "cannot listen on {address} ({error}): choose another address or port with --listen-addr, or stop the process that is using it"
        ))
    })
}
