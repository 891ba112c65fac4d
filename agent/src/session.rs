//! The agent's session with a manager: it receives assignments and sends task statuses and heartbeats.
//!
//! The session reconnects whenever it breaks, without affecting containers. All statuses are resent after each
//! reconnect. This is harmless, because managers ignore revisions they have already seen.

mod attempts;
mod outgoing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::dispatcher::agent_message::Message as ToManager;
use api::dispatcher::dispatcher_client::DispatcherClient;
use api::dispatcher::manager_message::Message as FromManager;
use api::dispatcher::{
    Acknowledge, AgentMessage, Call, ClusterView, Heartbeat, Hello, Lease, ManagerMessage, TaskReport, Welcome,
};
use api::protocol::{SESSION, Versions};
use api::remote::ClientConfig;
use api::tls::Identity;
use model::{Assignments, AssignmentsDiff, IpSubnet, MeshEnd, NodeDescription, NodeId, NodeRole, TaskId};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::carrier::Carrier;
use crate::containers::Containers;
use crate::network::Networks;
use crate::{Error, Result, clock};
use attempts::Attempts;
pub(crate) use attempts::CONNECT;

/// Number of outgoing messages that can be queued for the manager.
const QUEUE: usize = 16;
/// Status changes within this interval are batched into one message.
const COALESCE: Duration = Duration::from_millis(2);
/// Container, volume and image changes within this interval are batched into one node description.
const DESCRIBE: Duration = Duration::from_millis(100);
/// Maximum number of images that a node lists in its description.
const IMAGES: usize = 32;
/// Interval between checks of the host's subnets.
const SURROUNDINGS: Duration = Duration::from_secs(30);
/// How long the first session waits for the node's network to be set up. It must not exceed the time that managers wait
/// for a node.
const NETWORK: Duration = Duration::from_secs(2);
/// Timeout for the manager's response to the agent's hello.
const WELCOME: Duration = Duration::from_secs(10);

/// How to reach the managers, and this node's identity and addresses in the cluster.
#[derive(Debug, Clone)]
pub struct Managers {
    /// The ID that the managers assigned to this node when it joined, or `None` if it uses its local ID.
    pub node: Option<NodeId>,
    /// The Unix socket of the local manager, if there is one. It is tried first.
    pub socket: Option<PathBuf>,
    /// The addresses of the remote managers.
    pub addresses: Vec<SocketAddr>,
    /// The TLS configuration for connecting to remote managers.
    pub tls: Option<Arc<ClientConfig>>,
    /// The address at which other nodes send container traffic to this node. `None` on a standalone node.
    pub reached: Option<IpAddr>,
    /// This node's TLS identity in the cluster. `None` on a standalone node.
    pub identity: Option<Arc<Identity>>,
    /// The address at which this node serves images to other nodes.
    pub images: Option<SocketAddr>,
    /// SHA-256 digest of the CA certificate that issued this node's certificate. Empty on a standalone node.
    pub authority: Vec<u8>,
}

impl Managers {
    /// Creates a configuration that uses only the local manager.
    pub fn local(socket: PathBuf) -> Self {
        Self {
            node: None,
            socket: Some(socket),
            addresses: Vec::new(),
            tls: None,
            reached: None,
            identity: None,
            images: None,
            authority: Vec::new(),
        }
    }

    fn count(&self) -> usize {
        usize::from(self.socket.is_some()) + if self.tls.is_some() { self.addresses.len() } else { 0 }
    }

    /// Connects to a manager. `failures` is the number of failed attempts so far and selects the next manager in
    /// rotation.
    pub(crate) async fn connect(&self, failures: usize, patience: Duration) -> Result<Channel> {
        let number = failures % self.count().max(1);
        if let Some(socket) = self.socket.as_ref().filter(|_| number == 0) {
            return Ok(api::client::connect_unix(socket).await?);
        }
        let address = self.addresses.get(number - usize::from(self.socket.is_some()));
        match (address, &self.tls) {
            (Some(address), Some(tls)) => Ok(api::remote::connect_manager(*address, tls.clone(), patience).await?),
            _ => Err(Error::Session("no manager address is known".into())),
        }
    }
}

/// The ID by which clients and managers know this node. It changes when the node joins or leaves a cluster.
#[derive(Debug, Clone)]
pub struct CurrentId {
    pub(crate) local: NodeId,
    pub(crate) managers: watch::Receiver<Managers>,
}

impl CurrentId {
    /// Returns the ID that the managers assigned, or else the local ID.
    pub fn get(&self) -> NodeId {
        self.managers.borrow().node.unwrap_or(self.local)
    }
}

