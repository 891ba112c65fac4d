//! Test fixture for the pure modules: a state with a fake clock and deterministic IDs, and helpers for building specs.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{
    Attachment, AttachmentSpec, ClusterId, ConfigFile, ConfigSpec, ContainerId, ContainerPhase, ContainerStatus,
    Dependency, DependencyCondition, FileTarget, Health, NetworkId, NetworkMode, NetworkSpec, NodeDescription, NodeId,
    PortSpec, Protocol, PublishMode, RestartCondition, SecretData, SecretFile, SecretSpec, Service, ServiceKind,
    ServiceMode, ServiceSpec, Stack, StackMember, Task, TaskState, TaskStatus, Timestamp, UpdateConfig,
};

use crate::nodes::liveness::{self, Liveness};
use crate::nodes::orphaned;
use crate::rules::apply::apply;
use crate::rules::plan::WorkQueue;
use crate::state::{ApplyError, ApplyStack, Command, Entry, Event, IdSource, Recreate, State, invariants};

/// A duration that exceeds every node timeout.
const ONE_DAY: Duration = Duration::from_secs(86_400);

/// A limit per node that no test reaches. It gives the replicas on each node their own copy of a volume.
pub const AMPLE_PER_NODE: u32 = 100;

/// The name of the test stack.
pub const STACK: &str = "shop";

/// The address of the node that [`TestCluster::joined`] admits.
pub const JOINER_ADDRESS: &str = "10.0.0.9";

/// A simulated cluster for unit tests. The state's invariants are checked after every change.
#[derive(Debug, Clone)]
pub struct TestCluster {
    pub state: State,
    pub now: Timestamp,
    pub ids: IdSource,
    work_queue: WorkQueue,
    /// Total adjustment of the managers' wall clock, in nanoseconds.
    clock_offset: i64,
}

impl State {
    /// Returns the cluster object for direct modification, bypassing commands.
    pub fn cluster_mut(&mut self) -> &mut model::Cluster {
        std::sync::Arc::make_mut(self.cluster.as_mut().unwrap())
    }
}

impl TestCluster {
    /// Creates a cluster with `nodes` nodes, numbered from `node(1)`.
    pub fn new(nodes: u128) -> Self {
        let state = State::default();
        let work_queue = WorkQueue::default();
        let mut world = Self { state, now: Timestamp(1_000), ids: IdSource::new(7), work_queue, clock_offset: 0 };
        let cluster = ClusterId::from_random(1);
        let bridge = NetworkId::from_random(2);
        world.apply([Command::Bootstrap { cluster, bridge }, Command::SetLevel { level: api::feature_level::LEVEL }]);
        for id in 1..=nodes {
            world.apply([Command::RegisterNode { node: node(id), description: description() }]);
        }
        world
    }

    /// Creates a swarm that has admitted `node(9)`, which has not connected yet.
    pub fn joined() -> Self {
        let mut world = Self::new(1);
        world.now = world.now.plus(ONE_DAY);
        let (ca, signer, ca_key, worker_secret, manager_secret, unlock_key) = Default::default();
        let identity = model::RootCa { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None };
        world.state.cluster_mut().identity = Some(identity);
        world.admit(9, JOINER_ADDRESS);
        world
    }

    /// Admits a worker.
    pub fn admit(&mut self, number: u128, address: &str) {
        let key = number.to_be_bytes().to_vec();
        let address = address.to_owned();
        let role = model::NodeRole::Worker;
        let availability = model::Availability::Active;
        self.apply([Command::AdmitNode { node: node(number), key, role, address, availability }]);
    }

    /// Applies `commands` as one entry and returns the result.
    pub fn try_apply(&mut self, commands: impl IntoIterator<Item = Command>) -> Result<Vec<Event>, ApplyError> {
        self.now = Timestamp(self.now.0 + 1);
        let before = self.state.clone();
        let result = apply(&mut self.state, &Entry::new(self.now, commands.into_iter().collect()));
        assert!(result.is_ok() || before == self.state, "a rejected entry changed the state");
        invariants::check(&self.state).unwrap();
        assert_log_records(&before, &self.state);
        result
    }

    /// Applies `commands` as one entry. Panics if the entry is rejected.
    pub fn apply(&mut self, commands: impl IntoIterator<Item = Command>) -> Vec<Event> {
        self.try_apply(commands).unwrap()
    }

    /// Deploys a stack with the default options.
    pub fn up(&mut self, stack: Stack) -> Result<Vec<Event>, ApplyError> {
        self.up_with(stack, |_| ())
    }

