mod granted;
mod groups;

use model::confinement::SHARED_WITH_LABEL;
use model::{
    CgroupnsMode, ContainerSpec, Hook, HostAddress, HostEntry, IpcMode, LogDriver, Mount, MountSource, NamespaceMode,
    NetworkMode, NetworkSpec, PidMode, STACK_LABEL, SeccompProfile, SecretSpec, ServiceKind, Stack, StackMember,
    VolumeSpec,
};

use super::*;
use crate::rules::admit::admit;
use crate::state::{IdSource, IntentAction, Recreate};
use crate::test_fixture::{
    STACK, TestCluster, config, config_file, hourly, network, on, port, rolling, secret, secret_file, stack,
};

/// A change to a valid object, and part of the error that it must cause.
type Case<T> = (&'static str, fn(&mut T));

fn web(change: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = ServiceSpec { name: "shop_web".into(), ..rolling("web", |_| ()) };
    change(&mut spec);
    spec
}

fn mount(source: MountSource) -> Mount {
    Mount { target: "/data".into(), read_only: false, source }
}

fn volume(name: &str, spec: VolumeSpec) -> Mount {
    mount(MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec })
}

fn pair(key: &str, value: &str) -> std::collections::BTreeMap<String, String> {
    [(key.into(), value.into())].into()
}

/// Returns the stack `shop_eu`, whose names also fit the deployer's stack `shop`.
fn other_stack() -> Stack {
    let owner = || Some("shop_eu".to_owned());
    let db = web(|db| {
        db.name = "shop_eu_db".into();
        db.stack = Some(StackMember { stack: "shop_eu".into(), key: "db".into() });
        db.network = NetworkMode::Networks(vec![on("shop_eu_net")]);
        let spec = VolumeSpec { labels: pair(STACK_LABEL, "shop_eu"), ..VolumeSpec::default() };
        db.container.mounts = vec![volume("shop_orders", spec)];
    });

    let proxy = NetworkSpec { stack: owner(), labels: pair(SHARED_WITH_LABEL, "blog, shop"), ..network("proxy", &[]) };
    Stack {
        name: "shop_eu".into(),
        services: vec![db],
        networks: vec![NetworkSpec { stack: owner(), ..network("shop_eu_net", &[]) }, proxy],
        secrets: vec![SecretSpec { stack: owner(), ..secret("shop_eu_key", "x") }],
        configs: vec![model::ConfigSpec { stack: owner(), ..config("shop_eu_conf", "x") }],
        ..Stack::default()
    }
}

fn cluster() -> TestCluster {
    let mut world = TestCluster::new(1);
    world.up(other_stack()).unwrap();
    world
}

/// Runs a command as the deployer of `shop`.
fn run(world: &mut TestCluster, command: Command) -> Result<(), Refusal> {
    let mut commands = [command];
    admit(&world.state, &Scope([STACK.into()].into()), &mut commands, world.now)?;
    world.apply(commands);
    Ok(())
}

fn deploy(world: &mut TestCluster, stack: Stack) -> Result<(), Refusal> {
    let command = world.apply_command(stack, |_| ());
    run(world, command)
}

#[track_caller]
fn assert_denied(result: Result<(), Refusal>, expected: &str) {
    let error = result.expect_err(expected);
    assert!(!matches!(error, Refusal::Invalid(_)), "{expected}: {error}");
    assert!(error.to_string().contains(expected), "{expected}: {error}");
}

#[test]
fn one_off_task_stays_in_its_stack_and_counts_against_the_quota() {
    let mut world = cluster();
    deploy(&mut world, stack([web(|_| ())])).unwrap();
    let job = model::one_off::OneOff::default().job(world.service("web"), 1);
    let create = |spec| Command::CreateService { spec: Box::new(spec), ids: IdSource::new(77) };

    // The job would get the registry credentials of its origin.
    let mut forged = job.clone();
    let foreign = world.state.service_named("shop_eu_db").unwrap().id;
    forged.container.labels.insert(model::one_off::ORIGIN_LABEL.into(), foreign.to_string());
    assert!(run(&mut world, create(forged)).is_err());

    run(&mut world, create(job)).unwrap();
    assert_eq!(usage(&world.state, STACK, model::grants::Resource::Replicas), 2);
}

