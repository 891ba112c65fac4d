//! A scale test without faults. It measures the leader's work in a large cluster, from the creation of services until
//! every task is running.
//!
//! The leader performs the same steps as in a real cluster. Requests, plans and reports are encoded as log entries,
//! decoded and applied, and affected nodes receive assignment updates. Planning runs concurrently with dispatching and
//! status reports. Agents complete their tasks instantly and report progress in two steps. Tasks use host networking.
//! There is no clock, so the caller of [`run`] measures the time.

use std::collections::BTreeMap;

use manager::assignment::{Audience, Changes, Told};
use manager::leader::plan::{Agenda, plan};
use manager::state::{Command, Entry, IdSource, State, apply, codec};
use model::{
    ClusterId, ContainerId, ContainerPhase, ContainerStatus, Health, NetworkId, NetworkMode, NodeDescription, NodeId,
    ServiceMode, ServiceSpec, TaskId, TaskState, TaskStatus, Timestamp, UpdateConfig,
};

/// The number of tasks per node, and also per service.
const TOGETHER: u32 = 100;
/// The maximum number of status reports per entry, as in real managers.
const REPORTS: usize = 4096;
/// The largest entry that managers accept, in bytes.
const LARGEST_ENTRY: usize = 16 << 20;

/// The size of the cluster and of its log after a scale run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outcome {
    pub nodes: u32,
    pub services: u32,
    /// The number of tasks, all of which are running.
    pub tasks: u32,
    /// The number of log entries.
    pub entries: u64,
    /// The total size of the log entries.
    pub bytes: u64,
}

/// A function that runs two independent closures, in parallel if possible.
pub type Both = fn(&mut (dyn FnMut() + Send), &mut dyn FnMut());

/// Simulates a cluster with one node per 100 tasks until `tasks` tasks are running.
///
/// # Errors
/// Fails if an entry is rejected or too large, or if the cluster does not converge.
pub fn run(tasks: u32, both: Both) -> Result<Outcome, String> {
    let (nodes, services) = (tasks.div_ceil(TOGETHER), tasks.div_ceil(TOGETHER));
    let mut cluster = Cluster::new(nodes)?;
    for number in 0..services {
        let ids = IdSource::new(cluster.ids.draw());
        cluster.commit(vec![Command::CreateService { spec: Box::new(service(number)), ids }])?;
    }
    while cluster.turn(both)? {}
    let running = cluster.state.tasks.values().filter(|task| task.status.state == TaskState::Running).count();
    let wanted = services * TOGETHER;
    if running != wanted as usize {
        return Err(format!("{running} tasks are running, expected {wanted}"));
    }
    if let Some(left) = plan(&cluster.state, cluster.now, &mut cluster.ids).plan.commands.first() {
        return Err(format!("all tasks are running, but the leader still plans {left:?}"));
    }
    let Cluster { entries, bytes, .. } = cluster;
    Ok(Outcome { nodes, services, tasks: wanted, entries, bytes })
}

fn service(number: u32) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: format!("service-{number}"),
        mode: ServiceMode::Replicated { replicas: TOGETHER },
        update: Some(UpdateConfig::default()),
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
    agenda: Agenda,
    ids: IdSource,
    now: Timestamp,
    /// The assignments last sent to each node.
    told: BTreeMap<NodeId, Told>,
    /// The changes that have not been sent to each affected node yet.
    concerned: BTreeMap<NodeId, Changes>,
    entries: u64,
    bytes: u64,
}

impl Cluster {
    fn new(nodes: u32) -> Result<Self, String> {
        let mut cluster = Self {
            state: State::default(),
            agenda: Agenda::default(),
            ids: IdSource::new(1 << 100),
            now: Timestamp(1_700_000_000_000_000_000),
            told: BTreeMap::new(),
            concerned: BTreeMap::new(),
            entries: 0,
            bytes: 0,
        };
        let (id, bridge) = (ClusterId::from_random(1), NetworkId::from_random(2));
        cluster.commit(vec![Command::Bootstrap { cluster: id, bridge }])?;
        for _ in 0..nodes {
            let node = NodeId::from_random(cluster.ids.draw());
            let description = NodeDescription { nano_cpus: 8_000_000_000, memory: 32 << 30, ..Default::default() };
            cluster.commit(vec![Command::RegisterNode { node, description }])?;
            cluster.told.insert(node, Told::default());
            cluster.concerned.insert(node, Changes::everything());
        }
        Ok(cluster)
    }

