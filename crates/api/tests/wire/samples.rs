//! The sample values for the golden files.

use std::time::Duration;

use model::*;

fn strings(items: &[&str]) -> Vec<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

fn map<V, const N: usize>(items: [(&str, V); N]) -> std::collections::BTreeMap<String, V> {
    items.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn text(value: &str) -> String {
    value.to_owned()
}

fn some(value: &str) -> Option<String> {
    Some(text(value))
}

fn seconds(count: u64) -> Option<Duration> {
    Some(Duration::from_secs(count))
}

fn file(path: &str) -> FileTarget {
    FileTarget { path: text(path), uid: text("1000"), gid: text("www"), mode: 0o440 }
}

fn mounts() -> Vec<Mount> {
    let volume = MountSource::Volume {
        name: some("shop_data"),
        no_copy: true,
        subpath: some("pg"),
        spec: VolumeSpec {
            labels: map([("tier", text("db"))]),
            driver: None,
            driver_opts: map([("type", text("tmpfs"))]),
            external: true,
            create_subpath: false,
        },
    };

    let path = text("/srv/shop");
    let propagation = Propagation::Rslave;
    let bind = MountSource::Bind { path, create: true, propagation, recursive: Default::default(), relabel: None };
    let tmpfs = MountSource::Tmpfs { size: Some(65_536), mode: Some(0o1777), options: Vec::new(), long_syntax: false };
    let mount = |target: &str, source| Mount { target: text(target), read_only: true, source };
    vec![mount("/var/lib/data", volume), mount("/srv", bind), mount("/tmp", tmpfs)]
}

/// Returns a container spec with the given health check command.
fn container(test: HealthTest) -> ContainerSpec {
    ContainerSpec {
        image: text("nginx:1.27"),
        entrypoint: Some(strings(&["/entry", "-x"])),
        command: Some(Vec::new()),
        env: map([("LANG", text("de_DE")), ("MODE", text("fast"))]),
        unset_env: Vec::new(),
        working_dir: some("/srv"),
        user: some("www:33"),
        fs_group: None,
        non_root: false,
        fresh_root: false,
        expand: false,
        group_add: strings(&["video"]),
        hostname: some("web"),
        domainname: some("nis"),
        labels: map([("a", text("1"))]),
        annotations: map([("b", text("2"))]),
        tty: true,
        open_stdin: true,
        stop_signal: some("SIGQUIT"),
        stop_grace_period: seconds(90),
        read_only: true,
        privileged: true,
        cap_add: strings(&["NET_ADMIN"]),
        cap_drop: strings(&["ALL"]),
        security: SecurityOptions {
            seccomp: SeccompProfile::Unconfined,
            no_new_privileges: true,
            ..SecurityOptions::default()
        },
        mounts: mounts(),
        secrets: vec![SecretFile {
            secret: text("shop_key"),
            id: Some(SecretId::from_random(11)),
            template: false,
            file: file("/k"),
        }],
        configs: vec![ConfigFile {
            config: text("shop_cfg"),
            id: Some(ConfigId::from_random(12)),
            template: false,
            file: file("/c"),
        }],
        probes: model::Probes::new(),
        healthcheck: Some(Healthcheck {
            test: Some(test),
            interval: seconds(30),
            timeout: seconds(5),
            retries: Some(3),
            start_period: seconds(10),
            start_interval: seconds(1),
        }),
        extra_hosts: vec![
            HostEntry { host: text("api"), address: HostAddress::Ip("192.0.2.7".parse().unwrap()) },
            HostEntry { host: text("node"), address: HostAddress::HostGateway },
        ],
        dns: vec!["9.9.9.9".parse().unwrap(), "2620:fe::fe".parse().unwrap()],
        dns_search: strings(&["example.org"]),
        dns_options: strings(&["ndots:2"]),
        sysctls: map([("net.core.somaxconn", text("1024"))]),
        ulimits: map([("nofile", Ulimit { soft: 1024, hard: -1 })]),
        shm_size: Some(1 << 26),
        devices: vec![Device { source: text("/dev/fuse"), target: text("/dev/f"), permissions: text("rw") }],
        resources: Resources {
            limits: Limits {
                nano_cpus: Some(1_500_000_000),
                cpu_shares: Some(512),
                cpuset: some("0-1"),
                memory: Some(1 << 30),
                memory_swap: Some(-1),
                pids: Some(100),
                ..Limits::default()
            },
            reservations: Reservations { nano_cpus: 250_000_000, memory: 1 << 20, ..Reservations::default() },
        },
        pid: PidMode::Host,
        ipc: IpcMode::Host,
        // The round-trip tests that use `strategies` cover the remaining fields.
        uts: NamespaceMode::Private,
        userns: UsernsMode::Private,
        cgroupns: CgroupnsMode::Default,
        systemd: SystemdMode::Detect,
        cgroup_parent: None,
        device_cgroup_rules: Vec::new(),
        runtime: None,
        device_requests: Vec::new(),
        oom_score_adj: Some(-500),
        restart: RestartPolicy {
            condition: RestartCondition::OnFailure,
            max_attempts: Some(4),
            delay: seconds(2),
            window: seconds(60),
            ends_unhealthy: false,
        },
        exposed: Vec::new(),
        init: false,
        post_start: Vec::new(),
        pre_stop: Vec::new(),
        log: LogConfig { driver: LogDriver::Local, options: map([("max-size", text("1m"))]) },
    }
}

fn port() -> PortSpec {
    PortSpec {
        host_ip: Some("127.0.0.1".parse().unwrap()),
        published: Some(8080),
        target: 80,
        protocol: Protocol::Udp,
        mode: PublishMode::Host,
        choose_from: None,
        name: None,
        snat: false,
    }
}

fn member() -> Option<StackMember> {
    Some(StackMember { stack: text("shop"), key: text("web") })
}

/// Returns a service spec with most fields set.
pub fn service_spec() -> ServiceSpec {
    let attachment = AttachmentSpec {
        network: text("shop_front"),
        aliases: strings(&["www"]),
        ipv4_address: Some("10.4.0.9".parse().unwrap()),
        ipv6_address: Some("fd00::9".parse().unwrap()),
        ..AttachmentSpec::default()
    };

    let dependency =
        Dependency { condition: DependencyCondition::ServiceHealthy, restart: true, required: true, skipped: false };
    ServiceSpec {
        name: text("shop-web"),
        labels: map([("c", text("3"))]),
        stack: member(),
        mode: ServiceMode::Replicated { replicas: 3 },
        container: container(HealthTest::Shell(text("curl -f localhost"))),
        group: Default::default(),
        container_name: some("web"),
        container_prefix: None,
        network: NetworkMode::Networks(vec![attachment]),
        ports: vec![port()],
        endpoint_mode: EndpointMode::Dnsrr,
        schedule: None,
        depends_on: map([("db", dependency)]),
        placement: Placement { node: Some(NodeId::from_random(13)), ..Placement::default() },
        step_of: None,
        kind: ServiceKind::Project,
        rollback: None,
        autoscale: None,
        min_available: None,
        ordered: false,
        volume_policies: Default::default(),
        endpoints: Vec::new(),
        force_update: 0,
        balancing: Default::default(),
        routes: Vec::new(),
        backend_cas: Default::default(),
        singleton: false,
        verbatim: String::new(),
    }
}

fn attachments() -> Vec<Attachment> {
    let addresses = vec!["10.4.0.10".parse().unwrap(), "fd00::a".parse().unwrap()];
    vec![Attachment { network: NetworkId::from_random(14), addresses }]
}

fn task_with(id: u128, spec: TaskSpec) -> Task {
    let container = ContainerStatus {
        id: ContainerId::from_random([0xab; 32]),
        phase: ContainerPhase::Exited,
        pid: Some(4242),
        exit_code: Some(137),
        oom_killed: true,
        health: Health::Unhealthy,
        restart_count: 5,
        restarts_done: 6,
        started_at: Timestamp(1_700_000_000_000_000_001),
        finished_at: Timestamp(1_700_000_000_000_000_002),
        attachments: attachments(),
    };

    Task {
        id: TaskId::from_random(id),
        meta: Meta { version: 7, created_at: Timestamp(8), updated_at: Timestamp(-9) },
        service: ServiceId::from_random(15),
        slot: 2,
        name: text("shop-web-2"),
        spec: spec.into(),
        spec_version: 16,
        node: Some(NodeId::from_random(u128::MAX)),
        desired: TaskState::Shutdown,
        intent: RunRequest { stopped: true, restarts: 17 },
        predecessor: Some(TaskId::from_random(18)),
        volumes_since: None,
        is_replica: false,
        failed_attempts: 2,
        pinned_node: None,
        fencing_token: None,
        home: None,
        storage_check_since: None,
        run: None,
        volumes: Default::default(),
        status: TaskStatus {
            state: TaskState::Failed,
            revision: 19,
            volumes: Default::default(),
            at: Timestamp(20),
            message: text("ended"),
            error: Some("exit code 137".into()),
            container: Some(container),
            members: Default::default(),
            has_anonymous_volume: false,
            anonymous_paths: Default::default(),
            storage: model::StorageCheck::Unanswered,
        },
    }
}

/// Returns a task with most fields set.
pub fn task() -> Task {
    let test = HealthTest::Exec(strings(&["/probe", "--fast"]));
    task_with(21, TaskSpec { container: container(test), network: NetworkMode::Host, ..TaskSpec::default() })
}

/// Returns an assignments diff with one entry of each kind.
pub fn assignments_diff() -> AssignmentsDiff {
    let task = task_with(
        22,
        TaskSpec { container: container(HealthTest::Disabled), network: NetworkMode::None, ..TaskSpec::default() },
    );
    let network = NetworkAssignment {
        id: NetworkId::from_random(23),
        name: text("shop_front"),
        subnets: vec!["10.4.0.0/24".parse().unwrap()],
        blocks: vec!["10.4.0.64/26".parse().unwrap()],
        internal: true,
        attachable: true,
        fixed: Vec::new(),
        driver: String::new(),
        options: Default::default(),
        gateways: Vec::new(),
        reserved: Vec::new(),
        remote_prefixes: Default::default(),
        claims: Vec::new(),
        config_from: None,
    };

    let backend = Backend {
        spec_version: 0,
        slot: None,
        is_canary: false,
        is_unready: false,
        hostname: None,
        task: TaskId::from_random(24),
        name: text("shop-web-1"),
        node: NodeId::from_random(25),
        attachments: attachments(),
        is_serving: true,
    };

    let endpoint = ServiceEndpoint {
        canary: None,
        routes: Vec::new(),
        service: ServiceId::from_random(26),
        name: text("shop-web"),
        labels: Default::default(),
        stack: member(),
        mode: EndpointMode::Dnsrr,
        networks: vec![EndpointNetwork {
            named_vips: Default::default(),
            network: NetworkId::from_random(27),
            vips: vec!["10.4.0.2".parse().unwrap()],
            aliases: strings(&["www"]),
            internal: false,
            bypasses_host: false,
        }],
        ports: vec![port()],
        backends: vec![backend],
        revisions: Vec::new(),
        starting: Vec::new(),
        named: Vec::new(),
        granted_ports: Vec::new(),
        route_state: model::RouteState::default(),
        may_be_idle: false,
        reports_usage: false,
        revised_at: model::Timestamp::default(),
        orphaned_addresses: Vec::new(),
        serving_labels: None,
        balancing: Default::default(),
        version: 0,
    };

    AssignmentsDiff {
        upserts: Assignments {
            tasks: [(task.id, task.into())].into(),
            networks: [(network.id, network)].into(),
            endpoints: [(endpoint.service, endpoint)].into(),
            secrets: [(SecretId::from_random(28), SecretData::new(b"hunter2".to_vec()))].into(),
            configs: [(ConfigId::from_random(29), b"key = value\n".to_vec().into())].into(),
            ..Assignments::default()
        },
        removed_tasks: vec![TaskId::from_random(30)],
        removed_networks: vec![NetworkId::from_random(31)],
        removed_endpoints: vec![ServiceId::from_random(32)],
        removed_secrets: vec![SecretId::from_random(33)],
        removed_configs: vec![ConfigId::from_random(34)],
        ..AssignmentsDiff::default()
    }
}

/// Returns a diff that also has the WireGuard mesh.
pub fn mesh_diff() -> AssignmentsDiff {
    let mut diff = assignments_diff();
    let node = NodeId::from_random(35);
    let remote_prefixes = vec!["10.4.0.128/26".parse().unwrap(), "10.4.0.7/32".parse().unwrap()];
    diff.upserts
        .networks
        .values_mut()
        .for_each(|network| drop(network.remote_prefixes.insert(node, remote_prefixes.clone())));

    let address = "192.0.2.7".parse().unwrap();
    let end = WireGuardEndpoint {
        key: MeshKey::new([7; 32]),
        address,
        port: 2378,
        images: None,
        mtu: None,
        stale_since: None,
        terminates_tls: false,
    };

    diff.upserts.peers.insert(node, end);
    AssignmentsDiff { removed_peers: vec![NodeId::from_random(36)], data_path_port: Some(Some(2378)), ..diff }
}

/// Returns a diff that also has image serving between nodes.
pub fn images_diff() -> AssignmentsDiff {
    let mut diff = mesh_diff();
    diff.upserts.peers.values_mut().for_each(|end| end.images = Some("192.0.2.7:2377".parse().unwrap()));
    diff
}

/// Returns a diff that also has the standalone containers of other nodes.
pub fn peer_endpoints_diff() -> AssignmentsDiff {
    let mut diff = images_diff();
    let addresses = vec!["10.4.0.130".parse().unwrap()];
    let attached =
        StandaloneEndpoint { network: NetworkId::from_random(37), names: vec!["db".into(), "store".into()], addresses };
    diff.upserts.peer_endpoints.insert(NodeId::from_random(35), vec![attached]);
    AssignmentsDiff { removed_peer_endpoints: vec![NodeId::from_random(36)], ..diff }
}