/// The state of the agent's connection to the managers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionStatus {
    /// The managers' description of the cluster, once the cluster accepts other nodes.
    pub view: Option<View>,
    /// The reason there is currently no session.
    pub error: Option<String>,
    /// The reason no session is possible: this node's certificate has expired and no manager will renew it.
    pub uncertified: Option<String>,
}

/// Information about the cluster, as reported by the managers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The managers' addresses.
    pub managers: Vec<String>,
    /// The role that this node should have.
    pub role: NodeRole,
    /// The trusted CA certificates in PEM format, or empty if the managers sent none.
    pub ca: String,
    /// Whether secrets and configs may be stored, encrypted, on this node's disk.
    pub keeps_contents: bool,
}

/// The latest assignments received from the managers.
#[derive(Debug, Clone)]
pub struct Told {
    /// The message that delivered the latest change.
    pub message: MessageId,
    /// The node ID to which the assignments were sent.
    pub node: NodeId,
    /// The complete set of assignments.
    pub assignments: Arc<Assignments>,
}

impl Told {
    /// Wraps the assignments that the previous daemon stored.
    pub fn before(node: NodeId, assignments: Assignments) -> Self {
        Self { message: MessageId::default(), node, assignments: Arc::new(assignments) }
    }
}

/// Identifies an assignments message from the managers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MessageId {
    /// The session number, counted from the agent's start.
    pub session: u64,
    /// The message's sequence number within the session.
    pub sequence: u64,
}

/// The state and dependencies of the agent's session loop.
pub struct Session {
    /// This node's local ID, which it uses unless [`Managers::node`] is set.
    pub local_id: NodeId,
    /// The static part of the node's description.
    pub description: NodeDescription,
    /// The current configuration for reaching the managers.
    pub managers: watch::Receiver<Managers>,
    /// Publishes the state of the connection.
    pub status: watch::Sender<SessionStatus>,
    /// The containers whose task statuses are reported.
    pub containers: Containers,
    /// Publishes received assignments. Until the first full set arrives, it holds those stored by the previous daemon.
    pub assigned: watch::Sender<Option<Told>>,
    /// The last message passed to the network controller, and the apply request that puts it into effect.
    pub handed: watch::Receiver<(MessageId, u64)>,
    pub networks: Arc<Networks>,
    /// Opens reverse tunnels through which managers call this node.
    pub carrier: Carrier,
    /// This node's WireGuard endpoint, which is part of its description.
    pub mesh: watch::Receiver<Option<MeshEnd>>,
}

impl Session {
    /// Maintains a session, reconnecting as needed, until the agent shuts down.
    pub async fn run(self) {
        let mut attempts = Attempts::default();
        let mut changes = self.managers.clone();
        // Other nodes route no traffic to a node that reports no WireGuard endpoint, so first wait for the previous
        // daemon's endpoint to be restored.
        self.networks.tried(NETWORK).await;
        for session in 1.. {
            let managers = changes.borrow_and_update().clone();
            let ended = tokio::select! {
                ended = self.connect_and_serve(session, &managers, &mut attempts) => ended,
                () = other_managers(&mut changes, &managers) => {
                    attempts = Attempts::default();
                    continue;
                }
            };
            let reason = match ended {
                Ok(()) => "the manager ended the session".to_owned(),
                Err(error) => error.to_string(),
            };
            tracing::debug!(reason, "no session with a manager; retrying");
            self.status.send_modify(|status| status.error = Some(reason));
            if self.handed.has_changed().is_err() {
                return; // The agent has shut down.
            }
            tokio::time::sleep(attempts.failed(managers.count())).await;
        }
    }

    async fn connect_and_serve(&self, session: u64, managers: &Managers, attempts: &mut Attempts) -> Result<()> {
        let failures = attempts.failures;
        let channel = managers.connect(failures, attempts.patience()).await?;
        let mut client = DispatcherClient::new(channel)
            .max_decoding_message_size(api::client::MESSAGE_MAX)
            .max_encoding_message_size(api::client::MESSAGE_MAX);
        let (outgoing, messages) = mpsc::channel(QUEUE);
        let mut mesh = self.mesh.clone();
        let subnets = self.subnets(BTreeMap::new()).await;
        let claims = self.containers.claims().await;
        let told = NodeDescription { subnets, claims, ..self.described(*mesh.borrow_and_update()) };
        let description = Some(outgoing::description(told.clone()));
        let node = managers.node.unwrap_or(self.local_id);
        let (protocol, highest_protocol) = (SESSION.lowest, SESSION.highest);
        let hello = Hello { protocol, highest_protocol, node: node.to_string(), description, carries: true };
        send(&outgoing, ToManager::Hello(hello)).await?;
        let mut incoming = match client.session(ReceiverStream::new(messages)).await {
            Ok(incoming) => incoming.into_inner(),
            Err(status) => return Err(self.refused(status).await),
        };
        let period = welcome(&mut incoming).await?;
        attempts.succeeded();
        self.status.send_modify(|status| status.error = None);
        tracing::info!(%node, "session with the manager opened");
        let call = |call: Call| self.carrier.open(managers.clone(), failures, call);
        tokio::select! {
            done = self.receive((session, node), &mut incoming, &call) => done,
            done = self.acknowledge(session, &outgoing) => done,
            done = self.report(&outgoing) => done,
            done = self.describe(&outgoing, &mut mesh, told) => done,
            done = beat(&outgoing, period) => done,
        }
    }

