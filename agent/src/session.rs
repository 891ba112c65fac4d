//! The agent's session with a manager: it receives assignments and sends task statuses and heartbeats.
//!
//! The session reconnects whenever it breaks, without affecting containers. All statuses are resent after each
//! reconnect. This is harmless, because managers ignore revisions they have already seen.

pub mod backoff;
mod load;
pub mod outgoing;
pub mod protocol;
mod reverse_tunnel;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::diff_parts::DiffJoiner;
use api::dispatcher::agent_message::Message as ToManager;
use api::dispatcher::manager_message::Message as FromManager;
use api::dispatcher::{
    Acknowledge, AgentMessage, Barrier, CanaryReport, Challenge, ChallengeResponse, ClusterView, DialRequest, Lease,
    ManagerMessage, TaskReport,
};
use api::tables::AssignmentReceiver;
use model::{AssignmentsDiff, IpSubnet, NodeDescription, NodeId, TaskId, WireGuardEndpoint};
use tokio::sync::{mpsc, watch};
use volume::Volumes;

use crate::barrier::DescriptionBarrier;
use crate::containers::ContainerManager;
use crate::managers::{ClusterInfo, ManagerEndpoints, SessionStatus};
use crate::network::NetworkController;
use crate::proxy::ProxySupervisor;
use crate::{Error, Result, random};
use backoff::Backoff;
use protocol::{QUEUE_CAPACITY, await_handshake, send, send_heartbeats, session_error};
pub use reverse_tunnel::ReverseTunnel;
use updates::Part;
pub use updates::{ManagerUpdates, MessageId, Source, Submitted};

/// Status changes within this interval are batched into one message.
const STATUS_DEBOUNCE: Duration = Duration::from_millis(2);
/// Container, volume and image changes within this interval are batched into one node description.
const DESCRIPTION_DEBOUNCE: Duration = Duration::from_millis(100);
/// Interval between reports of the proxy's request counts during a canary release.
const CANARY_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of releases in one report, which keeps it below the message size limit.
const CANARY_BATCH_SIZE: usize = 1000;
/// Maximum number of images that a node lists in its description.
const MAX_REPORTED_IMAGES: usize = 32;
/// Interval between checks of the host's subnets.
const SUBNET_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long the first session waits for the node's network to be set up. It must not exceed the time that managers wait
/// for a node.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the first session with the swarm waits for the project manager, if projects have routes.
const PROJECTS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the network may keep failing to apply assignments before the node reports that.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which a rejected clone reports to the managers that it still exists.
const CLONE_REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// The state and dependencies of the agent's session loop.
#[derive(Clone)]
pub struct Session {
    pub source: Source,
    /// This node's local ID, which it uses unless [`ManagerEndpoints::node`] is set.
    pub local_id: NodeId,
    /// The part of the node's description that comes from the host and the daemon's configuration.
    pub description: watch::Receiver<NodeDescription>,
    /// The node's conditions, which are part of its description.
    pub conditions: watch::Receiver<model::NodeConditions>,
    /// The nodes that do not respond through the mesh, which are part of the description.
    pub unreachable_peers: watch::Receiver<BTreeSet<NodeId>>,
    /// Publishes the other machine that last tried to connect with this node's identity, and when.
    pub last_clone: watch::Sender<Option<(String, Instant)>>,
    /// Publishes why the node cannot receive or apply the swarm's assignments, until it has applied some.
    pub assignment_error: watch::Sender<Option<String>>,
    /// The current configuration for reaching the managers.
    pub managers: watch::Receiver<ManagerEndpoints>,
    /// Publishes the state of the connection.
    pub status: watch::Sender<SessionStatus>,
    /// The containers whose task statuses are reported.
    pub containers: ContainerManager,
    /// The image store, whose most recently tagged images are part of the node's description.
    pub images: Arc<image::Store>,
    /// The volumes, whose names are part of the node's description.
    pub volumes: Arc<Volumes>,
    /// The requests of commands that wait until the managers have the current description.
    pub barrier: Arc<DescriptionBarrier>,
    /// The node's progress in volume moves, which is part of its description.
    pub move_reports: watch::Receiver<BTreeMap<model::MoveId, model::MoveReport>>,
    /// The lease for singleton tasks, which the managers renew through the session.
    pub lease: Arc<crate::lease::Lease>,
    /// Publishes received assignments. Until the first full set arrives, it holds those stored by the previous daemon.
    pub assigned: watch::Sender<Option<ManagerUpdates>>,
    pub submitted: watch::Receiver<Submitted>,
    pub networks: Arc<NetworkController>,
    pub proxy: Arc<ProxySupervisor>,
    /// Opens reverse tunnels through which managers call this node.
    pub tunnel: Arc<ReverseTunnel>,
    /// This node's WireGuard endpoint, which is part of its description.
    pub mesh: watch::Receiver<Option<WireGuardEndpoint>>,
}

