//! Tests of imports through `apply`. Each malicious import is approved by a manager first, so that it reaches
//! validation.

use std::sync::Arc;

use model::{
    FirewallAction, FirewallMatch, FirewallRule, LocalState, NetworkMode, NetworkSpec, Protocol, Release, SecretFile,
    SecretSpec, ServiceSpec, Stack, StackMember, TaskState, Timestamp,
};

use crate::state::codec::{decode_entry, decode_state, encode_entry, encode_state, import_id};
use crate::state::{ApplyError, Command, Entry, IdSource, ImportApproval};
use crate::test_fixture::{
    JOINER_ADDRESS, NET, STACK, TestCluster, description, hourly, network, node, on, port, replicas, rolling, secret,
    secret_file, service, stack,
};

fn id(projects: &LocalState) -> String {
    import_id(JOINER_ADDRESS, projects)
}

fn approve(world: &mut TestCluster, projects: &LocalState) {
    world.apply([Command::SetImportApproval { id: id(projects), approved: true }]);
}

fn request(world: &mut TestCluster, number: u128, projects: &LocalState) -> Result<(), ApplyError> {
    world.try_apply([Command::ImportProjects { node: node(number), projects: Box::new(projects.clone()) }]).map(drop)
}

fn import(world: &mut TestCluster, projects: &LocalState) -> Result<(), ApplyError> {
    approve(world, projects);
    request(world, 9, projects)
}

fn connect(world: &mut TestCluster, number: u128) {
    world.apply([Command::RegisterNode { node: node(number), description: description() }]);
    world.converge();
}

fn shop_with_secret() -> Stack {
    let mut web = service("web");
    web.container.secrets = vec![secret_file("shop_key")];
    Stack { secrets: vec![secret("shop_key", "x")], ..stack([web]) }
}

fn of_stack(name: &str, key: &str) -> ServiceSpec {
    let stack = Some(StackMember { stack: name.into(), key: key.into() });
    ServiceSpec { name: format!("{name}-{key}"), stack, network: Default::default(), ..service(key) }
}

/// Returns a cluster with a service, a secret and a network that the joining node must not be able to access.
fn with_bank() -> TestCluster {
    let mut world = TestCluster::joined();
    let mut vault = of_stack("bank", "vault");
    vault.network = NetworkMode::Networks(vec![on("bank_default")]);
    vault.container.secrets = vec![secret_file("gold")];
    vault.ports = vec![port(Some(443))];
    let gold = SecretSpec { stack: Some("bank".into()), ..secret("gold", "au") };
    let net = NetworkSpec { stack: Some("bank".into()), ..network("bank_default", &["10.50.0.0/24"]) };
    world.up(Stack { name: "bank".into(), networks: vec![net], secrets: vec![gold], ..stack([vault]) }).unwrap();
    world.converge();
    world
}

#[test]
fn approval_allows_one_import_of_identical_content() {
    let projects = TestCluster::standalone(shop_with_secret()).state.projects();
    let mut world = TestCluster::joined();
    let unapproved = |projects: &LocalState| Err(ApplyError::ImportNotApproved { id: id(projects) });
    assert_eq!(request(&mut world, 9, &projects), unapproved(&projects));
    approve(&mut world, &projects);
    let changes: [fn(&mut LocalState); 5] = [
        |it| it.services[0].spec.container.privileged = true,
        |it| it.services[0].spec.mode = replicas(2),
        |it| it.networks[0].subnets = vec!["10.97.0.0/24".parse().unwrap()],
        |it| it.secrets[0].spec = secret("shop_key", "y"),
        |it| it.releases.push(Release::default()),
    ];
    for change in changes {
        let mut changed = projects.clone();
        change(&mut changed);
        assert_eq!(request(&mut world, 9, &changed), unapproved(&changed));
    }
    world.admit(10, "10.0.0.10");
    assert!(matches!(request(&mut world, 10, &projects), Err(ApplyError::ImportNotApproved { .. })), "another address");

    request(&mut world, 9, &projects).unwrap();
    let imported = world.state.clone();
    request(&mut world, 9, &projects).unwrap();
    assert!(world.state == imported, "a retry after a lost response changes nothing");
    world.admit(11, JOINER_ADDRESS);
    assert_eq!(request(&mut world, 11, &projects), unapproved(&projects));
}

