//! Tests of imports through `apply`. Each attack is approved by a manager first, so that it reaches validation.

use std::sync::Arc;

use model::{
    Access, Clients, FirewallRule, NetworkMode, NetworkSpec, Projects, Protocol, Release, SecretFile, SecretSpec,
    ServiceSpec, Stack, StackMember, TaskState, Timestamp,
};

use crate::state::codec::{decode_entry, decode_state, encode_entry, encode_state, import_id};
use crate::state::{Command, Entry, IdSource, ImportApproval, Refusal};
use crate::world::{
    JOINER, NET, STACK, World, description, network, node, on, port, replicas, rolling, secret, secret_file, service,
    stack,
};

fn id(projects: &Projects) -> String {
    import_id(JOINER, projects)
}

fn approve(world: &mut World, projects: &Projects) {
    world.take([Command::SetImportApproval { id: id(projects), approved: true }]);
}

fn request(world: &mut World, number: u128, projects: &Projects) -> Result<(), Refusal> {
    world.entry([Command::ImportProjects { node: node(number), projects: Box::new(projects.clone()) }]).map(drop)
}

fn import(world: &mut World, projects: &Projects) -> Result<(), Refusal> {
    approve(world, projects);
    request(world, 9, projects)
}

fn connect(world: &mut World, number: u128) {
    world.take([Command::RegisterNode { node: node(number), description: description() }]);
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
fn with_bank() -> World {
    let mut world = World::joined();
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
fn an_approval_allows_one_import_of_the_same_content() {
    let projects = World::alone(shop_with_secret()).state.projects();
    let mut world = World::joined();
    let unapproved = |projects: &Projects| Err(Refusal::ImportNotApproved { id: id(projects) });
    assert_eq!(request(&mut world, 9, &projects), unapproved(&projects));
    approve(&mut world, &projects);
    let changes: [fn(&mut Projects); 5] = [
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
    assert!(matches!(request(&mut world, 10, &projects), Err(Refusal::ImportNotApproved { .. })), "another address");

    request(&mut world, 9, &projects).unwrap();
    let imported = world.state.clone();
    request(&mut world, 9, &projects).unwrap();
    assert!(world.state == imported, "a retry after a lost response changes nothing");
    world.admit(11, JOINER);
    assert_eq!(request(&mut world, 11, &projects), unapproved(&projects));
}

#[test]
fn approvals_expire_can_be_revoked_and_survive_a_snapshot() {
    let projects = World::alone(stack([service("web")])).state.projects();
    let mut world = World::joined();
    approve(&mut world, &projects);
    assert_eq!(world.state.journal.notes().filter(|note| note.kind == "import" && note.action == "approve").count(), 1);
    let (mut late, mut revoked) = (world.clone(), world.clone());
    late.now = late.now.plus(ImportApproval::LIFETIME);
    let revoke = Entry::new(Timestamp(1), vec![Command::SetImportApproval { id: id(&projects), approved: false }]);
    revoked.take(decode_entry(&encode_entry(&revoke)).unwrap().commands);
    for mut world in [late, revoked] {
        assert!(matches!(request(&mut world, 9, &projects), Err(Refusal::ImportNotApproved { .. })));
    }
    world.state = decode_state(&encode_state(&world.state)).unwrap();
    request(&mut world, 9, &projects).unwrap();
    assert_eq!(decode_state(&encode_state(&world.state)).unwrap().import_approvals, world.state.import_approvals);
}

#[test]
fn tasks_keep_running_under_the_new_node_id() {
    let mut shop = shop_with_secret();
    shop.networks[0].attachable = true;
    let before = World::alone(shop);
    let mut world = World::joined();
    import(&mut world, &before.state.projects()).unwrap();
    connect(&mut world, 9);
    let (old, new) = (before.task("web"), world.task("web"));
    assert_eq!((old.id, &old.spec, &old.status), (new.id, &new.spec, &new.status));
    assert_eq!((new.node, new.desired), (Some(node(9)), TaskState::Running));
    assert_eq!(world.service("web").spec.placement.node, Some(node(9)));
    assert_eq!(world.service("web").endpoint, before.service("web").endpoint);
    let leases = |world: &World, node| world.state.network_named(NET).unwrap().leases[&node].clone();
    assert_eq!(leases(&world, node(9)), leases(&before, old.node.unwrap()));
    let again = import(&mut world, &Projects::default());
    assert!(matches!(again, Err(Refusal::NotFound { .. })), "a connected node cannot import");
}

#[test]
fn an_interrupted_join_can_be_repeated_as_a_new_node() {
    let projects = World::alone(shop_with_secret()).state.projects();
    let mut world = World::joined();
    import(&mut world, &projects).unwrap();
    world.settle();
    world.admit(10, JOINER);
    approve(&mut world, &projects);
    request(&mut world, 10, &projects).unwrap();
    connect(&mut world, 10);
    assert_eq!((world.task("web").id, world.task("web").node), (projects.tasks[0].id, Some(node(10))));
    // Objects are never taken away from a node that has connected.
    world.admit(11, JOINER);
    approve(&mut world, &projects);
    assert_eq!(request(&mut world, 11, &projects), Err(Refusal::Exists { kind: "project", name: STACK.into() }));
}

#[test]
fn releases_rotated_secrets_and_firewall_rules_are_imported() {
    let release = |word: &str| {
        let mut web = rolling("web", |_| ());
        (web.container.image, web.container.secrets) = (word.into(), vec![secret_file("shop_key")]);
        Stack { secrets: vec![secret("shop_key", word)], ..stack([web]) }
    };
    let mut before = World::alone(release("one"));
    before.up(release("two")).unwrap();
    before.finish();
    let own = Clients { node: Some(node(8)), ..Clients::default() };
    before.take([
        Command::CreateSecret {
            spec: Box::new(SecretSpec { stack: None, ..secret("key", "x") }),
            ids: IdSource::new(5),
        },
        Command::SetFirewallRule { clients: Clients::default(), access: Some(Access::Deny) },
        Command::SetFirewallRule { clients: own, access: Some(Access::Allow) },
    ]);
    let mut projects = before.state.projects();
    let mut world = World::joined();
    import(&mut world, &projects).unwrap();
    assert!(world.state.secret_named("key").is_some());
    assert_eq!(world.state.secrets.len(), before.state.secrets.len());
    assert_eq!(world.state.tasks.len(), before.state.tasks.len());
    let clients = Clients { node: Some(node(9)), ..Clients::default() };
    assert_eq!(
        world.state.cluster.as_ref().unwrap().firewall.rules(),
        [FirewallRule { clients, access: Access::Allow }]
    );
    assert_eq!(world.state.releases[STACK].len(), 2);
    assert!(world.state.released().chain(world.state.declared()).all(|spec| spec.placement.node == Some(node(9))));

    projects.releases = (1..=12).map(|number| Release { stack: STACK.into(), number, ..Release::default() }).collect();
    let mut world = World::joined();
    import(&mut world, &projects).unwrap();
    assert!(world.state.releases[STACK].iter().map(|release| release.number).eq(3..=12));
}

#[test]
fn imported_firewall_rules_leave_room_for_others() {
    let rule = |port| {
        let clients = Clients { port: Some((Protocol::Tcp, port)), ..Clients::default() };
        FirewallRule { clients, access: Access::Deny }
    };
    let rules = |count| Projects { firewall: (1..=count).map(rule).collect(), ..Projects::default() };
    let mut world = World::joined();
    assert_eq!(import(&mut world, &rules(501)), Err(Refusal::TooManyRules { limit: 500 }));
    import(&mut world, &rules(500)).unwrap();
}

#[test]
fn allocated_subnets_are_renumbered_on_conflict() {
    let before = World::alone(stack([service("web")]));
    let theirs = before.state.network_named(NET).unwrap().subnets[0].to_string();
    let mut world = World::joined();
    let other = NetworkSpec { stack: Some("blog".into()), ..network("blog_default", &[&theirs]) };
    let news = ServiceSpec { network: NetworkMode::Networks(vec![on("blog_default")]), ..of_stack("blog", "news") };
    world.up(Stack { name: "blog".into(), networks: vec![other], ..stack([news]) }).unwrap();
    import(&mut world, &before.state.projects()).unwrap();
    connect(&mut world, 9);
    assert_ne!(world.state.network_named(NET).unwrap().subnets[0].to_string(), theirs);
    assert_ne!(world.task("web").id, before.task("web").id, "its container has an address in the old subnet");
}

fn set_subnet(projects: &mut Projects, subnet: &str) {
    let network = &mut projects.networks[0];
    network.subnets = vec![subnet.parse().unwrap()];
    network.spec.subnets.clone_from(&network.subnets);
    network.leases.clear();
}

#[test]
fn an_approved_import_is_validated_like_a_deploy() {
    let honest = World::alone(shop_with_secret()).state.projects();
    let mut world = with_bank();
    world.state.nodes[&node(1)].description.subnets.insert("192.168.7.0/24".parse().unwrap(), "device eth0".into());
    let refused = |expected: &str, change: &dyn Fn(&mut Projects)| {
        let mut projects = honest.clone();
        change(&mut projects);
        let refusal = import(&mut world.clone(), &projects).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    };
    import(&mut world.clone(), &honest).unwrap();

    refused("not a valid service name", &|it| it.services[0].spec.name = "../\u{1b}[2J".into());
    refused("not a valid container name", &|it| it.services[0].spec.container_prefix = Some("../".into()));
    refused("not a valid network name", &|it| it.networks[0].spec.name = "a b".into());
    refused("not a valid secret name", &|it| it.secrets[0].spec.name = "../key".into());
    refused("at most 512000 are allowed", &|it| it.secrets[0].spec = secret("shop_key", &"x".repeat(600_000)));
    refused("replicas are too many", &|it| it.services[0].spec.mode = replicas(u32::MAX));
    refused("out of range", &|it| it.services[0].spec_version = u64::MAX);
    refused("too many tasks in slot 1", &|it| {
        it.tasks.push(model::Task { id: model::TaskId::from_random(77), ..it.tasks[0].clone() });
    });
    refused("already published by service bank-vault", &|it| it.services[0].spec.ports = vec![port(Some(443))]);

    refused("contains the loopback address", &|it| set_subnet(it, "::/0"));
    refused("contains the loopback address", &|it| it.networks[0].subnets.push("127.0.0.0/24".parse().unwrap()));
    refused("too much of the cluster's address pool", &|it| set_subnet(it, "10.192.0.0/10"));
    refused("of network bank_default", &|it| set_subnet(it, "10.50.0.0/16"));
    refused("(its address)", &|it| set_subnet(it, "10.0.0.0/24"));
    refused("(device eth0)", &|it| {
        set_subnet(it, "192.168.7.0/25");
        it.networks[0].spec.attachable = true;
    });
    refused("creates devices on every node", &|it| {
        let spec = &mut it.networks[0].spec;
        (spec.driver, spec.attachable) = ("macvlan".into(), true);
        spec.options.insert("parent".into(), "eth0.50".into());
    });

    // References to the cluster's objects, and to names that it may use later.
    let (gold, bank) = (world.state.secret_named("gold").unwrap(), world.state.network_named("bank_default").unwrap());
    let vault = world.state.service_of_stack("bank", "vault").unwrap();
    for (name, id) in [("gold", None), ("gold", Some(gold.id)), ("lead", Some(gold.id)), ("future", None)] {
        let file = SecretFile { id, ..secret_file(name) };
        refused("not part of the import", &|it| it.services[0].spec.container.secrets = vec![file.clone()]);
        refused("not part of the import", &|it| {
            let mut spec = it.services[0].spec.clone();
            spec.container.secrets = vec![file.clone()];
            it.releases = vec![Release { stack: STACK.into(), services: vec![spec], ..Release::default() }];
        });
    }
    for name in ["bank_default", "future"] {
        refused("not part of the import", &|it| it.services[0].spec.network = NetworkMode::Networks(vec![on(name)]));
    }
    refused("belongs to project \"future\"", &|it| it.secrets[0].spec.stack = Some("future".into()));
    refused("project bank already exists", &|it| {
        let spec = of_stack("bank", "helper");
        it.services.push(model::Service::new(model::ServiceId::from_random(77), Default::default(), spec, false));
    });
    refused("network shop_default already exists", &|it| it.networks[0].id = bank.id);
    refused("secret shop_key already exists", &|it| it.secrets[0].id = gold.id);
    refused("service shop-web already exists", &|it| it.services[0].id = vault.id);
    let running = world.state.tasks_of(vault.id).next().unwrap().status.clone();
    refused("container of task shop-web-1 already exists", &|it| it.tasks[0].status = running.clone());
    refused("already exists", &|it| it.tasks[0].id = world.state.tasks_of(vault.id).next().unwrap().id);
}

#[test]
fn tasks_cannot_add_to_what_was_approved() {
    let honest = World::alone(shop_with_secret()).state.projects();
    let mut world = with_bank();
    approve(&mut world, &honest);
    let vault = world.state.service_of_stack("bank", "vault").unwrap().clone();
    let bank = world.state.network_named("bank_default").unwrap().id;
    let mut projects = honest.clone();
    let task = &mut projects.tasks[0];
    *Arc::make_mut(&mut task.spec) = model::TaskSpec { container: vault.spec.container, network: vault.spec.network };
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
fn a_deploy_refuses_the_same_special_subnets() {
    let deploy = |subnet| World::new(1).up(Stack { networks: vec![network(NET, &[subnet])], ..stack([]) });
    for subnet in ["::/0", "0.0.0.0/0", "127.0.0.0/16", "128.0.0.0/1", "fe80::/64"] {
        assert!(matches!(deploy(subnet), Err(Refusal::Invalid { kind: "network", .. })), "{subnet}");
    }
    for subnet in ["10.0.0.0/8", "169.254.170.0/24", "fd00::/64"] {
        deploy(subnet).unwrap();
    }
}