    /// Deploys a stack with options modified by `change`.
    pub fn up_with(&mut self, stack: Stack, change: impl FnOnce(&mut ApplyStack)) -> Result<Vec<Event>, ApplyError> {
        let command = self.apply_command(stack, change);
        self.try_apply([command])
    }

    /// Builds the command that deploys a stack.
    pub fn apply_command(&mut self, stack: Stack, change: impl FnOnce(&mut ApplyStack)) -> Command {
        let mut apply = ApplyStack {
            stack,
            recreate: Recreate::Changed,
            remove_orphans: false,
            start_stopped: false,
            no_start: false,
            force: Vec::new(),
            stale_tasks: Vec::new(),
            orphans: Vec::new(),
            deferred: Vec::new(),
            renew_volumes: false,
            keep_replicas: Vec::new(),
            expected_version: None,
            ids: IdSource::new(self.ids.next_id()),
        };

        change(&mut apply);
        Command::ApplyStack(Box::new(apply))
    }

    /// Plans and applies changes as the leader does, until the plan is empty. Then asserts that a full plan is empty
    /// too.
    pub fn reconcile(&mut self) {
        for _ in 0..50 {
            let lost = orphaned::orphan_tasks(&self.state, &self.liveness_without_heartbeats(), ONE_DAY);
            let has_orphaned = !lost.commands.is_empty();
            if has_orphaned {
                self.apply(lost.commands);
            }

            self.work_queue.set_clock(self.now, Duration::from_nanos((self.now.0 - self.clock_offset).unsigned_abs()));
            let expected = self.work_queue.without_shortcuts().plan(&self.state, self.now, &mut { self.ids }).plan;
            let outcome = self.work_queue.plan(&self.state, self.now, &mut self.ids);
            assert_eq!((&outcome.plan.commands, outcome.plan.wake_at), (&expected.commands, expected.wake_at));
            assert_eq!(outcome.refused, None, "a reconciler planned a command that the state rejects");

            let is_done = outcome.plan.commands.is_empty() && !has_orphaned;
            if !outcome.plan.commands.is_empty() {
                self.apply(outcome.plan.commands);
            }

            if !self.work_queue.mark_committed() && is_done {
                let mut full = self.work_queue.clone();
                full.mark_all_dirty();
                let missed = full.plan(&self.state, self.now, &mut self.ids).plan.commands;
                assert_eq!(missed, [], "the incremental plan missed a change");
                return;
            }
        }
        panic!("the reconcilers did not converge");
    }

    /// Returns the liveness state of a leader that has received no heartbeats.
    fn liveness_without_heartbeats(&self) -> Liveness {
        let mut liveness = Liveness::default();
        for node in self.state.nodes.keys() {
            liveness::step(&mut liveness, liveness::Event::Known(*node), Duration::ZERO);
        }
        liveness
    }

    /// Advances the clock to the next deadline. Returns `false` if there is none.
    pub fn advance_to_deadline(&mut self) -> bool {
        let Some(at) = self.work_queue.plan(&self.state, self.now, &mut self.ids).plan.wake_at else { return false };
        self.now = self.now.max(at);
        true
    }

    /// Shifts the managers' wall clock forwards or backwards by `nanos`.
    pub fn shift_clock(&mut self, nanos: i64) {
        (self.now.0, self.clock_offset) = (self.now.0 + nanos, self.clock_offset + nanos);
    }

    /// Simulates the election of a new leader whose clock is ahead by `nanos`.
    pub fn elect(&mut self, nanos: i64) {
        self.work_queue = WorkQueue::default();
        self.shift_clock(nanos);
    }

    /// Calls [`converge`](Self::converge) repeatedly, advancing the clock until no deadlines remain.
    pub fn finish(&mut self) {
        for _ in 0..200 {
            self.converge();
            if !self.advance_to_deadline() {
                return;
            }
        }
        panic!("new deadlines keep appearing");
    }

    /// Updates the spec of the service with this key.
    pub fn update(&mut self, key: &str, change: impl FnOnce(&mut ServiceSpec)) {
        let service = self.service(key).clone();
        let mut spec = Box::new(service.spec);
        change(&mut spec);
        self.apply([Command::UpdateService { service: service.id, spec, expected_version: service.meta.version }]);
    }

    /// Returns the live tasks of the service with this key.
    pub fn live(&self, key: &str) -> Vec<Task> {
        self.tasks(key).into_iter().filter(Task::is_live).collect()
    }