#[test]
fn approvals_expire_can_be_revoked_and_survive_a_snapshot() {
    let projects = TestCluster::standalone(stack([service("web")])).state.projects();
    let mut world = TestCluster::joined();
    approve(&mut world, &projects);
    assert_eq!(
        world.state.audit_log.events().filter(|note| note.kind == "import" && note.action == "approve").count(),
        1
    );
    let (mut late, mut revoked) = (world.clone(), world.clone());
    late.now = late.now.plus(ImportApproval::LIFETIME);
    let revoke = Entry::new(Timestamp(1), vec![Command::SetImportApproval { id: id(&projects), approved: false }]);
    revoked.apply(decode_entry(&encode_entry(&revoke)).unwrap().commands);
    for mut world in [late, revoked] {
        assert!(matches!(request(&mut world, 9, &projects), Err(ApplyError::ImportNotApproved { .. })));
    }
    world.state = decode_state(&encode_state(&world.state)).unwrap();
    request(&mut world, 9, &projects).unwrap();
    assert_eq!(decode_state(&encode_state(&world.state)).unwrap().import_approvals, world.state.import_approvals);
}

#[test]
fn tasks_keep_running_under_the_new_node_id() {
    let mut shop = shop_with_secret();
    shop.networks[0].attachable = true;
    let before = TestCluster::standalone(shop);
    let mut world = TestCluster::joined();
    import(&mut world, &before.state.projects()).unwrap();
    connect(&mut world, 9);
    let (old, new) = (before.task("web"), world.task("web"));
    assert_eq!((old.id, &old.spec, &old.status), (new.id, &new.spec, &new.status));
    assert_eq!((new.node, new.desired), (Some(node(9)), TaskState::Running));
    assert_eq!(world.service("web").spec.placement.node, Some(node(9)));
    assert_eq!(world.service("web").endpoint, before.service("web").endpoint);
    let leases = |world: &TestCluster, node| world.state.network_named(NET).unwrap().leases[&node].clone();
    assert_eq!(leases(&world, node(9)), leases(&before, old.node.unwrap()));
    let again = import(&mut world, &LocalState::default());
    assert!(matches!(again, Err(ApplyError::NotFound { .. })), "a connected node cannot import");
}

#[test]
fn interrupted_join_can_be_retried_as_new_node() {
    let projects = TestCluster::standalone(shop_with_secret()).state.projects();
    let mut world = TestCluster::joined();
    import(&mut world, &projects).unwrap();
    world.reconcile();
    world.admit(10, JOINER_ADDRESS);
    approve(&mut world, &projects);
    request(&mut world, 10, &projects).unwrap();
    connect(&mut world, 10);
    assert_eq!((world.task("web").id, world.task("web").node), (projects.tasks[0].id, Some(node(10))));
    // Objects are never taken away from a node that has connected.
    world.admit(11, JOINER_ADDRESS);
    approve(&mut world, &projects);
    assert_eq!(
        request(&mut world, 11, &projects),
        Err(ApplyError::AlreadyExists { kind: "project", name: STACK.into() })
    );
}

