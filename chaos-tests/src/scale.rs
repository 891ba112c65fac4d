//! Size instead of chaos: what a large cluster costs its leader, from the submission of services until every task runs.
//!
//! The leader does all that it does in a real cluster, in that order: requests, plans and reports are written as entries of the log,
//! read back and applied; nodes that a change concerns are told what is new for them. As there, it plans while it
//! tells nodes and takes their reports. The agents carry out at once what they are told, and say so in two steps. Tasks are on their hosts'
//! networks. Nothing breaks, and there is no clock: who calls [`run`] may look at one.

use std::collections::BTreeMap;

use manager::assignment::{Audience, Changes, Told};
use manager::leader::plan::{Agenda, plan};
use manager::state::{Command, Entry, IdSource, State, apply, codec};
use model::{
    ClusterId, ContainerId, ContainerPhase, ContainerStatus, Health, NetworkId, NetworkMode, NodeDescription, NodeId,
    ServiceMode, ServiceSpec, TaskId, TaskState, TaskStatus, Timestamp, UpdateConfig,
};

/// So many tasks each node has, and each service.
const TOGETHER: u32 = 100;
/// Most reports in one entry, as managers do it.
const REPORTS: usize = 4096;
/// Longest entry that managers take.
const LARGEST_ENTRY: usize = 16 << 20;

/// What it took.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Nodes.
    pub nodes: u32,
    /// Services.
    pub services: u32,
    /// Tasks, all of which run.
    pub tasks: u32,
    /// Entries of the log.
    pub entries: u64,
    /// Bytes of the log.
    pub bytes: u64,
}

/// Does two things that share nothing, at once if it can.
pub type Both = fn(&mut (dyn FnMut() + Send), &mut dyn FnMut());

/// Brings so many tasks to run, on a hundredth as many nodes.
///
/// # Errors
/// What went wrong.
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
        return Err(format!("{running} tasks run instead of {wanted}"));
    }
    if let Some(left) = plan(&cluster.state, cluster.now, &mut cluster.ids).plan.commands.first() {
        return Err(format!("everything runs, and the leader still wants {left:?}"));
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
    /// What each node has been told.
    told: BTreeMap<NodeId, Told>,
    /// Nodes that something concerns since, and what.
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

    /// What a proposal goes through on its way into the state.
    fn commit(&mut self, commands: Vec<Command>) -> Result<(), String> {
        self.take(&codec::encode_entry(&Entry::new(self.now, commands)))
    }

    /// The same of one that is written.
    fn take(&mut self, entry: &[u8]) -> Result<(), String> {
        self.now = Timestamp(self.now.0 + 1_000_000);
        if entry.len() > LARGEST_ENTRY {
            return Err(format!("an entry has {} bytes", entry.len()));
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

    /// One plan, while nodes are told; whether there is more to do.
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

    /// Tells nodes what is new, and takes their reports.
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

/// The entry of one plan, unless that is empty.
fn lead(agenda: &mut Agenda, state: &State, now: Timestamp, ids: &mut IdSource) -> Result<Option<Vec<u8>>, String> {
    let outcome = agenda.plan(state, now, ids);
    if let Some(refusal) = outcome.refused {
        return Err(refusal.to_string());
    }
    let commands = Some(outcome.plan.commands).filter(|commands| !commands.is_empty());
    Ok(commands.map(|commands| codec::encode_entry(&Entry::new(now, commands))))
}

/// The next thing that an agent says of a task; `None` once it runs.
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
