//! A scale test without faults. It measures the leader's work in a large cluster, from the creation of services until
//! every task is running.
//!
//! The leader performs the same steps as in a real cluster. Requests, plans and reports are decided, encoded as log
//! entries and applied, and affected nodes receive assignment updates. Planning runs concurrently with dispatching and
//! status reports. Agents complete their tasks instantly and report progress in two steps. Tasks use host networking.
//! There is no clock, so the caller of [`run`] measures the time.

use std::collections::BTreeMap;

use manager::nodes::assignment::{AffectedNodes, AssignmentTracker, Changes, SharedTables};
use manager::raft::store::batch::MAX_ENTRY_BYTES;
use manager::rules::apply::apply;
use manager::rules::plan::{WorkQueue, plan};
use manager::state::{Command, Entry, IdSource, State, codec};
use model::{
    ClusterId, ContainerId, ContainerPhase, ContainerStatus, Health, NetworkId, NetworkMode, NodeDescription, NodeId,
    ServiceKind, ServiceMode, ServiceSpec, TaskId, TaskState, TaskStatus, Timestamp, UpdateConfig,
};
use prost::Message;

/// The number of tasks per node, and also per service.
const TASKS_PER_GROUP: u32 = 100;
/// The maximum number of status reports per entry, as in real managers.
const MAX_REPORTS_PER_ENTRY: usize = 4096;

/// The size of the cluster and of its log after a scale run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScaleStats {
    pub nodes: u32,
    pub services: u32,
    /// The number of tasks, all of which are running.
    pub tasks: u32,
    /// The number of log entries.
    pub entries: u64,
    /// The total size of the log entries, in bytes.
    pub bytes: u64,
}

/// A function that runs two independent closures, in parallel if possible.
pub type Join = fn(&mut (dyn FnMut() + Send), &mut dyn FnMut());

/// Simulates a cluster with one node per 100 tasks until `tasks` tasks are running.
///
/// # Errors
/// Fails if an entry is rejected or too large, or if the cluster does not converge.
pub fn run(tasks: u32, join: Join) -> Result<ScaleStats, String> {
    let nodes = tasks.div_ceil(TASKS_PER_GROUP);
    let services = tasks.div_ceil(TASKS_PER_GROUP);
    let mut cluster = Cluster::new(nodes)?;
    for number in 0..services {
        let ids = IdSource::new(cluster.ids.next_id());
        cluster.commit(vec![Command::CreateService { spec: Box::new(service(number)), ids }])?;
    }

    while cluster.step(join)? {}
    let running = cluster.state.tasks.values().filter(|task| task.status.state == TaskState::Running).count();
    let expected = services * TASKS_PER_GROUP;
    if running != expected as usize {
        return Err(format!("{running} tasks are running, expected {expected}"));
    }
    if let Some(left) = plan(&cluster.state, cluster.now, &mut cluster.ids).plan.commands.first() {
        return Err(format!("all tasks are running, but the leader still plans {left:?}"));
    }

    let Cluster { entries, bytes, .. } = cluster;
    Ok(ScaleStats { nodes, services, tasks: expected, entries, bytes })
}

fn service(number: u32) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: format!("service-{number}"),
        mode: ServiceMode::Replicated { replicas: TASKS_PER_GROUP },
        kind: ServiceKind::Swarm(UpdateConfig::default()),
        network: NetworkMode::Host,
        ..ServiceSpec::default()
    };
    spec.container.image = "registry.example.com/team/application:1.2.3".into();
    spec.container.command = Some(vec!["/bin/application".into(), "--listen=:8080".into()]);
    spec.container.env = [("LOG_LEVEL".to_owned(), "info".to_owned())].into();
    spec
}

/// A leader, its log, and the agents.
struct Cluster {
    state: State,
    agenda: WorkQueue,
    ids: IdSource,
    now: Timestamp,
    /// The assignments last sent to each node.
    trackers: BTreeMap<NodeId, AssignmentTracker>,
    shared: SharedTables,
    /// The changes that have not been sent to each affected node yet.
    pending: BTreeMap<NodeId, Changes>,
    entries: u64,
    bytes: u64,
}

impl Cluster {
    fn new(nodes: u32) -> Result<Self, String> {
        let mut cluster = Self {
            state: State::default(),
            agenda: WorkQueue::default(),
            ids: IdSource::new(1 << 100),
            now: Timestamp(1_700_000_000_000_000_000),
            trackers: BTreeMap::new(),
            shared: SharedTables::default(),
            pending: BTreeMap::new(),
            entries: 0,
            bytes: 0,
        };

        let id = ClusterId::from_random(1);
        let bridge = NetworkId::from_random(2);
        cluster.commit(vec![Command::Bootstrap { cluster: id, bridge }])?;
        for _ in 0..nodes {
            let node = NodeId::from_random(cluster.ids.next_id());
            let description = NodeDescription { nano_cpus: 8_000_000_000, memory: 32 << 30, ..Default::default() };
            cluster.commit(vec![Command::RegisterNode { node, description }])?;
            cluster.trackers.insert(node, AssignmentTracker::default());
            cluster.pending.insert(node, Changes::everything());
        }
        Ok(cluster)
    }

