//! Sample states for the golden files. Fields have non-default values, so that their numbers
//! appear in the encoding. The golden files of `api` cover the contents of specs.

use model::{
    AddressPool, AttachmentSpec, Availability, Cluster, ClusterId, ClusterSpec, Config, ConfigId, ConfigSpec,
    ContainerSpec, Endpoint, FailureAction, FirewallAction, FirewallMatch, FirewallRule, IpSubnet, MeshKey, Meta,
    Network, NetworkId, NetworkMode, NetworkSpec, Node, NodeDescription, NodeId, NodeRole, NodeSpec, NodeState,
    Placement, PortSpec, Protocol, PublishMode, RaftMember, Revision, RootCa, RunRequest, Secret, SecretData, SecretId,
    SecretSpec, Service, ServiceId, ServiceKind, ServiceMode, ServiceSpec, StackMember, Task, TaskId, TaskSpec,
    TaskState, TaskStatus, Timestamp, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus, Vip, WireGuardEndpoint,
};

use crate::state::State;

const NODE: NodeId = NodeId::from_random(1);
const SERVICE: ServiceId = ServiceId::from_random(2);
const TASK: TaskId = TaskId::from_random(3);
const NETWORK: NetworkId = NetworkId::from_random(4);
const SECRET: SecretId = SecretId::from_random(5);
const CONFIG: ConfigId = ConfigId::from_random(6);
const CLUSTER: ClusterId = ClusterId::from_random(7);

fn meta() -> Meta {
    Meta { version: 9, created_at: Timestamp(10), updated_at: Timestamp(11) }
}

fn subnet(text: &str) -> IpSubnet {
    text.parse().unwrap()
}

fn labels() -> std::collections::BTreeMap<String, String> {
    [("tier".to_owned(), "front".to_owned())].into()
}

fn description() -> NodeDescription {
    NodeDescription {
        hostname: "one".into(),
        architecture: "x86_64".into(),
        os: "linux".into(),
        engine_version: "0.1.0".into(),
        nano_cpus: 4_000_000_000,
        memory: 1 << 33,
        ..NodeDescription::default()
    }
}

fn network_spec() -> NetworkSpec {
    NetworkSpec {
        name: "shop_default".into(),
        labels: labels(),
        stack: Some("shop".into()),
        internal: true,
        attachable: true,
        subnets: vec![subnet("10.4.0.0/24")],
        ..NetworkSpec::default()
    }
}

fn secret_spec() -> SecretSpec {
    let data = SecretData::new(b"hunter2".to_vec());
    SecretSpec { name: "shop_key".into(), labels: labels(), stack: Some("shop".into()), data, template: false }
}

fn config_spec() -> ConfigSpec {
    ConfigSpec {
        name: "shop_conf".into(),
        labels: labels(),
        stack: Some("shop".into()),
        data: b"a=b".to_vec(),
        template: false,
    }
}

fn task_spec() -> TaskSpec {
    let attachment = AttachmentSpec { network: "shop_default".into(), ..AttachmentSpec::default() };
    TaskSpec {
        container: ContainerSpec {
            image: "orca/demo".into(),
            log: model::LogConfig { driver: model::LogDriver::JsonFile, ..model::LogConfig::default() },
            ..ContainerSpec::default()
        },
        network: NetworkMode::Networks(vec![attachment]),
        ..TaskSpec::default()
    }
}

fn service_spec() -> ServiceSpec {
    let TaskSpec { container, network, .. } = task_spec();
    ServiceSpec {
        name: "shop-web".into(),
        stack: Some(StackMember { stack: "shop".into(), key: "web".into() }),
        mode: ServiceMode::Replicated { replicas: 2 },
        container,
        network,
        ..ServiceSpec::default()
    }
}

fn port() -> PortSpec {
    let protocol = Protocol::Tcp;
    let mode = PublishMode::Ingress;
    PortSpec {
        host_ip: Some([127, 0, 0, 1].into()),
        published: Some(8080),
        target: 80,
        protocol,
        mode,
        choose_from: None,
        name: None,
        snat: false,
    }
}

fn endpoint() -> Endpoint {
    Endpoint { vips: vec![Vip { network: NETWORK, address: [10, 4, 0, 1].into(), key: None }], ports: vec![port()] }
}

