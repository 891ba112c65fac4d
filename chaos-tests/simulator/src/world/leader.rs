//! The simulated managers: one log and one leader at a time. A new leader starts with only the replicated state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use manager::nodes::assignment::{AffectedNodes, DrainBarrier, SharedTables};
use manager::nodes::assignment::{AssignmentTracker, Changes};
use manager::nodes::liveness::{self, Down, Liveness};
use manager::nodes::orphaned;
use manager::rules::apply::apply;
use manager::rules::plan::WorkQueue;
use manager::state::{Command, Entry, IdSource, State};
use model::{Assignments, ClusterId, NetworkId, NodeState};

use super::World;
use super::clock;
use super::faults::KillPoint;
use super::invariants::{Observation, replication};
use crate::event::{Author, Event, Proposal};
use crate::mutant::{Mutant, shutdown};

/// How long the real leader loop waits for further changes before it plans.
const COALESCE: Duration = Duration::from_millis(5);
/// The number of entries that the `LosesEntries` mutant drops on a leader change.
const LOST_ENTRIES: usize = 8;
/// The timeout for the response to a proposal.
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(200);

/// All managers of the cluster, modelled as the current leader.
#[derive(Debug)]
pub struct Manager {
    pub state: State,
    pub term: u64,
    pub is_leader: bool,
    pub ids: IdSource,
    /// Seconds by which the leader's wall clock is ahead.
    pub skew_secs: i64,
    pub liveness: Liveness,
    pub balancers: DrainBarrier,
    pub tables: SharedTables,
    pub sessions: BTreeMap<usize, Session>,
    /// Nodes for which a task's stop is being held back until the load balancers have drained it.
    pub held: BTreeSet<usize>,
    /// The leader's work queue.
    work_queue: WorkQueue,
    /// The states before the most recent entries, for the `LosesEntries` mutant.
    earlier: VecDeque<State>,
    /// The number of proposals that this leader has made.
    proposals: u64,
    /// The sequence number of the leader's in-flight proposal, if any.
    in_flight: Option<u64>,
    /// The arrival time of the leader's last proposal. Later proposals cannot overtake it.
    last_arrival: Duration,
    /// Whether an entry of the current term is in the log. Once it is, proposals from earlier terms are discarded.
    pub(super) confirmed: bool,
    /// Whether any node is down.
    any_down: bool,
    /// The time of the next check for tasks to orphan on nodes that are down.
    orphan_check_at: Option<Duration>,
    /// The earliest time for the next orphan check. The delay gives the previous check's proposal time to commit.
    orphan_check_not_before: Duration,
    plan_scheduled: bool,
    /// The time of the next check for missed heartbeats.
    deadline: Option<Duration>,
}

impl Manager {
    pub fn new(ids: IdSource) -> Self {
        Self {
            state: State::default(),
            term: 1,
            is_leader: true,
            ids,
            skew_secs: 0,
            liveness: Liveness::default(),
            balancers: DrainBarrier::default(),
            tables: SharedTables::default(),
            sessions: BTreeMap::new(),
            held: BTreeSet::new(),
            work_queue: WorkQueue::default(),
            earlier: VecDeque::new(),
            proposals: 0,
            in_flight: None,
            last_arrival: Duration::ZERO,
            confirmed: false,
            any_down: false,
            orphan_check_at: None,
            orphan_check_not_before: Duration::ZERO,
            plan_scheduled: false,
            deadline: None,
        }
    }
}

fn any_down(state: &State) -> bool {
    state.nodes.values().any(|node| node.state == NodeState::Down)
}

impl World {
    pub(super) fn bootstrap(&mut self) {
        let cluster = ClusterId::from_random(self.random.next_u128());
        let bridge = NetworkId::from_random(self.random.next_u128());
        let level = Command::SetLevel { level: manager::LEVEL };
        self.commit(Author::Nodes, vec![Command::Bootstrap { cluster, bridge }, level]);
    }

    /// Commits `commands` to the log immediately.
    pub(crate) fn commit(&mut self, author: Author, commands: Vec<Command>) {
        let term = self.manager.term;
        let base_state = self.manager.state.clone();
        let now = self.leader_wall_time();
        self.commit_proposal(Proposal { number: 0, term, author, now, base_state, answered: true, commands });
    }

