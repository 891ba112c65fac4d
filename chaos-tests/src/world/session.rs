//! Dispatcher sessions. The manager sends full assignments and then diffs, and the agent sends statuses and heartbeats.
//! A stream delivers messages in order until it breaks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager::assignment::{Changes, Event as Progress, Told};
use manager::liveness;
use manager::state::Command;
use model::{Assignments, AssignmentsDiff, NodeDescription, NodeState, TaskId, TaskStatus};

use super::{Manager, World};
use crate::event::{Author, Event};
use crate::invariants::Moment;
use crate::mutant::Mutant;

/// The time that an nftables update takes.
const BALANCING: Duration = Duration::from_millis(5);

/// The manager's side of a session.
#[derive(Debug)]
pub struct Session {
    pub number: u64,
    /// The time at which the session started.
    pub since: Duration,
    sequence: u64,
    told: Told,
    /// The changes that have not been sent to the node yet.
    pub due: Changes,
    /// Whether any assigned task needs a lease.
    leases: bool,
    /// Whether a dispatch is already scheduled.
    looks: bool,
    /// The time of the next check whether a held-back task stop can be sent.
    looks_at: Option<Duration>,
    /// The time of the latest heartbeat that has not been answered with a lease.
    beat: Option<Duration>,
    /// The arrival time of the last message. Later messages cannot overtake it.
    arrives: Duration,
}

impl World {
    /// Opens a session for `node`, or schedules a retry if the leader is unreachable.
    pub(super) fn connect(&mut self, node: usize, life: u64) {
        if !self.lives(node, life) || self.nodes[node].daemon.session.is_some() {
            return;
        }
        if !self.manager.leads || self.nodes[node].partitioned {
            let delay = self.random.millis(200, 900);
            self.queue.after(delay, Event::Connect { node, life });
            return;
        }
        let id = self.nodes[node].id;
        let description = self.described(node);
        self.commit(Author::Nodes, vec![Command::RegisterNode { node: id, description }]);
        self.sessions_made += 1;
        let (number, now) = (self.sessions_made, self.queue.now());
        self.manager.balancers.step(id, number, Progress::Begun);
        let session = Session {
            number,
            since: now,
            sequence: 0,
            told: Told::default(),
            due: Changes::everything(),
            leases: false,
            looks: false,
            looks_at: None,
            beat: Some(now),
            arrives: now,
        };
        self.manager.sessions.insert(node, session);
        let first = self.sessions_made <= self.nodes.len() as u64;
        let daemon = &mut self.nodes[node].daemon;
        daemon.session = Some(number);
        if first || self.mutant != Some(Mutant::ReportsOnce) {
            daemon.told.clear();
        }
        self.heard(node);
        self.dispatch_soon(node);
        self.tell_soon(node);
        self.queue.after(liveness::period(self.manager.liveness.patience()), Event::Beat { node, session: number });
    }

    /// Returns the description that `node` reports. Every second node has the label and the GPUs that some services
    /// require.
    pub(crate) fn described(&self, node: usize) -> NodeDescription {
        let (mut labels, mut generic) = (BTreeMap::new(), BTreeMap::new());
        if node.is_multiple_of(2) {
            labels.insert("disk".into(), "ssd".into());
            generic.insert("gpu".into(), 2);
        }
        let (nano_cpus, memory, volumes) = (4_000_000_000, 8 << 30, self.nodes[node].volumes.clone());
        NodeDescription { nano_cpus, memory, labels, generic, volumes, ..NodeDescription::default() }
    }

    /// Schedules a description update if the node has a session. A new session always starts with one.
    pub(super) fn describe_soon(&mut self, node: usize) {
        if let Some(session) = self.nodes[node].daemon.session {
            let delay = self.random.millis(5, 60);
            self.queue.after(delay, Event::Describe { node, session });
        }
    }

