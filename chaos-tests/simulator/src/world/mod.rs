//! The simulated world: managers, agents, processes, users and faults, driven by one event queue on a virtual clock in
//! one thread.
//!
//! - `leader`: proposals, elections and heartbeat deadlines
//! - `session`: messages between managers and agents
//! - `node`: the daemon that drives the agent's pure logic
//! - `executor`: processes, shims and exit records
//! - `readiness`: processes that need time to listen
//! - `removal`: nodes that are removed from the cluster
//! - `restore`: restores of old backups
//! - `shutdown`: nodes that shut down
//! - `volumes`, `moves`, `standbys`: the contents of volumes, their moves and their standby copies
//! - `clock`: per-node clock drift and skew
//! - `users`: users who deploy, update, stop and remove stacks
//! - `faults`: fault injection and healing
//! - [`invariants`]: properties that must hold at all times, one per file

mod clock;
mod conditions;
mod executor;
mod faults;
mod groups;
pub mod invariants;
mod leader;
mod moves;
mod node;
mod observation;
mod readiness;
mod removal;
mod restore;
mod session;
mod shutdown;
mod standbys;
mod users;
mod volumes;

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::{IdSource, State};
use model::{NodeId, Stack, Timestamp};

use crate::RunConfig;
use crate::event::{Event, Queue};
use crate::mutant::Mutant;
use crate::trace::Trace;

pub use executor::Shim;
pub use faults::KillPoint;
use invariants::{Invariant, Observation};
pub use leader::Manager;
pub use node::{ContainerRecord, Node};
pub use removal::Membership;
use testkit::Random;

/// Maximum number of events per node in one run. A run that exceeds it is considered a livelock. The longest correct
/// runs use less than a third of this limit.
const MAX_EVENTS_PER_NODE: u64 = 60_000;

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
    /// Whether every health check fails, as when a database is unreachable.
    fails_health_checks: bool,
    /// An image whose health checks and readiness probes fail, as after a change to a service that it needs.
    pub(crate) broken_image: Option<String>,
    /// No container of this image can start.
    pub(crate) unstartable_image: Option<String>,
    /// A container fails its health checks unless this many run its image.
    pub(crate) quorum: usize,
    /// The image of the process that last wrote to a volume of each name.
    last_writers: BTreeMap<String, String>,
    /// The number of processes that have started from each image.
    pub(crate) starts: BTreeMap<String, u32>,
    pub(crate) session_count: u64,
    pub(crate) entries: u64,
    /// The number of leader plans that have reached the log.
    steps: u64,
    /// The point at which to kill the leader, if any.
    kill_point: Option<KillPoint>,
    pub(crate) violation: Option<String>,
}

