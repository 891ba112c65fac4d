//! Handles the messages that an agent sends in a session. Each is validated by [`crate::nodes::worker_input`] before it
//! is proposed.

use std::collections::BTreeMap;
use std::time::Duration;

use api::dispatcher::agent_message::Message as FromAgent;
use api::dispatcher::manager_message::Message as ToAgent;
use api::dispatcher::{Acknowledge, AgentMessage, Barrier, Heartbeat, ManagerMessage, TaskReport};
use model::{NodeDescription, NodeId, NodeState, StandbyReport, TaskId, TaskStatus};
use prost::Message;
use tokio::sync::mpsc::{self, Permit};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use super::DispatcherState;
use super::status_batcher::Report;
use crate::error::status::to_status;
use crate::nodes::assignment::Event;
use crate::nodes::worker_input::{
    Account, Sender, truncated_lists, validate_description, validate_load, validate_status,
};
use crate::raft::store::now;
use crate::services::reconcile::evacuation;
use crate::state::{Command, State};
use crate::users::authz::Caller;

/// Interval between attempts to write a node's description while the disk is full.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum interval between two writes of a node's standby reports, however many copies it holds.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);

/// Validated task statuses that are held back until the rate limit and the status queue allow them. Only the newest
/// status of each task is kept.
type Pending = BTreeMap<TaskId, TaskStatus>;

/// The receiving side of one node's session.
pub struct Inbound<'a> {
    pub shared: &'a DispatcherState,
    pub caller: Caller,
    pub node: NodeId,
    pub boot_id: u64,
    /// The number of the agent's latest [`Barrier`].
    pub barrier: watch::Sender<u64>,
    /// The standby reports from the agent's latest description.
    pub standbys: watch::Sender<Vec<StandbyReport>>,
}

