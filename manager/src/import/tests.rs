use model::{Mount, MountSource, Release, Revision, SecretSpec, Stack, TaskState};
use prost::Message;

use super::*;
use crate::state::IdSource;
use crate::test_fixture::{
    JOINER_ADDRESS, STACK, TestCluster, node, port, replicas, secret, secret_file, service, stack,
};

fn shop() -> TestCluster {
    let mut web = service("web");
    (web.container.secrets, web.ports) = (vec![secret_file("shop_key")], vec![port(Some(8080))]);
    TestCluster::standalone(Stack { secrets: vec![secret("shop_key", "canary")], ..stack([web]) })
}

fn pending(world: &TestCluster, number: u128, projects: &LocalState) -> PendingImport {
    match review(&world.state, node(number), projects.clone(), world.now).unwrap() {
        Review::Pending(request) => request,
        approved => panic!("{approved:?}"),
    }
}

fn review_error(projects: LocalState) -> String {
    let world = TestCluster::joined();
    review(&world.state, node(9), projects, world.now).unwrap_err().to_string()
}

#[test]
fn approval_stays_valid_when_node_id_or_task_status_changes() {
    let (mut alone, mut world) = (shop(), TestCluster::joined());
    let request = pending(&world, 9, &alone.state.projects());
    world.apply([Command::SetImportApproval { id: request.id, approved: true }]);
    alone.exit(&alone.task("web"), TaskState::Failed, 1);
    world.admit(10, JOINER_ADDRESS);
    let reviewed = review(&world.state, node(10), alone.state.projects(), world.now).unwrap();
    let Review::Approved { command, .. } = reviewed else { panic!("{reviewed:?}") };
    world.apply([*command]);
    assert_eq!(world.service("web").spec.placement.node, Some(node(10)));
}

#[test]
fn description_shows_privileges_and_hides_secret_values() {
    let mut projects = shop().state.projects();
    projects.networks[0].spec.attachable = true;
    let web = &mut projects.services[0];
    web.previous = Some(Box::new(Revision::new(web.spec.clone(), 0)));
    let container = &mut web.spec.container;
    (container.image, container.privileged) = ("web\u{1b}[2J\nSecrets:".into(), true);
    (container.cap_add, container.pid) = (vec!["SYS_ADMIN".into()], model::PidMode::Host);
    container.env.insert("PASSWORD".into(), "canary".into());
    let (propagation, recursive) = Default::default();
    let source = MountSource::Bind { path: "/".into(), create: false, propagation, recursive, relabel: None };
    container.mounts.push(Mount { target: "/host".into(), read_only: false, source });
    let description = pending(&TestCluster::joined(), 9, &projects).description;
    for line in [
        "  shop-web (project shop)",
        r"    image: web\u{1b}[2J\nSecrets:",
        "    replicas: 1 (replicated)",
        "    privileges: privileged, pid=host, cap_add=SYS_ADMIN",
        "    mounts: bind / at /host",
        &format!("    subnets: {}", projects.networks[0].subnets[0]),
        "  shop_key (project shop)",
        "Earlier versions (restored by a rollback):",
        "    image: orca/demo",
    ] {
        assert!(description.lines().any(|shown| shown == line), "{line}:\n{description}");
    }
    assert!(
        description.contains("*:8080->") && description.contains("managers will send their traffic"),
        "{description}"
    );
    assert!(!description.contains("canary"), "{description}");
}

#[test]
fn conflicts_are_shown_only_to_managers() {
    let (projects, mut world) = (shop().state.projects(), TestCluster::joined());
    assert_eq!(pending(&world, 9, &projects).conflict, None);
    let spec = Box::new(SecretSpec { stack: None, ..secret("shop_key", "x") });
    world.apply([Command::CreateSecret { spec, ids: IdSource::new(5) }]);
    assert_eq!(pending(&world, 9, &projects).conflict.unwrap(), "secret shop_key already exists");
}

#[test]
fn invalid_and_oversized_requests_never_become_pending() {
    let valid = shop().state.projects();
    let changed = |change: &dyn Fn(&mut LocalState)| {
        let mut projects = valid.clone();
        change(&mut projects);
        review_error(projects)
    };
    assert!(changed(&|it| it.services[0].spec.mode = replicas(u32::MAX)).contains("it has 4294967295 replicas"));
    assert!(changed(&|it| it.services = vec![it.services[0].clone(); 2001]).contains("it has 2001 services"));
    assert!(changed(&|it| it.services[0].spec.container.image = "x".repeat(2 << 20)).contains("too large to show"));
    // The secret is labeled as part of a stack that is not in the import, but that an operator might deploy later.
    let squatted = changed(&|it| it.secrets[0].spec.stack = Some("future".into()));
    assert!(squatted.contains("it uses secret \"shop_key\", which is not part of the import"), "{squatted}");
}

#[test]
fn prune_drops_leftover_objects() {
    let valid = shop().state.projects();
    let mut projects = valid.clone();
    let mut stale = valid.services[0].spec.clone();
    stale.container.secrets = vec![secret_file("deleted")];
    projects.releases.push(Release { stack: STACK.into(), services: vec![stale.clone()], ..Release::default() });
    projects.services[0].previous = Some(Box::new(Revision::new(stale, 0)));
    projects.services.push(model::Service { removing: true, ..valid.services[0].clone() });
    projects.services[0].spec.placement.constraints.push(format!("node.id=={}", node(8)).parse().unwrap());
    prune::prune(&mut projects);
    assert_eq!(projects, valid);
}

#[test]
fn pending_requests_are_bounded_and_expire() {
    let world = TestCluster::joined();
    let request = pending(&world, 9, &shop().state.projects());
    let imports = PendingImports::default();
    for number in 0..100 {
        imports.add(PendingImport { id: format!("same-node-{number}"), ..request.clone() });
    }
    assert_eq!(imports.list(world.now).len(), 1);
    for number in 100..200 {
        imports.add(PendingImport { id: number.to_string(), node: node(number), ..request.clone() });
    }
    assert_eq!(imports.list(world.now).len(), pending::PENDING_MAX);
    assert_eq!(imports.list(request.expires_at), []);
}

#[test]
fn request_with_huge_decoded_size_is_rejected_before_decoding() {
    let framed = |payload: &[u8]| [&[0][..], &u32::try_from(payload.len()).unwrap().to_be_bytes(), payload].concat();
    let valid = api::swarm::ImportRequest { projects: Some(shop().state.projects().into()) }.encode_to_vec();
    assert_eq!(check_encoded(&framed(&valid)), Ok(()));
    // 200 kB of empty services: field 4 of `LocalState`, with length 0.
    let mut bomb = Vec::new();
    prost::encoding::bytes::encode(1, &[4_u8 << 3 | 2, 0].repeat(100_000), &mut bomb);
    assert!(check_encoded(&framed(&bomb)).unwrap_err().to_string().contains("in memory"));
    assert!(check_encoded(&vec![0; 16 << 20]).unwrap_err().to_string().contains("on the wire"));
    for hidden in [framed(&[&bomb[..], &valid].concat()), [framed(&valid), framed(&bomb)].concat(), Vec::new()] {
        assert!(check_encoded(&hidden).unwrap_err().to_string().contains("malformed"));
    }
}
