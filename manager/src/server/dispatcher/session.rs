//! The lifecycle of one agent session. After the handshake, the manager sends the full assignments and then diffs. The
//! agent sends task statuses and heartbeats.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use api::diff_parts::DiffSplitter;
use api::dispatcher::agent_message::Message as FromAgent;
use api::dispatcher::manager_message::Message as ToAgent;
use api::dispatcher::{
    AgentMessage, Assignments as WireAssignments, ClusterView, Hello, Lease, ManagerMessage, SessionAccepted,
};
use api::held_task::{self, HeldTask};
use api::tables::{Compression, TableSender};
use api::version::{SESSION, Versions};
use futures::Stream;
use model::{NodeDescription, NodeId, NodeRole, NodeState};
use prost::Message;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::DispatcherState;
use super::inbound::{Inbound, warn_if_truncated};
use super::machines::{Applicant, Verdict};
use super::sessions::ChangeSignal;
use crate::error::status::to_status;
use crate::nodes::assignment::{AssignmentTracker, Event};
use crate::nodes::worker_input::{Sender, sanitize_line, validate_description};
use crate::raft::Leadership;
use crate::scheduling::timing::{self, Timing};
use crate::state::{Command, State};
use crate::users::authz::Caller;

/// The stream of messages sent to an agent.
pub type ManagerStream = Pin<Box<dyn Stream<Item = Result<ManagerMessage, Status>> + Send>>;

/// How long an agent may take to send its first message.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Capacity of the queue of messages to an agent. While it is full, further changes are merged into one diff.
const QUEUE_CAPACITY: usize = 2;
/// Minimum interval between two diffs.
const COALESCE_INTERVAL: Duration = Duration::from_millis(5);
/// Interval between challenges to a machine whose node another machine asks for.
const CHALLENGE_INTERVAL: Duration = Duration::from_millis(100);

/// Reads the agent's hello message, registers the node and starts the session.
pub async fn open(
    shared: Arc<DispatcherState>,
    caller: Caller,
    mut incoming: Streaming<AgentMessage>,
) -> Result<ManagerStream, Status> {
    let leadership = shared.store.leadership().borrow().clone();
    let Leadership::Leader { term } = leadership else {
        return Err(Status::unavailable("this manager is not the leader: try another one"));
    };
    let hello = tokio::time::timeout(HELLO_TIMEOUT, incoming.message()).await;
    let hello =
        hello.map_err(|_| Status::deadline_exceeded("the agent did not send a hello message within 10 s"))??;
    let bytes = hello.as_ref().map_or(0, Message::encoded_len);
    let ParsedHello { node, description, is_clone, agent, tasks } = parse_hello(hello)?;
    // The tasks enter the log only once per restore or lost job, so the rate limit ignores them.
    let bytes = bytes.saturating_sub(tasks.iter().map(Message::encoded_len).sum());
    if !matches!(caller, Caller::Local) && !matches!(caller, Caller::Node { node: own, .. } if own == node) {
        return Err(Status::permission_denied(format!("the certificate does not belong to node {node}")));
    }
    let mut description = {
        let state = shared.store.snapshot();
        let sender = Sender::current(&state, caller, node)?;
        if agent.is_prerelease && state.has_removed_projects_of(node) {
            return Err(Status::failed_precondition(
                "this agent would remove its Compose projects, which a swarm no longer stores: run `orca daemon upgrade` on its node",
            ));
        }
        if sender.is_worker() {
            shared.throttle.admit_request(node, bytes)?;
        }
        warn_if_truncated(&state, sender, &description);
        validate_description(&state, sender, description)?
    };
    let standbys = std::mem::take(&mut description.standby_reports);

    let is_local = matches!(caller, Caller::Local);
    let applicant = Applicant { node, description: &description, is_clone, is_local, arrived_at: Instant::now() };
    admit_machine(&shared, term, &applicant).await?;

    // The session could otherwise repeat a crash before the leader's own loop has recorded the quarantine.
    if sys::crash::has_records() {
        crate::leader::quarantine::record(&shared.store).await.map_err(|error| to_status(&error))?;
    }

    // End any older session first. Its pending write of the node description could otherwise overwrite newer data, such
    // as an address reservation.
    shared.sessions.release(&shared.sessions.register(node));
    // The current feature level determines which fields of the node description are stored.
    let level = feature_level_in(&shared.store.snapshot());
    rebuild_tasks(&shared, node, &description, tasks).await?;
    // The write may be slow. A node that is not ready must wait for it, because its stored description is out of date.
    if shared.store.snapshot().nodes.get(&node).is_some_and(|known| known.state == NodeState::Ready) {
        shared.nodes.record_heartbeat(node);
    }
    let unsaved_description = match shared.registrar.register(&shared.store, node, description.clone()).await {
        Ok(()) => None,
        // Keep the session of an already registered node while the leader cannot write. Otherwise the node would be
        // marked down.
        Err(error) if error.is_read_only() && shared.store.snapshot().nodes.contains_key(&node) => Some(description),
        Err(error) => return Err(to_status(&error)),
    };
    shared.nodes.record_heartbeat(node);
    shared.nodes.record_feature_level(node, agent.feature_level);
    tracing::info!(%node, "session opened");
    // One extra slot is reserved for the final error status, so it can be queued even if the agent has not read the
    // other messages.
    let (outgoing, messages) = mpsc::channel(QUEUE_CAPACITY + 1);
    tokio::spawn(run(
        shared,
        (node, agent, level),
        (term, caller),
        (incoming, unsaved_description),
        standbys,
        outgoing,
    ));
    Ok(Box::pin(ReceiverStream::new(messages)))
}