fn status() -> TaskStatus {
    TaskStatus {
        state: TaskState::Preparing,
        revision: 12,
        volumes: Default::default(),
        at: Timestamp(13),
        message: "unpacking".into(),
        error: Some("slow disk".into()),
        container: None,
        members: Default::default(),
        has_anonymous_volume: false,
        anonymous_paths: Default::default(),
        storage: model::StorageCheck::Unanswered,
    }
}

fn task() -> Task {
    Task {
        id: TASK,
        meta: meta(),
        service: SERVICE,
        slot: 1,
        name: "shop-web-1".into(),
        spec: task_spec().into(),
        spec_version: 14,
        node: Some(NODE),
        desired: TaskState::Running,
        intent: RunRequest { stopped: true, restarts: 15 },
        predecessor: Some(TaskId::from_random(16)),
        volumes_since: None,
        is_replica: false,
        failed_attempts: 17,
        pinned_node: None,
        fencing_token: None,
        home: None,
        storage_check_since: None,
        run: None,
        volumes: Default::default(),
        status: status(),
    }
}

/// Returns a state with one object of each kind.
pub fn state() -> State {
    let pool = AddressPool { base: subnet("10.128.0.0/9"), prefix: 20 };
    let mut state =
        State { version: 21, cluster: Some(Cluster::new(CLUSTER, meta(), vec![pool]).into()), ..State::default() };
    let node = Node::new(NODE, meta(), description(), NodeState::Ready);
    state.nodes.insert(NODE, node);

    let id = SERVICE;
    let meta = meta();
    state.put_service(Service {
        spec_version: 14,
        removing: true,
        started_version: 1,
        revised_at: Timestamp::default(),
        endpoint: endpoint(),
        ..Service::new(id, meta, service_spec(), false)
    });

    state.put_task(task());
    let leases = [(NODE, vec![subnet("10.4.0.64/26")])].into();
    let id = NETWORK;
    let subnets = vec![subnet("10.4.0.0/24")];
    state.put_network(Network { id, meta, spec: network_spec(), subnets, leases, claims: Vec::new() });
    state.put_secret(Secret { id: SECRET, meta, spec: secret_spec(), superseded: false });
    state.put_config(Config { id: CONFIG, meta, spec: config_spec(), superseded: false });
    state
}

fn identity() -> RootCa {
    let data = |text: &str| SecretData::new(text.as_bytes().to_vec());
    RootCa {
        ca: "ca".into(),
        ca_key: data("key"),
        signer: String::new(),
        worker_secret: data("w"),
        manager_secret: data("m"),
        unlock_key: SecretData::default(),
        next: None,
    }
}

fn cluster_spec() -> ClusterSpec {
    let seconds = std::time::Duration::from_secs;
    ClusterSpec { task_history: 3, heartbeat: seconds(7), certificate_expiry: seconds(7200), ..ClusterSpec::default() }
}

fn node_spec() -> NodeSpec {
    NodeSpec { name: String::new(), role: NodeRole::Manager, availability: Availability::Drain, labels: labels() }
}

fn member() -> RaftMember {
    RaftMember { raft: 99, address: "10.0.0.1:2377".into() }
}

/// Returns a state with the rebalancing and lease fields: a rebalancing singleton service, a fencing token and a node's
/// volumes.
pub fn rebalance_state() -> State {
    let mut state = service_state();
    let service = state.services.get(&SERVICE).cloned().unwrap();
    let mut spec = ServiceSpec { singleton: true, ..service.spec.clone() };
    spec.placement.platforms = vec!["linux/amd64".into()];
    state.put_service(Service { spec, rebalances: true, ..service });
    state.put_task(Task { fencing_token: Some(17), ..task() });
    state.nodes.modify(NODE, |node| {
        node.description.volumes = ["data".to_owned()].into();
    });
    state
}

/// Returns the state of a cluster whose heartbeat period was shortened.
pub fn shortened_heartbeat_state() -> State {
    let mut state = cluster_state();
    let outstanding_leases = [(Timestamp(12), std::time::Duration::from_secs(60))].into();
    state.cluster_mut().outstanding_leases = outstanding_leases;
    state
}

/// Returns a state with an applied request ID and the cluster's `certificates_expire_by` timestamp set.
pub fn request_state() -> State {
    let mut state = cluster_state();
    state.cluster_mut().certificates_expire_by = Timestamp(13);
    state.requests.add(14);
    state
}

