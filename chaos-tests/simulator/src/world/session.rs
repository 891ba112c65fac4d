//! Dispatcher sessions. The manager sends full assignments and then diffs, and the agent sends statuses and heartbeats.
//! A stream delivers messages in order until it breaks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager::nodes::assignment::{AssignmentTracker, Changes, Event as Progress};
use manager::scheduling::timing;
use manager::state::Command;
use model::{Assignments, AssignmentsDiff, NodeDescription, NodeState, TaskId, TaskStatus};

use super::invariants::Observation;
use super::leader::Session;
use super::{Manager, Membership, World};
use crate::event::{Author, Event};
use crate::mutant::Mutant;

/// The time that an nftables update takes.
const NFTABLES_DELAY: Duration = Duration::from_millis(5);

impl World {
    /// Opens a session for `node`, or schedules a retry if the leader is unreachable.
    pub(super) fn connect(&mut self, node: usize, incarnation: u64) {
        if !self.is_current_daemon(node, incarnation) || self.nodes[node].daemon.session.is_some() {
            return;
        }
        if self.nodes[node].membership == Membership::Retired {
            return self.drop_cluster_tasks(node);
        }

        if !self.manager.is_leader || self.nodes[node].partitioned {
            let delay = self.random.millis(200, 900);
            self.queue.after(delay, Event::Connect { node, incarnation });
            return;
        }

        if self.nodes[node].membership == Membership::Removed {
            return self.retire(node);
        }

        let id = self.nodes[node].id;
        let description = self.node_description(node);
        let mut commands = vec![Command::RegisterNode { node: id, description }];
        let last = self.nodes[node].daemon.assignments.clone().unwrap_or_default();
        let is_complete =
            |task| self.nodes[node].statuses().any(|(id, it)| id == task && it.state == model::TaskState::Complete);
        let tasks = manager::held_task::report(&last, is_complete);
        if self.manager.state.must_rebuild_tasks(id, &tasks) {
            commands.push(Command::RebuildTasks { node: id, tasks });
        }

        self.commit(Author::Nodes, commands);
        self.session_count += 1;
        let number = self.session_count;
        let now = self.queue.now();
        self.manager.balancers.step(id, number, Progress::Started);

        let session = Session {
            number,
            since: now,
            sequence: 0,
            tracker: AssignmentTracker::default(),
            sent: Assignments::default(),
            pending: Changes::everything(),
            needs_lease: false,
            dispatch_scheduled: false,
            recheck_at: None,
            heartbeat: Some(now),
            last_arrival: now,
        };

        self.manager.sessions.insert(node, session);
        let first = self.session_count <= self.nodes.len() as u64;
        let daemon = &mut self.nodes[node].daemon;
        daemon.session = Some(number);
        if first || self.mutant != Some(Mutant::ReportsOnce) {
            daemon.sent_revisions.clear();
        }

        self.record_heartbeat(node);
        self.schedule_dispatch(node);
        self.schedule_report(node);
        self.queue.after(
            timing::heartbeat_interval(self.manager.liveness.timeout()),
            Event::Heartbeat { node, session: number },
        );
    }

    /// Returns the description that `node` reports. Every second node has the label and the GPUs that some services
    /// require.
    pub(crate) fn node_description(&self, node: usize) -> NodeDescription {
        let mut labels = BTreeMap::new();
        let mut generic = BTreeMap::new();
        if node.is_multiple_of(2) {
            labels.insert("disk".into(), "ssd".into());
            generic.insert("gpu".into(), 2);
        }

        let nano_cpus = 4_000_000_000;
        let memory = 8 << 30;
        let volumes = self.nodes[node].volumes.clone();
        let volume_ids = self.nodes[node].volume_ids.clone();
        NodeDescription {
            conditions: self.nodes[node].conditions,
            nano_cpus,
            memory,
            labels,
            generic,
            volumes,
            volume_ids,
            handovers: self.nodes[node].move_files.handovers.clone(),
            move_reports: self.nodes[node].daemon.move_reports.values().cloned().collect(),
            ..NodeDescription::default()
        }
    }