/// Waits until it is clear that no other machine runs as the applicant's node.
async fn admit_machine(shared: &DispatcherState, term: u64, applicant: &Applicant<'_>) -> Result<(), Status> {
    loop {
        match shared.machines.admit(&shared.store.snapshot(), term, applicant, Instant::now()) {
            Verdict::Admit => return Ok(()),
            Verdict::Reject => return Err(api::cloned::rejection(applicant.node)),
            // One of the two machines is running, so the wait must not mark the node down.
            Verdict::Wait => shared.nodes.record_heartbeat(applicant.node),
        }

        if tokio::time::timeout(CHALLENGE_INTERVAL, wait_for_term_end(shared, term)).await.is_ok() {
            return Err(Status::unavailable("this manager is no longer the leader: try another one"));
        }
    }
}

/// Records the tasks and volumes that a node has, if the node or the managers have lost their records.
async fn rebuild_tasks(
    shared: &DispatcherState,
    node: NodeId,
    description: &NodeDescription,
    reported: Vec<api::types::HeldTask>,
) -> Result<(), Status> {
    let mut tasks = Vec::new();
    for task in reported.into_iter().take(held_task::TASKS_MAX) {
        let task = HeldTask::try_from(task)?;
        tasks.push(HeldTask { name: sanitize_line(&task.name, held_task::NAME_MAX), ..task });
    }

    if !shared.store.snapshot().must_rebuild_tasks(node, &tasks) {
        return Ok(());
    }

    let register = Command::RegisterNode { node, description: description.clone() };
    let applied = shared.store.propose(vec![register, Command::RebuildTasks { node, tasks }]).await;
    let applied = applied.map_err(|error| to_status(&error))?;

    let known = &applied.before.restore.differences;
    for difference in applied.after.restore.differences.iter().filter(|line| !known.contains(*line)) {
        tracing::warn!(%difference, "the cluster differs from the restored backup");
    }
    Ok(())
}

/// The agent's capabilities, from the session handshake.
#[derive(Debug)]
struct AgentCapabilities {
    /// The negotiated protocol version.
    protocol: u32,
    is_prerelease: bool,
    feature_level: u32,
    boot_id: u64,
    tables: TableSender,
}

/// The parsed contents of an agent's hello message.
#[derive(Debug)]
struct ParsedHello {
    node: NodeId,
    description: NodeDescription,
    is_clone: bool,
    agent: AgentCapabilities,
    tasks: Vec<api::types::HeldTask>,
}