/// Returns a multi-node cluster state.
pub fn cluster_state() -> State {
    let mut state = State { version: 22, ..State::default() };
    let cluster = Cluster {
        spec: cluster_spec(),
        identity: Some(identity()),
        removed: [(NodeId::from_random(8), Timestamp(5))].into(),
        ..Cluster::new(CLUSTER, meta(), Vec::new())
    };

    state.cluster = Some(cluster.into());
    let node = Node::new(NODE, meta(), description(), NodeState::Down);
    let key = vec![4, 5, 6];
    let address = "10.0.0.1".to_owned();
    state.nodes.insert(NODE, Node { spec: node_spec(), key, manager: Some(member()), address, ..node });
    state
}

/// Returns a state with a WireGuard endpoint and a custom data path port.
pub fn mesh_state() -> State {
    let mut state = cluster_state();
    state.cluster_mut().data_path_port = 7_000;
    let end = WireGuardEndpoint {
        key: MeshKey::new([9; 32]),
        address: "2001:db8::9".parse().unwrap(),
        port: 7_000,
        images: None,
        mtu: None,
        stale_since: None,
        terminates_tls: false,
    };

    state.nodes.modify(NODE, |node| {
        node.description.mesh = Some(end);
    });
    state
}

/// Returns a service spec with non-default values in all fields added for standalone services.
fn rolling_spec() -> ServiceSpec {
    let nanos = std::time::Duration::from_nanos;
    let update = UpdateConfig {
        canary: None,
        parallelism: 2,
        delay: nanos(3),
        failure_action: FailureAction::Rollback,
        monitor: nanos(4),
        max_failure_ratio: 5,
        progress_deadline: std::time::Duration::from_secs(6),
        tolerate_restarts: false,
        order: UpdateOrder::StartFirst,
    };

    let rollback = UpdateConfig { failure_action: FailureAction::Continue, ..update };
    let mut spec = service_spec();
    spec.stack = None;
    spec.name = "lone".into();
    spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 3 };

    spec.placement = Placement {
        node: None,
        constraints: vec!["node.labels.disk!=tape".parse().unwrap()],
        preferences: vec!["engine.labels.rack".parse().unwrap()],
        max_replicas: 4,
        anti_affinity: Vec::new(),
        platforms: Vec::new(),
    };

    spec.container.resources.reservations.generic = [("gpu".to_owned(), 1)].into();
    ServiceSpec { kind: ServiceKind::Swarm(update), rollback: Some(rollback), force_update: 6, ..spec }
}

fn update_status() -> UpdateStatus {
    UpdateStatus {
        canary: None,
        state: UpdateState::RollbackPaused,
        started_at: Timestamp(27),
        completed_at: Timestamp(28),
        message: "too much has failed".into(),
        reason: None,
    }
}

/// Returns a state with superseded and templated secrets and configs.
pub fn secret_state() -> State {
    let mut state = state();
    let secret = state.secret(SECRET).cloned().unwrap();
    let spec = SecretSpec { template: true, ..secret.spec.clone() };
    state.put_secret(Secret { superseded: true, ..secret.clone() });
    state.put_secret(Secret { id: SecretId::from_random(28), spec, ..secret });
    let config = state.config(CONFIG).cloned().unwrap();
    let spec = ConfigSpec { template: true, ..config.spec.clone() };
    state.put_config(Config { superseded: true, ..config.clone() });
    state.put_config(Config { id: ConfigId::from_random(29), spec, ..config });
    state
}

/// Returns a state with the service fields: update status, previous spec, a task pinned to a node, and node labels and
/// generic resources.
pub fn service_state() -> State {
    let mut state = state();
    let spec = ServiceSpec { mode: ServiceMode::GlobalJob, ..rolling_spec() };
    let service = state.services.get(&SERVICE).cloned().unwrap();
    let previous = Some(Box::new(rolling_spec()));
    let update = Some(update_status());
    state.put_service(Service { spec, previous, update, ..service });
    state.put_task(Task { pinned_node: Some(NODE), ..task() });

    state.nodes.modify(NODE, |node| {
        node.description.labels = labels();
        node.description.generic = [("gpu".to_owned(), 2)].into();
    });
    state
}