    /// Proposes `commands`. The proposal may be delayed or lost, or be committed without its author finding out.
    pub(super) fn propose(&mut self, author: Author, commands: Vec<Command>) {
        let mut delay =
            if self.chaos && self.random.chance(5) { self.random.millis(100, 400) } else { self.random.millis(1, 10) };
        if author == Author::Leader {
            self.manager.last_arrival = self.manager.last_arrival.max(self.queue.now() + delay);
            delay = self.manager.last_arrival - self.queue.now();
        }

        let roll = if self.chaos { self.random.below(100) } else { 100 };
        let term = self.manager.term;
        let base_state = self.manager.state.clone();
        let now = self.leader_wall_time();
        self.manager.proposals += 1;

        let number = self.manager.proposals;
        let proposal = Proposal { number, term, author, now, base_state, answered: roll >= 10, commands };
        // Status reports are retried until they are committed, so they are never lost.
        if roll < 5 && author != Author::Reports {
            self.trace.record(self.queue.now(), "the proposal is lost");
        } else {
            if roll < 10 && author == Author::Reports {
                self.queue.after(delay + PROPOSAL_TIMEOUT, Event::Commit(Box::new(proposal.clone())));
            }
            self.queue.after(delay, Event::Commit(Box::new(proposal)));
        }

        if author == Author::Leader {
            self.manager.in_flight = Some(number);
            self.queue.after(PROPOSAL_TIMEOUT, Event::Plan { term, overdue: true });
        }
    }

    pub(super) fn commit_proposal(&mut self, proposal: Proposal) {
        let Proposal { number, term, author, now, base_state, answered, commands } = proposal;
        let current = term == self.manager.term;
        if !current && (self.manager.confirmed || self.random.chance(50)) {
            return;
        }

        self.manager.confirmed |= current;
        let is_step = current && author == Author::Leader && !commands.is_empty();
        self.steps += u64::from(is_step);
        if is_step && self.kill_leader_at(KillPoint::Before(self.steps)) {
            return;
        }

        let before = self.manager.state.clone();
        let entry = Entry::new(now, commands);
        let applied = apply(&mut self.manager.state, &entry);
        let accepted = applied.is_ok();
        match applied {
            Ok(touched) if touched.is_empty() => {}
            Ok(touched) => {
                self.entries += 1;
                if let Err(violation) = replication::check(&before, &self.manager.state, self.mutant) {
                    self.record_violation(violation);
                }

                if let Some(mutant) = self.mutant {
                    mutant.mutate_state(&entry, &mut self.manager.state);
                }

                if self.mutant == Some(Mutant::LosesEntries) {
                    self.manager.earlier.push_front(before.clone());
                    self.manager.earlier.truncate(LOST_ENTRIES);
                }

                let before = &before;
                let base_state = &base_state;
                self.check_invariants(&Observation::Entry {
                    before,
                    base_state,
                    entry: &entry,
                    author,
                    touched: &touched,
                });
                self.on_state_change(before);
            }
            Err(error) if author == Author::Leader && base_state.version == before.version => {
                self.record_violation(format!("a plan based on the latest state was rejected: {error}"));
            }
            Err(error) => self.trace.record(self.queue.now(), format!("rejected: {error}")),
        }

        if is_step && self.kill_leader_at(KillPoint::After(self.steps)) {
            return;
        }

        // Ignore a response that the leader is no longer waiting for.
        if answered && current && self.manager.in_flight == Some(number) {
            self.manager.in_flight = None;
            // If a plan on a stale state was rejected, its work stays queued.
            if accepted && !entry.commands.is_empty() {
                self.manager.work_queue.mark_committed();
            }
            self.schedule_plan(COALESCE);
        }
    }