#[test]
fn releases_rotated_secrets_and_firewall_rules_are_imported() {
    let release = |version: &str| {
        let mut web = rolling("web", |_| ());
        (web.container.image, web.container.secrets) = (version.into(), vec![secret_file("shop_key")]);
        Stack { secrets: vec![secret("shop_key", version)], ..stack([web]) }
    };
    let mut before = TestCluster::standalone(release("one"));
    before.up(release("two")).unwrap();
    before.finish();
    let own = FirewallMatch { node: Some(node(8)), ..FirewallMatch::default() };
    before.apply([
        Command::CreateSecret {
            spec: Box::new(SecretSpec { stack: None, ..secret("key", "x") }),
            ids: IdSource::new(5),
        },
        Command::SetFirewallRule { clients: FirewallMatch::default(), access: Some(FirewallAction::Deny) },
        Command::SetFirewallRule { clients: own, access: Some(FirewallAction::Allow) },
    ]);
    let mut projects = before.state.projects();
    let mut world = TestCluster::joined();
    import(&mut world, &projects).unwrap();
    assert!(world.state.secret_named("key").is_some());
    assert_eq!(world.state.secrets.len(), before.state.secrets.len());
    assert_eq!(world.state.tasks.len(), before.state.tasks.len());
    let clients = FirewallMatch { node: Some(node(9)), ..FirewallMatch::default() };
    assert_eq!(
        world.state.cluster.as_ref().unwrap().firewall.rules(),
        [FirewallRule { clients, access: FirewallAction::Allow }]
    );
    assert_eq!(world.state.releases[STACK].len(), 2);
    assert!(
        world.state.release_specs().chain(world.state.service_specs()).all(|spec| spec.placement.node == Some(node(9)))
    );

    projects.releases = (1..=12).map(|number| Release { stack: STACK.into(), number, ..Release::default() }).collect();
    let mut world = TestCluster::joined();
    import(&mut world, &projects).unwrap();
    assert!(world.state.releases[STACK].iter().map(|release| release.number).eq(3..=12));
}

#[test]
fn import_cannot_exhaust_firewall_rule_limit() {
    let rule = |port| {
        let clients = FirewallMatch { port: Some((Protocol::Tcp, port)), ..FirewallMatch::default() };
        FirewallRule { clients, access: FirewallAction::Deny }
    };
    let rules = |count| LocalState { firewall: (1..=count).map(rule).collect(), ..LocalState::default() };
    let mut world = TestCluster::joined();
    assert_eq!(import(&mut world, &rules(501)), Err(ApplyError::TooManyRules { limit: 500 }));
    import(&mut world, &rules(500)).unwrap();
}

#[test]
fn allocated_subnets_are_renumbered_on_conflict() {
    let before = TestCluster::standalone(stack([service("web")]));
    let theirs = before.state.network_named(NET).unwrap().subnets[0].to_string();
    let mut world = TestCluster::joined();
    let other = NetworkSpec { stack: Some("blog".into()), ..network("blog_default", &[&theirs]) };
    let news = ServiceSpec { network: NetworkMode::Networks(vec![on("blog_default")]), ..of_stack("blog", "news") };
    world.up(Stack { name: "blog".into(), networks: vec![other], ..stack([news]) }).unwrap();
    import(&mut world, &before.state.projects()).unwrap();
    connect(&mut world, 9);
    assert_ne!(world.state.network_named(NET).unwrap().subnets[0].to_string(), theirs);
    assert_ne!(world.task("web").id, before.task("web").id, "its container has an address in the old subnet");
}

fn set_subnet(projects: &mut LocalState, subnet: &str) {
    let network = &mut projects.networks[0];
    network.subnets = vec![subnet.parse().unwrap()];
    network.spec.subnets.clone_from(&network.subnets);
    network.leases.clear();
}

