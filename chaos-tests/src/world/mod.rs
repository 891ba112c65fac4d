//! The simulated world: managers, agents, processes, users and faults, driven by one event queue on a virtual clock in
//! one thread.
//!
//! - `leader`: proposals, elections and heartbeat deadlines
//! - `session`: messages between managers and agents
//! - `node`: the daemon that drives the agent's pure logic
//! - `executor`: processes, shims and exit records
//! - `clock`: per-node clock drift and skew
//! - `users`: users who deploy, update, stop and remove stacks
//! - `faults`: fault injection and healing

mod clock;
mod executor;
mod faults;
mod leader;
mod node;
mod session;
mod users;

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::{IdSource, State};
use model::{NodeId, Stack, Timestamp};

use crate::Run;
use crate::event::{Event, Queue};
use crate::invariants::{self, Invariant, Moment};
use crate::mutant::Mutant;
use crate::random::Random;
use crate::trace::Trace;

pub use executor::Shim;
pub use faults::Strike;
pub use leader::Manager;
pub use node::{Node, Record};

/// A run with more events per node than this is considered a livelock. The longest correct runs stay below a third of
/// it.
const EVENTS_MAX: u64 = 60_000;

/// The complete state of a simulation.
#[derive(Debug)]
pub struct World {
    pub(crate) queue: Queue,
    pub(crate) random: Random,
    pub(crate) trace: Trace,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) manager: Manager,
    pub(crate) nodes: Vec<Node>,
    /// The index in `nodes` of each node ID.
    indexes: BTreeMap<NodeId, usize>,
    /// The most recently declared stacks, by name.
    pub(crate) stacks: BTreeMap<String, Stack>,
    /// The invariants to check after each event.
    pub(crate) invariants: Vec<Box<dyn Invariant>>,
    /// Whether random user actions and faults are enabled.
    pub(crate) chaos: bool,
    pub(crate) sessions_made: u64,
    pub(crate) entries: u64,
    /// The number of leader plans that have reached the log.
    steps: u64,
    /// The point at which to kill the leader, if any.
    strike: Option<Strike>,
    pub(crate) violation: Option<String>,
}

impl World {
    /// Creates a freshly bootstrapped cluster.
    pub fn new(Run { seed, nodes, mutant }: Run) -> Self {
        let mut random = Random::new(seed);
        let count = if random.chance(8) { 4 + random.below(5) } else { 1 + random.below(3) };
        let nodes: Vec<Node> = (0..nodes.unwrap_or(count)).map(|_| Node::new(&mut random)).collect();
        let indexes = nodes.iter().enumerate().map(|(index, node)| (node.id, index)).collect();
        let mut world = Self {
            queue: Queue::default(),
            manager: Manager::new(IdSource::new(random.bits())),
            trace: Trace::default(),
            mutant,
            nodes,
            indexes,
            stacks: BTreeMap::new(),
            invariants: invariants::all(),
            chaos: true,
            sessions_made: 0,
            entries: 0,
            steps: 0,
            strike: None,
            violation: None,
            random,
        };
        world.bootstrap();
        for node in 0..world.nodes.len() {
            world.queue.after(Duration::from_millis(node as u64), Event::Boot { node, life: 1 });
        }
        world.queue.after(Duration::from_millis(500), Event::User);
        world.queue.after(Duration::from_secs(3), Event::Fault);
        world
    }

    /// Processes events until the virtual time `until`, or until an invariant is violated.
    pub fn run_until(&mut self, until: Duration) {
        while self.violation.is_none()
            && let Some(event) = self.queue.next(until)
        {
            self.trace.note(self.queue.now(), event.label());
            let node = event.node();
            self.handle(event);
            node.into_iter().for_each(|node| self.judge(&Moment::Node(node)));
            if self.trace.events() > EVENTS_MAX * self.nodes.len() as u64 {
                self.violate("too many events: the cluster is probably in a livelock".into());
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::User => self.user(),
            Event::Fault => self.fault(),
            Event::Elected { term } => self.elected(term),
            Event::Decide { term, overdue } => self.decide(term, overdue),
            Event::Deadline { term } => self.deadlines(term),
            Event::Land(proposal) => self.land(*proposal),
            Event::Dispatch { node, session } => self.dispatch(node, session),
            Event::Assign { node, session, sequence, full, diff } => self.assign(node, session, sequence, full, *diff),
            Event::Balance { node, session, sequence, tasks } => self.balance(node, session, sequence, tasks),
            Event::Report { node, session, reports } => self.report(node, session, reports),
            Event::Beat { node, session } => self.beat(node, session),
            Event::Lease { node, session, until } => self.renew(node, session, until),
            Event::Lapse { node, container, generation } => self.lapse(node, container, generation),
            Event::Describe { node, session } => self.describe(node, session),
            Event::Connect { node, life } => self.connect(node, life),
            Event::Boot { node, life } => self.boot(node, life),
            Event::Ended { node, container, generation, code } => self.ended(node, container, generation, code),
            Event::Reconcile { node, life } if self.lives(node, life) => self.reconcile(node),
            Event::Tell { node, life } if self.lives(node, life) => self.tell(node),
            Event::Tick { node, life } if self.lives(node, life) => self.tick(node),
            Event::Perform { node, life, container, action } if self.lives(node, life) => {
                self.perform(node, container, action);
            }
            Event::Happened { node, life, container, event } if self.lives(node, life) => {
                self.happened(node, container, event);
            }
            // Discard the events of a daemon that has been killed.
            Event::Reconcile { .. }
            | Event::Tell { .. }
            | Event::Tick { .. }
            | Event::Perform { .. }
            | Event::Happened { .. } => {}
        }
    }

    /// Returns the node with the ID `id`.
    pub(crate) fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(*self.indexes.get(&id)?)
    }

    /// Returns the cluster's size as a multiple of the usual three nodes. The numbers of tasks and faults scale with
    /// it.
    pub(crate) fn crowd(&self) -> u32 {
        u32::try_from(self.nodes.len() / 3).unwrap_or(u32::MAX).max(1)
    }

    /// Returns the true virtual wall-clock time.
    fn wall(&self) -> Timestamp {
        Timestamp(1_700_000_000_000_000_000).plus(self.queue.now())
    }

    /// Returns the wall-clock time on `node`.
    pub(crate) fn wall_of(&self, node: usize) -> Timestamp {
        self.nodes[node].clock.shows(self.wall())
    }

    /// Returns the wall-clock time on the leader.
    pub(crate) fn wall_of_leader(&self) -> Timestamp {
        clock::shown(self.wall(), self.manager.ahead)
    }

    /// Records an invariant violation. Only the first one is kept.
    pub(crate) fn violate(&mut self, what: String) {
        if self.violation.is_none() {
            self.trace.note(self.queue.now(), format!("VIOLATION {what}"));
            self.violation = Some(what);
        }
    }

    /// Returns the replicated cluster state.
    pub fn state(&self) -> &State {
        &self.manager.state
    }

    /// Returns the first invariant violation, if any.
    pub fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }

    /// Returns the event trace.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Returns the number of log entries that have changed the state.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// Returns the number of leader plans that have reached the log since the kill point was last set.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Returns the current virtual time.
    pub fn now(&self) -> Duration {
        self.queue.now()
    }
}