impl Session {
    /// Maintains a second session, with the project manager at `socket`, whenever the node is in a swarm.
    pub async fn run_for_projects(self, socket: PathBuf) {
        let endpoints = ManagerEndpoints::local(socket);
        let mut membership = self.managers.clone();
        // The project manager sees a standalone node, and must not answer for the swarm.
        let projects = Self {
            source: Source::Projects,
            status: watch::Sender::default(),
            assignment_error: watch::Sender::default(),
            barrier: Arc::new(DescriptionBarrier::new(membership.clone())),
            ..self
        };

        let mut attempts = Backoff::default();
        for session in 1.. {
            if membership.wait_for(|now| now.identity.is_some()).await.is_err() {
                return;
            }

            let mut receiver = AssignmentReceiver::default();
            let left = async { membership.wait_for(|now| now.identity.is_none()).await.is_ok() };
            tokio::select! {
                biased;
                true = left => continue,
                ended = projects.connect_and_serve(session, &endpoints, &mut attempts, &mut receiver) => {
                    tracing::debug!(?ended, "no session with the project manager; retrying");
                }
            }
            tokio::time::sleep(attempts.failed(1, random::jitter())).await;
        }
    }

    /// Maintains a session, reconnecting as needed, until the agent shuts down.
    pub async fn run(self) {
        let mut attempts = Backoff::default();
        let mut changes = self.managers.clone();
        // Wait until the WireGuard endpoint from before the daemon restart is restored. If this node reported no
        // endpoint, other nodes would stop routing traffic to it.
        self.networks.wait_attempted(NETWORK_TIMEOUT).await;

        let mut receiver = AssignmentReceiver::default();
        for session in 1.. {
            let managers = changes.borrow_and_update().clone();
            let node = managers.node.unwrap_or(self.local_id);
            if managers.is_removed {
                self.drop_cluster_tasks(node, api::removal::message(node));
                wait_for_manager_change(&mut changes, &managers).await;
                continue;
            }
            let ended = tokio::select! {
                ended = self.connect_and_serve(session, &managers, &mut attempts, &mut receiver) => ended,
                () = wait_for_manager_change(&mut changes, &managers) => {
                    attempts = Backoff::default();
                    self.assignment_error.send_replace(None);
                    continue;
                }
            };
            if self.is_clone_of(node) {
                let _ =
                    tokio::time::timeout(CLONE_REPORT_INTERVAL, wait_for_manager_change(&mut changes, &managers)).await;
                attempts.failed(managers.count(), 0);
                continue;
            }

            let reason = match ended {
                Ok(()) => "the manager ended the session".to_owned(),
                Err(error) => error.to_string(),
            };
            tracing::debug!(reason, "no session with a manager; retrying");
            self.status.send_modify(|status| {
                // A starting daemon may have read its record of a rejection since the check above.
                if status.clone_of != Some(node) {
                    status.error = Some(reason);
                }
            });
            if self.submitted.has_changed().is_err() {
                return; // The agent has shut down.
            }
            tokio::time::sleep(attempts.failed(managers.count(), random::jitter())).await;
        }
    }

    fn is_clone_of(&self, node: NodeId) -> bool {
        self.status.borrow().clone_of == Some(node)
    }

    fn drop_cluster_tasks(&self, node: NodeId, reason: String) {
        self.status.send_modify(|status| status.error = Some(reason));
        let kept = crate::worker::after_removal(&self.last_assignments());
        self.publish(node, Part::new(MessageId::default(), Arc::new(kept)));
    }

    fn last_assignments(&self) -> Arc<model::Assignments> {
        self.assigned.borrow().as_ref().map(|last| last.part(self.source).assignments.clone()).unwrap_or_default()
    }

