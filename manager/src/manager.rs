//! A running manager: wires together the store, the leader loops and the gRPC services.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::backup::backups_server::BackupsServer;
use api::client::MESSAGE_MAX;
use api::control::control_server::ControlServer;
use api::dispatcher::dispatcher_server::DispatcherServer;
use api::swarm::membership_server::MembershipServer;
use api::swarm::raft_server::RaftServer;
use model::{ClusterId, ClusterSpec, Firewall, FirewallMatch, FirewallRule, NodeId, NodeRole, RootCa, UnlockKey};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::Routes;

use crate::backups::Runner;
use crate::error::Error;
use crate::leader::acks::AckTracker;
use crate::leader::node_proxy::NodeProxy;
use crate::leader::{self, NodeMonitor, certificates};
use crate::nodes::ca;
use crate::nodes::ca::external::OptionalSigner;
use crate::raft::autolock::Autolock;
use crate::raft::encryption::RecordAad;
use crate::raft::store::{RAFT_DIR, Store, now};
use crate::raft::{PeerConfig, RaftKey};
use crate::scheduling::allocator;
use crate::server::backups::BackupsApi;
use crate::server::control::{ClusterReader, ControlApi, SwarmStore};
use crate::server::dispatcher::DispatcherApi;
use crate::server::membership::MembershipApi;
use crate::server::middleware::AuthProxyLayer;
use crate::state::{ApplyError, Command, InitSwarm};

/// Timeout for creating the cluster on the first start.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);

/// The configuration for starting a [`Manager`].
#[derive(Debug, Clone)]
pub struct ManagerConfig {
    /// The manager stores all its data under `data_dir/raft`.
    pub data_dir: PathBuf,
    /// This node's ID, from its agent's identity.
    pub node: NodeId,
    /// The transport for calling other managers.
    pub peers: PeerConfig,
    /// The swarm that the node has joined or initialized, or `None` for a standalone node.
    pub joins: Option<ClusterId>,
    /// The HTTP proxies for backup targets. `None` for a project manager, which leaves backups to the swarm.
    pub backups: Option<http_client::Proxies>,
    /// The unlock key, if the manager's state is locked.
    pub unlock: Option<UnlockKey>,
    /// The client for an external CA.
    pub signers: OptionalSigner,
    /// Creates the HTTPS client for an ACME server.
    pub acme: Option<Arc<dyn certificates::Connect>>,
    /// Whether this manager, as the leader, only performs removals.
    pub safe_mode: bool,
}

/// A running manager.
pub struct Manager {
    store: Arc<Store>,
    nodes: Arc<NodeMonitor>,
    peers: PeerConfig,
    node_proxy: Arc<NodeProxy>,
    backups: Option<Arc<Runner>>,
    acks: Arc<AckTracker>,
    leader: Mutex<Option<JoinHandle<()>>>,
    autolock: Autolock,
    swarm: SwarmStore,
    signers: OptionalSigner,
    acme: Option<Arc<dyn certificates::Connect>>,
}

impl Manager {
    /// Starts the manager and waits until it can serve requests. On the first start, it creates a new single-manager
    /// cluster.
    ///
    /// # Errors
    /// Fails with the file's name if a file cannot be read or written. Returns [`Error::NotReady`] on timeout.
    pub async fn start(config: ManagerConfig) -> Result<Self, Error> {
        let ManagerConfig { data_dir, node, peers, joins, backups, unlock, signers, acme, safe_mode } = config;
        let store = Store::open(&data_dir, node, peers.clone(), joins, unlock.clone()).await?;
        let store = Arc::new(store.with_safe_mode(safe_mode));
        let nodes = Arc::new(NodeMonitor::default());
        let acks = Arc::new(AckTracker::default());
        let node_proxy = Arc::new(NodeProxy::new(store.clone()));
        let backups = backups.map(|proxies| Runner::new(store.clone(), node_proxy.clone(), proxies));
        let scheduled_backups = futures::future::OptionFuture::from(backups.clone().map(Runner::run));
        let orders = futures::future::OptionFuture::from(backups.clone().map(crate::orders::run));
        let certificates = certificates::run(store.clone(), acks.clone(), acme.clone());
        let loops = leader::run(store.clone(), nodes.clone());
        let leader = tokio::spawn(async move {
            if safe_mode {
                loops.await;
            } else {
                tokio::join!(loops, certificates, scheduled_backups, orders);
            }
        });
        let autolock = Autolock::start(store.clone(), unlock);
        let manager = Self {
            store,
            nodes,
            peers,
            node_proxy,
            backups,
            acks,
            leader: Mutex::new(Some(leader)),
            autolock,
            swarm: Arc::default(),
            signers,
            acme,
        };

        // A swarm member does not wait: there may be no leader yet, and the node must serve requests regardless.
        if joins.is_some() {
            return Ok(manager);
        }

        if let Err(error) = manager.wait_for_cluster().await {
            manager.shutdown().await;
            return Err(error);
        }
        Ok(manager)
    }