#[test]
fn images_of_other_stacks_cannot_be_run_or_mounted() {
    let mut world = cluster();
    let mounting = |image: &str, id: Option<String>| {
        stack([web(|it| {
            it.container.mounts = vec![mount(MountSource::Image { image: image.into(), id, subpath: None })]
        })])
    };

    for image in ["shop_eu_db", "shop_eu-db", "docker.io/library/shop_eu_db:1", "registry.orca/shop_eu/db"] {
        assert_denied(
            deploy(&mut world, stack([web(|it| it.container.image = image.into())])),
            "another stack's image",
        );
        assert_denied(deploy(&mut world, mounting(image, None)), "another stack's image");
    }
    assert_denied(deploy(&mut world, mounting("busybox", Some("ab".into()))), "an image mount by ID");
    deploy(&mut world, stack([web(|it| it.container.image = "shop_us_db".into())])).unwrap();
}

#[test]
fn deployer_deploys_rolls_back_and_removes_its_stack() {
    let mut world = cluster();
    for image in ["one", "two"] {
        let spec = web(|it| {
            it.container.image = image.into();
            it.container.secrets = vec![secret_file("shop_key")];
            it.container.mounts = vec![volume("shop_data", VolumeSpec::default())];
            (it.container.cap_drop, it.container.cap_add) = (vec!["ALL".into()], vec!["cap_chown".into()]);
            it.network = NetworkMode::Networks(vec![on("shop_default"), on("proxy")]);
            it.ports = vec![port(Some(8080))];
        });
        deploy(&mut world, Stack { secrets: vec![secret("shop_key", image)], ..stack([spec]) }).unwrap();
    }

    let secrets = model::RollbackSecrets::Restore;
    run(&mut world, Command::RollbackStack { stack: STACK.into(), release: 1, secrets, ids: IdSource::new(9) })
        .unwrap();
    world.reconcile();
    assert_eq!(world.task("web").spec.container.labels[CONFINED_LABEL], STACK);
    run(&mut world, Command::RemoveStack { stack: STACK.into(), services: Vec::new() }).unwrap();
}

#[test]
fn routes_cannot_use_the_hosts_or_secrets_of_another_stack() {
    let mut world = TestCluster::new(1);
    let mut other = other_stack();
    other.services[0].routes = vec!["eu.shop.test:80".parse().unwrap()];
    world.up(other).unwrap();
    let mut route = |text: &str| deploy(&mut world, stack([web(|it| it.routes = vec![text.parse().unwrap()])]));
    for taken in ["eu.shop.test/login:80", "*.shop.test:80"] {
        assert!(route(taken).unwrap_err().to_string().contains("belongs to stack shop_eu"));
    }
    assert_denied(route("host=shop.test,target=80,basic-auth=shop_eu_key"), "secret shop_eu_key does not belong");
    assert_denied(route("host=shop.test,target=80,maintenance-page=shop_eu_key"), "secret shop_eu_key does not belong");
    assert_denied(route("host=example.com,target=80,tls=local"), "public host name");
    route("shop.test:80").unwrap();
}

#[test]
fn deployer_starts_maintenance_only_in_its_own_stacks() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, stack([web(|it| it.routes = vec!["shop.test:80".parse().unwrap()])])).unwrap();

    for (own, is_allowed) in [(STACK, true), ("blog", false)] {
        let services = vec![world.service("web").id];
        let command = Command::SetMaintenance { services, maintenance: Some(model::Maintenance::default()) };
        let result = admit(&world.state, &Scope([own.into()].into()), &mut [command], world.now);
        assert_eq!(result.is_ok(), is_allowed, "{result:?}");
    }
}

#[test]
fn deployer_ends_only_the_maintenance_of_a_deployer() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, stack([web(|it| it.routes = vec!["shop.test:80".parse().unwrap()])])).unwrap();
    let id = world.service("web").id;
    let set = |on: bool| Command::SetMaintenance { services: vec![id], maintenance: on.then(Default::default) };

    run(&mut world, set(true)).unwrap();
    run(&mut world, set(false)).unwrap();

    world.apply([set(true)]);
    for on in [true, false] {
        assert_denied(run(&mut world, set(on)), "an admin started the maintenance");
    }
}