    /// Replaces this session's part of the assignments.
    fn publish(&self, node: NodeId, part: Part) {
        let own = self.managers.borrow().node.unwrap_or(self.local_id);
        let empty = || ManagerUpdates::restored(own, Default::default());
        self.assigned.send_modify(|updates| updates.get_or_insert_with(empty).set(self.source, node, part));
    }

    /// Returns whether the session is with a swarm's manager. While the node joins or leaves, it may still be.
    fn is_with_swarm(&self, connected: &ManagerEndpoints) -> bool {
        self.source == Source::Primary && (connected.identity.is_some() || self.managers.borrow().identity.is_some())
    }

    fn held_tasks(&self, connected: &ManagerEndpoints) -> Vec<api::held_task::HeldTask> {
        let mut last = self.assigned.borrow().as_ref().map(|last| last.assignments.clone()).unwrap_or_default();
        if self.is_with_swarm(connected) {
            last = crate::worker::with_projects(&last, &Arc::default(), self.local_id);
        }
        let reports = self.containers.reports();
        api::held_task::report(&last, |id| reports.get(&id).is_some_and(|it| it.state == model::TaskState::Complete))
    }

    async fn connect_and_serve(
        &self,
        session: u64,
        managers: &ManagerEndpoints,
        attempts: &mut Backoff,
        receiver: &mut AssignmentReceiver,
    ) -> Result<()> {
        let failures = attempts.failures;
        let start = Instant::now();
        let mut channel = managers.connect(failures, attempts.connect_timeout()).await?;
        if let Some(timeout) = attempts.connected(start.elapsed()) {
            channel = managers.connect(failures, timeout).await.unwrap_or(channel);
        }

        if self.is_with_swarm(managers) {
            // The swarm's assignments reconfigure the proxy, which would drop the keys of the projects' hosts.
            let has_keys =
                |now: &Option<ManagerUpdates>| now.as_ref().is_none_or(|it| !it.has_stored_routes(Source::Projects));
            let _ = tokio::time::timeout(PROJECTS_TIMEOUT, self.assigned.subscribe().wait_for(has_keys)).await;
        }

        let (outgoing, messages) = mpsc::channel(QUEUE_CAPACITY);
        let mut mesh = self.mesh.clone();
        let subnets = self.subnets(BTreeMap::new()).await;
        let claims = self.containers.claims().await;
        let last_sent =
            NodeDescription { subnets, claims, ..self.current_description(managers, *mesh.borrow_and_update()) };
        let node = managers.node.unwrap_or(self.local_id);
        let digests = receiver.start_session();
        let hello =
            protocol::hello(node, last_sent.clone(), digests, self.is_clone_of(node), self.held_tasks(managers));
        send(&outgoing, hello).await?;
        let mut incoming = match protocol::open(channel, messages, attempts).await {
            Ok(incoming) => incoming,
            Err(status) => return Err(self.handle_rejection(node, status).await),
        };
        let period = await_handshake(&mut incoming).await?;
        attempts.succeeded();
        self.status.send_modify(|status| {
            status.error = None;
            status.removed = None;
            status.clone_of = None;
        });
        tracing::info!(%node, source = ?self.source, "session with the manager opened");
        let call = |call: DialRequest| {
            // A session outlives the certificates that it was opened with.
            let tls = self.managers.borrow().tls.clone();
            self.tunnel.open(ManagerEndpoints { tls, ..managers.clone() }, failures, call);
        };
        tokio::select! {
            done = self.receive((session, managers), &mut incoming, &outgoing, receiver, &call) => done,
            done = self.acknowledge(session, &outgoing) => done,
            done = self.report(&outgoing) => done,
            done = self.report_canaries(&outgoing), if self.source == Source::Primary => done,
            done = self.report_load(&outgoing) => done,
            done = self.send_descriptions(managers, &outgoing, &mut mesh, last_sent) => done,
            done = send_heartbeats(&outgoing, period) => done,
        }
    }