    /// Returns the service with this key.
    pub fn service(&self, key: &str) -> &Service {
        self.state.service_of_stack(STACK, key).unwrap()
    }

    /// Returns all tasks of the service with this key.
    pub fn tasks(&self, key: &str) -> Vec<Task> {
        self.state.tasks_of(self.service(key).id).cloned().collect()
    }

    /// Returns the only task of the service with this key.
    pub fn task(&self, key: &str) -> Task {
        let tasks = self.tasks(key);
        assert_eq!(tasks.len(), 1, "{key} has {} tasks", tasks.len());
        tasks[0].clone()
    }

    /// Reports `state` for a task as its agent would, after applying `change` to the status.
    pub fn report(&mut self, task: &Task, state: TaskState, change: impl FnOnce(&mut TaskStatus)) {
        let task = self.state.tasks[&task.id].clone();
        let mut status = TaskStatus { state, revision: task.status.revision + 1, at: self.now, ..task.status.clone() };
        change(&mut status);
        self.apply([Command::ReportStatuses { node: task.node.unwrap(), reports: vec![(task.id, status)] }]);
    }

    /// Simulates the agents: moves every assigned task to its desired state.
    pub fn run_agents(&mut self) {
        for task in self.state.tasks.values().cloned().collect::<Vec<_>>() {
            if task.node.is_none() || task.status.state.is_terminal() {
                continue;
            }

            match task.desired {
                TaskState::Running if task.status.state < TaskState::Running && !task.intent.stopped => {
                    self.run(&task, Health::None)
                }
                TaskState::Ready if task.status.state < TaskState::Ready => {
                    self.report(&task, TaskState::Ready, |_| ())
                }
                TaskState::Shutdown | TaskState::Remove => self.report(&task, TaskState::Shutdown, |_| ()),
                _ => {}
            }
        }
    }

    /// Rolls the service back, as a user does.
    pub fn roll_back(&mut self, name: &str) -> Result<Vec<Event>, ApplyError> {
        let service = self.service(name);
        let expected_version = service.meta.version;
        self.try_apply([Command::RollbackService { service: service.id, failed: None, expected_version }])
    }

    /// Reports that a task's container is running.
    pub fn run(&mut self, task: &Task, health: Health) {
        let volumes = self.identify_volumes(task);
        self.report(task, TaskState::Running, |status| {
            (status.container, status.volumes) = (Some(container(ContainerPhase::Running, health)), volumes);
        });
    }

    /// Creates a task's volumes on its node as an agent would, and returns the IDs of the node's volumes.
    fn identify_volumes(&mut self, task: &Task) -> BTreeMap<String, model::VolumeId> {
        let Some(node) = task.node.filter(|_| !task.volumes.is_empty()) else { return BTreeMap::new() };
        let mut description = self.state.nodes[&node].description.clone();
        for name in task.volumes.keys() {
            description.volumes.insert(name.clone());
            description.volume_ids.entry(name.clone()).or_insert(model::VolumeId::from_random(self.ids.next_id()));
        }
        self.apply([Command::RegisterNode { node, description: description.clone() }]);
        description.volume_ids
    }

    /// Reports that a task's container has exited with `code`.
    pub fn exit(&mut self, task: &Task, state: TaskState, code: i32) {
        let ended = ContainerStatus { exit_code: Some(code), ..container(ContainerPhase::Exited, Health::None) };
        self.report(task, state, |status| status.container = Some(ended));
    }

    /// Alternates between the reconcilers and the agents until the state stops changing.
    pub fn converge(&mut self) {
        for _ in 0..50 {
            let before = self.state.version;
            self.reconcile();
            self.run_agents();
            if self.state.version == before {
                return;
            }
        }
        panic!("the reconcilers and agents did not converge");
    }
}

/// Returns a service of the test stack that uses rolling updates.
pub fn rolling(key: &str, change: impl FnOnce(&mut UpdateConfig)) -> ServiceSpec {
    let mut update = UpdateConfig::default();
    change(&mut update);
    let mut spec = ServiceSpec { kind: ServiceKind::Swarm(update), rollback: Some(update), ..service(key) };
    spec.container.restart.condition = RestartCondition::Always;
    spec
}

/// Turns a service into a job that runs every hour.
pub fn hourly(mut spec: ServiceSpec) -> ServiceSpec {
    spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    spec.container.restart.condition = model::RestartCondition::No;
    ServiceSpec { schedule: Some(model::Schedule::new("@hourly")), ..spec }
}