    /// Returns the ID of the cluster whose state is in `data_dir`, if any.
    ///
    /// # Errors
    /// Fails if the key file is unusable.
    pub fn cluster_in(data_dir: &Path) -> Result<Option<ClusterId>, Error> {
        RaftKey::cluster_in(&data_dir.join(RAFT_DIR))
    }

    /// Returns whether `data_dir` contains manager state.
    pub fn has_state(data_dir: &Path) -> bool {
        data_dir.join(RAFT_DIR).exists()
    }

    /// Returns whether the state in `data_dir` needs the unlock key.
    ///
    /// # Errors
    /// Fails if the key file is unusable.
    pub fn is_locked(data_dir: &Path) -> Result<bool, Error> {
        RaftKey::is_wrapped_in(&data_dir.join(RAFT_DIR))
    }

    /// Returns a receiver for the key that currently locks this manager's state.
    pub fn unlock_key(&self) -> watch::Receiver<Option<UnlockKey>> {
        self.autolock.key()
    }

    /// Encrypts this node's private key, so that it is locked together with the state.
    ///
    /// # Errors
    /// Returns [`Error::NodeKey`] if encryption fails.
    pub fn encrypt_node_key(&self, plain: &[u8]) -> Result<Vec<u8>, Error> {
        self.store.raft().encrypt_node_key(plain).map_err(Error::NodeKey)
    }

    /// Decrypts this node's private key before the manager for `data_dir` starts.
    ///
    /// # Errors
    /// Returns [`Error::Locked`] or [`Error::WrongKey`] if the unlock key is missing or wrong, and [`Error::NodeKey`]
    /// if decryption fails.
    pub fn decrypt_node_key(data_dir: &Path, unlock: Option<&UnlockKey>, encrypted: &[u8]) -> Result<Vec<u8>, Error> {
        let key = RaftKey::load_or_create(&data_dir.join(RAFT_DIR), true, None, unlock)?;
        key.cipher().and_then(|cipher| cipher.decrypt(RecordAad::NodeKey, encrypted)).map_err(Error::NodeKey)
    }

    /// Checks that the state in `data_dir` really belongs to the cluster that [`Self::cluster_in`] returns.
    ///
    /// # Errors
    /// Returns [`Error::Key`] if the key file is locked or does not decrypt the log.
    pub async fn verify_cluster_in(data_dir: &Path) -> Result<(), Error> {
        crate::raft::verify_key(&data_dir.join(RAFT_DIR)).await
    }

    /// Deletes the manager state from `data_dir`. No manager may be running on that directory.
    pub fn wipe(data_dir: &Path) -> Result<(), Error> {
        crate::raft::store::files::remove_raft_dir(data_dir)
    }

    async fn wait_for_cluster(&self) -> Result<(), Error> {
        let mut changes = self.store.watch();
        let ready = async { while self.store.snapshot().cluster.is_none() && changes.changed().await.is_ok() {} };
        let waited = tokio::time::timeout(BOOTSTRAP_TIMEOUT, ready).await;
        waited.map_err(|_| Error::NotReady { seconds: BOOTSTRAP_TIMEOUT.as_secs() })
    }

    /// Returns the store that holds the replicated state.
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Returns the cluster's feature level, which all of its managers support.
    pub fn feature_level(&self) -> u32 {
        self.store.snapshot().cluster.as_ref().map_or(0, |cluster| cluster.level)
    }

    /// Returns this manager's metrics.
    pub fn metrics(&self) -> Vec<model::Metric> {
        crate::server::metrics::metrics(&self.store)
    }

    /// Returns a reader that has read nothing yet.
    pub fn cluster_reader(&self) -> ClusterReader {
        ClusterReader::new(self.store.clone(), self.nodes.clone())
    }

    /// Connects to every other manager, and returns the names and addresses of those that do not respond.
    pub async fn missing_managers(&self) -> std::collections::BTreeMap<NodeId, String> {
        let tls = self.peers.tls().borrow().clone();
        let Some(tls) = tls else { return Default::default() };
        crate::server::middleware::quorum::missing(&self.store, tls).await
    }

    /// Returns whether this manager has no disk space for its Raft log.
    pub fn is_log_stalled(&self) -> bool {
        self.store.raft().is_stalled()
    }

    /// Returns the gRPC service for clients.
    pub fn control_service(&self) -> ControlServer<ControlApi> {
        let control = ControlApi::new(
            self.store.clone(),
            self.nodes.clone(),
            self.acks.clone(),
            self.signers.clone(),
            self.swarm.clone(),
        );
        let control = control.with_backup_targets(self.backups.is_some()).with_acme(self.acme.clone());
        ControlServer::new(control).max_decoding_message_size(MESSAGE_MAX)
    }