    /// Schedules sending the node's description if the node has a session. Without a session nothing is needed, because
    /// every new session starts by sending the description.
    pub(super) fn schedule_description(&mut self, node: usize) {
        if let Some(session) = self.nodes[node].daemon.session {
            let delay = self.random.millis(5, 60);
            self.queue.after(delay, Event::Describe { node, session });
        }
    }

    pub(super) fn on_description(&mut self, node: usize, session: u64) {
        let id = self.nodes[node].id;
        let description = self.node_description(node);
        if self.is_open(node, session)
            && self.manager.state.nodes.get(&id).is_some_and(|known| known.description != description)
        {
            self.commit(Author::Nodes, vec![Command::RegisterNode { node: id, description }]);
        }
    }

    /// Closes the node's session, dropping any messages in flight, and schedules a reconnect.
    pub(super) fn end_session(&mut self, node: usize) {
        self.manager.sessions.remove(&node);
        let agent = &mut self.nodes[node];
        if agent.daemon.session.take().is_some() {
            let incarnation = agent.incarnation;
            let delay = self.random.millis(10, 500);
            self.queue.after(delay, Event::Connect { node, incarnation });
        }
    }

    fn is_open(&self, node: usize, session: u64) -> bool {
        self.manager.sessions.get(&node).is_some_and(|open| open.number == session)
    }

    pub(super) fn on_heartbeat(&mut self, node: usize, session: u64) {
        if self.is_open(node, session) {
            self.record_heartbeat(node);
            if let Some(session) = self.manager.sessions.get_mut(&node) {
                session.heartbeat = Some(self.queue.now());
                // As in the real dispatcher, the only response to a heartbeat is a lease.
                if session.needs_lease {
                    self.schedule_dispatch(node);
                }
            }

            self.queue
                .after(timing::heartbeat_interval(self.manager.liveness.timeout()), Event::Heartbeat { node, session });
        }
    }

    pub(super) fn schedule_dispatch(&mut self, node: usize) {
        let Some(session) = self.manager.sessions.get_mut(&node).filter(|session| !session.dispatch_scheduled) else {
            return;
        };
        session.dispatch_scheduled = true;
        self.queue.after(Duration::from_millis(5), Event::Dispatch { node, session: session.number });
    }

    pub(super) fn dispatch(&mut self, node: usize, number: u64) {
        if !self.is_open(node, number) {
            return;
        }

        if self.chaos && self.random.chance(1) {
            self.trace.record(self.queue.now(), "the stream breaks");
            self.end_session(node);
            return;
        }

        let slow = if self.chaos && self.random.chance(5) { 800 } else { 10 };
        let delay = self.random.millis(1, slow);
        let id = self.nodes[node].id;
        let version = self.manager.state.version;
        let now = self.queue.now();
        let waits_for_drain = self.mutant != Some(Mutant::SkipsDrain);
        let mut again = None;
        let Manager { state, tables, balancers, held, sessions, .. } = &mut self.manager;
        let Some(session) = sessions.get_mut(&node) else { return };
        let due = std::mem::take(&mut session.pending);
        let mutant = self.mutant;
        session.tracker.update(state, tables, id, &due, |next| {
            if waits_for_drain {
                let mutated = mutant.and_then(|mutant| mutant.state_for_drain(state));
                again = balancers.delay_shutdowns(mutated.as_ref().unwrap_or(state), next, now);
            }
        });

        let mut next = session.tracker.complete(id);
        if let Some(mutant) = mutant {
            mutant.mutate_backends(state, &mut next);
            mutant.mutate_credentials(state, &mut next);
        }

        let mut diff = session.sent.diff(&next);
        session.sent = next;
        if let Some(at) = again {
            held.insert(node);
            if session.recheck_at.replace(at) != Some(at) {
                self.queue.at(at, Event::Dispatch { node, session: number });
            }
        }

        session.dispatch_scheduled = false;
        let full = session.sequence == 0;
        session.needs_lease = session.sent.tasks.values().any(|task| task.fencing_token.is_some());
        session.last_arrival = session.last_arrival.max(now + delay);
        let arrives = session.last_arrival;
        let heartbeat = session.heartbeat.filter(|_| session.needs_lease);

        if full || !diff.is_empty() {
            session.sequence += 1;
            let sequence = session.sequence;
            self.manager.balancers.step(id, number, Progress::Sent { sequence, version });
            if let Some(mutant) = self.mutant {
                mutant.mutate_diff(&mut diff);
            }
            let diff = Box::new(diff);
            self.queue.at(arrives, Event::Assign { node, session: number, sequence, full, diff });
        } else if self.manager.balancers.step(id, number, Progress::Unchanged { version }) {
            self.dispatch_held();
        }

        self.check_invariants(&Observation::Dispatched(node));
        // Send the lease after the assignments that were computed from the same state. Only a ready node gets a lease,
        // because the tasks of other nodes may be getting replaced.
        let is_ready = self.manager.state.nodes.get(&id).is_some_and(|node| node.state == NodeState::Ready);
        if let Some(heartbeat) = heartbeat.filter(|_| is_ready) {
            self.manager.sessions.entry(node).and_modify(|session| session.heartbeat = None);
            let until = heartbeat + self.nodes[node].clock.to_real(self.manager.liveness.timeout());
            self.queue.at(arrives, Event::Lease { node, session: number, until });
        }
    }