impl Inbound<'_> {
    /// Handles messages until the stream ends. Heartbeats are read even while the node is throttled or the status queue
    /// is full, so that the node is not marked down.
    pub async fn receive(
        &self,
        mut incoming: Streaming<AgentMessage>,
        (heartbeats, description_tx): (&watch::Sender<u64>, &watch::Sender<Option<NodeDescription>>),
        record_event: &(impl Fn(Event) + Sync),
    ) -> Result<(), Status> {
        let mut pending = Pending::new();
        // Warn about only one update per session, so that a worker cannot flood the log.
        let mut has_warned = false;

        // The future outlives each iteration, so that a new message does not cost the session its place in the queue.
        let mut room = std::pin::pin!(self.wait_for_room(None));
        loop {
            let message = tokio::select! {
                biased;
                permit = &mut room, if !pending.is_empty() => {
                    room.set(self.wait_for_room(self.flush(&mut pending, permit?)?));
                    continue;
                }
                message = incoming.message() => message?,
            };

            let Some(AgentMessage { message }) = message else { return Ok(()) };
            let state = self.shared.store.snapshot();
            let sender = Sender::current(&state, self.caller, self.node)?;
            self.shared.nodes.record_heartbeat(self.node);
            match message {
                Some(FromAgent::Statuses(statuses)) => {
                    for report in statuses.reports {
                        let (task, status) = parse_report(report)?;
                        let is_newer = pending.get(&task).is_none_or(|held| held.revision < status.revision);
                        let valid = validate_status(&state, sender, task, status).filter(|_| is_newer);
                        pending.extend(valid.map(|status| (task, status)));
                    }
                }
                // Only the newest heartbeat gets a response, once the outgoing queue has space.
                Some(FromAgent::Heartbeat(Heartbeat { at })) => drop(heartbeats.send_replace(at)),
                Some(FromAgent::Acknowledge(Acknowledge { sequence })) => {
                    record_event(Event::Acknowledged { sequence })
                }
                Some(FromAgent::Description(description)) => {
                    let description = description.try_into()?;
                    has_warned = has_warned || warn_if_truncated(&state, sender, &description);
                    self.accept_description(validate_description(&state, sender, description)?, description_tx);
                }
                Some(FromAgent::Barrier(Barrier { number, .. })) => drop(self.barrier.send_replace(number)),
                Some(FromAgent::CanaryReport(report)) => {
                    self.shared.canaries.record(&self.shared.store, self.node, report)?
                }
                Some(FromAgent::LoadReport(report)) => {
                    self.shared.nodes.loads.record(self.node, validate_load(&state, self.node, report.try_into()?))
                }
                Some(FromAgent::ChallengeResponse(_)) => {
                    self.shared.machines.record_response(self.node, self.boot_id, Instant::now())
                }
                Some(FromAgent::Hello(_)) => {
                    return Err(Status::invalid_argument(
                        "protocol error: the agent sent a second hello message in one session",
                    ));
                }
                None => {
                    return Err(Status::invalid_argument(
                        "the agent sent a message that this manager does not support",
                    ));
                }
            }
        }
    }

    /// Separates the standby reports from a description. They change with every transfer, and a changed node would
    /// make the scheduler examine all waiting tasks.
    fn accept_description(&self, mut description: NodeDescription, latest: &watch::Sender<Option<NodeDescription>>) {
        let reports = std::mem::take(&mut description.standby_reports);
        let has_new_reports = *self.standbys.borrow() != reports;
        if has_new_reports {
            self.standbys.send_replace(reports);
        }

        let is_unchanged = has_new_reports && latest.borrow().as_ref() == Some(&description);
        if !is_unchanged {
            latest.send_replace(Some(description));
        }
    }

    /// Writes the node's standby reports to the store whenever they change. Runs until the session ends.
    pub async fn sync_standbys(&self) {
        let node = self.node;
        let mut latest = self.standbys.subscribe();
        latest.mark_changed();

        while latest.changed().await.is_ok() {
            let reports = unrecorded(&self.shared.store.snapshot(), node, &latest.borrow_and_update());
            if reports.is_empty() {
                continue;
            }

            if let Err(error) = self.shared.store.propose(vec![Command::ReportStandbys { node, reports }]).await {
                tracing::warn!(%node, %error, "failed to record the state of standby copies, will retry");
                latest.mark_changed();
            }
            tokio::time::sleep(STANDBY_INTERVAL).await;
        }
    }

    async fn wait_for_room(&self, not_before: Option<Instant>) -> Result<Permit<'_, Report>, Status> {
        if let Some(at) = not_before {
            tokio::time::sleep_until(at).await;
        }
        self.shared.status_batcher.reserve().await.map_err(|error| to_status(&error))
    }

    /// Queues the pending statuses for the log, or returns when to try again.
    fn flush(&self, pending: &mut Pending, permit: Permit<'_, Report>) -> Result<Option<Instant>, Status> {
        let size = |status: &TaskStatus| api::types::TaskStatus::from(status.clone()).encoded_len();
        if let Some(wait) = self.charge(Account::Statuses(self.node), || pending.values().map(size).sum())? {
            return Ok(Some(Instant::now() + wait));
        }
        let reports = std::mem::take(pending).into_iter().collect();
        permit.send((self.node, reports));
        Ok(None)
    }

    /// Counts a write against a worker's rate limit. Returns the time to wait if the limit is exceeded. Managers are
    /// not limited.
    fn charge(&self, account: Account, bytes: impl FnOnce() -> usize) -> Result<Option<Duration>, Status> {
        let sender = Sender::current(&self.shared.store.snapshot(), self.caller, self.node)?;
        Ok(if sender.is_worker() { self.shared.throttle.try_spend(account, bytes()).err() } else { None })
    }

    /// Writes the node's newest description to the store whenever it changes, and then returns the latest barrier. Runs
    /// until the session must end, and returns the status to end it with.
    pub async fn sync_description(
        &self,
        mut description_rx: watch::Receiver<Option<NodeDescription>>,
        outgoing: &mpsc::Sender<Result<ManagerMessage, Status>>,
    ) -> Status {
        let mut barrier = self.barrier.subscribe();
        let mut returned = 0;
        description_rx.mark_changed();

        loop {
            // Read the barrier first, so that the description is at least as new.
            let number = *barrier.borrow_and_update();
            let unsaved =
                Some(description_rx.borrow_and_update()).filter(watch::Ref::has_changed).and_then(|it| it.clone());
            match self.write(unsaved).await {
                Err(status) => return status,
                Ok(Some(wait)) => {
                    tokio::time::sleep(wait).await;
                    description_rx.mark_changed();
                    continue;
                }
                Ok(None) => {}
            }

            if std::mem::replace(&mut returned, number) != number {
                let is_evacuating = evacuation::is_in_progress(&self.shared.store.snapshot(), self.node);
                let reply = ToAgent::Barrier(Barrier { number, is_evacuating });
                // The receiving side ends the session if the agent has disconnected.
                let _ = outgoing.send(Ok(ManagerMessage { message: Some(reply) })).await;
            }

            tokio::select! {
                _ = barrier.changed() => {}
                changed = description_rx.changed() => match changed {
                    Ok(()) => description_rx.mark_changed(),
                    Err(_) => return Status::cancelled("the session has ended"),
                },
            }
        }
    }

    /// Records when a node that was down has applied current assignments, so that it may reach new containers again.
    /// Runs until the session ends.
    pub async fn confirm_catch_up(&self, mut heartbeats: watch::Receiver<u64>) {
        let store = &self.shared.store;
        let node = self.node;
        let stale_state = || store.snapshot().nodes.get(&node).and_then(|it| it.stale_since.and(Some(it.state)));

        loop {
            let mut changes = store.watch();
            while stale_state() == Some(NodeState::Down) && changes.changed().await.is_ok() {}

            if stale_state().is_some() {
                let version = store.snapshot().version;
                self.shared.acks.wait_for_node(node, version).await;
                if let Err(error) = store.propose(vec![Command::NodeCaughtUp { node }]).await {
                    tracing::warn!(%node, %error, "failed to record that the node has caught up, will retry");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }

            // A node can also be marked down and return within one session.
            if heartbeats.changed().await.is_err() {
                return;
            }
        }
    }

    /// Proposes a description, or returns the time to wait before trying again.
    async fn write(&self, description: Option<NodeDescription>) -> Result<Option<Duration>, Status> {
        let (node, Some(description)) = (self.node, description) else { return Ok(None) };
        let size = || api::types::NodeDescription::from(description.clone()).encoded_len();
        if let Some(wait) = self.charge(Account::Descriptions(node), size)? {
            return Ok(Some(wait));
        }

        match self.shared.registrar.register(&self.shared.store, node, description).await {
            Ok(()) => Ok(None),
            Err(error) if error.is_read_only() => {
                tracing::warn!(%node, %error, retry_in = ?RETRY_INTERVAL, "failed to write the node description, will retry");
                Ok(Some(RETRY_INTERVAL))
            }
            Err(error) => Err(to_status(&error)),
        }
    }
}