    /// Returns the gRPC service for agents. Requires a tokio runtime.
    pub fn dispatcher_service(&self) -> DispatcherServer<DispatcherApi> {
        let dispatcher =
            DispatcherApi::new(self.store.clone(), self.nodes.clone(), self.node_proxy.clone(), self.acks.clone());
        DispatcherServer::new(dispatcher).max_decoding_message_size(api::version::AGENT_MESSAGE_MAX)
    }

    /// Returns all gRPC services for nodes, other managers and local commands, behind the authorization middleware.
    pub fn authorized_services(&self) -> AuthProxyLayer {
        let membership = MembershipServer::new(MembershipApi::new(self.store.clone(), self.signers.clone()));
        let membership = membership.max_decoding_message_size(MESSAGE_MAX);
        let raft = RaftServer::new(self.store.raft().service()).max_decoding_message_size(MESSAGE_MAX);
        let services = Routes::new(self.control_service()).add_service(self.dispatcher_service());
        let services = services.add_service(membership).add_service(raft);
        let services = match &self.backups {
            Some(runner) => services.add_service(BackupsServer::new(BackupsApi(runner.clone()))),
            None => services,
        };
        AuthProxyLayer::new(services, self.store.clone(), self.node_proxy.clone(), self.peers.tls())
    }

    /// Prepares `swarm init` on a standalone node by generating a CA and the node's first certificate. Nothing changes
    /// until [`init_swarm`](Self::init_swarm) is called.
    ///
    /// # Errors
    /// Returns [`ApplyError::AlreadyExists`] if the swarm is already initialized, and [`Error::PublicKey`] or
    /// [`Error::Ca`] if the certificate cannot be issued.
    pub fn prepare_swarm(
        &self,
        spec: &ClusterSpec,
        public_key: &[u8],
    ) -> Result<(RootCa, ca::IssuedCertificate), Error> {
        let cluster = self.store.cluster();
        let now = now();
        let is_initialized = self.store.snapshot().cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
        if is_initialized {
            return Err(ApplyError::AlreadyExists { kind: "cluster", name: cluster.to_string() }.into());
        }

        let identity = ca::new_identity(cluster, now)?;
        let node = self.store.node();
        let role = NodeRole::Manager;
        let validity = spec.certificate_expiry;
        let issued = ca::issue(&identity, ca::Request { node, role, cluster, public_key, validity }, now)?;
        Ok((identity, issued))
    }

    /// Initializes the swarm, so that other nodes can join.
    ///
    /// # Errors
    /// Fails if the state machine rejects the command or the proposal cannot be committed.
    pub async fn init_swarm(&self, mut init: InitSwarm) -> Result<(), Error> {
        if init.address_pools.is_empty() {
            init.address_pools = allocator::default_pools();
        }
        self.store.propose(vec![Command::InitSwarm(Box::new(init))]).await.map(|_| ())
    }

    /// Sets the swarm manager whose secrets and configs the projects of this project manager may use.
    pub fn set_swarm_manager(&self, swarm: Option<&Self>) {
        *self.swarm.lock() = swarm.map(|manager| manager.store.clone());
    }

    /// Records in a project manager the swarm's settings for this node. They still apply to its projects and
    /// containers after it has left the swarm.
    ///
    /// # Errors
    /// Fails if a change is rejected or cannot be committed.
    pub async fn inherit_settings(&self, assigned: &model::Assignments) -> Result<(), Error> {
        let state = self.store.snapshot();
        let Some(cluster) = &state.cluster else { return Ok(()) };

        // If two rules become identical, the one with precedence is inserted last and wins.
        let rules = assigned.firewall.rules().iter().rev();
        let wanted: Firewall =
            rules.map(|it| FirewallRule { clients: FirewallMatch { node: None, ..it.clients }, ..*it }).collect();
        if cluster.firewall != wanted {
            let removed = cluster.firewall.rules().iter().map(|rule| (rule.clients, None));
            let added = wanted.rules().iter().map(|rule| (rule.clients, Some(rule.access)));
            let commands = removed.chain(added).map(|(clients, access)| Command::SetFirewallRule { clients, access });
            self.store.propose(commands.collect()).await?;
        }

        let spec =
            ClusterSpec { proxy_ports: assigned.proxy_ports, edge: assigned.edge.clone(), ..cluster.spec.clone() };
        if cluster.spec != spec {
            self.store.propose(vec![Command::UpdateCluster { spec }]).await?;
        }
        Ok(())
    }

    /// Shuts the manager down gracefully. This also ends open control and dispatcher streams.
    pub async fn shutdown(&self) {
        let leader = self.leader.lock().take();
        if let Some(leader) = leader {
            leader.abort();
            // Ignore the result: the task was either aborted or had already finished.
            let _ = leader.await;
        }
        self.autolock.stop().await;
        self.store.shutdown().await;
    }
}