/// Returns a state with a feature level and an agent key.
pub fn level_state() -> State {
    let mut state = cluster_state();
    state.cluster_mut().level = 1;
    state.nodes.modify(NODE, |node| {
        node.agent_key = vec![7, 8];
    });
    state
}

/// Returns a state with audit log events and a release.
pub fn audit_log_state() -> State {
    let mut state = State { version: 30, ..State::default() };
    let attributes = [("image.new".to_owned(), "web:2".to_owned())].into();
    let note = |by: &str| model::AuditEvent {
        version: 29,
        at: Timestamp(28),
        actor: by.into(),
        kind: "service".into(),
        action: "update".into(),
        id: SERVICE.to_string(),
        name: "shop_web".into(),
        attributes: std::collections::BTreeMap::clone(&attributes),
        stack: None,
    };

    state.audit_log.add(note("root@host1"));
    state.audit_log.add(note(""));
    let release = model::Release {
        stack: "shop".into(),
        number: 2,
        at: Timestamp(27),
        actor: "root@host1".into(),
        rollback_of: 1,
        status: model::ReleaseStatus::Succeeded,
        services: vec![rolling_spec()],
        networks: vec![model::NetworkSpec { name: "shop_default".into(), ..Default::default() }],
        ..Default::default()
    };

    state.releases.insert("shop".into(), [std::sync::Arc::new(release)].into_iter().collect());
    state
}

/// Returns a state with firewall rules.
pub fn firewall_state() -> State {
    let mut state = cluster_state();
    let source = "203.0.113.0/24".parse().ok();
    let clients = FirewallMatch { source, port: Some((Protocol::Udp, 53)), node: Some(NODE) };
    let rules = [
        FirewallRule { clients, access: FirewallAction::Allow },
        FirewallRule { clients: FirewallMatch::default(), access: FirewallAction::Deny },
    ];
    state.cluster_mut().firewall = rules.into_iter().collect();
    state
}

/// Returns a state with the fields that format 2 has added to services, tasks and releases.
fn rollout_state() -> State {
    let mut state = service_state();
    let service = state.services.get(&SERVICE).cloned().unwrap();
    let start = model::StorageStart {
        spec_version: 14,
        first_task: Some(TASK),
        earlier_version: Some(13),
        stable_until: Timestamp(31),
    };
    let route = "host=shop.test,target=80,public".parse().unwrap();

    state.put_service(Service {
        stable: Some(12),
        revisions: [12, 13].map(|spec_version| Revision { spec: rolling_spec(), spec_version }).into(),
        needs: [(ServiceId::from_random(32), model::Need { spec_version: 33, kind: model::NeedKind::Success })].into(),
        started_on: [(model::SlotKey::Slot(1), start), (model::SlotKey::Node(NODE), start)].into(),
        is_new: true,
        yielded: model::Traffic { routes: vec![route], ports: vec![port()] },
        ..service
    });

    let status = TaskStatus { storage: model::StorageCheck::Changed, ..status() };
    state.put_task(Task { home: Some(NODE), storage_check_since: Some(Timestamp(34)), status, ..task() });

    let kind = ServiceKind::Swarm(UpdateConfig { failure_action: FailureAction::Auto, ..UpdateConfig::default() });
    let release = model::Release {
        stack: "shop".into(),
        number: 3,
        services: vec![ServiceSpec { kind, ..rolling_spec() }],
        secrets: [("shop_key".to_owned(), SECRET)].into(),
        is_partial: true,
        status: model::ReleaseStatus::RolledBack,
        failure: Some(model::ErrorText::summarized("it failed", "it failed: no such file".to_owned())),
        failed_at: Timestamp(35),
        kept: vec!["lone".into()],
        ..Default::default()
    };
    state.releases.insert("shop".into(), [std::sync::Arc::new(release)].into_iter().collect());
    state
}

/// Returns every sample state.
pub fn all() -> Vec<State> {
    of_format_1().into_iter().chain([rollout_state()]).collect()
}

/// Returns the samples that format 1 can hold.
pub fn of_format_1() -> [State; 11] {
    [
        state(),
        cluster_state(),
        mesh_state(),
        secret_state(),
        service_state(),
        level_state(),
        audit_log_state(),
        firewall_state(),
        rebalance_state(),
        shortened_heartbeat_state(),
        request_state(),
    ]
}
