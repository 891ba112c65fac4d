//! The simulated managers: one log and one leader at a time. A new leader starts with only the replicated state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use manager::assignment::{Audience, Balancers};
use manager::leader::plan::Agenda;
use manager::liveness::{self, Down, Liveness};
use manager::orchestrator::lost;
use manager::state::{Command, Entry, IdSource, State, apply};
use model::{ClusterId, NetworkId, NodeState};

use super::World;
use super::clock;
use super::faults::Strike;
use super::session::Session;
use crate::event::{Author, Event, Proposal};
use crate::invariants::Moment;
use crate::mutant::Mutant;

/// The delay for which the real leader loop waits to batch further changes.
const COALESCE: Duration = Duration::from_millis(5);
/// The number of entries that the `LosesEntries` mutant drops on a leader change.
const LOST: usize = 8;
/// The timeout for the response to a proposal.
const ANSWER: Duration = Duration::from_millis(200);

/// All managers of the cluster, modelled as the current leader.
#[derive(Debug)]
pub struct Manager {
    pub state: State,
    pub term: u64,
    pub leads: bool,
    pub ids: IdSource,
    /// Seconds by which the leader's wall clock is ahead.
    pub ahead: i64,
    pub liveness: Liveness,
    pub balancers: Balancers,
    pub sessions: BTreeMap<usize, Session>,
    /// Nodes for which a task's stop is being held back until the load balancers have drained it.
    pub held: BTreeSet<usize>,
    /// The leader's work queue.
    agenda: Agenda,
    /// The states before the most recent entries, for the `LosesEntries` mutant.
    earlier: VecDeque<State>,
    /// The number of proposals that this leader has made.
    proposals: u64,
    /// The number of the leader's in-flight proposal.
    awaited: Option<u64>,
    /// The arrival time of the leader's last proposal. Later proposals cannot overtake it.
    arrives: Duration,
    /// Whether an entry of this term is in the log, after which no entry of an earlier term can follow.
    confirmed: bool,
    /// Whether any node is down.
    any_down: bool,
    /// The time of the next check for tasks to orphan on nodes that are down.
    look_at: Option<Duration>,
    /// The earliest time for another orphan check, while the previous result is still in flight.
    looks_from: Duration,
    decide_due: bool,
    /// The time of the next check for missed heartbeats.
    deadline: Option<Duration>,
}

impl Manager {
    pub fn new(ids: IdSource) -> Self {
        Self {
            state: State::default(),
            term: 1,
            leads: true,
            ids,
            ahead: 0,
            liveness: Liveness::default(),
            balancers: Balancers::default(),
            sessions: BTreeMap::new(),
            held: BTreeSet::new(),
            agenda: Agenda::default(),
            earlier: VecDeque::new(),
            proposals: 0,
            awaited: None,
            arrives: Duration::ZERO,
            confirmed: false,
            any_down: false,
            look_at: None,
            looks_from: Duration::ZERO,
            decide_due: false,
            deadline: None,
        }
    }
}

fn any_down(state: &State) -> bool {
    state.nodes.values().any(|node| node.state == NodeState::Down)
}

impl World {
    pub(super) fn bootstrap(&mut self) {
        let (cluster, bridge) =
            (ClusterId::from_random(self.random.bits()), NetworkId::from_random(self.random.bits()));
        let level = Command::SetLevel { level: manager::LEVEL };
        self.commit(Author::Nodes, vec![Command::Bootstrap { cluster, bridge }, level]);
    }

    /// Commits `commands` to the log immediately.
    pub(crate) fn commit(&mut self, author: Author, commands: Vec<Command>) {
        let (term, decided_on, now) = (self.manager.term, self.manager.state.clone(), self.wall_of_leader());
        self.land(Proposal { number: 0, term, author, now, decided_on, answered: true, commands });
    }

    /// Proposes `commands`. The proposal may be delayed or lost, or be committed without its author finding out.
    pub(super) fn propose(&mut self, author: Author, commands: Vec<Command>) {
        let mut delay =
            if self.chaos && self.random.chance(5) { self.random.millis(100, 400) } else { self.random.millis(1, 10) };
        if author == Author::Leader {
            self.manager.arrives = self.manager.arrives.max(self.queue.now() + delay);
            delay = self.manager.arrives - self.queue.now();
        }
        let fate = if self.chaos { self.random.below(100) } else { 100 };
        let (term, decided_on, now) = (self.manager.term, self.manager.state.clone(), self.wall_of_leader());
        self.manager.proposals += 1;
        let number = self.manager.proposals;
        let proposal = Proposal { number, term, author, now, decided_on, answered: fate >= 10, commands };
        // Status reports are retried until they are committed, so they are never lost.
        if fate < 5 && author != Author::Reports {
            self.trace.note(self.queue.now(), "the proposal is lost");
        } else {
            if fate < 10 && author == Author::Reports {
                self.queue.after(delay + ANSWER, Event::Land(Box::new(proposal.clone())));
            }
            self.queue.after(delay, Event::Land(Box::new(proposal)));
        }
        if author == Author::Leader {
            self.manager.awaited = Some(number);
            self.queue.after(ANSWER, Event::Decide { term, overdue: true });
        }
    }