#[test]
fn container_settings_that_reach_the_host_are_denied() {
    fn host(address: HostAddress) -> HostEntry {
        HostEntry { host: "h".into(), address }
    }
    let cases: &[Case<ContainerSpec>] = &[
        ("privileged mode", |it| it.privileged = true),
        ("cap_add", |it| it.cap_add = vec!["ALL".into()]),
        ("cap_add", |it| (it.cap_drop, it.cap_add) = (vec!["ALL".into()], vec!["SYS_ADMIN".into()])),
        ("devices", |it| it.device_cgroup_rules = vec!["a *:* rwm".into()]),
        ("PID", |it| it.pid = PidMode::Host),
        ("PID", |it| it.pid = PidMode::Container("db".into())),
        ("IPC", |it| it.ipc = IpcMode::Host),
        ("UTS", |it| it.uts = NamespaceMode::Host),
        ("user namespace", |it| it.userns = model::UsernsMode::Host),
        ("cgroup namespace", |it| it.cgroupns = CgroupnsMode::Host),
        ("cgroup_parent", |it| it.cgroup_parent = Some("/".into())),
        ("runtime", |it| it.runtime = Some("crun".into())),
        ("annotations", |it| it.annotations = pair("run.oci.hooks.stdout", "/etc/passwd")),
        ("oom_score_adj", |it| it.oom_score_adj = Some(-1)),
        ("real-time", |it| it.resources.limits.cpu_rt_runtime = Some(-1)),
        ("sysctls", |it| it.sysctls = pair("kernel.core_pattern", "|/x")),
        ("sysctls", |it| it.sysctls = pair("net./../kernel/core_pattern", "|/x")),
        ("extra_hosts", |it| it.extra_hosts = vec![host(HostAddress::HostGateway)]),
        ("extra_hosts", |it| it.extra_hosts = vec![host(HostAddress::Ip([169, 254, 169, 254].into()))]),
        ("hooks", |it| it.pre_stop = vec![Hook { privileged: true, ..Hook::default() }]),
        ("seccomp", |it| it.security.seccomp = SeccompProfile::Custom("{}".into())),
        ("apparmor", |it| it.security.apparmor = Some("unconfined".into())),
        ("option label", |it| it.security.labels = vec!["disable".into()]),
        ("systempaths", |it| it.security.systempaths_unconfined = true),
        ("masked", |it| it.security.masked_paths = Some(Vec::new())),
        ("read-only paths", |it| it.security.read_only_paths = Some(Vec::new())),
        ("writable-cgroups", |it| it.security.writable_cgroups = true),
        ("logging driver", |it| it.log.driver = LogDriver::Syslog),
        ("logging option", |it| it.log.options = pair("syslog-address", "unix:///run/orca/orca.sock")),
        ("volumes_from", |it| it.mounts = vec![mount(MountSource::VolumesOf { container: "db".into() })]),
        ("bind mount", |it| {
            let (create, propagation, recursive, relabel) = Default::default();
            it.mounts = vec![mount(MountSource::Bind { path: "/".into(), create, propagation, recursive, relabel })];
        }),
        ("volume plugin", |it| {
            it.mounts = vec![volume("shop_a", VolumeSpec { driver: Some("san".into()), ..Default::default() })];
        }),
        ("driver_opts", |it| {
            it.mounts = vec![volume("shop_a", VolumeSpec { driver_opts: pair("device", "/"), ..Default::default() })];
        }),
    ];

    let mut world = cluster();
    for (expected, change) in cases {
        assert_denied(deploy(&mut world, stack([web(|it| change(&mut it.container))])), expected);
    }
}