fn parse_hello(message: Option<AgentMessage>) -> Result<ParsedHello, Status> {
    let Some(AgentMessage { message: Some(FromAgent::Hello(hello)) }) = message else {
        return Err(Status::invalid_argument("protocol error: the first message of a session must be a hello message"));
    };
    let Hello {
        protocol,
        highest_protocol,
        is_prerelease,
        feature_level,
        node,
        description,
        is_clone,
        table_digests,
        accepts_compressed_tables,
        tasks,
    } = hello;
    let supported = Versions::advertised(protocol, highest_protocol);
    let protocol = SESSION
        .negotiate("this manager", ("the agent", supported))
        .map_err(|error| Status::failed_precondition(error.to_string()))?;
    let node = node.parse().map_err(|error: model::ParseIdError| Status::invalid_argument(error.to_string()))?;
    let description = description
        .ok_or_else(|| Status::invalid_argument("protocol error: the hello message has no node description"))?;
    let boot_id = description.boot_id;
    let compression = if accepts_compressed_tables { Compression::Zstd } else { Compression::None };

    Ok(ParsedHello {
        node,
        is_clone,
        description: description.try_into()?,
        agent: AgentCapabilities {
            protocol,
            is_prerelease,
            feature_level,
            boot_id,
            tables: TableSender::new(&table_digests, compression),
        },
        tasks,
    })
}

/// Runs the session until either side closes it, a newer session of the node replaces it, or the Raft term ends. Sends
/// the reason to the agent if it is still connected.
async fn run(
    shared: Arc<DispatcherState>,
    (node, agent, level): (NodeId, AgentCapabilities, Option<u32>),
    (term, caller): (u64, Caller),
    (incoming, unsaved_description): (Streaming<AgentMessage>, Option<NodeDescription>),
    standbys: Vec<model::StandbyReport>,
    outgoing: mpsc::Sender<Result<ManagerMessage, Status>>,
) {
    let final_permit = outgoing.clone().try_reserve_owned().ok();
    let mut claim = shared.sessions.register(node);
    let session = claim.id;
    shared.acks.start_term(term);
    let record_event = |event| shared.acks.record(node, session, event);
    record_event(Event::Started);

    let (heartbeat_channel, heartbeat_rx) = watch::channel(0);
    let (description_tx, description_rx) = watch::channel(unsaved_description);
    let inbound = Inbound {
        shared: &shared,
        caller,
        node,
        boot_id: agent.boot_id,
        barrier: watch::Sender::new(0),
        standbys: watch::Sender::new(standbys),
    };
    let end = tokio::select! {
        biased;
        _ = &mut claim.superseded => Some(superseded()),
        () = wait_for_term_end(&shared, term) => Some(Status::unavailable("this manager is no longer the leader: try another one")),
        end = inbound.receive(incoming, (&heartbeat_channel, &description_tx), &record_event) => end.err(),
        end = inbound.sync_description(description_rx, &outgoing) => Some(end),
        () = inbound.sync_standbys() => None,
        () = inbound.confirm_catch_up(heartbeat_channel.subscribe()) => None,
        end = send(&shared, (node, agent, level), (session, &mut claim.changed, heartbeat_rx), &outgoing, &record_event) => end,
    };

    shared.sessions.release(&claim);
    tracing::info!(%node, reason = end.as_ref().map_or("the agent disconnected", Status::message), "session ended");
    if let Some((status, permit)) = end.zip(final_permit) {
        permit.send(Err(status));
    }
}

fn superseded() -> Status {
    Status::aborted("this session was replaced by a newer session of the same node")
}

async fn wait_for_term_end(shared: &DispatcherState, term: u64) {
    // An error means that Raft has stopped, which also ends the term.
    let _ = shared.store.leadership().wait_for(|now| *now != Leadership::Leader { term }).await;
}

