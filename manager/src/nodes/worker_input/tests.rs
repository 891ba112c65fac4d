use std::net::IpAddr;
use std::time::Duration;

use model::{
    AddressClaim, Attachment, AttachmentSpec, Availability, ContainerId, ContainerPhase, ContainerStatus, Health,
    MeshKey, NetworkId, NetworkMode, NetworkSpec, NodeDescription, NodeState, ReservationStatus, RootCa, ServiceMode,
    ServiceSpec, Stack, StandaloneEndpoint, Task, TaskState, TaskStatus, WireGuardEndpoint,
};

use super::*;
use crate::nodes::assignment::assignments;
use crate::state::{ApplyError, Command};
use crate::test_fixture::{NET, TestCluster, container, description, network, node, on, service, stack};

const WORKER: NodeRole = NodeRole::Worker;

fn worker(number: u128) -> Sender {
    Sender { node: node(number), role: WORKER }
}

fn admit(node: NodeId, key: u8) -> Command {
    let address = format!("192.0.2.{key}");
    let availability = Availability::Active;
    Command::AdmitNode { node, key: vec![key], role: WORKER, address, availability }
}

fn mesh(key: u8, address: &str) -> NodeDescription {
    let key = MeshKey::new([key; 32]);
    let address = address.parse().unwrap();
    NodeDescription {
        mesh: Some(WireGuardEndpoint {
            key,
            address,
            port: 2378,
            images: None,
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        }),
        ..description()
    }
}

/// Returns a swarm of two workers, each with an assigned `web` task on `networks`.
fn cluster(networks: Vec<AttachmentSpec>) -> TestCluster {
    let mut world = TestCluster::new(0);
    let (ca, signer, ca_key, worker_secret, manager_secret, unlock_key) = Default::default();
    let identity = RootCa { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None };
    world.state.cluster_mut().identity = Some(identity);
    for number in 1..=2 {
        let node = node(number.into());
        let description = mesh(number, &format!("192.0.2.{number}"));
        world.apply([admit(node, number), Command::RegisterNode { node, description }]);
    }

    let network = NetworkMode::Networks(networks);
    world.up(stack([ServiceSpec { mode: ServiceMode::Global, network, ..service("web") }])).unwrap();
    world.reconcile();
    world
}

fn task_on(world: &TestCluster, number: u128) -> Task {
    Task::clone(world.state.tasks_on(node(number)).next().unwrap())
}

fn running(id: u8, attachments: Vec<Attachment>) -> TaskStatus {
    let id = ContainerId::from_random([id; 32]);
    let container = Some(ContainerStatus { id, attachments, ..container(ContainerPhase::Running, Health::None) });
    TaskStatus { state: TaskState::Running, revision: 9, container, ..TaskStatus::default() }
}

/// Returns whether an address that worker 1 reports for its task is stored.
fn keeps(world: &TestCluster, network: NetworkId, address: IpAddr) -> bool {
    let sent = running(1, vec![Attachment { network, addresses: vec![address] }]);
    validate_status(&world.state, worker(1), task_on(world, 1).id, sent.clone()) == Some(sent)
}

#[test]
fn truncated_lists_depend_on_the_size_of_the_cluster() {
    let sent = NodeDescription { volumes: (0..4000).map(|it| format!("{it:064}")).collect(), ..description() };
    assert!(truncated_lists(&TestCluster::new(127).state, worker(1), &sent).is_empty());
    assert_eq!(truncated_lists(&TestCluster::new(128).state, worker(1), &sent), ["volume names"]);
}

#[test]
fn task_addresses_must_be_in_the_nodes_address_block() {
    let world = cluster(vec![on(NET)]);
    let network = world.state.network_named(NET).unwrap();
    let leased = |number| network.leases[&node(number)][0].nth(3).unwrap();
    assert!(keeps(&world, network.id, leased(1)));
    assert!(!keeps(&world, network.id, leased(2)));
    assert!(!keeps(&world, network.id, [8, 8, 8, 8].into()));
    assert!(!keeps(&world, NetworkId::from_random(77), [172, 30, 0, 2].into()), "the task has no local network");
}