#[test]
fn objects_names_and_labels_of_other_stacks_are_denied() {
    let cases: &[Case<ServiceSpec>] = &[
        ("secret shop_eu_key does not", |it| it.container.secrets = vec![secret_file("shop_eu_key")]),
        ("config shop_eu_conf does not", |it| it.container.configs = vec![config_file("shop_eu_conf")]),
        ("network shop_eu_net does not", |it| it.network = NetworkMode::Networks(vec![on("shop_eu_net")])),
        ("host network", |it| it.network = NetworkMode::Host),
        ("another container", |it| it.network = NetworkMode::Container("db".into())),
        ("node-local", |it| it.network = NetworkMode::Networks(vec![model::AttachmentSpec { local: true, ..on("a") }])),
        ("belongs to stack shop_eu", |it| it.container.mounts = vec![volume("shop_orders", Default::default())]),
        ("reserved for stack shop_eu", |it| it.container.mounts = vec![volume("shop_eu_new", Default::default())]),
        ("starts with shop_", |it| it.container.mounts = vec![volume("shopping", Default::default())]),
        ("reserved for stack shop_eu", |it| it.name = "shop_eu_web".into()),
        ("starts with shop_", |it| it.container_name = Some("blog_db.1".into())),
        ("the label", |it| it.labels = pair(STACK_LABEL, "shop_eu")),
        ("the label", |it| it.labels = pair(CONFINED_LABEL, "shop_eu")),
        ("the label", |it| it.container.labels = pair(model::compose_label::PROJECT, "blog")),
        ("the label", |it| it.container.labels = pair("io.orca.build", "")),
        ("the unapplied label", |it| it.labels = pair("io.orca.route", "bank.example.com:80")),
        ("`tls: local`", |it| {
            it.labels = pair("io.orca.route", "host=bank.example.com,target=80,tls=local");
            it.apply_labels().unwrap();
        }),
        ("port 2378", |it| it.ports = vec![port(Some(2378))]),
        ("Compose project", |it| it.kind = ServiceKind::Project),
    ];

    let mut world = cluster();
    for (expected, change) in cases {
        assert_denied(deploy(&mut world, stack([web(change)])), expected);
    }
}

#[test]
fn deployer_may_let_writers_share_a_volume() {
    let spec = web(|it| it.labels = pair(model::SHARED_VOLUME_LABEL, "true"));
    assert!(service::check_settings(&spec, STACK).is_ok());
}

#[test]
fn label_may_hold_a_setting_of_the_service() {
    let mut spec = web(|it| it.labels = pair("io.orca.route", "shop.test:80"));
    spec.apply_labels().unwrap();
    assert!(service::check_settings(&spec, STACK).is_ok());
}

#[test]
fn service_cannot_pose_as_another_by_name_or_address() {
    let cases: &[Case<ServiceSpec>] = &[
        ("a dot", |it| it.name = "shop_x.example.com".into()),
        ("a dot", |it| it.container_name = Some("shop_db.1".into())),
        ("reserved for stack shop_eu", |it| it.name = "shop_EU_db".into()),
        ("outside stack shop", |it| it.container_name = Some("shop_Legacy".into())),
        ("the key", |it| it.stack = Some(StackMember { stack: STACK.into(), key: "eu_db".into() })),
        ("endpoint mode", |it| it.endpoint_mode = model::EndpointMode::Container),
        ("MAC address", |it| {
            let mac_address = Some(model::MacAddress::from_ip([10, 0, 0, 2].into()));
            it.network = NetworkMode::Networks(vec![model::AttachmentSpec { mac_address, ..on("proxy") }]);
        }),
    ];

    let mut world = TestCluster::new(1);
    let mut other = other_stack();
    other.services[0].container_name = Some("shop_legacy".into());
    world.up(other).unwrap();

    for (expected, change) in cases {
        assert_denied(deploy(&mut world, stack([web(change)])), expected);
    }
}