impl World {
    /// Creates a freshly bootstrapped cluster.
    pub fn new(RunConfig { seed, nodes, mutant }: RunConfig) -> Self {
        let mut random = Random::new(seed);
        let count = if random.chance(8) { 4 + random.below(5) } else { 1 + random.below(3) };
        let nodes: Vec<Node> = (0..nodes.unwrap_or(count)).map(|_| Node::new(&mut random)).collect();
        let indexes = nodes.iter().enumerate().map(|(index, node)| (node.id, index)).collect();
        let mut world = Self {
            queue: Queue::default(),
            manager: Manager::new(IdSource::new(random.next_u128())),
            trace: Trace::default(),
            mutant,
            nodes,
            indexes,
            stacks: BTreeMap::new(),
            invariants: invariants::all(),
            chaos: true,
            fails_health_checks: false,
            broken_image: None,
            unstartable_image: None,
            quorum: 0,
            last_writers: BTreeMap::new(),
            starts: BTreeMap::new(),
            session_count: 0,
            entries: 0,
            steps: 0,
            kill_point: None,
            violation: None,
            random,
        };

        world.bootstrap();
        for node in 0..world.nodes.len() {
            world.queue.after(Duration::from_millis(node as u64), Event::Boot { node, incarnation: 1 });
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
            self.trace.record(self.queue.now(), event.label());
            let node = event.node();
            self.handle(event);
            node.into_iter().for_each(|node| self.check_invariants(&Observation::Node(node)));
            if self.trace.events() > MAX_EVENTS_PER_NODE * self.nodes.len() as u64 {
                self.record_violation("too many events: the cluster is probably in a livelock".into());
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::User => self.user_action(),
            Event::Fault => self.inject_fault(),
            Event::Elected { term } => self.on_elected(term),
            Event::Plan { term, overdue } => self.run_planner(term, overdue),
            Event::Deadline { term } => self.check_deadlines(term),
            Event::Commit(proposal) => self.commit_proposal(*proposal),
            Event::Dispatch { node, session } => self.dispatch(node, session),
            Event::Assign { node, session, sequence, full, diff } => {
                self.on_assignments(node, session, sequence, full, *diff)
            }
            Event::UpdateBackends { node, session, sequence, tasks } => {
                self.apply_backends(node, session, sequence, tasks)
            }
            Event::Report { node, session, reports } => self.on_statuses(node, session, reports),
            Event::Heartbeat { node, session } => self.on_heartbeat(node, session),
            Event::Lease { node, session, until } => self.renew_lease(node, session, until),
            Event::CheckLease { node, container, generation } => self.check_lease(node, container, generation),
            Event::Describe { node, session } => self.on_description(node, session),
            Event::Connect { node, incarnation } => self.connect(node, incarnation),
            Event::Boot { node, incarnation } => self.boot(node, incarnation),
            Event::Exited { node, container, generation, code } => self.on_exit(node, container, generation, code),
            Event::Reconcile { node, incarnation } if self.is_current_daemon(node, incarnation) => self.reconcile(node),
            Event::SendStatuses { node, incarnation } if self.is_current_daemon(node, incarnation) => {
                self.send_statuses(node)
            }
            Event::MoveVolumes { node, incarnation } if self.is_current_daemon(node, incarnation) => {
                self.work_on_moves(node)
            }
            Event::CopyStandbys { node, incarnation } if self.is_current_daemon(node, incarnation) => {
                self.work_on_standbys(node)
            }
            Event::Tick { node, incarnation } if self.is_current_daemon(node, incarnation) => self.tick(node),
            Event::Execute { node, incarnation, container, action } if self.is_current_daemon(node, incarnation) => {
                self.execute_action(node, container, action);
            }
            Event::Container { node, incarnation, container, event } if self.is_current_daemon(node, incarnation) => {
                self.on_container_event(node, container, event);
            }
            Event::Handshake { node, incarnation, container, generation }
                if self.is_current_daemon(node, incarnation) =>
            {
                self.check_tls(node, container, generation);
            }
            // Discard the events of a daemon that has been killed.
            Event::Reconcile { .. }
            | Event::SendStatuses { .. }
            | Event::Tick { .. }
            | Event::MoveVolumes { .. }
            | Event::CopyStandbys { .. }
            | Event::Execute { .. }
            | Event::Handshake { .. }
            | Event::Container { .. } => {}
        }
    }

    /// Returns the node with the ID `id`.
    pub(crate) fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(*self.indexes.get(&id)?)
    }

    /// Returns the cluster's size as a multiple of the usual three nodes. The numbers of tasks and faults scale with
    /// it.
    pub(crate) fn scale_factor(&self) -> u32 {
        u32::try_from(self.nodes.len() / 3).unwrap_or(u32::MAX).max(1)
    }

    /// Returns the simulated wall-clock time, without any node's clock skew.
    fn wall_time(&self) -> Timestamp {
        Timestamp(1_700_000_000_000_000_000).plus(self.queue.now())
    }

    /// Returns the wall-clock time on `node`.
    pub(crate) fn node_wall_time(&self, node: usize) -> Timestamp {
        self.nodes[node].clock.wall_time(self.wall_time())
    }

    /// Returns the wall-clock time on the leader.
    pub(crate) fn leader_wall_time(&self) -> Timestamp {
        clock::skewed(self.wall_time(), self.manager.skew_secs)
    }

    /// Records an invariant violation. Only the first one is kept.
    pub(crate) fn record_violation(&mut self, reason: String) {
        if self.violation.is_none() {
            self.trace.record(self.queue.now(), format!("VIOLATION {reason}"));
            self.violation = Some(reason);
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
