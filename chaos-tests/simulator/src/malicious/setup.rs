//! Sets up the cluster under attack, and builds the reports of honest workers.

use std::net::IpAddr;

use manager::state::certificates::{CertificateChange, HostCertificate, Issued};
use manager::state::{Command, IdSource, InitSwarm};
use model::proxy::KeyedCertificate;
use model::{
    Attachment, AttachmentSpec, Availability, ClusterSpec, ContainerId, ContainerPhase, ContainerStatus, FileTarget,
    Health, MeshKey, NetworkMode, NetworkSpec, Node, NodeDescription, NodeId, NodeSpec, RaftMember, RootCa, RouteSpec,
    SecretData, SecretFile, SecretSpec, ServiceMode, ServiceSpec, Task, TaskState, TaskStatus, Timestamp,
    WireGuardEndpoint,
};

use super::{Mutant, Scenario};
use crate::RunConfig;
use crate::event::Author;
use crate::world::World;

/// An attachable network that is available on every node.
pub const SHARED: &str = "shared";
/// A network that only the `db` service uses.
pub const PRIVATE: &str = "private";
/// The name of the service that runs only on the victim, and of its secret.
pub const DB: &str = "db";
/// A service on the private network that ran on the attacker's node before the attack.
const JOB: &str = "job";

/// Returns the node description that an honest worker sends.
pub fn description(node: NodeId) -> NodeDescription {
    let bytes = node.bits().to_be_bytes();
    let key = MeshKey::new(std::array::from_fn(|at| bytes[at % 16]));
    let address = IpAddr::from([100, bytes[13], bytes[14], bytes[15]]);
    let mesh = Some(WireGuardEndpoint {
        key,
        address,
        port: model::MESH_PORT,
        images: None,
        mtu: None,
        stale_since: None,
        terminates_tls: false,
    });
    NodeDescription { hostname: "worker".into(), nano_cpus: 1 << 32, memory: 1 << 32, mesh, ..Default::default() }
}

impl Scenario {
    /// Creates a cluster with one manager, the victim running `db`, and the attacker running a task of a global
    /// service.
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut world = World::new(RunConfig { seed, nodes: Some(1), mutant: None });
        world.disable_chaos();
        world.run_until(super::STEP);
        init_swarm(&mut world);
        let none = NodeId::from_random(0);
        let (budgets, victim_reports, abandoned, writes) = Default::default();
        let victim = none;
        let departed = none;
        let attacker = none;
        let mut this =
            Self { world, mutant: None, budgets, victim, victim_reports, departed, attacker, abandoned, writes };
        (this.victim, this.departed, this.attacker) = (this.join(None), this.join(None), this.join(None));
        this.add_vault_label(this.victim);
        this.add_vault_label(this.departed);
        this.world.commit(Author::Nodes, vec![Command::NodeLeft { node: this.departed }]);
        create_objects(&mut this.world);
        create_route(&mut this.world);
        (0..5).for_each(|_| this.advance());
        this.run_job_on_attacker();
        this.mutant = mutant;
        this
    }

    /// Runs a task on the attacker's node, attached to the private network, and then removes the task's service. The
    /// removal must revoke the node's access to that network.
    fn run_job_on_attacker(&mut self) {
        let mut spec = service(JOB, &[PRIVATE]);
        spec.placement.constraints.extend(format!("node.id=={}", self.attacker).parse::<model::Constraint>().ok());
        let ids = IdSource::new(self.world.random.next_u128());
        self.world.commit(Author::User, vec![Command::CreateService { spec, ids }]);
        (0..5).for_each(|_| self.advance());
        let networks = self.assignments_of(self.attacker).networks;
        assert!(networks.values().any(|network| network.name == PRIVATE), "the job was not scheduled");

        let job = self.world.state().service_named(JOB).map(|job| (job.id, job.meta.version));
        let (service, expected_version) = job.expect("the job was created");
        self.world.commit(Author::User, vec![Command::WithdrawService { service, expected_version }]);
        self.advance();
        for task in self.tasks_on(self.attacker).into_iter().filter(|task| task.service == service) {
            let status = TaskStatus { state: TaskState::Shutdown, revision: 1, ..TaskStatus::default() };
            self.send_status(self.attacker, task.id, status);
        }
        (0..5).for_each(|_| self.advance());
    }

    fn add_vault_label(&mut self, node: NodeId) {
        let expected_version = self.world.state().nodes.get(&node).map_or(0, |node| node.meta.version);
        let labels = [("zone".into(), "vault".into()), (Node::TERMINATE_TLS_LABEL.into(), "true".into())].into();
        let spec = NodeSpec { labels, ..NodeSpec::default() };
        self.world.commit(Author::User, vec![Command::UpdateNode { node, spec, expected_version }]);
    }

    /// Reports the victim's new tasks as running.
    pub(super) fn run_victim(&mut self) {
        for task in self.tasks_on(self.victim) {
            if !self.victim_reports.contains_key(&task.id) {
                let status = self.running_status(&task);
                self.victim_reports.insert(task.id, status.clone());
                self.send_status(self.victim, task.id, status);
            }
        }
    }

    pub(super) fn tasks_on(&self, node: NodeId) -> Vec<Task> {
        self.world.state().tasks_on(node).map(|task| Task::clone(task)).collect()
    }

    /// Returns the next honest status of a running task, with addresses from its node's leases.
    pub(super) fn running_status(&self, task: &Task) -> TaskStatus {
        let attachment = |on: &AttachmentSpec| {
            let network = self.world.state().network_named(&on.network)?;
            let address = network.leases.get(&task.node?)?.first()?.nth(2 + u128::from(task.slot))?;
            Some(Attachment { network: network.id, addresses: vec![address] })
        };

        let bytes = task.id.bits().to_be_bytes();
        let container = ContainerStatus {
            id: ContainerId::from_random(std::array::from_fn(|at| bytes[at % 16])),
            phase: ContainerPhase::Running,
            pid: Some(1),
            exit_code: None,
            oom_killed: false,
            health: Health::None,
            restart_count: 0,
            restarts_done: 0,
            started_at: Timestamp(1),
            finished_at: Timestamp::NEVER,
            attachments: task.spec.network.attachments().iter().filter_map(attachment).collect(),
        };

        let revision = task.status.revision.saturating_add(1);
        TaskStatus { state: TaskState::Running, revision, container: Some(container), ..TaskStatus::default() }
    }
}