    fn current_description(&self, connected: &ManagerEndpoints, mesh: Option<WireGuardEndpoint>) -> NodeDescription {
        if self.source == Source::Projects {
            return NodeDescription {
                conditions: model::NodeConditions { assignments_failed: false, ..*self.conditions.borrow() },
                port_conflicts: self.networks.port_conflicts(),
                proxy: self.proxy.status(),
                standby_reports: Vec::new(),
                project_backups: Vec::new(),
                project_mounts: self.containers.project_mounts(),
                ..self.description.borrow().clone()
            };
        }

        // A node that has just left must not report empty lists to its former managers.
        let is_standalone = !self.is_with_swarm(connected);
        let (images, authority) = {
            let managers = self.managers.borrow();
            (managers.image_addr, managers.issuer_digest.clone())
        };
        let mesh = mesh.map(|end| WireGuardEndpoint { images, ..end });
        // Read the reports first, so that the volumes are at least as new.
        let move_reports = self.move_reports.borrow().values().cloned().collect();
        let volumes = self.volumes.node_local_names();
        // A standalone node omits these lists, because they only matter when there are several nodes.
        let attached = if is_standalone { Vec::new() } else { self.networks.standalone_endpoints() };
        let address_demand = if is_standalone { BTreeMap::new() } else { self.containers.address_demand() };
        let handovers = if is_standalone { BTreeMap::new() } else { self.volumes.handovers() };
        let latest = if is_standalone { BTreeSet::new() } else { self.images.recently_tagged(MAX_REPORTED_IMAGES) };
        let images = latest.iter().map(oci::Digest::short).collect();
        let volume_ids = self.volumes.ids();
        let conditions = *self.conditions.borrow();
        let last_clone = self.last_clone.borrow().clone().filter(|_| conditions.cloned);
        let assignment_error = self.assignment_error.borrow().clone().filter(|_| conditions.assignments_failed);
        let unreachable_peers = self.unreachable_peers.borrow().clone();
        NodeDescription {
            conditions,
            unreachable_peers,
            assignment_error: assignment_error.unwrap_or_default(),
            rejected_clone: last_clone.map(|(machine, _)| machine).unwrap_or_default(),
            port_conflicts: self.networks.port_conflicts(),
            proxy: self.proxy.status(),
            mesh,
            authority,
            volumes,
            volume_ids,
            anonymous_volume_owners: self.volumes.by_slot().into_keys().map(|(service, _)| service).collect(),
            project_mounts: self.containers.project_mounts(),
            previews: self.volumes.previews(),
            handovers,
            replaced_volumes: self.volumes.replaced(),
            move_reports,
            attached,
            address_demand,
            images,
            ..self.description.borrow().clone()
        }
    }