/// Returns the reports that say something new about a copy that `node` holds.
fn unrecorded(state: &State, node: NodeId, reports: &[StandbyReport]) -> Vec<StandbyReport> {
    let held = state.standbys.values().flat_map(|standby| &standby.copies).filter(|copy| copy.node == node);
    held.filter_map(|copy| reports.iter().find(|it| it.id == copy.report.id && **it != copy.report)).cloned().collect()
}

/// Logs a warning if a node's description exceeds the size limits, and returns whether it does.
pub(super) fn warn_if_truncated(state: &State, sender: Sender, description: &NodeDescription) -> bool {
    let lists = truncated_lists(state, sender, description);
    if !lists.is_empty() {
        tracing::warn!(
            node = %sender.node,
            lists = lists.join(", "),
            "ignoring the entries of a node's report that exceed the size limits; remove unused ones from that node"
        );
    }
    !lists.is_empty()
}

fn parse_report(report: TaskReport) -> Result<(TaskId, TaskStatus), Status> {
    let TaskReport { task, status } = report;
    let task = task.parse().map_err(|error: model::ParseIdError| Status::invalid_argument(error.to_string()))?;
    let status = status.ok_or_else(|| Status::invalid_argument(format!("the report of task {task} has no status")))?;
    // Use the leader's clock, which deadlines are based on. The node's clock may be off by a day.
    Ok((task, TaskStatus { at: now(), ..TaskStatus::try_from(status)? }))
}

#[cfg(test)]
mod tests {
    use model::Timestamp;

    use super::*;

    #[test]
    fn report_timestamp_uses_leader_clock() {
        let tomorrow = now().plus(Duration::from_secs(86_400));
        let status = TaskStatus { at: tomorrow, revision: 3, ..TaskStatus::default() };
        let report = TaskReport { task: TaskId::from_random(1).to_string(), status: Some(status.into()) };
        let (_, taken) = parse_report(report).unwrap();
        assert!(taken.at < tomorrow);
        assert!(taken.at > Timestamp(0));
        assert!(taken.revision == 3);
    }
}