#[test]
fn local_network_addresses_cannot_shadow_cluster_addresses() {
    let world = cluster(vec![on(NET), on("bridge")]);
    let local = NetworkId::from_random(77);
    let overlay = world.state.network_named(NET).unwrap();
    assert!(keeps(&world, local, [172, 30, 0, 2].into()));
    for address in [overlay.subnets[0].nth(9).unwrap(), [127, 0, 0, 1].into(), [192, 0, 2, 2].into()] {
        assert!(!keeps(&world, local, address), "{address}");
    }
}

#[test]
fn addresses_from_config_only_networks_cannot_shadow_cluster_addresses() {
    let mut world = cluster(vec![on(NET)]);
    let spec =
        NetworkSpec { stack: None, driver: "macvlan".into(), config_from: Some("site".into()), ..network("lan", &[]) };
    world.apply([Command::CreateNetwork { spec: Box::new(spec), ids: crate::state::IdSource::new(500) }]);
    world.up(stack([ServiceSpec { network: NetworkMode::Networks(vec![on("lan")]), ..service("dns") }])).unwrap();
    world.reconcile();

    let task = world.task("dns");
    let sender = Sender { node: task.node.unwrap(), role: WORKER };
    let lan = world.state.network_named("lan").unwrap();
    assert_eq!(Vec::from_iter(lan.leases.clone()), [(sender.node, Vec::new())], "only the task's node has the network");
    assert_eq!(assignments(&world.state, sender.node).networks[&lan.id].config_from.as_deref(), Some("site"));

    let is_kept = |address: IpAddr| {
        let sent = running(1, vec![Attachment { network: lan.id, addresses: vec![address] }]);
        validate_status(&world.state, sender, task.id, sent.clone()) == Some(sent)
    };
    assert!(is_kept([192, 0, 2, 77].into()));
    assert!(!is_kept([192, 0, 2, 2].into()), "the address of a node");
    assert!(!is_kept(world.state.network_named(NET).unwrap().subnets[0].nth(9).unwrap()));
}

#[test]
fn reports_about_other_nodes_tasks_and_containers_are_ignored() {
    let mut world = cluster(vec![on(NET)]);
    let own = task_on(&world, 1).id;
    let other = task_on(&world, 2).id;
    world.apply([Command::ReportStatuses { node: node(2), reports: vec![(other, running(2, Vec::new()))] }]);
    let is_accepted = |task, status| validate_status(&world.state, worker(1), task, status).is_some();
    assert!(is_accepted(own, running(1, Vec::new())));
    assert!(!is_accepted(own, running(2, Vec::new())));
    assert!(!is_accepted(other, TaskStatus { revision: 10, ..running(1, Vec::new()) }));
    // With the maximum revision, the managers could never orphan the task.
    assert!(!is_accepted(own, TaskStatus { revision: u64::MAX, ..running(1, Vec::new()) }));
}

#[test]
fn long_errors_are_truncated_not_rejected() {
    let world = cluster(vec![on(NET)]);
    let error = Some(model::ErrorText::public(format!("a\n\u{1b}[2J{}", "é".repeat(1 << 20))));
    let sent = TaskStatus { error, ..running(1, Vec::new()) };
    let error = validate_status(&world.state, worker(1), task_on(&world, 1).id, sent).unwrap().error.unwrap();
    assert!(error.starts_with("a\n?[2Jé"));
    assert!(error.ends_with("é..."));
    assert!(error.len() <= 8 << 10);

    let public = error.summary().unwrap();
    assert!(public.starts_with("a\n?[2Jé"));
    assert!(public.len() <= 1 << 10);
}