    /// Encodes `commands` as a log entry and applies it.
    fn commit(&mut self, commands: Vec<Command>) -> Result<(), String> {
        self.take(&codec::encode_entry(&Entry::new(self.now, commands)))
    }

    /// Decodes and applies an encoded log entry.
    fn take(&mut self, entry: &[u8]) -> Result<(), String> {
        self.now = Timestamp(self.now.0 + 1_000_000);
        if entry.len() > LARGEST_ENTRY {
            return Err(format!("log entry is too large: {} bytes", entry.len()));
        }
        self.entries += 1;
        self.bytes += entry.len() as u64;
        let entry = codec::decode_entry(entry).map_err(|error| error.to_string())?;
        let before = self.state.clone();
        apply(&mut self.state, &entry).map_err(|refusal| refusal.to_string())?;
        let audience = Audience::between(&before, &self.state);
        let concerned: Vec<NodeId> = match audience.nodes() {
            Some(nodes) => nodes.iter().copied().collect(),
            None => self.told.keys().copied().collect(),
        };
        for node in concerned {
            self.concerned.entry(node).or_default().join(&audience, node);
        }
        Ok(())
    }

    /// Runs one planning round concurrently with dispatching. Returns whether there is more work.
    fn turn(&mut self, both: Both) -> Result<bool, String> {
        let (mut agenda, mut ids) = (std::mem::take(&mut self.agenda), self.ids);
        let (state, now) = (self.state.clone(), self.now);
        let (mut planned, mut told) = (Ok(None), Ok(()));
        both(&mut || planned = lead(&mut agenda, &state, now, &mut ids), &mut || told = self.tell());
        (self.agenda, self.ids) = (agenda, ids);
        if let Some(entry) = told.and(planned)? {
            self.take(&entry)?;
        }
        Ok(self.agenda.taken() || self.state.version != state.version)
    }

    /// Sends assignment updates to the affected nodes and commits their status reports.
    fn tell(&mut self) -> Result<(), String> {
        let mut reports: Vec<Command> = Vec::new();
        let mut count = 0;
        for (node, due) in std::mem::take(&mut self.concerned) {
            let Some(told) = self.told.get_mut(&node) else { continue };
            let diff = told.renew(&self.state, node, &due, |_| ());
            let statuses: Vec<(TaskId, TaskStatus)> =
                diff.upserts.tasks.values().filter_map(|task| Some((task.id, report(task, self.now)?))).collect();
            if !statuses.is_empty() {
                count += statuses.len();
                reports.push(Command::ReportStatuses { node, reports: statuses });
            }
            if count >= REPORTS {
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

/// Runs the planner once and returns the encoded entry, or `None` if the plan is empty.
fn lead(agenda: &mut Agenda, state: &State, now: Timestamp, ids: &mut IdSource) -> Result<Option<Vec<u8>>, String> {
    let outcome = agenda.plan(state, now, ids);
    if let Some(refusal) = outcome.refused {
        return Err(refusal.to_string());
    }
    let commands = Some(outcome.plan.commands).filter(|commands| !commands.is_empty());
    Ok(commands.map(|commands| codec::encode_entry(&Entry::new(now, commands))))
}

/// Returns the next status that an agent reports for `task`, or `None` once it is running.
fn report(task: &model::Task, at: Timestamp) -> Option<TaskStatus> {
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
    let container = Some(container).filter(|_| state == TaskState::Running);
    Some(TaskStatus { state, revision: task.status.revision + 1, at, container, ..TaskStatus::default() })
}