/// Sends the full assignments, then a diff after each change. Returns the status to end the session with, or `None` if
/// the agent has disconnected.
async fn send(
    shared: &DispatcherState,
    (node, agent, level): (NodeId, AgentCapabilities, Option<u32>),
    (session, change_rx, mut heartbeat_channel): (u64, &mut ChangeSignal, watch::Receiver<u64>),
    outgoing: &mpsc::Sender<Result<ManagerMessage, Status>>,
    record_event: &(impl Fn(Event) + Sync),
) -> Option<Status> {
    let mut progress = shared.acks.watch();
    let timing @ Timing { heartbeat_timeout, .. } = Timing::of(&shared.store.snapshot());
    let welcome = SessionAccepted {
        protocol: agent.protocol,
        cluster: shared.store.cluster().to_string(),
        heartbeat_period: u64::try_from(timing::heartbeat_interval(heartbeat_timeout).as_nanos()).unwrap_or(u64::MAX),
    };

    let message = |message| Ok(ManagerMessage { message: Some(message) });
    outgoing.send(message(ToAgent::SessionAccepted(welcome))).await.ok()?;
    if !shared.machines.attach(node, agent.boot_id, outgoing) {
        return Some(superseded());
    }

    let _presence = shared.node_proxy.register(node, outgoing.clone());
    let mut tracker = AssignmentTracker::default();
    let mut sender = agent.tables;
    let mut needs_lease = shared.store.snapshot().tasks_on(node).any(|task| task.fencing_token.is_some());
    let mut last_view = None;
    let mut sequence = 0;
    let mut answered = 0;
    loop {
        // Wait for room in the queue first, so that the diff is computed from the newest state.
        drop(outgoing.reserve().await.ok()?);
        // A lease must not expire behind other sessions.
        let turn = if needs_lease { None } else { shared.sessions.turn().await };
        progress.mark_unchanged();

        let start = Instant::now();
        let mut recheck_at = None;
        let updated =
            shared.sessions.take_changes(&shared.store, &shared.acks, (node, session), |state, tables, due| {
                tracker.update(state, tables, node, due, |next| recheck_at = shared.acks.delay_shutdowns(state, next))
            });
        let Some((state, mut diff)) = updated else { return Some(superseded()) };
        diff.standbys.iter_mut().flatten().for_each(|standby| standby.leader_time = crate::raft::store::now());
        if let Some(end) = termination_reason(&state, node, timing) {
            return Some(end);
        }

        if level.is_some_and(|level| feature_level_in(&state) > Some(level)) {
            return Some(Status::unavailable(
                "the cluster's feature level was raised: the node must send its description again",
            ));
        }

        let view = cluster_view(&state, node);
        let view_changed = view != last_view;
        let mut tables = sender.update(tracker.tables());
        let first_tables = tables.next();

        // Decide on the lease before anything waits, and send it after the assignments from the same state version.
        // Otherwise the lease could keep a task running that has moved to another node.
        needs_lease = tracker.own().tasks.values().any(|task| task.fencing_token.is_some());
        let heartbeat = *heartbeat_channel.borrow_and_update();
        let grants_lease = needs_lease
            && heartbeat != answered
            && may_have_lease(shared, &state, node)
            && shared.machines.try_lease(node, agent.boot_id, start);

        // Thousands of waiting sessions would each keep another version of the state in memory.
        let version = state.version;
        drop((state, turn));
        if sequence == 0 || view_changed || first_tables.is_some() || !diff.is_empty() {
            for updates in first_tables.into_iter().chain(tables) {
                outgoing.send(message(ToAgent::Tables(updates))).await.ok()?;
            }

            let mut splitter = DiffSplitter::new(diff);
            while let Some(part) = splitter.next_part() {
                outgoing.send(message(ToAgent::DiffPart(part))).await.ok()?;
            }

            let permit = outgoing.reserve().await.ok()?;
            sequence += 1;
            record_event(Event::Sent { sequence, version });
            let full = sequence == 1;
            permit.send(message(ToAgent::Assignments(WireAssignments {
                sequence,
                version,
                full,
                diff: Some(splitter.finish()),
                cluster: view.clone().filter(|_| view_changed),
            })));
            last_view = view;
        } else {
            record_event(Event::Unchanged { version });
        }

        if grants_lease {
            answered = heartbeat;
            let duration = u64::try_from(heartbeat_timeout.as_nanos()).unwrap_or(u64::MAX);
            outgoing.send(message(ToAgent::Lease(Lease { heartbeat, duration }))).await.ok()?;
        }

        tokio::select! {
            // The channel closes when a newer session replaces this one, which may be noticed here first.
            due = change_rx.due(start) => if due.is_none() {
                return Some(superseded());
            },
            // This cannot fail, because the sender lives as long as the session.
            _ = heartbeat_channel.changed(), if needs_lease => {}
            _ = progress.changed(), if recheck_at.is_some() => {}
            () = tokio::time::sleep_until(recheck_at.unwrap_or(start)), if recheck_at.is_some() => {}
        }
        if start.elapsed() < COALESCE_INTERVAL {
            tokio::time::sleep_until(start + COALESCE_INTERVAL).await;
        }
    }
}