/// Makes the first node the manager of a swarm.
pub fn init_swarm(world: &mut World) {
    let (ca, signer, ca_key, worker_secret, manager_secret, unlock_key) = Default::default();
    let open = InitSwarm {
        identity: RootCa { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None },
        spec: ClusterSpec::default(),
        address_pools: Vec::new(),
        node: world.nodes[0].id,
        key: vec![1],
        manager: RaftMember { raft: 1, address: "192.0.2.1:2377".into() },
        address: "192.0.2.1".into(),
        availability: Availability::Active,
        data_path_port: model::MESH_PORT,
    };

    // A worker without a key has left.
    for node in world.nodes.iter().skip(1) {
        world.manager.state.nodes.modify(node.id, |it| it.key = node.id.to_string().into_bytes());
    }
    world.commit(Author::User, vec![Command::InitSwarm(Box::new(open))]);
}

fn service(name: &str, networks: &[&str]) -> Box<ServiceSpec> {
    let on = |network: &&str| AttachmentSpec { network: (*network).into(), ..AttachmentSpec::default() };
    let network = NetworkMode::Networks(networks.iter().map(on).collect());
    let mut spec = Box::new(ServiceSpec { name: name.into(), network, ..ServiceSpec::default() });
    spec.container.image = "image".into();
    spec
}

fn create_objects(world: &mut World) {
    let mut ids = || IdSource::new(world.random.next_u128());
    let network = |name: &str, attachable| {
        Box::new(NetworkSpec { name: name.into(), attachable, driver: "overlay".into(), ..NetworkSpec::default() })
    };
    let name = DB.to_owned();
    let data = SecretData::new(b"canary".to_vec());
    let secret = SecretSpec { name, labels: Default::default(), stack: None, data, template: false };
    let mut db = service(DB, &[PRIVATE, SHARED]);
    let file = FileTarget { path: "/run/secrets/db".into(), uid: "0".into(), gid: "0".into(), mode: 0o400 };
    db.container.secrets = vec![SecretFile { secret: DB.into(), id: None, template: false, file }];
    db.placement.constraints.extend("node.labels.zone==vault".parse::<model::Constraint>().ok());

    let mut monitor = service("monitor", &[SHARED]);
    monitor.mode = ServiceMode::Global;
    let commands = vec![
        Command::CreateNetwork { spec: network(SHARED, true), ids: ids() },
        Command::CreateNetwork { spec: network(PRIVATE, false), ids: ids() },
        Command::CreateSecret { spec: Box::new(secret), ids: ids() },
        Command::CreateService { spec: db, ids: ids() },
        Command::CreateService { spec: monitor, ids: ids() },
    ];
    world.commit(Author::User, commands);
}

/// Creates a service without tasks, whose route has a certificate.
fn create_route(world: &mut World) {
    let host = "shop.test";
    let mut spec = service("shop", &[SHARED]);
    spec.mode = ServiceMode::Replicated { replicas: 0 };
    spec.routes = vec![RouteSpec { target: 80, ..RouteSpec::named(host) }];
    let ids = IdSource::new(world.random.next_u128());
    world.commit(Author::User, vec![Command::CreateService { spec, ids }]);

    let issued = Issued {
        pair: KeyedCertificate { chain: String::new(), key: SecretData::new(b"canary".to_vec()) },
        directory: None,
        issuer: String::new(),
        issued_at: Timestamp(1),
        expires_at: Timestamp(i64::MAX),
    };
    let record = Some(Box::new(HostCertificate { issued: Some(issued), ..HostCertificate::default() }));
    let put = CertificateChange::Put { host: host.into(), record, based_on: world.state().version };
    world.commit(Author::User, vec![Command::ChangeCertificates(put)]);
}