    fn described(&self, mesh: Option<MeshEnd>) -> NodeDescription {
        let (images, authority, is_alone) = {
            let managers = self.managers.borrow();
            (managers.images, managers.authority.clone(), managers.identity.is_none())
        };
        let mesh = mesh.map(|end| MeshEnd { images, ..end });
        // A standalone node omits these lists, because there is no other node to choose between.
        let volumes = if is_alone { BTreeSet::new() } else { self.containers.volumes().only_here() };
        let attached = if is_alone { Vec::new() } else { self.networks.attached() };
        let latest = if is_alone { BTreeSet::new() } else { self.containers.images().latest(IMAGES) };
        let images = latest.iter().map(image::Digest::short).collect();
        NodeDescription { mesh, authority, volumes, attached, images, ..self.description.clone() }
    }

    /// Returns the subnets that the node uses outside swarm networks, or `before` if they cannot be read.
    async fn subnets(&self, before: BTreeMap<IpSubnet, String>) -> BTreeMap<IpSubnet, String> {
        self.networks.surroundings().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read this node's subnets");
            before
        })
    }

    /// Sends the node's description whenever it changes.
    async fn describe(
        &self,
        outgoing: &mpsc::Sender<AgentMessage>,
        mesh: &mut watch::Receiver<Option<MeshEnd>>,
        mut told: NodeDescription,
    ) -> Result<()> {
        let mut managers = self.managers.clone();
        // Container changes can add or remove volumes.
        let mut containers = self.containers.changes();
        // An address claim may have been added since the hello.
        containers.mark_changed();
        let mut images = self.containers.images().changes();
        let mut look = tokio::time::Instant::now() + SURROUNDINGS;
        loop {
            let mut subnets = told.subnets.clone();
            let changed = tokio::select! {
                changed = mesh.changed() => changed,
                changed = managers.changed() => changed,
                changed = coalesced(&mut containers) => changed,
                changed = coalesced(&mut images) => changed,
                () = tokio::time::sleep_until(look) => {
                    subnets = self.subnets(subnets).await;
                    look = tokio::time::Instant::now() + SURROUNDINGS;
                    Ok(())
                }
            };
            changed.map_err(|_| Error::Session("the agent is shutting down".into()))?;
            managers.mark_unchanged();
            containers.mark_unchanged();
            images.mark_unchanged();
            let claims = self.containers.claims().await;
            let description = NodeDescription { subnets, claims, ..self.described(*mesh.borrow_and_update()) };
            if std::mem::replace(&mut told, description.clone()) != description {
                send(outgoing, ToManager::Description(outgoing::description(description))).await?;
            }
        }
    }

    async fn receive(
        &self,
        (session, node): (u64, NodeId),
        incoming: &mut tonic::Streaming<ManagerMessage>,
        call: &impl Fn(Call),
    ) -> Result<()> {
        // Diffs are relative to what this session has sent, so none can be applied before its first full set.
        let mut known: Option<Assignments> = None;
        loop {
            let message = match incoming.message().await {
                Ok(Some(ManagerMessage { message })) => message,
                Ok(None) => return Ok(()),
                Err(status) => return Err(self.refused(status).await),
            };
            let message = match message {
                Some(FromManager::Assignments(message)) => message,
                Some(FromManager::Lease(Lease { heartbeat, duration })) => {
                    self.containers.lease().renew(Duration::from_nanos(heartbeat.saturating_add(duration)));
                    continue;
                }
                Some(FromManager::Call(called)) => {
                    call(called);
                    continue;
                }
                _ => return Err(Error::Session("the manager sent a message that this agent does not support".into())),
            };
            if let Some(view) = message.cluster.map(view).transpose()? {
                self.status.send_modify(|status| status.view = Some(view));
            }
            let diff = message.diff.unwrap_or_default();
            let diff = AssignmentsDiff::try_from(diff)?;
            let mut next = match (message.full, known.take()) {
                (true, _) => Assignments::default(),
                (false, Some(known)) => known,
                (false, None) => {
                    return Err(Error::Session("the manager sent an assignments diff before the full set".into()));
                }
            };
            next.apply(diff);
            known = Some(next.clone());
            let message = MessageId { session, sequence: message.sequence };
            self.assigned.send_replace(Some(Told { message, node, assignments: Arc::new(next) }));
        }
    }

    /// Converts a session failure to an error. If the manager rejected this node because another node has its WireGuard
    /// key, generates a new key for the next attempt.
    async fn refused(&self, status: tonic::Status) -> Error {
        if status.code() == tonic::Code::AlreadyExists {
            self.networks.renew_key().await;
        }
        broken(status)
    }

    /// Acknowledges assignments once the node's network has applied them. A task on another node may stop only after
    /// this node no longer routes traffic to it.
    async fn acknowledge(&self, session: u64, outgoing: &mpsc::Sender<AgentMessage>) -> Result<()> {
        let mut handed = self.handed.clone();
        let mut told = 0;
        loop {
            let is_new = |(message, _): &(MessageId, u64)| message.session == session && message.sequence > told;
            let (MessageId { sequence, .. }, request) =
                *handed.wait_for(is_new).await.map_err(|_| Error::Session("the agent is shutting down".into()))?;
            self.networks.in_force(request).await?;
            send(outgoing, ToManager::Acknowledge(Acknowledge { sequence })).await?;
            told = sequence;
        }
    }

    /// Sends every task status once, then each status that changes.
    async fn report(&self, outgoing: &mpsc::Sender<AgentMessage>) -> Result<()> {
        let mut changes = self.containers.changes();
        let mut sent: BTreeMap<TaskId, u64> = BTreeMap::new();
        loop {
            changes.borrow_and_update();
            let current = self.containers.reports();
            sent.retain(|task, _| current.contains_key(task));
            let mut reports = Vec::new();
            for (task, status) in current {
                if sent.get(&task).is_none_or(|revision| *revision < status.revision) {
                    sent.insert(task, status.revision);
                    reports.push(TaskReport { task: task.to_string(), status: Some(status.into()) });
                }
            }
            for batch in outgoing::batches(reports) {
                send(outgoing, ToManager::Statuses(batch)).await?;
            }
            changes.changed().await.map_err(|_| Error::Session("the agent is shutting down".into()))?;
            tokio::time::sleep(COALESCE).await;
        }
    }
}