    pub(super) fn on_assignments(
        &mut self,
        node: usize,
        session: u64,
        sequence: u64,
        full: bool,
        diff: AssignmentsDiff,
    ) {
        let daemon = &mut self.nodes[node].daemon;
        if daemon.session != Some(session) {
            return;
        }

        let assignments = daemon.assignments.get_or_insert_default();
        let live = |assignments: &Assignments| {
            let live = assignments.tasks.values().filter(|task| task.is_live()).map(|task| task.id);
            live.collect::<BTreeSet<TaskId>>()
        };
        let before = live(assignments);
        if full {
            *assignments = Assignments::default();
        }

        assignments.apply(diff);
        let after = live(assignments);
        let is_assigned = |id: &TaskId| assignments.tasks.contains_key(id);
        let stopping: Vec<TaskId> = before.difference(&after).copied().filter(is_assigned).collect();
        let backends = assignments.endpoints.values().flat_map(|endpoint| &endpoint.backends);
        let tasks = backends.filter(|backend| backend.accepts_requests()).map(|backend| backend.task).collect();
        let saved = assignments.clone();
        self.nodes[node].saved_assignments = Some(saved);
        self.assign_moves(node);
        self.assign_standbys(node);
        self.queue.after(NFTABLES_DELAY, Event::UpdateBackends { node, session, sequence, tasks });
        self.schedule_reconcile(node);
        stopping.into_iter().for_each(|task| self.check_invariants(&Observation::StopRequested(task)));
    }

    /// Applies the load balancer backends of an assignment message and acknowledges it to the manager.
    pub(super) fn apply_backends(&mut self, node: usize, session: u64, sequence: u64, tasks: BTreeSet<TaskId>) {
        if self.nodes[node].daemon.session != Some(session) {
            return;
        }
        self.nodes[node].backends = tasks;
        let id = self.nodes[node].id;
        if self.manager.balancers.step(id, session, Progress::Acknowledged { sequence }) {
            self.dispatch_held();
        }
    }

    /// Sends the statuses that have not been sent on this session. During chaos, the message is sometimes duplicated.
    pub(super) fn send_statuses(&mut self, node: usize) {
        let agent = &mut self.nodes[node];
        agent.daemon.report_due = false;
        let Some(session) = agent.daemon.session else { return };
        let reports = agent.unsent_statuses();
        if reports.is_empty() {
            return;
        }

        for (task, status) in &reports {
            agent.daemon.sent_revisions.insert(*task, status.revision);
        }

        let copies = if self.chaos && self.random.chance(10) { 2 } else { 1 };
        for _ in 0..copies {
            let delay = self.random.millis(1, if self.chaos { 60 } else { 5 });
            self.queue.after(delay, Event::Report { node, session, reports: reports.clone() });
        }
    }

    pub(super) fn on_statuses(&mut self, node: usize, session: u64, reports: Vec<(TaskId, TaskStatus)>) {
        if self.is_open(node, session) {
            self.record_heartbeat(node);
            let node = self.nodes[node].id;
            self.propose(Author::Reports, vec![Command::ReportStatuses { node, reports }]);
        }
    }
}
