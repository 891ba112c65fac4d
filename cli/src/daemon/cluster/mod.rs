//! This node's cluster membership: whether it runs a manager, which managers its agent connects to, and with which
//! identity. All of these can change while containers keep running.
//!
//! - `state_file`: the persisted membership
//! - `key`: the node's private key, including while its manager is locked
//! - `address`: listen and advertise addresses
//! - `router`: routes requests to the local manager, if there is one
//! - `certificate`: first issue and renewal of the node certificate
//! - `cfssl`: the client for an external CA
//! - `role`: transitions between standalone node, worker and manager
//! - `recover`: recovery from a backup or from one manager's state
//! - `service`: the gRPC service that the CLI calls
//! - `reconcile`: applies the state that the managers request

mod address;
mod cfssl;
mod change;
mod door;
mod file;
mod follow;
mod join;
mod key;
mod port;
mod recover;
mod service;
mod who;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::neighbours::ForNeighbours;
use agent::session::{Managers, SessionStatus};
use api::identity::NodeKey;
use api::remote::ClientConfig;
use api::tls::{Clients, Identity, ServerConfig};
use manager::external::Signers;
use manager::gate::Gate;
use manager::raft::Peers;
use manager::{Manager, ManagerConfig};
use model::{KeptKey, NodeId, NodeRole};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tonic::service::Routes;

use super::serve::failed;
use crate::error::{Error, Result};
use door::Door;
use file::{Document, Files};

pub use address::Said;
pub use service::SwarmApi;

/// The name of the membership file format and the version that this release writes. Earlier versions can be read too.
pub const FORMATS: &[(&str, u32)] = &[("the node's place in a cluster", file::FORMAT)];

/// The channel ends that the agent needs before the cluster node is started.
pub struct AgentEnds {
    /// The current manager addresses and credentials.
    pub managers: watch::Receiver<Managers>,
    /// The status of the agent's session with a manager.
    pub status: watch::Sender<SessionStatus>,
}

/// This node's cluster membership, and the manager and listener that it runs.
pub struct Cluster {
    local_id: NodeId,
    data_dir: PathBuf,
    socket: PathBuf,
    /// The address flags that the daemon was started with.
    flags: Said,
    /// The highest feature level that this node's manager supports.
    level: u32,
    files: Files,
    /// The node's private key, cached after it is first loaded.
    key: std::sync::Mutex<Option<NodeKey>>,
    /// The node's membership, or `None` for a standalone node.
    place: watch::Sender<Option<Arc<Document>>>,
    managers: watch::Sender<Managers>,
    status: watch::Sender<SessionStatus>,
    /// The TLS configuration for connections to other managers.
    tls: watch::Sender<Option<Arc<ClientConfig>>>,
    /// The address at which other managers reach this node.
    own: watch::Sender<String>,
    gate: watch::Sender<Option<Gate>>,
    /// Whether the local manager is waiting for the unlock key.
    locked: watch::Sender<bool>,
    /// The server that provides images to other nodes.
    images: Arc<ForNeighbours>,
    running: Mutex<Running>,
}

/// The running manager and listener. The mutex around this value is held during role changes.
#[derive(Default)]
struct Running {
    manager: Option<Arc<Manager>>,
    /// The key that locks the manager's state.
    unlock: Option<KeptKey>,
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

/// Creates the channels that the agent and the cluster node share. Called before either is started.
pub fn ends(socket: &Path, data_dir: &Path) -> (watch::Sender<Managers>, watch::Sender<SessionStatus>, AgentEnds) {
    // The agent needs the id to read its saved assignments. A damaged file is reported by `Cluster::start`.
    let node = Files::new(data_dir).document().ok().flatten().and_then(|document| document.node);
    let (managers, targets) = watch::channel(Managers { node, ..Managers::local(socket.into()) });
    let (status, _) = watch::channel(SessionStatus::default());
    (managers, status.clone(), AgentEnds { managers: targets, status })
}

impl Cluster {
    /// Loads the node's membership, and starts a manager unless the node is a worker.
    pub async fn start(
        local_id: NodeId,
        data_dir: &Path,
        socket: PathBuf,
        (managers, status): (watch::Sender<Managers>, watch::Sender<SessionStatus>),
        images: ForNeighbours,
        (flags, level): (Said, u32),
    ) -> Result<Arc<Self>> {
        let files = Files::new(data_dir);
        let document = files.document()?;
        // Finish or discard a restore that was interrupted.
        let restored = document.as_ref().map(|document| document.cluster);
        manager::recovery::settle(data_dir, restored).map_err(failed("finish an interrupted restore"))?;
        let cluster = Arc::new(Self {
            local_id,
            data_dir: data_dir.into(),
            socket,
            flags,
            level,
            files,
            key: std::sync::Mutex::default(),
            place: watch::channel(document.clone().map(Arc::new)).0,
            managers,
            status,
            tls: watch::channel(None).0,
            own: watch::channel(String::new()).0,
            gate: watch::channel(None).0,
            locked: watch::channel(false).0,
            images: Arc::new(images),
            running: Mutex::default(),
        });
        let mut running = cluster.running.lock().await;
        match document {
            None => cluster.run_manager(&mut running, None).await?,
            Some(document) => cluster.resume(&mut running, document).await?,
        }
        drop(running);
        tokio::spawn(follow::run(cluster.clone()));
        Ok(cluster)
    }

