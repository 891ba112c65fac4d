//! The simulator's events and its event queue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::task;
use manager::state::{Command, State};
use model::{AssignmentsDiff, ContainerId, TaskId, TaskStatus, Timestamp};

/// An event in the simulation. `node` is an index into the world's nodes. `incarnation` identifies one run of the
/// node's daemon, so that the events of a killed daemon are discarded.
#[derive(Debug, Clone)]
pub enum Event {
    /// A user performs a random action.
    User,
    /// A random fault is injected.
    Fault,
    /// A manager becomes the leader.
    Elected { term: u64 },
    /// The leader runs its planner. `overdue` is set if the leader's last proposal got no response.
    Plan { term: u64, overdue: bool },
    /// The leader checks the nodes' heartbeat deadlines.
    Deadline { term: u64 },
    /// A proposal is appended to the log.
    Commit(Box<Proposal>),
    /// The manager sends changed assignments on a session.
    Dispatch { node: usize, session: u64 },
    /// An assignment message arrives at a node.
    Assign { node: usize, session: u64, sequence: u64, full: bool, diff: Box<AssignmentsDiff> },
    /// A node's load balancers switch to exactly the backends in `tasks`, as specified by assignment message number
    /// `sequence`.
    UpdateBackends { node: usize, session: u64, sequence: u64, tasks: BTreeSet<TaskId> },
    /// Task statuses arrive at the manager.
    Report { node: usize, session: u64, reports: Vec<(TaskId, TaskStatus)> },
    /// An agent's heartbeat arrives at the manager.
    Heartbeat { node: usize, session: u64 },
    /// A node receives a lease that allows it to run singleton tasks until the time `until`.
    Lease { node: usize, session: u64, until: Duration },
    /// A container's shim checks whether the node's lease has expired, which ends the container's right to run.
    CheckLease { node: usize, container: ContainerId, generation: u64 },
    /// An agent's node description arrives at the manager.
    Describe { node: usize, session: u64 },
    /// An agent tries to connect to the leader.
    Connect { node: usize, incarnation: u64 },
    /// A daemon starts.
    Boot { node: usize, incarnation: u64 },
    /// An agent reconciles its containers with its assignments.
    Reconcile { node: usize, incarnation: u64 },
    /// An agent sends task statuses.
    SendStatuses { node: usize, incarnation: u64 },
    /// An agent executes an action of a container's state machine.
    Execute { node: usize, incarnation: u64, container: ContainerId, action: task::Action },
    /// An event is delivered to a container's state machine.
    Container { node: usize, incarnation: u64, container: ContainerId, event: task::Event },
    /// An agent tests a run that has failed its TLS handshakes again.
    Handshake { node: usize, incarnation: u64, container: ContainerId, generation: u64 },
    /// An agent works on the current steps of its volume moves.
    MoveVolumes { node: usize, incarnation: u64 },
    /// An agent works on the standby copies that it holds.
    CopyStandbys { node: usize, incarnation: u64 },
    /// An agent checks the deadlines of its containers.
    Tick { node: usize, incarnation: u64 },
    /// A container's process exits. The shim records the exit even if the daemon is down.
    Exited { node: usize, container: ContainerId, generation: u64, code: i32 },
}

/// The source of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author {
    /// The leader's planner.
    Leader,
    /// Task status reports from agents.
    Reports,
    /// Node registration and liveness updates.
    Nodes,
    /// A user request.
    User,
}

/// Commands that have been proposed but are not in the log yet.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// The proposal's sequence number within its leader's term.
    pub number: u64,
    /// The term in which the proposal was made.
    pub term: u64,
    pub author: Author,
    /// The leader's wall-clock time when the proposal was made.
    pub now: Timestamp,
    /// The state on which the proposal was based.
    pub base_state: State,
    /// Whether the result of the proposal is delivered to its author.
    pub answered: bool,
    pub commands: Vec<Command>,
}

impl Event {
    /// Returns the index of the node on which the event happens, or `None` if it happens on the manager.
    pub fn node(&self) -> Option<usize> {
        match self {
            Self::User
            | Self::Fault
            | Self::Elected { .. }
            | Self::Plan { .. }
            | Self::Deadline { .. }
            | Self::Commit(_)
            | Self::Dispatch { .. }
            | Self::Report { .. }
            | Self::Describe { .. }
            | Self::Heartbeat { .. } => None,
            Self::Assign { node, .. }
            | Self::UpdateBackends { node, .. }
            | Self::Lease { node, .. }
            | Self::CheckLease { node, .. }
            | Self::Connect { node, .. }
            | Self::Boot { node, .. }
            | Self::Reconcile { node, .. }
            | Self::SendStatuses { node, .. }
            | Self::Execute { node, .. }
            | Self::Container { node, .. }
            | Self::Handshake { node, .. }
            | Self::Tick { node, .. }
            | Self::MoveVolumes { node, .. }
            | Self::CopyStandbys { node, .. }
            | Self::Exited { node, .. } => Some(*node),
        }
    }