    pub(super) fn land(&mut self, proposal: Proposal) {
        let Proposal { number, term, author, now, decided_on, answered, commands } = proposal;
        let current = term == self.manager.term;
        if !current && (self.manager.confirmed || self.random.chance(50)) {
            return;
        }
        self.manager.confirmed |= current;
        let is_step = current && author == Author::Leader && !commands.is_empty();
        self.steps += u64::from(is_step);
        if is_step && self.struck(Strike::Before(self.steps)) {
            return;
        }
        let before = self.manager.state.clone();
        let entry = Entry::new(now, commands);
        let applied = apply(&mut self.manager.state, &entry);
        let taken = applied.is_ok();
        match applied {
            Ok(touched) if touched.is_empty() => {}
            Ok(touched) => {
                self.entries += 1;
                if let Some(mutant) = self.mutant {
                    mutant.entry(&entry, &mut self.manager.state);
                }
                if self.mutant == Some(Mutant::LosesEntries) {
                    self.manager.earlier.push_front(before.clone());
                    self.manager.earlier.truncate(LOST);
                }
                let (before, decided_on) = (&before, &decided_on);
                self.judge(&Moment::Entry { before, decided_on, entry: &entry, author, touched: &touched });
                self.changed(before);
            }
            Err(refusal) if author == Author::Leader && decided_on.version == before.version => {
                self.violate(format!("a plan based on the latest state was rejected: {refusal}"));
            }
            Err(refusal) => self.trace.note(self.queue.now(), format!("rejected: {refusal}")),
        }
        if is_step && self.struck(Strike::After(self.steps)) {
            return;
        }
        // Ignore a response that the leader is no longer waiting for.
        if answered && current && self.manager.awaited == Some(number) {
            self.manager.awaited = None;
            // If a plan on a stale state was rejected, its work stays queued.
            if taken && !entry.commands.is_empty() {
                self.manager.agenda.taken();
            }
            self.decide_soon(COALESCE);
        }
    }

    fn changed(&mut self, before: &State) {
        if !before.nodes.ptr_eq(&self.manager.state.nodes) {
            self.manager.any_down = any_down(&self.manager.state);
        }
        self.decide_soon(COALESCE);
        self.look_soon(COALESCE);
        let audience = Audience::between(before, &self.manager.state);
        self.manager.balancers.concern(&audience, self.manager.state.version);
        let concerned: Vec<usize> = match audience.nodes() {
            Some(nodes) => nodes.iter().filter_map(|node| self.indexes.get(node)).copied().collect(),
            None => self.manager.sessions.keys().copied().collect(),
        };
        for node in concerned {
            if let Some(session) = self.manager.sessions.get_mut(&node) {
                session.due.join(&audience, self.nodes[node].id);
            }
            self.dispatch_soon(node);
        }
    }

    /// Dispatches to the nodes whose task stops were held back, after a load balancer has made progress.
    pub(super) fn dispatch_held(&mut self) {
        for node in std::mem::take(&mut self.manager.held) {
            self.dispatch_soon(node);
        }
    }

    /// Schedules a check for tasks to orphan, if any node is down.
    fn look_soon(&mut self, delay: Duration) {
        let at = (self.queue.now() + delay).max(self.manager.looks_from);
        if self.manager.any_down && self.manager.look_at.is_none_or(|sooner| at < sooner) {
            self.manager.look_at = Some(at);
            self.queue.at(at, Event::Deadline { term: self.manager.term });
        }
    }

    fn decide_soon(&mut self, delay: Duration) {
        if self.manager.leads && !self.manager.decide_due {
            self.manager.decide_due = true;
            self.queue.after(delay, Event::Decide { term: self.manager.term, overdue: false });
        }
    }