#[test]
fn every_node_description_field_is_size_limited_and_printable() {
    let world = cluster(vec![on(NET)]);
    let network = world.state.network_named(NET).unwrap().id;
    let texts = || (0..3_000).map(|number| format!("{number}\u{1b}\u{9b}\u{202e}{}", "x".repeat(number % 600)));
    let long = texts().collect::<String>();
    let address = IpAddr::from([10, 0, 0, 1]);
    let claim = |text: String| AddressClaim {
        status: ReservationStatus::Taken(text.clone()),
        ..AddressClaim::new(network, address, node(1), text, 1)
    };
    let subnet = |number: u32| model::IpSubnet::new(number.to_be_bytes().into(), 32).unwrap();
    let sent = NodeDescription {
        hostname: long.clone(),
        architecture: long.clone(),
        os: long.clone(),
        assignment_error: long.clone(),
        rejected_clone: long.clone(),
        unreachable_peers: (0..100_000).map(node).collect(),
        engine_version: long.clone(),
        labels: texts().zip(texts()).collect(),
        generic: texts().zip(0..).collect(),
        authority: long.into_bytes(),
        missing_volume_plugins: (0..20_000).map(|number| format!("{number:0200}")).collect(),
        volume_plugins: (0..20_000).map(|number| format!("{number:0200}")).collect(),
        proxy: model::proxy::ProxyStatus {
            error: "x".repeat(4 << 20),
            warnings: (0..5_000).map(model::ServiceId::from_random).zip(texts()).collect(),
            project_hosts: texts().chain((0..9_000).map(|number| format!("{number:0200}"))).collect(),
        },
        port_conflicts: (0..5_000).map(|number| (model::ServiceId::from_random(number), "x".repeat(1000))).collect(),
        volume_ids: (0..50_000).map(|number| (number.to_string(), model::VolumeId::from_random(number))).collect(),
        move_reports: vec![
            model::MoveReport {
                id: model::MoveId::from_random(1),
                step: 0,
                outcome: model::MoveOutcome::Failed,
                bytes: 0,
                error: "\x1b".repeat(4096)
            };
            1000
        ],
        volumes: texts().chain((0..9_000).map(|number| format!("{number:0200}"))).collect(),
        subnets: (0..).map(subnet).zip(texts()).collect(),
        attached: texts()
            .map(|name| StandaloneEndpoint { network, names: vec![name], addresses: vec![address; 99] })
            .collect(),
        address_demand: (0..100_000).map(|number| (model::NetworkId::from_random(number), u32::MAX)).collect(),
        images: texts().collect(),
        claims: texts().map(claim).collect(),
        ..description()
    };

    let stored = validate_description(&world.state, worker(1), sent).unwrap();
    assert!(!format!("{stored:?}").contains("\\u{"));
    assert!(prost::Message::encoded_len(&api::types::NodeDescription::from(stored)) < 3 << 19);
}

#[test]
fn handovers_are_bounded() {
    let names = (0..5_000).map(|number| format!("{number:0200}")).chain(["\x1b".to_owned()]);
    let sent = NodeDescription { handovers: names.map(|name| (name, node(2))).collect(), ..description() };

    let stored = validate_description(&cluster(vec![on(NET)]).state, worker(1), sent).unwrap();
    assert!((1..100).contains(&stored.handovers.len()));
    assert!(!stored.handovers.contains_key("\x1b"));
}

#[test]
fn backup_policies_of_projects_are_bounded() {
    let mut policy = model::BackupPolicy::new("offsite");
    policy.hooks.before = "x".repeat(16 << 10);
    let wanted = |volume: &str| model::ProjectBackup {
        volume: volume.into(),
        service: "db".into(),
        project: None,
        policy: policy.clone(),
    };
    let sent = NodeDescription { project_backups: ["\x1b", "a", "b", "c", "d"].map(wanted).into(), ..description() };

    let stored = validate_description(&cluster(vec![on(NET)]).state, worker(1), sent).unwrap();
    assert_eq!(stored.project_backups, ["a", "b", "c"].map(wanted));
}