/// Returns whether the node may get a lease for singleton tasks. It may not if it is down or this manager is no longer
/// the leader, because another node may already be running those tasks.
fn may_have_lease(shared: &DispatcherState, state: &State, node: NodeId) -> bool {
    let is_ready = state.nodes.get(&node).is_some_and(|node| node.state == NodeState::Ready);
    is_ready
        && shared.nodes.may_have_lease(node, Timing::of(state).heartbeat_timeout)
        && shared.store.raft().is_confirmed()
}

fn feature_level_in(state: &State) -> Option<u32> {
    state.cluster.as_ref().map(|cluster| cluster.level)
}

/// Returns the status to end the session with if the node is no longer a member or the heartbeat timeout has changed.
fn termination_reason(state: &State, node: NodeId, timing: Timing) -> Option<Status> {
    let is_initialized = state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
    if is_initialized && state.nodes.get(&node).is_none_or(|node| node.key.is_empty()) {
        return Some(Status::permission_denied("this node was removed from the cluster, or has left it"));
    }
    (Timing::of(state) != timing).then(|| Status::unavailable("the heartbeat interval has changed"))
}

/// Returns the cluster information that a node needs, or `None` before `swarm init`.
fn cluster_view(state: &State, node: NodeId) -> Option<ClusterView> {
    let identity = state.cluster.as_ref()?.identity.as_ref()?;
    // A demoted node remains a manager until it has been removed from the Raft group.
    let node = state.nodes.get(&node)?;
    let role = if node.manager.is_some() { NodeRole::Manager } else { node.spec.role };
    Some(ClusterView {
        managers: state.manager_addresses(),
        role: api::types::NodeRole::from(role).into(),
        ca: identity.trust_bundle(),
        persist_secrets: identity.unlock_key().is_none(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a hello message for these protocol versions from raw field numbers.
    fn hello(protocol: u8, highest: Option<u8>) -> AgentMessage {
        let node = NodeId::from_random(1).to_string();
        let name = [&[0x12, node.len() as u8], node.as_bytes()].concat();
        let highest = highest.map_or_else(Vec::new, |highest| vec![0x80, 0x01, highest]);
        let hello = [&[0x08, protocol][..], &name, &[0x1a, 0], &highest].concat();
        prost::Message::decode(&*[&[0x0a, hello.len() as u8][..], &hello].concat()).unwrap()
    }

    #[test]
    fn session_negotiates_common_protocol_version() {
        for supported in [hello(1, None), hello(1, Some(1)), hello(1, Some(9))] {
            assert_eq!(parse_hello(Some(supported)).unwrap().agent.protocol, 1);
        }
        let refused = parse_hello(Some(hello(2, Some(9)))).unwrap_err();
        assert_eq!(
            refused.message(),
            "the agent supports protocol versions 2 to 9, but this manager supports version 1: upgrade this manager"
        );
    }
}