#[test]
fn task_on_a_bridge_cannot_answer_arp_for_its_neighbours() {
    for (driver, networks, is_restricted) in
        [("bridge", vec![on("proxy")], true), ("overlay", vec![on("proxy")], false), ("overlay", Vec::new(), true)]
    {
        let mut world = TestCluster::new(1);
        let mut other = other_stack();
        other.networks[1].driver = driver.into();
        world.up(other).unwrap();

        let mut spec = web(|it| it.network = NetworkMode::Networks(networks));
        deploy(&mut world, stack([spec.clone()])).unwrap();
        world.reconcile();
        assert_eq!(world.task("web").spec.container.cap_drop == ["NET_RAW"], is_restricted, "{driver}");

        spec.container.sysctls = pair("net.ipv4.conf.all.proxy_arp_pvlan", "1");
        assert_eq!(deploy(&mut world, stack([spec])).is_err(), is_restricted, "{driver}");
    }
}

#[test]
fn hostname_of_a_deployers_task_is_public_only_while_the_admins_spec_has_it() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, stack([web(|it| it.container.hostname = Some("db".into()))])).unwrap();

    for hostname in [Some("db".to_owned()), None] {
        world.finish();
        world.update("web", |spec| {
            spec.labels.remove(CONFINED_LABEL);
            spec.container.hostname.clone_from(&hostname);
        });

        let assigned = crate::nodes::assignment::assignments(&world.state, crate::test_fixture::node(1));
        assert_eq!(assigned.endpoints[&world.service("web").id].backends[0].hostname, hostname);
    }
}

#[test]
fn later_stack_does_not_adopt_the_objects_of_a_deployer() {
    let cases: &[Case<Stack>] = &[
        ("shop_eu_net", |it| it.networks.push(network("shop_eu_net", &[]))),
        ("shop_eu_key", |it| it.secrets.push(secret("shop_eu_key", "x"))),
        ("shop_eu_conf", |it| it.configs.push(config("shop_eu_conf", "x"))),
    ];

    for (planted, change) in cases {
        let mut world = TestCluster::new(1);
        let mut shop = stack([web(|_| ())]);
        change(&mut shop);
        deploy(&mut world, shop).unwrap();
        let error = world.up(other_stack()).unwrap_err();
        assert!(matches!(&error, ApplyError::NameConflict { name, .. } if name == planted), "{error}");
    }
}

#[test]
fn names_are_reserved_for_a_stack_that_only_has_a_deployer() {
    let mut world = TestCluster::new(1);
    let user = model::ApiUser {
        name: "eu".into(),
        role: model::access::Role::Deployer,
        stacks: ["shop_eu".into()].into(),
        read_all: false,
        certificate: String::new(),
        created_at: world.now,
        expires_at: world.now,
        previous: Vec::new(),
        created_by: String::new(),
    };
    world.state.users.by_name.insert(user.name.clone(), user.into());
    assert_denied(deploy(&mut world, stack([web(|it| it.name = "shop_eu_web".into())])), "reserved for stack shop_eu");
}

#[test]
fn networks_cannot_use_host_interfaces_or_capture_addresses() {
    let cases: &[Case<NetworkSpec>] = &[
        ("driver macvlan", |it| (it.driver, it.options) = ("macvlan".into(), pair("parent", "eth0"))),
        ("driver option", |it| it.options = pair("com.docker.network.bridge.enable_ip_masquerade", "false")),
        ("no grant for subnet", |it| it.subnets = vec!["203.0.113.0/24".parse().unwrap()]),
    ];
    for (expected, change) in cases {
        let mut stack = stack([web(|_| ())]);
        change(&mut stack.networks[0]);
        assert_denied(deploy(&mut cluster(), stack), expected);
    }
}

#[test]
fn networks_cannot_use_the_settings_of_nodes_or_claim_ingress() {
    let cases: &[Case<NetworkSpec>] = &[
        ("driver macvlan", |it| (it.driver, it.config_from) = ("macvlan".into(), Some("site".into()))),
        ("driver ipvlan", |it| (it.driver, it.config_from) = ("ipvlan".into(), Some("site".into()))),
        ("driver bridge", |it| it.driver = "bridge".into()),
        ("an ingress network", |it| it.ingress = true),
    ];
    for (expected, change) in cases {
        let labels = pair(STACK_LABEL, STACK);
        let mut spec = NetworkSpec { name: "shop_lan".into(), driver: "overlay".into(), labels, ..Default::default() };
        change(&mut spec);
        let create = Command::CreateNetwork { spec: Box::new(spec), ids: IdSource::new(500) };
        assert_denied(run(&mut TestCluster::joined(), create), expected);
    }

    // The state machine rejects this network first, so only a direct call reaches the rule.
    let overlay = NetworkSpec { config_from: Some("site".into()), ..Default::default() };
    assert!(super::network::check_network(&overlay).unwrap_err().to_string().contains("config-only"));
}