    fn on_state_change(&mut self, before: &State) {
        if !before.nodes.ptr_eq(&self.manager.state.nodes) {
            self.manager.any_down = any_down(&self.manager.state);
        }

        self.schedule_plan(COALESCE);
        self.schedule_orphan_check(COALESCE);
        let affected = AffectedNodes::between(before, &self.manager.state);
        if self.mutant != Some(Mutant::KeepsStaleTables) {
            self.manager.tables.invalidate(&affected);
        }

        self.manager.balancers.record_affected(&affected, self.manager.state.version);
        let nodes_to_update: Vec<usize> = match affected.nodes() {
            Some(nodes) => nodes.iter().filter_map(|node| self.indexes.get(node)).copied().collect(),
            None => self.manager.sessions.keys().copied().collect(),
        };

        for node in nodes_to_update {
            if let Some(session) = self.manager.sessions.get_mut(&node) {
                session.pending.merge(&affected, self.nodes[node].id);
            }
            self.schedule_dispatch(node);
        }
    }

    /// Schedules a dispatch to each node that has a task stop waiting for load balancers to drain. Called after a load
    /// balancer has made progress.
    pub(super) fn dispatch_held(&mut self) {
        for node in std::mem::take(&mut self.manager.held) {
            self.schedule_dispatch(node);
        }
    }

    /// Schedules a check for tasks to orphan, if any node is down.
    fn schedule_orphan_check(&mut self, delay: Duration) {
        let at = (self.queue.now() + delay).max(self.manager.orphan_check_not_before);
        if self.manager.any_down && self.manager.orphan_check_at.is_none_or(|sooner| at < sooner) {
            self.manager.orphan_check_at = Some(at);
            self.queue.at(at, Event::Deadline { term: self.manager.term });
        }
    }

    fn schedule_plan(&mut self, delay: Duration) {
        if self.manager.is_leader && !self.manager.plan_scheduled {
            self.manager.plan_scheduled = true;
            self.queue.after(delay, Event::Plan { term: self.manager.term, overdue: false });
        }
    }

    pub(super) fn run_planner(&mut self, term: u64, overdue: bool) {
        if term != self.manager.term || !self.manager.is_leader || overdue && self.manager.in_flight.is_none() {
            return;
        }

        self.manager.plan_scheduled &= overdue;
        if self.manager.in_flight.is_some() && !overdue {
            return;
        }
        if overdue {
            return self.propose_barrier();
        }

        let now = self.leader_wall_time();
        self.manager.work_queue.set_clock(now, self.queue.now());
        let outcome = self.manager.work_queue.plan(&self.manager.state, now, &mut self.manager.ids);
        if let Some(error) = outcome.refused {
            self.record_violation(format!("the planner produced a command that the state rejects: {error}"));
        }

        let mut commands = outcome.plan.commands;
        if let Some(mutant) = self.mutant {
            mutant.mutate_plan(&self.manager.state, &mut commands);
        }

        if !commands.is_empty() {
            self.propose(Author::Leader, commands);
        } else if self.manager.work_queue.mark_committed() {
            self.schedule_plan(COALESCE);
        } else {
            self.check_invariants(&Observation::LeaderIdle);
            let Some(at) = outcome.plan.wake_at else { return };
            // Wait at least briefly, because the wake-up time may already be due while the state has not caught up.
            self.queue.after(at.since(now).max(COALESCE), Event::Plan { term, overdue: false });
        }
    }

    /// Removes the current leader with all of its in-memory state, and schedules an election.
    pub(crate) fn depose_leader(&mut self) {
        let state = self.manager.state.clone();
        let term = self.manager.term + 1;
        let ids = self.manager.ids;
        let state = self.manager.earlier.pop_back().unwrap_or(state);
        let nodes: Vec<usize> = self.manager.sessions.keys().copied().collect();
        for node in nodes {
            self.end_session(node);
        }
        self.manager = Manager { any_down: any_down(&state), state, term, is_leader: false, ..Manager::new(ids) };
        let delay = self.random.millis(300, 1500);
        self.queue.after(delay, Event::Elected { term });
    }