    /// Decides on `commands`, encodes the log entry and applies it, as a leader does.
    fn commit(&mut self, commands: Vec<Command>) -> Result<(), String> {
        let request = Entry::new(self.now, commands);
        self.now = Timestamp(self.now.0 + 1_000_000);

        let before = self.state.clone();
        apply(&mut self.state, &request).map_err(|refusal| refusal.to_string())?;
        let entry = codec::entry_between(&before, &self.state).encode_to_vec();
        if entry.len() > MAX_ENTRY_BYTES {
            return Err(format!("log entry is too large: {} bytes", entry.len()));
        }

        self.entries += 1;
        self.bytes += entry.len() as u64;
        self.state = codec::apply_entry(&before, &entry).map_err(|error| error.to_string())?;

        let affected = AffectedNodes::between(&before, &self.state);
        self.shared.invalidate(&affected);
        let nodes_to_update: Vec<NodeId> = match affected.nodes() {
            Some(nodes) => nodes.iter().copied().collect(),
            None => self.trackers.keys().copied().collect(),
        };
        for node in nodes_to_update {
            self.pending.entry(node).or_default().merge(&affected, node);
        }
        Ok(())
    }

    /// Runs one planning round concurrently with dispatching. Returns whether there is more work.
    fn step(&mut self, join: Join) -> Result<bool, String> {
        let mut agenda = std::mem::take(&mut self.agenda);
        let mut ids = self.ids;
        let state = self.state.clone();
        let now = self.now;
        let mut planned = Ok(None);
        let mut sent = Ok(());
        join(&mut || planned = plan_once(&mut agenda, &state, now, &mut ids), &mut || sent = self.dispatch());
        (self.agenda, self.ids) = (agenda, ids);
        if let Some(commands) = sent.and(planned)? {
            self.commit(commands)?;
        }
        Ok(self.agenda.mark_committed() || self.state.version != state.version)
    }

    /// Sends assignment updates to the affected nodes and commits their status reports.
    fn dispatch(&mut self) -> Result<(), String> {
        let mut reports: Vec<Command> = Vec::new();
        let mut count = 0;
        for (node, due) in std::mem::take(&mut self.pending) {
            let Some(sent) = self.trackers.get_mut(&node) else { continue };
            let diff = sent.update(&self.state, &mut self.shared, node, &due, |_| ());
            let statuses: Vec<(TaskId, TaskStatus)> =
                diff.upserts.tasks.values().filter_map(|task| Some((task.id, next_status(task, self.now)?))).collect();
            if !statuses.is_empty() {
                count += statuses.len();
                reports.push(Command::ReportStatuses { node, reports: statuses });
            }

            if count >= MAX_REPORTS_PER_ENTRY {
                count = 0;
                self.commit(std::mem::take(&mut reports))?;
            }
        }

        if !reports.is_empty() {
            self.commit(reports)?;
        }
        Ok(())
    }
}

/// Runs the planner once and returns its commands, or `None` if the plan is empty.
fn plan_once(
    agenda: &mut WorkQueue,
    state: &State,
    now: Timestamp,
    ids: &mut IdSource,
) -> Result<Option<Vec<Command>>, String> {
    let outcome = agenda.plan(state, now, ids);
    if let Some(error) = outcome.refused {
        return Err(error.to_string());
    }
    Ok(Some(outcome.plan.commands).filter(|commands| !commands.is_empty()))
}

/// Returns the next status that an agent reports for `task`, or `None` once it is running.
fn next_status(task: &model::Task, at: Timestamp) -> Option<TaskStatus> {
    let state = match task.status.state {
        TaskState::Assigned => TaskState::Preparing,
        TaskState::Preparing => TaskState::Running,
        _ => return None,
    };

    let container = ContainerStatus {
        id: ContainerId::from_random([7; 32]),
        phase: ContainerPhase::Running,
        pid: Some(4242),
        exit_code: None,
        oom_killed: false,
        health: Health::None,
        restart_count: 0,
        restarts_done: 0,
        started_at: at,
        finished_at: Timestamp::NEVER,
        attachments: Vec::new(),
    };

    let container = (state == TaskState::Running).then_some(container);
    Some(TaskStatus { state, revision: task.status.revision + 1, at, container, ..TaskStatus::default() })
}