#[test]
fn service_joins_the_lan_only_if_an_admin_shares_it() {
    let join = |label: &str| {
        let spec = NetworkSpec {
            name: "lan".into(),
            driver: "macvlan".into(),
            config_from: Some("site".into()),
            labels: pair(label, STACK),
            ..Default::default()
        };
        let mut world = TestCluster::joined();
        world.apply([Command::CreateNetwork { spec: Box::new(spec), ids: IdSource::new(500) }]);

        let mut shop = stack([web(|_| ())]);
        let on_lan = model::AttachmentSpec { network: "lan".into(), ..Default::default() };
        shop.services[0].network = model::NetworkMode::Networks(vec![on_lan]);
        shop.external_networks.push("lan".into());
        deploy(&mut world, shop)
    };

    assert_denied(join("team"), "does not belong to stack");
    assert_denied(join(STACK_LABEL), "driver macvlan");
    join(model::confinement::SHARED_WITH_LABEL).unwrap();
}

#[test]
fn other_stacks_cannot_be_changed_or_probed() {
    let mut world = cluster();
    let unchanged = world.apply_command(other_stack(), |_| ());
    let ids = IdSource::new(9);
    assert_denied(run(&mut world, unchanged), "outside the stacks");

    world.reconcile();
    let db = world.state.service_named("shop_eu_db").unwrap().clone();
    let service = db.id;
    let expected_version = db.meta.version;
    let tasks = world.state.tasks_of(service).map(|task| task.id).collect();

    for command in [
        Command::RemoveStack { stack: "shop_eu".into(), services: Vec::new() },
        Command::UpdateService { service, spec: Box::new(web(|_| ())), expected_version },
        Command::WithdrawService { service, expected_version },
        Command::SetIntent { tasks, action: IntentAction::Stop, ids },
        Command::CreateService { spec: Box::new(web(|it| it.stack = None)), ids },
    ] {
        assert_denied(run(&mut world, command), "outside the stacks");
    }
    assert_denied(run(&mut world, Command::FinishRotation), "admin role");
}

#[test]
fn privileged_spec_of_an_admin_cannot_be_kept_restored_or_reconfigured() {
    let with_script =
        |text, services: Vec<ServiceSpec>| Stack { configs: vec![config("shop_sh", text)], ..stack(services) };
    let privileged = web(|it| (it.container.privileged, it.container.configs) = (true, vec![config_file("shop_sh")]));
    let mut world = cluster();
    world.up(with_script("good", vec![privileged])).unwrap();
    assert_denied(deploy(&mut world, with_script("evil", Vec::new())), "only an admin");
    let keep = world.apply_command(stack([web(|_| ())]), |apply| apply.recreate = Recreate::Never);
    assert_denied(run(&mut world, keep), "only an admin");

    world.up(stack([web(|_| ())])).unwrap();
    let service = world.service("web").id;
    let expected_version = world.service("web").meta.version;
    for command in [
        Command::RollbackService { service, failed: None, expected_version },
        Command::RollbackStack { stack: STACK.into(), release: 1, secrets: Default::default(), ids: IdSource::new(9) },
    ] {
        assert_denied(run(&mut world, command), "only an admin");
    }
    run(&mut world, Command::WithdrawService { service, expected_version }).unwrap();
}

#[test]
fn deployer_promotes_only_canaries_of_its_own_stacks() {
    let canary = Some(model::CanaryConfig { weight: 0, promote: model::Promotion::Manual, ..Default::default() });
    let mut world = TestCluster::new(1);
    for force_update in [0, 1] {
        let kind = ServiceKind::Swarm(model::UpdateConfig { canary, ..Default::default() });
        deploy(&mut world, stack([ServiceSpec { kind, force_update, ..web(|_| ()) }])).unwrap();
        world.finish();
    }

    let service = world.service("web").id;
    let expected_version = world.service("web").meta.version;
    let promote = Command::PromoteService { service, expected_version };
    assert!(admit(&world.state, &Scope(["blog".into()].into()), &mut [promote.clone()], world.now).is_err());
    run(&mut world, promote).unwrap();
}