#[test]
fn unusual_but_valid_node_description_is_stored_unchanged() {
    let sent = NodeDescription {
        hostname: "büro-1.example.com".into(),
        nano_cpus: 4096 * 1_000_000_000,
        volumes: (0..5_000).map(|number| format!("{number:064}")).collect(),
        ..mesh(1, "2001:db8::1")
    };
    assert_eq!(validate_description(&cluster(vec![on(NET)]).state, worker(1), sent.clone()), Ok(sent));
}

#[test]
fn worker_cannot_take_another_nodes_id_or_endpoint() {
    let mut world = cluster(vec![on(NET)]);
    let check = |world: &TestCluster, number, sent| validate_description(&world.state, worker(number), sent);
    let named = NodeDescription { hostname: node(2).to_string(), ..description() };
    assert!(matches!(check(&world, 1, named), Err(Rejection::Hostname { .. })));

    for address in ["192.0.2.2", "::ffff:192.0.2.2"] {
        assert!(matches!(check(&world, 1, mesh(1, address)), Err(Rejection::EndpointInUse { .. })));
    }

    assert_eq!(check(&world, 1, mesh(1, "127.0.0.1")).unwrap().mesh, None);
    let moved = |world: &TestCluster, address| validate_move(&world.state, &world.state.nodes[&node(1)], address);
    assert_eq!((moved(&world, "192.0.2.2"), moved(&world, "192.0.2.9")), (Ok(None), Ok(Some("192.0.2.9".into()))));
    assert!(matches!(moved(&world, "\u{1b}"), Err(Rejection::Address { .. })));

    world
        .state
        .nodes
        .modify(node(2), |it| it.manager = Some(model::RaftMember { raft: 1, address: "192.0.2.2:2377".into() }));
    let mut sent = mesh(1, "192.0.2.1");
    sent.mesh.as_mut().unwrap().images = "192.0.2.2:2377".parse().ok();
    assert_eq!(check(&world, 1, sent), Ok(mesh(1, "192.0.2.1")));

    // Taking an endpoint while its owner restarts does not lock the owner out.
    world.apply([Command::RegisterNode { node: node(2), description: description() }]);
    world.apply([Command::RegisterNode { node: node(1), description: mesh(1, "192.0.2.2") }]);
    assert!(check(&world, 2, mesh(2, "192.0.2.2")).is_ok());
}

#[test]
fn worker_subnets_cannot_exhaust_address_pools() {
    let mut world = cluster(vec![on(NET)]);
    let subnets = [("0.0.0.0/0".parse().unwrap(), "device eth0".to_owned())].into();
    world.apply([Command::RegisterNode { node: node(1), description: NodeDescription { subnets, ..description() } }]);
    let spec = Box::new(model::NetworkSpec { name: "next".into(), ..Default::default() });
    world.apply([Command::CreateNetwork { spec, ids: crate::state::IdSource::new(500) }]);
    world.reconcile();
    assert_eq!(world.state.network_named("next").unwrap().subnets.len(), 1);
    assert_eq!(crate::scheduling::allocator::exhausted_pools(&world.state), None);
}

#[test]
fn join_creates_new_node_unless_retried() {
    let mut world = cluster(vec![on(NET)]);
    let fresh = node(9);
    let join = |world: &TestCluster, key, is_signed| {
        assign_id(&world.state, Join { role: WORKER, key: &[key], is_signed }, fresh)
    };
    assert_eq!(join(&world, 1, true), Ok(fresh), "node 1 has had a session");
    assert_eq!(join(&world, 1, false), Err(Rejection::UnsignedKey));

    world.apply([admit(node(3), 3)]);
    assert_eq!(join(&world, 3, true), Ok(node(3)));
    world.apply((100..1099).map(|number| admit(node(number), 4)));
    assert!(matches!(join(&world, 5, true), Err(Rejection::TooManyNodes { limit: 1_000, .. })));
    assert_eq!(assign_id(&world.state, Join { role: NodeRole::Manager, key: &[5], is_signed: true }, fresh), Ok(fresh));
}