#[test]
fn approved_import_is_validated_like_a_deploy() {
    let honest = TestCluster::standalone(shop_with_secret()).state.projects();
    let mut world = with_bank();
    world.state.nodes.modify(node(1), |it| {
        it.description.subnets.insert("192.168.7.0/24".parse().unwrap(), "device eth0".into());
    });
    let assert_rejected = |expected: &str, change: &dyn Fn(&mut LocalState)| {
        let mut projects = honest.clone();
        change(&mut projects);
        let error = import(&mut world.clone(), &projects).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    };
    import(&mut world.clone(), &honest).unwrap();

    assert_rejected("not a valid service name", &|it| it.services[0].spec.name = "../\u{1b}[2J".into());
    assert_rejected("not a valid container name", &|it| it.services[0].spec.container_prefix = Some("../".into()));
    assert_rejected("not a valid network name", &|it| it.networks[0].spec.name = "a b".into());
    assert_rejected("not a valid secret name", &|it| it.secrets[0].spec.name = "../key".into());
    assert_rejected("at most 512000 are allowed", &|it| it.secrets[0].spec = secret("shop_key", &"x".repeat(600_000)));
    assert_rejected("replicas are too many", &|it| it.services[0].spec.mode = replicas(u32::MAX));
    assert_rejected("out of range", &|it| it.services[0].spec_version = u64::MAX);
    assert_rejected("too many tasks in slot 1", &|it| {
        it.tasks.push(model::Task { id: model::TaskId::from_random(77), ..it.tasks[0].clone() });
    });
    assert_rejected("already published by service bank-vault", &|it| it.services[0].spec.ports = vec![port(Some(443))]);

    assert_rejected("contains the loopback address", &|it| set_subnet(it, "::/0"));
    assert_rejected("contains the loopback address", &|it| {
        it.networks[0].subnets.push("127.0.0.0/24".parse().unwrap())
    });
    assert_rejected("too much of the cluster's address pool", &|it| set_subnet(it, "10.192.0.0/10"));
    assert_rejected("of network bank_default", &|it| set_subnet(it, "10.50.0.0/16"));
    assert_rejected("(its address)", &|it| set_subnet(it, "10.0.0.0/24"));
    assert_rejected("(device eth0)", &|it| {
        set_subnet(it, "192.168.7.0/25");
        it.networks[0].spec.attachable = true;
    });
    assert_rejected("creates devices on every node", &|it| {
        let spec = &mut it.networks[0].spec;
        (spec.driver, spec.attachable) = ("macvlan".into(), true);
        spec.options.insert("parent".into(), "eth0.50".into());
    });

    // References to the cluster's objects, and to names that it may use later.
    let (gold, bank) = (world.state.secret_named("gold").unwrap(), world.state.network_named("bank_default").unwrap());
    let vault = world.state.service_of_stack("bank", "vault").unwrap();
    for (name, id) in [("gold", None), ("gold", Some(gold.id)), ("lead", Some(gold.id)), ("future", None)] {
        let file = SecretFile { id, ..secret_file(name) };
        assert_rejected("not part of the import", &|it| it.services[0].spec.container.secrets = vec![file.clone()]);
        assert_rejected("not part of the import", &|it| {
            let mut spec = it.services[0].spec.clone();
            spec.container.secrets = vec![file.clone()];
            it.releases = vec![Release { stack: STACK.into(), services: vec![spec], ..Release::default() }];
        });
    }
    for name in ["bank_default", "future"] {
        assert_rejected("not part of the import", &|it| {
            it.services[0].spec.network = NetworkMode::Networks(vec![on(name)])
        });
    }
    assert_rejected("belongs to project \"future\"", &|it| it.secrets[0].spec.stack = Some("future".into()));
    assert_rejected("project bank already exists", &|it| {
        let spec = of_stack("bank", "helper");
        it.services.push(model::Service::new(model::ServiceId::from_random(77), Default::default(), spec, false));
    });
    assert_rejected("network shop_default already exists", &|it| it.networks[0].id = bank.id);
    assert_rejected("secret shop_key already exists", &|it| it.secrets[0].id = gold.id);
    assert_rejected("service shop-web already exists", &|it| it.services[0].id = vault.id);
    let running = world.state.tasks_of(vault.id).next().unwrap().status.clone();
    assert_rejected("container of task shop-web-1 already exists", &|it| it.tasks[0].status = running.clone());
    assert_rejected("already exists", &|it| it.tasks[0].id = world.state.tasks_of(vault.id).next().unwrap().id);
}