/// Waits for a change and then for a short delay, so that closely following changes are handled together.
async fn coalesced(changes: &mut watch::Receiver<u64>) -> std::result::Result<(), watch::error::RecvError> {
    changes.changed().await?;
    tokio::time::sleep(DESCRIBE).await;
    Ok(())
}

/// Resolves when the local manager socket or this node's ID changes. Changes to the address list only affect the next
/// session.
async fn other_managers(changes: &mut watch::Receiver<Managers>, before: &Managers) {
    let differs = |now: &Managers| now.socket != before.socket || now.node != before.node;
    if changes.wait_for(differs).await.is_err() {
        std::future::pending::<()>().await;
    }
}

fn view(ClusterView { managers, role, ca, keeps_contents }: ClusterView) -> Result<View> {
    let role = api::types::NodeRole::try_from(role).map_err(|_| Error::Session(format!("unknown node role {role}")))?;
    Ok(View { managers, role: role.into(), ca, keeps_contents })
}

async fn welcome(incoming: &mut tonic::Streaming<ManagerMessage>) -> Result<Duration> {
    let message = tokio::time::timeout(WELCOME, incoming.message()).await;
    let message = message.map_err(|_| Error::Session("the manager did not respond within 10 s".into()))?;
    match message.map_err(broken)? {
        Some(ManagerMessage { message: Some(FromManager::Welcome(Welcome { protocol, heartbeat_period, .. })) }) => {
            // Managers of earlier releases report their only version, regardless of what the agent supports.
            let agreed = SESSION.agree("this agent", ("the manager", Versions::told(protocol, 0)));
            agreed.map_err(Error::Session)?;
            Ok(Duration::from_nanos(heartbeat_period).max(Duration::from_millis(10)))
        }
        _ => Err(Error::Session("the manager's first message was not a handshake response".into())),
    }
}

async fn beat(outgoing: &mpsc::Sender<AgentMessage>, period: Duration) -> Result<()> {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let at = u64::try_from(clock::now().monotonic.as_nanos()).unwrap_or(u64::MAX);
        send(outgoing, ToManager::Heartbeat(Heartbeat { at })).await?;
    }
}

async fn send(outgoing: &mpsc::Sender<AgentMessage>, message: ToManager) -> Result<()> {
    let sent = outgoing.send(AgentMessage { message: Some(message) }).await;
    sent.map_err(|_| Error::Session("the stream is closed".into()))
}

fn broken(status: tonic::Status) -> Error {
    Error::Session(status.message().to_owned())
}