    pub(super) fn describe(&mut self, node: usize, session: u64) {
        let (id, description) = (self.nodes[node].id, self.described(node));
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
            let life = agent.life;
            let delay = self.random.millis(10, 500);
            self.queue.after(delay, Event::Connect { node, life });
        }
    }

    fn is_open(&self, node: usize, session: u64) -> bool {
        self.manager.sessions.get(&node).is_some_and(|open| open.number == session)
    }

    pub(super) fn beat(&mut self, node: usize, session: u64) {
        if self.is_open(node, session) {
            self.heard(node);
            if let Some(session) = self.manager.sessions.get_mut(&node) {
                session.beat = Some(self.queue.now());
                // As in the real dispatcher, the only response to a heartbeat is a lease.
                if session.leases {
                    self.dispatch_soon(node);
                }
            }
            self.queue.after(liveness::period(self.manager.liveness.patience()), Event::Beat { node, session });
        }
    }

    pub(super) fn dispatch_soon(&mut self, node: usize) {
        let Some(session) = self.manager.sessions.get_mut(&node).filter(|session| !session.looks) else { return };
        session.looks = true;
        self.queue.after(Duration::from_millis(5), Event::Dispatch { node, session: session.number });
    }

    pub(super) fn dispatch(&mut self, node: usize, number: u64) {
        if !self.is_open(node, number) {
            return;
        }
        if self.chaos && self.random.chance(1) {
            self.trace.note(self.queue.now(), "the stream breaks");
            self.end_session(node);
            return;
        }
        let slow = if self.chaos && self.random.chance(5) { 800 } else { 10 };
        let delay = self.random.millis(1, slow);
        let (id, version) = (self.nodes[node].id, self.manager.state.version);
        let (now, holds, mut again) = (self.queue.now(), self.mutant != Some(Mutant::EndsAtOnce), None);
        let Manager { state, balancers, held, sessions, .. } = &mut self.manager;
        let Some(session) = sessions.get_mut(&node) else { return };
        let due = std::mem::take(&mut session.due);
        let mut diff = session.told.renew(state, id, &due, |next| {
            if holds {
                again = balancers.hold_back(state, next, now);
            }
        });
        if let Some(at) = again {
            held.insert(node);
            if session.looks_at.replace(at) != Some(at) {
                self.queue.at(at, Event::Dispatch { node, session: number });
            }
        }
        session.looks = false;
        let full = session.sequence == 0;
        session.leases = session.told.all().tasks.values().any(|task| task.fence.is_some());
        session.arrives = session.arrives.max(now + delay);
        let (arrives, beat) = (session.arrives, session.beat.filter(|_| session.leases));
        if full || !diff.is_empty() {
            session.sequence += 1;
            let sequence = session.sequence;
            self.manager.balancers.step(id, number, Progress::Sent { sequence, version });
            if let Some(mutant) = self.mutant {
                mutant.diff(&mut diff);
            }
            let diff = Box::new(diff);
            self.queue.at(arrives, Event::Assign { node, session: number, sequence, full, diff });
        } else if self.manager.balancers.step(id, number, Progress::Unchanged { version }) {
            self.dispatch_held();
        }
        // Send the lease after the assignments from the same state, and only to a ready node, whose tasks are not being
        // replaced.
        let is_ready = self.manager.state.nodes.get(&id).is_some_and(|node| node.state == NodeState::Ready);
        if let Some(beat) = beat.filter(|_| is_ready) {
            self.manager.sessions.entry(node).and_modify(|session| session.beat = None);
            let until = beat + self.nodes[node].clock.takes(self.manager.liveness.patience());
            self.queue.at(arrives, Event::Lease { node, session: number, until });
        }
    }

    pub(super) fn assign(&mut self, node: usize, session: u64, sequence: u64, full: bool, diff: AssignmentsDiff) {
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
        let (after, told) = (live(assignments), |id: &TaskId| assignments.tasks.contains_key(id));
        let ending: Vec<TaskId> = before.difference(&after).copied().filter(told).collect();
        let backends = assignments.endpoints.values().flat_map(|endpoint| &endpoint.backends);
        let tasks = backends.filter(|backend| backend.serves).map(|backend| backend.task).collect();
        let kept = assignments.clone();
        self.nodes[node].kept = Some(kept);
        self.queue.after(BALANCING, Event::Balance { node, session, sequence, tasks });
        self.reconcile_soon(node);
        ending.into_iter().for_each(|task| self.judge(&Moment::Told(task)));
    }

    /// Applies the load balancer backends of an assignment message and acknowledges it to the manager.
    pub(super) fn balance(&mut self, node: usize, session: u64, sequence: u64, tasks: BTreeSet<TaskId>) {
        if self.nodes[node].daemon.session != Some(session) {
            return;
        }
        self.nodes[node].balanced = tasks;
        let id = self.nodes[node].id;
        if self.manager.balancers.step(id, session, Progress::Acknowledged { sequence }) {
            self.dispatch_held();
        }
    }

    /// Sends the statuses that have not been sent on this session. During chaos, the message is sometimes duplicated.
    pub(super) fn tell(&mut self, node: usize) {
        let agent = &mut self.nodes[node];
        agent.daemon.tell_due = false;
        let Some(session) = agent.daemon.session else { return };
        let reports = agent.untold();
        if reports.is_empty() {
            return;
        }
        for (task, status) in &reports {
            agent.daemon.told.insert(*task, status.revision);
        }
        let copies = if self.chaos && self.random.chance(10) { 2 } else { 1 };
        for _ in 0..copies {
            let delay = self.random.millis(1, if self.chaos { 60 } else { 5 });
            self.queue.after(delay, Event::Report { node, session, reports: reports.clone() });
        }
    }

    pub(super) fn report(&mut self, node: usize, session: u64, reports: Vec<(TaskId, TaskStatus)>) {
        if self.is_open(node, session) {
            self.heard(node);
            let node = self.nodes[node].id;
            self.propose(Author::Reports, vec![Command::ReportStatuses { node, reports }]);
        }
    }
}