#[test]
fn imported_tasks_use_the_approved_service_spec() {
    let honest = TestCluster::standalone(shop_with_secret()).state.projects();
    let mut world = with_bank();
    approve(&mut world, &honest);
    let vault = world.state.service_of_stack("bank", "vault").unwrap().clone();
    let bank = world.state.network_named("bank_default").unwrap().id;
    let mut projects = honest.clone();
    let task = &mut projects.tasks[0];
    *Arc::make_mut(&mut task.spec) = model::TaskSpec::from(&vault.spec);
    let addresses = vec!["10.50.0.99".parse().unwrap()];
    task.status.container.as_mut().unwrap().attachments = vec![model::Attachment { network: bank, addresses }];
    let (impostor, stray) = (model::TaskId::from_random(77), model::TaskId::from_random(78));
    projects.tasks.push(model::Task { id: impostor, slot: 2, name: "bank-vault-1".into(), ..honest.tasks[0].clone() });
    projects.tasks.push(model::Task { id: stray, service: vault.id, ..honest.tasks[0].clone() });
    request(&mut world, 9, &projects).unwrap();
    let task = world.task("web");
    assert_eq!(task.spec, honest.tasks[0].spec);
    assert!(task.status.container.unwrap().attachments[0].addresses.is_empty());
    assert!(!world.state.tasks.contains_key(&impostor) && !world.state.tasks.contains_key(&stray));
}

#[test]
fn deploy_rejects_special_purpose_subnets() {
    let deploy = |subnet| TestCluster::new(1).up(Stack { networks: vec![network(NET, &[subnet])], ..stack([]) });
    for subnet in ["::/0", "0.0.0.0/0", "127.0.0.0/16", "128.0.0.0/1", "fe80::/64"] {
        assert!(matches!(deploy(subnet), Err(ApplyError::Invalid { kind: "network", .. })), "{subnet}");
    }
    for subnet in ["10.0.0.0/8", "169.254.170.0/24", "fd00::/64"] {
        deploy(subnet).unwrap();
    }
}

#[test]
fn run_that_starts_after_the_approval_is_imported() {
    let (mut own, mut world) = (TestCluster::standalone(stack([hourly(service("job"))])), TestCluster::joined());
    approve(&mut world, &own.state.projects());
    own.apply([Command::RunJob { service: own.service("job").id, request: 0 }]);
    own.converge();
    request(&mut world, 9, &own.state.projects()).unwrap();
    connect(&mut world, 9);
    assert_eq!(world.live("job")[0].id, own.task("job").id);
    assert_eq!(world.service("job").runs.history, own.service("job").runs.history);
}

#[test]
fn imported_routes_cannot_use_the_clusters_hosts_or_secrets() {
    let mut world = with_bank();
    let route = |text: &str| vec![text.parse().unwrap()];
    world.state.cluster_mut().spec.proxy_ports.https = 8443;
    let spec = Box::new(ServiceSpec { stack: None, routes: route("bank.test:80"), ..of_stack("solo", "web") });
    world.apply([Command::CreateService { spec, ids: IdSource::new(5) }]);
    let mut projects = TestCluster::standalone(stack([service("web"), service("db")])).state.projects();
    let mut with_route = |text: &str| {
        (projects.services[0].spec.stack, projects.services[0].spec.routes) = (None, route(text));
        import(&mut world.clone(), &projects).map_err(|error| error.to_string())
    };
    assert!(with_route("bank.test/login:80").unwrap_err().contains("belongs to service solo-web"));
    assert!(with_route("host=a.test,target=80,basic-auth=gold").unwrap_err().contains("not part of the import"));
    with_route("a.test:80").unwrap();
}