    async fn resume(&self, running: &mut Running, document: Document) -> Result<()> {
        // An interrupted join may have left the state of the previous cluster behind.
        if document.role == NodeRole::Worker
            || Manager::cluster_in(&self.data_dir).map_err(failed("start its manager"))? != Some(document.cluster)
        {
            Manager::wipe(&self.data_dir).map_err(failed("remove its previous cluster state"))?;
        }
        // A key that was encrypted with deleted manager state cannot be decrypted, so treat the manager as locked.
        let is_lost = || Ok::<_, Error>(self.files.sealed_key()?.is_some() && !Manager::has_state(&self.data_dir));
        if document.role == NodeRole::Manager
            && (Manager::is_locked(&self.data_dir).map_err(failed("start its manager"))? || is_lost()?)
        {
            tracing::warn!("this manager is locked and waiting for `orca swarm unlock`; containers keep running");
            self.locked.send_replace(true);
            return self.speak(&document);
        }
        self.open_key(None).map_err(failed("load its private key"))?;
        self.speak(&document)?;
        if document.role == NodeRole::Worker {
            return Ok(());
        }
        self.run_manager(running, Some(&document)).await?;
        if self.was_cut_off(running) {
            tracing::warn!("a previous `orca swarm init` was interrupted before it took effect: run it again");
            self.forget()?;
            self.forget_place();
            return Ok(());
        }
        // The reconcile loop opens the cluster port, so that containers and commands do not wait for another process to
        // release it.
        Ok(())
    }

    /// Returns whether `swarm init` was interrupted: the membership file exists, but the Raft state has no cluster
    /// identity.
    fn was_cut_off(&self, running: &Running) -> bool {
        let Some(manager) = &running.manager else { return false };
        let state = manager.store().snapshot();
        manager.store().leads() && state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_none())
    }

    fn forget_place(&self) {
        self.place.send_replace(None);
        self.tls.send_replace(None);
        self.managers.send_replace(Managers::local(self.socket.clone()));
    }

    /// Activates a membership: publishes its identity and addresses for connections to other managers and for the
    /// agent's sessions.
    fn speak(&self, document: &Document) -> Result<()> {
        let (shown, key) = self.shown(document)?;
        let identity = shown.identity(&key);
        let tls = Arc::new(identity.client()?);
        self.tls.send_replace(Some(tls.clone()));
        self.own.send_replace(document.address.to_string());
        let socket = (document.role == NodeRole::Manager).then(|| self.socket.clone());
        let reached = Some(document.data_path.unwrap_or(document.address.ip()));
        let (addresses, images) = (document.addresses(), Some(document.address));
        let identity = Some(Arc::new(identity));
        let authority = document.authority()?;
        self.managers.send_replace(Managers {
            node: document.node,
            socket,
            addresses,
            tls: Some(tls),
            reached,
            identity,
            images,
            authority,
        });
        self.place.send_replace(Some(Arc::new(document.clone())));
        Ok(())
    }

    async fn run_manager(&self, running: &mut Running, document: Option<&Document>) -> Result<()> {
        let manager = self.start_manager(running.unlock.clone(), document).await;
        self.office(running, manager.map_err(failed("start its manager"))?);
        Ok(())
    }

    async fn start_manager(
        &self,
        unlock: Option<KeptKey>,
        document: Option<&Document>,
    ) -> Result<Manager, manager::Error> {
        let config = ManagerConfig {
            data_dir: self.data_dir.clone(),
            node: self.node(),
            peers: Peers::new(self.tls.subscribe(), self.own.subscribe(), self.level),
            joins: document.map(|document| document.cluster),
            unlock,
            signers: self.signers(None),
        };
        Manager::start(config).await
    }