    pub(super) fn decide(&mut self, term: u64, overdue: bool) {
        if term != self.manager.term || !self.manager.leads || overdue && self.manager.awaited.is_none() {
            return;
        }
        self.manager.decide_due &= overdue;
        if self.manager.awaited.is_some() && !overdue {
            return;
        }
        if overdue {
            return self.catch_up();
        }
        let now = self.wall_of_leader();
        self.manager.agenda.tell_time(now, self.queue.now());
        let outcome = self.manager.agenda.plan(&self.manager.state, now, &mut self.manager.ids);
        if let Some(refusal) = outcome.refused {
            self.violate(format!("the planner produced a command that the state rejects: {refusal}"));
        }
        let mut commands = outcome.plan.commands;
        if let Some(mutant) = self.mutant {
            mutant.plan(&self.manager.state, &mut commands);
        }
        if !commands.is_empty() {
            self.propose(Author::Leader, commands);
        } else if self.manager.agenda.taken() {
            self.decide_soon(COALESCE);
        } else if let Some(at) = outcome.plan.wake_at {
            // Wait at least briefly, because the wake-up time may already be due while the state has not caught up.
            self.queue.after(at.since(now).max(COALESCE), Event::Decide { term, overdue: false });
        }
    }

    /// Removes the current leader with all of its in-memory state, and schedules an election.
    pub(super) fn depose(&mut self) {
        let (state, term, ids) = (self.manager.state.clone(), self.manager.term + 1, self.manager.ids);
        let state = self.manager.earlier.pop_back().unwrap_or(state);
        let nodes: Vec<usize> = self.manager.sessions.keys().copied().collect();
        for node in nodes {
            self.end_session(node);
        }
        self.manager = Manager { any_down: any_down(&state), state, term, leads: false, ..Manager::new(ids) };
        let delay = self.random.millis(300, 1500);
        self.queue.after(delay, Event::Elected { term });
    }

    pub(super) fn elected(&mut self, term: u64) {
        if term != self.manager.term {
            return;
        }
        self.manager.leads = true;
        self.manager.ids = IdSource::new(self.random.bits());
        self.manager.ahead = if self.chaos { clock::ahead(&mut self.random) } else { 0 };
        let now = self.queue.now();
        for node in self.manager.state.nodes.keys() {
            liveness::step(&mut self.manager.liveness, liveness::Event::Known(*node), now);
        }
        if let Some(commands) = self.mutant.map(|mutant| mutant.elected(&self.manager.state)) {
            self.commit(Author::Leader, commands);
        }
        self.catch_up();
        self.deadline_soon();
    }

    /// Proposes an empty entry as a barrier. Once it is committed, every earlier proposal is either in the log or lost,
    /// so the next plan cannot duplicate work.
    fn catch_up(&mut self) {
        self.propose(Author::Leader, Vec::new());
    }

    pub(super) fn heard(&mut self, node: usize) {
        let (id, now) = (self.nodes[node].id, self.queue.now());
        liveness::step(&mut self.manager.liveness, liveness::Event::Heard(id), now);
        self.deadline_soon();
        if self.manager.state.nodes.get(&id).is_some_and(|node| node.state != NodeState::Ready) {
            self.commit(Author::Nodes, vec![Command::SetNodeState { node: id, state: NodeState::Ready }]);
        }
    }

    fn deadline_soon(&mut self) {
        let next = self.manager.liveness.next();
        if let Some(at) = next.filter(|at| self.manager.deadline.is_none_or(|sooner| *at < sooner)) {
            self.manager.deadline = Some(at);
            self.queue.at(at, Event::Deadline { term: self.manager.term });
        }
    }

    pub(super) fn deadlines(&mut self, term: u64) {
        if term != self.manager.term || !self.manager.leads {
            return;
        }
        let now = self.queue.now();
        // A future deadline is already in the queue.
        self.manager.deadline = self.manager.deadline.filter(|at| *at > now);
        for Down(node) in liveness::step(&mut self.manager.liveness, liveness::Event::Tick, now) {
            self.commit(Author::Nodes, vec![Command::SetNodeState { node, state: NodeState::Down }]);
        }
        self.manager.look_at = self.manager.look_at.filter(|at| *at > now);
        let mut lost = lost::give_up(&self.manager.state, &self.manager.liveness, now);
        if let Some(mutant) = self.mutant {
            mutant.lost(&mut lost, &self.manager.state);
        }
        if let Some(left) = lost.waiting.values().map(|wait| wait.left).min() {
            self.look_soon(left);
        }
        if !lost.commands.is_empty() {
            self.propose(Author::Nodes, lost.commands);
            // Check again in case the proposal is lost.
            self.manager.looks_from = now + ANSWER;
            self.look_soon(ANSWER);
        }
        self.deadline_soon();
    }
}