#[test]
fn spec_with_foreign_objects_cannot_become_the_rollback_target() {
    let cases: &[Case<ServiceSpec>] = &[
        ("roll back to secret shop_eu_key", |it| it.container.secrets = vec![secret_file("shop_eu_key")]),
        ("roll back to network shop_eu_net", |it| it.network = NetworkMode::Networks(vec![on("shop_eu_net")])),
        ("roll back to volume shop_orders", |it| it.container.mounts = vec![volume("shop_orders", Default::default())]),
    ];
    for (expected, change) in cases {
        let mut world = cluster();
        world.up(stack([web(change)])).unwrap();
        assert_denied(deploy(&mut world, stack([web(|_| ())])), expected);
    }
}

#[test]
fn replacing_a_config_cannot_bypass_the_volume_check_of_nodes() {
    let with_script =
        |text, services: Vec<ServiceSpec>| Stack { configs: vec![config("shop_sh", text)], ..stack(services) };
    let spec = web(|it| {
        it.container.mounts = vec![volume("shop_data", VolumeSpec::default())];
        it.container.configs = vec![config_file("shop_sh")];
    });
    let mut world = cluster();
    world.up(with_script("good", vec![spec.clone()])).unwrap();
    assert_denied(deploy(&mut world, with_script("evil", Vec::new())), "a spec that an admin wrote");
    deploy(&mut world, with_script("new", vec![spec])).unwrap();
    run(
        &mut world,
        Command::RollbackStack { stack: STACK.into(), release: 1, secrets: Default::default(), ids: IdSource::new(9) },
    )
    .unwrap();
}

#[test]
fn expensive_templates_and_patterns_are_denied() {
    const LOOKUP: &str = r#"{{ index .Service.Labels "tier" }}"#;
    let cases: &[Case<ServiceSpec>] = &[
        ("labels in a hostname", |it| it.container.hostname = Some(LOOKUP.into())),
        ("255 bytes", |it| it.container.hostname = Some("{{.Task.Name}}".repeat(20))),
        ("functions", |it| it.container.env = pair("A", r#"{{{printf "%999999v" .Service.Labels}}"#)),
        ("functions", |it| it.container.env = pair("A", r#"{{.Service.Labels | printf "%999999v"}}"#)),
        ("1,000 templates", |it| it.container.env = pair("A", &"{".repeat(2_000))),
        ("KiB of labels", |it| {
            (it.labels, it.container.env) = (pair("tier", &"x".repeat(9_000)), pair("A", &LOOKUP.repeat(99)));
        }),
        ("logging pattern", |it| it.container.log.options = pair("env-regex", &r"\w".repeat(200))),
    ];

    let mut world = cluster();
    for (expected, change) in cases {
        assert_denied(deploy(&mut world, stack([web(change)])), expected);
    }

    let env = pair("A", &[LOOKUP, "{{.Service.Labels.tier}}", "{{.Task.Slot}}", "{{ own | upper }}"].concat());
    deploy(&mut world, stack([web(|it| it.container.env = env)])).unwrap();
}

#[test]
fn deployer_runs_only_unprivileged_jobs_of_its_own_stacks() {
    for (own, privileged, is_allowed) in [(STACK, false, true), ("blog", false, false), (STACK, true, false)] {
        let mut world = TestCluster::new(1);
        world.up(stack([hourly(web(|it| it.container.privileged = privileged))])).unwrap();
        let service = world.service("web").id;
        for command in [Command::RunJob { service, request: 0 }, Command::PauseSchedule { service, paused: true }] {
            let result = admit(&world.state, &Scope([own.into()].into()), &mut [command], world.now);
            assert_eq!(result.is_ok(), is_allowed, "{result:?}");
        }
    }
}