#[test]
fn nodes_lose_access_when_they_leave_or_are_removed_or_demoted() {
    let mut world = cluster(vec![on(NET)]);
    let sender =
        |world: &TestCluster, id, role| Sender::current(&world.state, Caller::Node { node: node(id), role }, node(id));
    assert_eq!(sender(&world, 1, NodeRole::Manager), Ok(worker(1)));

    world.apply([
        Command::NodeLeft { node: node(1) },
        Command::RemoveNode { node: node(2), force: true, volumes: Default::default() },
    ]);
    for number in 1..=2 {
        assert_eq!(sender(&world, number.into(), WORKER), Err(Rejection::NotMember { node: node(number.into()) }));
        assert!(matches!(world.try_apply([admit(node(number.into()), number)]), Err(ApplyError::NotFound { .. })));
    }
    assert_eq!(world.state.nodes[&node(1)].state, NodeState::Down);
}

#[test]
fn rate_limit_applies_to_writes_and_bytes_per_account() {
    let mut budgets = Budgets::default();
    let second = Duration::from_secs(1);
    let mut spend = |id, bytes, now| {
        (0..999).take_while(|_| budgets.try_spend(Account::Statuses(node(id)), bytes, now).is_ok()).count()
    };
    assert_eq!([spend(1, 0, second), spend(1, 0, second), spend(1, 0, 2 * second)], [201, 0, 20]);
    assert_eq!(spend(2, 1 << 20, 2 * second), 3);
}

#[test]
fn workers_cannot_join_compose_project_networks() {
    let mut world = cluster(vec![on(NET)]);
    let attachable =
        |name: &str, driver: &str| NetworkSpec { attachable: true, driver: driver.into(), ..network(name, &[]) };
    let network = NetworkMode::Networks(vec![on("local"), on("shared")]);
    let idle = ServiceSpec { mode: ServiceMode::Replicated { replicas: 0 }, network, ..service("idle") };
    world
        .up(Stack { networks: vec![attachable("local", ""), attachable("shared", "overlay")], ..stack([idle]) })
        .unwrap();
    world.state.nodes.modify(node(2), |it| it.spec.role = NodeRole::Manager);
    world.reconcile();

    let nodes = |name| world.state.network_named(name).unwrap().leases.keys().copied().collect::<Vec<_>>();
    assert_eq!(nodes("local"), [node(2)]);
    assert_eq!(nodes("shared"), [node(1), node(2)]);
}

/// Starts one task of `web` on worker 1, in a network that is not attachable.
fn cluster_with_private_network() -> TestCluster {
    let mut world = cluster(Vec::new());
    let mut web = ServiceSpec { network: NetworkMode::Networks(vec![on("private")]), ..service("web") };
    web.placement.constraints.push(format!("node.id=={}", node(1)).parse().unwrap());
    let networks = vec![NetworkSpec { attachable: false, ..network("private", &[]) }];
    world.apply([Command::WithdrawService {
        service: world.service("web").id,
        expected_version: world.service("web").meta.version,
    }]);
    world.converge();
    world.up(Stack { networks, ..stack([web]) }).unwrap();
    world.converge();
    world
}

fn is_in_private_network(world: &TestCluster, number: u128) -> bool {
    assignments(&world.state, node(number)).networks.values().any(|network| network.name == "private")
}

#[test]
fn worker_leaves_network_after_its_last_task_stops() {
    let mut world = cluster_with_private_network();
    assert!(is_in_private_network(&world, 1));
    assert!(!is_in_private_network(&world, 2));

    world.update("web", |spec| spec.placement.constraints = vec![format!("node.id=={}", node(2)).parse().unwrap()]);
    world.reconcile();
    assert!(is_in_private_network(&world, 1), "a stopping task still needs its network");
    world.converge();
    assert!(!is_in_private_network(&world, 1));
    assert!(is_in_private_network(&world, 2));
    assert!(assignments(&world.state, node(1)).endpoints.values().all(|endpoint| endpoint.networks.is_empty()));
}