    /// Returns a one-line description for the trace.
    pub fn label(&self) -> String {
        match self {
            Self::Commit(proposal) => {
                let names: Vec<String> = proposal.commands.iter().map(command_label).collect();
                format!("commit term {} {:?}: {}", proposal.term, proposal.author, names.join(", "))
            }
            Self::Assign { node, session, full, diff, .. } => {
                let new = diff.upserts.tasks.len();
                let removed = diff.removed_tasks.len();
                format!("assign node {node} session {session} full {full}: {new} tasks, {removed} removed")
            }
            Self::Report { node, session, reports } => {
                let one = |(task, status): &(TaskId, TaskStatus)| {
                    format!("{} {}#{}", short_id(task), status.state, status.revision)
                };
                format!(
                    "report node {node} session {session}: {}",
                    reports.iter().map(one).collect::<Vec<_>>().join(", ")
                )
            }
            Self::Execute { node, container, action, .. } => {
                format!("execute node {node} {} {action:?}", container.short())
            }
            Self::Container { node, container, event, .. } => {
                format!("event node {node} {} {event:?}", container.short())
            }
            Self::Exited { node, container, generation, code } => {
                format!("exited node {node} {} run {generation} code {code}", container.short())
            }
            other => format!("{other:?}"),
        }
    }
}

/// Returns the first six characters of an ID.
pub fn short_id(id: &impl ToString) -> String {
    id.to_string().chars().take(6).collect()
}

pub(crate) fn command_label(command: &Command) -> String {
    match command {
        Command::ApplyStack(apply) => {
            let of = |spec: &model::ServiceSpec| format!("{} {:?}", spec.key(), spec.mode);
            let services: Vec<String> = apply.stack.services.iter().map(of).collect();
            format!("ApplyStack {} [{}] {:?}", apply.stack.name, services.join(", "), apply.recreate)
        }
        Command::CreateTask { task, .. } => {
            format!("CreateTask {} {} v{} {}", short_id(&task.id), task.name, task.spec_version, task.desired)
        }
        Command::SetUpdate { status, .. } => format!("SetUpdate {}", status.message),
        Command::SetDesired { task, desired, .. } => format!("SetDesired {} {desired}", short_id(task)),
        Command::AssignTask { task, .. } => format!("AssignTask {}", short_id(task)),
        Command::DeleteTask { task, .. } => format!("DeleteTask {}", short_id(task)),
        Command::SetIntent { tasks, action, .. } => {
            format!("SetIntent {:?} {action:?}", tasks.iter().map(short_id).collect::<Vec<_>>())
        }
        Command::SettleRelease { stack, release, verdict, .. } => {
            format!("SettleRelease {stack} {release} {verdict:?}")
        }
        Command::PutMove(next) => format!("PutMove {} {:?} {}", next.names(), next.phase, next.error),
        Command::RemoveStack { stack, services } => format!("RemoveStack {stack} {services:?}"),
        Command::ReportStatuses { reports, .. } => format!("ReportStatuses {}", reports.len()),
        other => format!("{other:?}").split([' ', '{', '(']).next().unwrap_or_default().to_owned(),
    }
}

/// The event queue and virtual clock. Events are ordered by time, and then by insertion order.
#[derive(Debug, Default)]
pub struct Queue {
    now: Duration,
    sequence: u64,
    events: BTreeMap<(Duration, u64), Event>,
}

impl Queue {
    /// Returns the current virtual time.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Schedules `event` after `delay`.
    pub fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.now + delay, event);
    }

    /// Schedules `event` at the time `at`, or now if that time has passed.
    pub fn at(&mut self, at: Duration, event: Event) {
        self.sequence += 1;
        self.events.insert((at.max(self.now), self.sequence), event);
    }

    /// Pops the next event that is due by `until` and advances the clock to it. If there is none, advances the clock to
    /// `until`.
    pub fn next(&mut self, until: Duration) -> Option<Event> {
        match self.events.first_entry() {
            Some(first) if first.key().0 <= until => {
                self.now = first.key().0;
                Some(first.remove())
            }
            _ => {
                self.now = self.now.max(until);
                None
            }
        }
    }
}