    /// Returns the subnets that the node uses outside swarm networks, or `before` if they cannot be read.
    async fn subnets(&self, before: BTreeMap<IpSubnet, String>) -> BTreeMap<IpSubnet, String> {
        self.networks.local_subnets().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read this node's subnets");
            before
        })
    }

    /// Sends the node's description whenever it changes.
    async fn send_descriptions(
        &self,
        connected: &ManagerEndpoints,
        outgoing: &mpsc::Sender<AgentMessage>,
        mesh: &mut watch::Receiver<Option<WireGuardEndpoint>>,
        mut last_sent: NodeDescription,
    ) -> Result<()> {
        let mut managers = self.managers.clone();
        let mut configured = self.description.clone();
        let mut conditions = self.conditions.clone();
        let mut unreachable_peers = self.unreachable_peers.clone();

        // Container changes can add or remove volumes.
        let mut containers = self.containers.changes();
        // An address claim may have been added since the hello.
        containers.mark_changed();
        let mut images = self.images.changes();
        let mut moves = self.move_reports.clone();
        let mut barrier = self.barrier.requested.subscribe();
        let mut networks = self.networks.watch_local_networks();

        // A network may have been created since the hello.
        networks.mark_changed();
        let mut next_poll = tokio::time::Instant::now() + SUBNET_POLL_INTERVAL;
        loop {
            let mut subnets = last_sent.subnets.clone();
            let changed = tokio::select! {
                changed = mesh.changed() => changed,
                changed = configured.changed() => changed,
                changed = conditions.changed() => changed,
                changed = unreachable_peers.changed() => changed,
                changed = managers.changed() => changed,
                changed = moves.changed() => changed,
                changed = barrier.changed() => changed,
                changed = coalesced(&mut containers) => changed,
                changed = coalesced(&mut images) => changed,
                () = self.networks.port_conflicts_changed(&last_sent.port_conflicts) => Ok(()),
                () = self.proxy.status_changed(&last_sent.proxy) => Ok(()),
                // Until the managers know a new local subnet, they could give it to an overlay network.
                changed = networks.changed() => {
                    subnets = self.subnets(subnets).await;
                    changed
                }
                () = tokio::time::sleep_until(next_poll) => {
                    subnets = self.subnets(subnets).await;
                    next_poll = tokio::time::Instant::now() + SUBNET_POLL_INTERVAL;
                    Ok(())
                }
            };
            changed.map_err(|_| Error::Session("the agent is shutting down".into()))?;
            managers.mark_unchanged();
            containers.mark_unchanged();
            images.mark_unchanged();

            // Read the barrier first, so that the description is at least as new.
            let number = *barrier.borrow_and_update();
            let claims = self.containers.claims().await;
            let description =
                NodeDescription { subnets, claims, ..self.current_description(connected, *mesh.borrow_and_update()) };
            if std::mem::replace(&mut last_sent, description.clone()) != description {
                send(outgoing, ToManager::Description(outgoing::description(description))).await?;
            }
            if number > self.barrier.confirmed.borrow().number {
                send(outgoing, ToManager::Barrier(Barrier { number, is_evacuating: false })).await?;
            }
        }
    }

    async fn receive(
        &self,
        (session, connected): (u64, &ManagerEndpoints),
        incoming: &mut tonic::Streaming<ManagerMessage>,
        outgoing: &mpsc::Sender<AgentMessage>,
        receiver: &mut AssignmentReceiver,
        call: &impl Fn(DialRequest),
    ) -> Result<()> {
        let node = connected.node.unwrap_or(self.local_id);
        let mut parts = DiffJoiner::default();
        loop {
            let message = match incoming.message().await {
                Ok(Some(ManagerMessage { message })) => message,
                Ok(None) => return Ok(()),
                // tonic uses this code for a message that exceeds the size limit.
                Err(status) if status.code() == tonic::Code::OutOfRange => {
                    self.report_assignment_error(status.message());
                    return Err(session_error(status));
                }
                Err(status) => return Err(self.handle_rejection(node, status).await),
            };

            let message = match message {
                Some(FromManager::Assignments(message)) => message,
                Some(FromManager::Tables(tables)) => {
                    receiver.stage(tables).inspect_err(|error| self.report_assignment_error(error))?;
                    continue;
                }
                Some(FromManager::DiffPart(part)) => {
                    parts.stage(part);
                    continue;
                }
                // Only the swarm can say that no other node runs its singletons.
                Some(FromManager::Lease(_)) if self.source == Source::Projects => continue,
                Some(FromManager::Lease(Lease { heartbeat, duration })) => {
                    self.lease.renew(Duration::from_nanos(heartbeat.saturating_add(duration)));
                    continue;
                }
                Some(FromManager::Challenge(Challenge { machine })) => {
                    self.last_clone.send_replace(Some((machine, Instant::now())));
                    send(outgoing, ToManager::ChallengeResponse(ChallengeResponse {})).await?;
                    continue;
                }
                Some(FromManager::Barrier(reply)) => {
                    self.barrier.confirmed.send_replace(reply);
                    continue;
                }
                Some(FromManager::DialRequest(called)) => {
                    call(called);
                    continue;
                }
                _ => return Err(Error::Session("the manager sent a message that this agent does not support".into())),
            };
            if let Some(view) = message.cluster.map(view).transpose()? {
                self.status.send_modify(|status| status.view = Some(view));
            }

            let diff = parts.finish(message.diff.unwrap_or_default());
            let assignments = AssignmentsDiff::try_from(diff)
                .and_then(|diff| receiver.apply(node, diff, message.full))
                .inspect_err(|error| self.report_assignment_error(error))?;
            let part = Part::new(MessageId { session, sequence: message.sequence }, assignments);
            if self.source == Source::Projects || self.is_with_swarm(connected) {
                self.publish(node, part);
            } else {
                self.assigned.send_replace(Some(ManagerUpdates::from_one_source(node, part)));
            }
        }
    }

    /// Starts the condition `AssignmentsFailed`. A standalone node has none, because its tasks have no other node.
    fn report_assignment_error(&self, error: impl std::fmt::Display) {
        let reason = error.to_string();
        tracing::warn!(reason, "failed to receive or apply this node's assignments");
        if self.managers.borrow().identity.is_some() {
            self.assignment_error.send_replace(Some(reason));
        }
    }

    /// Waits until the network has applied `request`, and reports a failure that lasts.
    async fn wait_for_network(&self, request: u64) -> Result<()> {
        loop {
            if let Ok(result) = tokio::time::timeout(APPLY_TIMEOUT, self.networks.wait_applied(request)).await {
                return result;
            }
            if let Some(reason) = self.networks.fatal_error() {
                self.report_assignment_error(format!("cannot set up the node's network: {reason}"));
            }
        }
    }

    /// Converts a session failure to an error. If the manager rejected this node because another node has its WireGuard
    /// key, generates a new key for the next attempt.
    async fn handle_rejection(&self, node: NodeId, status: tonic::Status) -> Error {
        if api::cloned::is_rejection(&status) && !self.is_clone_of(node) {
            tracing::error!(reason = status.message(), "stopping the cluster's tasks");
            self.status.send_modify(|status| status.clone_of = Some(node));
            self.drop_cluster_tasks(node, status.message().to_owned());
        }

        if let Some(node) = api::removal::removed_node(&status) {
            self.status.send_modify(|status| status.removed = Some(node));
        }
        if status.code() == tonic::Code::AlreadyExists {
            self.networks.renew_key().await;
        }
        session_error(status)
    }

    /// Acknowledges each assignments message once the node's network and proxy have applied it. This ensures that a
    /// task on another node stops only after this node no longer routes traffic to it.
    async fn acknowledge(&self, session: u64, outgoing: &mpsc::Sender<AgentMessage>) -> Result<()> {
        let mut handed = self.submitted.clone();
        let mut last_sent = 0;
        loop {
            let is_new = |submitted: &Submitted| {
                let message = submitted.message(self.source);
                message.session == session && message.sequence > last_sent
            };
            let submitted =
                *handed.wait_for(is_new).await.map_err(|_| Error::Session("the agent is shutting down".into()))?;
            let sequence = submitted.message(self.source).sequence;

            self.wait_for_network(submitted.request).await?;
            self.proxy.wait_applied().await;
            self.assignment_error.send_replace(None);
            send(outgoing, ToManager::Acknowledge(Acknowledge { sequence })).await?;
            last_sent = sequence;
        }
    }

    /// Sends the proxy's request counts while a canary has a share of the requests.
    async fn report_canaries(&self, outgoing: &mpsc::Sender<AgentMessage>) -> Result<()> {
        let has_canary = |updates: &Option<ManagerUpdates>| {
            let endpoints = updates.iter().flat_map(|updates| updates.assignments.endpoints.values());
            endpoints.filter_map(|endpoint| endpoint.canary).any(|split| split.weight > 0)
        };
        let mut assigned = self.assigned.subscribe();
        while assigned.wait_for(has_canary).await.is_ok() {
            for batch in self.proxy.canary_stats().await.chunks(CANARY_BATCH_SIZE) {
                let stats = batch.iter().copied().map(Into::into).collect();
                send(outgoing, ToManager::CanaryReport(CanaryReport { stats })).await?;
            }
            tokio::time::sleep(CANARY_REPORT_INTERVAL).await;
        }
        Err(Error::Session("the agent is shutting down".into()))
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
            tokio::time::sleep(STATUS_DEBOUNCE).await;
        }
    }
}

/// Waits for a change and then for a short delay, so that closely following changes are handled together.
async fn coalesced(changes: &mut watch::Receiver<u64>) -> std::result::Result<(), watch::error::RecvError> {
    changes.changed().await?;
    tokio::time::sleep(DESCRIPTION_DEBOUNCE).await;
    Ok(())
}

/// Resolves when the local manager socket or this node's membership changes. Changes to the address list only affect
/// the next session.
async fn wait_for_manager_change(changes: &mut watch::Receiver<ManagerEndpoints>, before: &ManagerEndpoints) {
    let differs = |now: &ManagerEndpoints| {
        now.socket != before.socket
            || now.node != before.node
            || now.is_removed != before.is_removed
            || now.identity.is_some() != before.identity.is_some()
    };
    if changes.wait_for(differs).await.is_err() {
        std::future::pending::<()>().await;
    }
}

fn view(ClusterView { managers, role, ca, persist_secrets: persists_secrets }: ClusterView) -> Result<ClusterInfo> {
    let role = api::types::NodeRole::try_from(role).map_err(|_| Error::Session(format!("unknown node role {role}")))?;
    Ok(ClusterInfo { managers, role: role.into(), ca, persists_secrets })
}