#[test]
fn pinned_service_keeps_worker_in_network_until_unpinned() {
    let mut world = cluster_with_private_network();
    world.update("web", |spec| {
        (spec.placement.node, spec.mode) = (Some(node(1)), ServiceMode::Replicated { replicas: 0 })
    });
    world.converge();
    assert!(is_in_private_network(&world, 1));

    world.update("web", |spec| spec.placement.node = None);
    world.converge();
    assert!(!is_in_private_network(&world, 1));
}

#[test]
fn local_attachment_does_not_join_same_named_cluster_network() {
    let world = cluster(vec![AttachmentSpec { local: true, aliases: vec!["db".into()], ..on(NET) }]);
    assert!(world.state.network_named(NET).unwrap().leases.is_empty());
    assert!(world.service("web").endpoint.vips.is_empty());
    let assigned = assignments(&world.state, node(1));
    assert!(assigned.endpoints[&world.service("web").id].networks.is_empty());
}

#[test]
fn state_and_assignment_size_stay_bounded_with_many_workers() {
    let mut world = cluster(vec![on(NET)]);
    let id = world.state.network_named(NET).unwrap().id;
    let bridge = world.state.network_named("bridge").unwrap().id;
    let address = world.state.networks[&id].leases[&node(2)][0].nth(3).unwrap();
    let attached = |network| {
        vec![StandaloneEndpoint { network, names: vec!["n".repeat(200); 100], addresses: vec![address] }; 100]
    };
    let stored = |world: &TestCluster, network| {
        let sent = NodeDescription { attached: attached(network), ..description() };
        validate_description(&world.state, worker(2), sent).unwrap().attached.len()
    };
    assert_eq!((stored(&world, id), stored(&world, bridge)), (12, 0));

    let network = world.state.networks.get_mut(&id).unwrap();
    network.spec.attachable = true;
    let lease = network.leases[&node(2)].clone();
    network.leases.extend((3..=256).map(|number| (node(number), lease.clone())));
    let mut template = world.state.nodes[&node(2)].clone();
    template.description.attached =
        vec![StandaloneEndpoint { network: id, names: vec!["n".repeat(200)], addresses: vec![address] }; 100];
    for id in (3..=256).map(node) {
        world.state.nodes.insert(id, model::Node { id, ..template.clone() });
    }
    assert_eq!(stored(&world, id), 3);
    let neighbours = assignments(&world.state, node(1)).peer_endpoints;
    assert_eq!(neighbours.len(), 254, "every node keeps a share");
    assert!(neighbours.values().flatten().map(crate::nodes::assignment::attached_size).sum::<usize>() <= 2 << 20);
}

#[test]
fn worker_reports_only_declared_members_with_its_own_containers() {
    let mut world = cluster(vec![on(NET)]);
    world.update("web", |spec| spec.group.before.push(crate::test_fixture::sidecar("log")));
    world.converge();
    let report = |main: u8, member: u8| {
        let member = ContainerStatus {
            id: ContainerId::from_random([member; 32]),
            ..container(ContainerPhase::Running, Health::None)
        };
        let members = ["log", "forged"].map(|name| (name.to_owned(), member.clone())).into();
        TaskStatus { members, ..running(main, Vec::new()) }
    };

    let task = task_on(&world, 1);
    let valid = validate_status(&world.state, worker(1), task.id, report(1, 2)).unwrap();
    assert_eq!(valid.members.len(), 1);
    assert!(valid.members["log"].attachments.is_empty());
    world.report(&task, TaskState::Running, |status| status.members = valid.members);

    let is_accepted = |status| validate_status(&world.state, worker(2), task_on(&world, 2).id, status).is_some();
    assert!(is_accepted(report(3, 4)));
    assert!(!is_accepted(report(3, 2)));
    assert!(!is_accepted(report(2, 4)));
}