    /// Returns the client for external CAs. A standalone node that restores a backup authenticates with the
    /// `backup_identity` taken from that backup.
    fn signers(&self, lent: Option<Identity>) -> Signers {
        Some(Arc::new(cfssl::Cfssl { managers: self.managers.subscribe(), lent: lent.map(Arc::new) }))
    }

    fn office(&self, running: &mut Running, manager: Manager) {
        self.gate.send_replace(Some(manager.gate()));
        running.manager = Some(Arc::new(manager));
        self.locked.send_replace(false);
    }

    async fn stop_manager(&self, running: &mut Running) {
        running.listener = None;
        self.gate.send_replace(None);
        if let Some(manager) = running.manager.take() {
            running.unlock = manager.unlock_key().borrow().clone();
            manager.shutdown().await;
        }
    }

    /// Stops the manager, if one is running, and deletes its state. Decrypts the node key first so that it stays
    /// usable.
    async fn dismiss(&self, running: &mut Running) -> Result<()> {
        self.unseal_key()?;
        self.forget_state(running).await
    }

    /// Stops the manager and deletes its state without decrypting the node key. Use this when the key is deleted too,
    /// or cannot be decrypted.
    async fn forget_state(&self, running: &mut Running) -> Result<()> {
        self.stop_manager(running).await;
        running.unlock = None;
        self.locked.send_replace(false);
        Manager::wipe(&self.data_dir).map_err(failed("remove its cluster state"))
    }

    /// Starts serving other nodes on the cluster port.
    fn listen(&self, running: &mut Running, listener: TcpListener, document: &Document, key: &NodeKey) -> Result<()> {
        let config = Arc::new(document.identity(key).server(Clients::All)?);
        let (config, configs) = watch::channel(config);
        let door = Door::of_managers(self.gate.subscribe(), self.locked.subscribe());
        let clients = api::listener::accept("cluster port", vec![listener], configs, port::classify);
        tracing::info!(address = %document.listen, "listening for cluster nodes");
        let task = tokio::spawn(port::serve(clients, door, self.images.clone()));
        running.listener = Some(Listener { config, task });
        Ok(())
    }

    /// Returns the layer for client connections, which serves `services` and the manager's API.
    pub fn with_manager(&self, services: Routes) -> impl tower::Layer<Routes, Service = Door> + Clone + use<> {
        tower_layer(Door::beside(self.gate.subscribe(), self.locked.subscribe(), services))
    }

    /// Returns the layer for the local agent's connections, which serves only the manager's API.
    pub fn of_manager(&self) -> impl tower::Layer<Routes, Service = Door> + Clone + use<> {
        tower_layer(Door::of_managers(self.gate.subscribe(), self.locked.subscribe()))
    }

    /// Returns the local manager, if one is running.
    pub async fn manager(&self) -> Option<Arc<Manager>> {
        self.running.lock().await.manager.clone()
    }

    /// Returns whether the agent has a session with a manager.
    pub fn has_session(&self) -> bool {
        self.status.borrow().error.is_none()
    }

    /// Gracefully stops the manager, if one is running.
    pub async fn shutdown(&self) {
        let mut running = self.running.lock().await;
        self.stop_manager(&mut running).await;
    }

    /// Returns this node's ID: the ID that the managers assigned, or else the local ID.
    fn node(&self) -> NodeId {
        self.place().and_then(|place| place.node).unwrap_or(self.local_id)
    }

    /// Returns the node's membership, including its addresses, or `None` for a standalone node.
    fn place(&self) -> Option<Arc<Document>> {
        self.place.borrow().clone()
    }
}

/// Returns a layer that replaces the inner service with the router, which already holds the services that it routes to.
fn tower_layer(door: Door) -> impl tower::Layer<Routes, Service = Door> + Clone {
    tower::layer::layer_fn(move |_: Routes| door.clone())
}

/// Binds the cluster port. On failure, the error explains how to choose another address.
async fn bind(address: SocketAddr) -> Result<TcpListener, tonic::Status> {
    TcpListener::bind(address).await.map_err(|error| {
        tonic::Status::failed_precondition(format!(
            "cannot listen on {address} ({error}): choose another address or port with --listen-addr, or stop the process that is using it"
        ))
    })
}