    pub(super) fn on_elected(&mut self, term: u64) {
        if term != self.manager.term {
            return;
        }

        self.manager.is_leader = true;
        self.manager.ids = IdSource::new(self.random.next_u128());
        self.manager.skew_secs = if self.chaos { clock::random_skew(&mut self.random) } else { 0 };
        let now = self.queue.now();
        for node in self.manager.state.nodes.keys() {
            liveness::step(&mut self.manager.liveness, liveness::Event::Known(*node), now);
        }

        if let Some(commands) = self.mutant.map(|mutant| mutant.on_elected(&self.manager.state)) {
            self.commit(Author::Leader, commands);
        }

        self.propose_barrier();
        self.schedule_deadline();
    }

    /// Proposes an empty entry as a barrier. Once it is committed, every earlier proposal is either in the log or lost,
    /// so the next plan cannot duplicate work.
    fn propose_barrier(&mut self) {
        self.propose(Author::Leader, Vec::new());
    }

    pub(super) fn record_heartbeat(&mut self, node: usize) {
        let id = self.nodes[node].id;
        let now = self.queue.now();
        liveness::step(&mut self.manager.liveness, liveness::Event::Heartbeat(id), now);
        self.schedule_deadline();
        if self.manager.state.nodes.get(&id).is_some_and(|node| node.state != NodeState::Ready) {
            self.commit(Author::Nodes, vec![Command::SetNodeState { node: id, state: NodeState::Ready }]);
        }
    }

    fn schedule_deadline(&mut self) {
        let next = self.manager.liveness.next_deadline();
        if let Some(at) = next.filter(|at| self.manager.deadline.is_none_or(|sooner| *at < sooner)) {
            self.manager.deadline = Some(at);
            self.queue.at(at, Event::Deadline { term: self.manager.term });
        }
    }

    pub(super) fn check_deadlines(&mut self, term: u64) {
        if term != self.manager.term || !self.manager.is_leader {
            return;
        }

        let now = self.queue.now();
        // A future deadline is already in the queue.
        self.manager.deadline = self.manager.deadline.filter(|at| *at > now);
        for Down(node) in liveness::step(&mut self.manager.liveness, liveness::Event::Tick, now) {
            let is_lost_in_outage = self.manager.liveness.silence_in_outage(node).is_some()
                && self.mutant != Some(Mutant::Shutdown(shutdown::Bug::ForgetsOutage));
            let mut commands = vec![Command::SetNodeState { node, state: NodeState::Down }];
            commands.extend(is_lost_in_outage.then_some(Command::NodeLostInOutage { node }));
            self.commit(Author::Nodes, commands);
        }

        self.manager.orphan_check_at = self.manager.orphan_check_at.filter(|at| *at > now);
        let mut lost = orphaned::orphan_tasks(&self.manager.state, &self.manager.liveness, now);
        if let Some(mutant) = self.mutant {
            mutant.mutate_orphaning(&mut lost, &self.manager.state);
        }
        if let Some(left) = lost.waiting.values().map(|wait| wait.remaining).min() {
            self.schedule_orphan_check(left);
        }

        if !lost.commands.is_empty() {
            self.propose(Author::Nodes, lost.commands);
            // Check again in case the proposal is lost.
            self.manager.orphan_check_not_before = now + PROPOSAL_TIMEOUT;
            self.schedule_orphan_check(PROPOSAL_TIMEOUT);
        }
        self.schedule_deadline();
    }
}

/// The manager's side of a session.
#[derive(Debug)]
pub struct Session {
    pub number: u64,
    /// The time at which the session started.
    pub since: Duration,
    pub(super) sequence: u64,
    pub(super) tracker: AssignmentTracker,
    /// The complete assignments as last sent.
    pub sent: Assignments,
    /// The changes that have not been sent to the node yet.
    pub pending: Changes,
    /// Whether any assigned task needs a lease.
    pub(super) needs_lease: bool,
    /// Whether a dispatch is already scheduled.
    pub(super) dispatch_scheduled: bool,
    /// The time of the next check of whether a task stop that is waiting for load balancers to drain can be sent.
    pub(super) recheck_at: Option<Duration>,
    /// The arrival time of the latest heartbeat for which the manager has not yet sent a lease renewal.
    pub(super) heartbeat: Option<Duration>,
    /// The arrival time of the last message. Later messages cannot overtake it.
    pub(super) last_arrival: Duration,
}