/// Returns the ID of test node number `id`.
pub fn node(id: u128) -> NodeId {
    NodeId::from_random(1000 + id)
}

/// Returns a node description with four CPUs and 8 GB of memory.
pub fn description() -> NodeDescription {
    NodeDescription { nano_cpus: 4_000_000_000, memory: 8_000_000_000, ..NodeDescription::default() }
}

/// Returns a container status with a placeholder network attachment.
pub fn container(phase: ContainerPhase, health: Health) -> ContainerStatus {
    ContainerStatus {
        id: ContainerId::from_random([7; 32]),
        phase,
        pid: Some(42),
        exit_code: None,
        oom_killed: false,
        health,
        restart_count: 0,
        restarts_done: 0,
        started_at: Timestamp(5),
        finished_at: Timestamp::NEVER,
        attachments: vec![Attachment { network: NetworkId::from_random(2), addresses: Vec::new() }],
    }
}

/// Returns a service of the test stack, attached to the stack's network.
pub fn service(key: &str) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: format!("{STACK}-{key}"),
        stack: Some(StackMember { stack: STACK.into(), key: key.into() }),
        network: NetworkMode::Networks(vec![on(NET)]),
        ..ServiceSpec::default()
    };
    spec.container.image = "orca/demo".into();
    spec
}

/// Returns a sidecar with default settings.
pub fn sidecar(name: &str) -> model::GroupMember {
    model::GroupMember { name: name.into(), container: service(name).container, ..Default::default() }
}

/// The name of the test stack's network.
pub const NET: &str = "shop_default";

/// Returns an attachment to the named network.
pub fn on(network: &str) -> AttachmentSpec {
    AttachmentSpec { network: network.into(), ..AttachmentSpec::default() }
}

/// Returns the test stack with these services and its default network.
pub fn stack(services: impl IntoIterator<Item = ServiceSpec>) -> Stack {
    let services = services.into_iter().collect();
    Stack { name: STACK.into(), services, networks: vec![network(NET, &[])], ..Stack::default() }
}

/// Returns a network of the test stack.
pub fn network(name: &str, subnets: &[&str]) -> NetworkSpec {
    let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
    NetworkSpec { name: name.into(), stack: Some(STACK.into()), subnets, ..NetworkSpec::default() }
}

/// Returns a secret of the test stack.
pub fn secret(name: &str, data: &str) -> SecretSpec {
    let data = SecretData::new(data.into());
    SecretSpec { name: name.into(), labels: Default::default(), stack: Some(STACK.into()), data, template: false }
}

/// Returns a config of the test stack.
pub fn config(name: &str, data: &str) -> ConfigSpec {
    ConfigSpec {
        name: name.into(),
        labels: Default::default(),
        stack: Some(STACK.into()),
        data: data.into(),
        template: false,
    }
}

/// Returns a reference that mounts the named secret.
pub fn secret_file(name: &str) -> SecretFile {
    SecretFile { secret: name.into(), id: None, template: false, file: target() }
}

/// Returns a reference that mounts the named config.
pub fn config_file(name: &str) -> ConfigFile {
    ConfigFile { config: name.into(), id: None, template: false, file: target() }
}

fn target() -> FileTarget {
    FileTarget { path: "/run/file".into(), uid: "0".into(), gid: "0".into(), mode: 0o444 }
}

/// Returns the replicated service mode with this replica count.
pub fn replicas(replicas: u32) -> ServiceMode {
    ServiceMode::Replicated { replicas }
}

/// Returns a published TCP port. `None` lets the allocator choose the port number.
pub fn port(published: Option<u16>) -> PortSpec {
    PortSpec {
        host_ip: None,
        published,
        target: 80,
        protocol: Protocol::Tcp,
        mode: PublishMode::Ingress,
        choose_from: None,
        name: None,
        snat: false,
    }
}

/// Returns a required dependency that does not trigger restarts.
pub fn dependency(condition: DependencyCondition) -> Dependency {
    Dependency::new(condition)
}

/// Asserts that a manager which applies the log entry for a change gets the leader's state.
pub fn assert_log_records(before: &State, after: &State) {
    use crate::state::codec::{apply_entry, entry_between};

    let entry = prost::Message::encode_to_vec(&entry_between(before, after));
    assert_eq!(apply_entry(before, &entry).unwrap(), *after);
}
