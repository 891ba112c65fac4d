//! Migrates services of format 1 from each state of a rollout.
//!
//! Today's reconcilers produce the tasks. The state is then encoded with the fields of format 1, and passes through the
//! frozen crate, which shows that it has no others.

use std::collections::BTreeMap;
use std::mem::take;

use api::log as wire;
use model::route_lookup::find_route;
use model::{
    DependencyCondition, FailureAction, Mount, MountSource, ReleaseStatus, RestartCondition, RollbackSecrets, Service,
    ServiceKind, ServiceSpec, SlotKey, Stack, Task, TaskState, Traffic,
};
use prost::Message;
use prost::encoding::bytes;

use crate::raft::migration::old_fields::{OldRelease, OldRevision, OldService};
use crate::raft::migration::{FORMAT_1, Format1, decode_state};
use crate::state::{Command, State};
use crate::test_fixture::{STACK, TestCluster, dependency, replicas, rolling, secret, stack};

const OPEN: &str = "host=a.test,target=80";
const WITH_PASSWORD: &str = "host=a.test,target=80,basic-auth=users";

fn web(image: &str, route: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: replicas(2), routes: vec![route.parse().unwrap()], ..rolling("web", |_| ()) };
    spec.container.image = image.into();
    spec
}

fn deploy(world: &mut TestCluster, services: impl IntoIterator<Item = ServiceSpec>) {
    let secrets = vec![secret("users", &format!("ann:$2y$05${}", ".".repeat(53)))];
    let command = world.apply_command(Stack { secrets, ..stack(services) }, |_| ());
    world.apply([Command::AllowPublic, command]);
}

fn serving(services: impl IntoIterator<Item = ServiceSpec>) -> TestCluster {
    let mut world = TestCluster::new(1);
    deploy(&mut world, services);
    world.finish();
    world
}

/// Returns a cluster in which the rollout from `stable` has created the first task of `target`.
fn updating(stable: ServiceSpec, target: ServiceSpec) -> TestCluster {
    let mut world = serving([stable]);
    deploy(&mut world, [target]);
    world.reconcile();
    world
}

/// Lets the first task of the target start and crash.
fn pause(world: &mut TestCluster) {
    let may_run = |task: &Task| task.spec_version == 2 && task.desired == TaskState::Running;
    for _ in 0..10 {
        if let Some(task) = world.live("web").into_iter().find(may_run) {
            world.exit(&task, TaskState::Failed, 1);
            break;
        }
        world.run_agents();
        world.reconcile();
    }
    world.reconcile();
    assert!(world.service("web").is_paused());
}

fn old_revision(spec: &ServiceSpec, spec_version: u64) -> OldRevision {
    let mut revision = OldRevision::default();
    revision.spec = Some(spec.clone().into());
    revision.spec_version = spec_version;
    revision
}

/// Encodes a service as format 1 did. `change` sets the old fields that have no counterpart.
fn encode_service(service: &Service, change: impl Fn(&mut OldService)) -> Vec<u8> {
    let previous_version = service.stable.unwrap_or(service.spec_version - 1);
    let mut old = OldService {
        previous: service.previous_spec().map(|spec| old_revision(spec, previous_version)),
        is_candidate: service.has_new_target(),
        ..OldService::default()
    };
    if service.spec.key() == "web" {
        change(&mut old);
    }

    let common = api::types::Service::from(service.clone()).encode_to_vec();
    let common = api::prerelease::without_fields(&common, &[], &[51, 52, 53, 54, 55, 56, 57]).unwrap();
    [common, old.encode_to_vec()].concat()
}

fn encode(state: &State, change: impl Fn(&mut OldService)) -> Vec<u8> {
    let mut rest = wire::State { format: FORMAT_1, services: Vec::new(), ..wire::State::from(state.clone()) };
    rest.cluster.as_mut().unwrap().level = 1;
    rest.tasks.iter_mut().for_each(|task| task.is_replica = false);
    let releases = take(&mut rest.releases);

    let mut encoded = rest.encode_to_vec();
    for service in state.services.values() {
        bytes::encode(5, &encode_service(service, &change), &mut encoded);
    }
    for (release, model) in releases.iter().zip(state.releases_of(STACK)) {
        let converged = model.has_succeeded() && state.newest_release(STACK) != Some(model);
        let old = OldRelease { converged, ..OldRelease::default() };
        let common = api::prerelease::without_fields(&release.encode_to_vec(), &[], &Vec::from_iter(10..=16)).unwrap();
        bytes::encode(131, &[common, old.encode_to_vec()].concat(), &mut encoded);
    }
    encoded
}

/// Migrates the cluster, and checks that reconciling then stops no working task and rolls nothing back.
fn migrate(world: &mut TestCluster, change: impl Fn(&mut OldService)) {
    let before = world.state.clone();
    world.state = decode_state(&Format1::decode(&encode(&before, change)).unwrap().encode()).unwrap();
    world.state.cluster_mut().level = crate::LEVEL;
    crate::state::invariants::check(&world.state).unwrap();

    world.elect(0);
    world.reconcile();
    assert_undisturbed(&before, &world.state);
}

fn assert_undisturbed(before: &State, after: &State) {
    for task in before.tasks.values().filter(|task| task.desired == TaskState::Running && task.status.is_serving()) {
        assert_eq!(after.tasks[&task.id].desired, TaskState::Running, "{} was stopped", task.name);
    }
    for old in before.services.values() {
        let new = after.services.get(&old.id).unwrap();
        assert_eq!(new.stable_version(), old.stable_version());
        assert_eq!(new.is_paused(), old.is_paused());
        assert!(new.spec_version == old.spec_version || new.changes_only_traffic());
    }
    assert!(after.releases_of(STACK).all(|it| it.failure.is_none() && it.status != ReleaseStatus::RolledBack));
}

/// Checks that time changes nothing either.
fn assert_at_rest(world: &mut TestCluster) {
    let before = world.state.clone();
    world.finish();
    assert_undisturbed(&before, &world.state);
}

/// Returns whether a revision answers the requests for `name` without access rules.
fn is_open(world: &TestCluster, name: &str) -> bool {
    world.state.services.values().flat_map(Service::serving_revisions).any(|(_, spec)| {
        let table = BTreeMap::from_iter(spec.routes.iter().map(|route| (route.name(), route)));
        find_route(&table, name).is_some_and(|route| !route.is_protected())
    })
}

fn statuses(world: &TestCluster) -> Vec<ReleaseStatus> {
    world.state.releases_of(STACK).map(|release| release.status).collect()
}

fn images(world: &TestCluster) -> Vec<String> {
    let serving = world.live("web").into_iter().filter(|task| task.status.is_serving());
    serving.map(|task| task.spec.container.image.clone()).collect()
}

#[test]
fn rolling_update_goes_on() {
    let mut world = updating(web("v1", OPEN), web("v2", OPEN));
    migrate(&mut world, |_| ());

    world.finish();
    assert_eq!(images(&world), ["v2", "v2"]);
    assert_eq!(statuses(&world), [ReleaseStatus::Succeeded; 2]);
}

#[test]
fn paused_update_stays_paused_whatever_its_failure_action() {
    for action in [FailureAction::Pause, FailureAction::Rollback] {
        let mut world = updating(web("v1", OPEN), web("v2", OPEN));
        pause(&mut world);
        world.finish();

        let mut service = world.service("web").clone();
        service.spec.kind = ServiceKind::Swarm(model::UpdateConfig { failure_action: action, ..Default::default() });
        world.state.put_service(service);
        migrate(&mut world, |_| ());

        assert_at_rest(&mut world);
        assert_eq!(statuses(&world), [ReleaseStatus::Succeeded, ReleaseStatus::Paused]);
    }
}

#[test]
fn volume_keeps_the_revision_that_has_started_on_it() {
    let database = |image| {
        let source =
            MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
        let mut spec = ServiceSpec { mode: replicas(1), ..web(image, OPEN) };
        spec.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
        spec
    };
    let mut world = updating(database("v1"), database("v2"));

    let mut prepared = world.clone();
    migrate(&mut prepared, |_| ());
    assert!(prepared.service("web").started_on.is_empty());

    pause(&mut world);
    migrate(&mut world, |_| ());
    assert_eq!(world.service("web").started_on(SlotKey::Slot(1)), Some(2));

    world.finish();
    assert_eq!(Vec::from_iter(world.live("web").iter().map(|task| task.spec_version)), [2]);
}

#[test]
fn rejected_revision_is_not_restored_and_its_release_never_succeeds() {
    let mut world = updating(web("v1", OPEN), web("v2", OPEN));
    world.roll_back("web").unwrap();
    world.finish();

    migrate(&mut world, |old| {
        let mut rejected = old_revision(&web("v2", OPEN), 2);
        // Field 3 is the outcome.
        rejected.merge([3 << 3, 2].as_slice()).unwrap();
        old.previous = Some(rejected);
    });
    assert_at_rest(&mut world);
    assert_eq!(world.service("web").previous_spec(), None);
    assert_eq!(statuses(&world), [ReleaseStatus::Succeeded, ReleaseStatus::Paused]);
}

#[test]
fn reserve_and_leftovers_become_revisions_while_they_have_tasks() {
    let changes: [fn(&mut OldService); 2] = [
        |old| old.reserve = Some(old_revision(&web("v2", WITH_PASSWORD), 2)),
        |old| {
            let spec = ServiceSpec { routes: web("v2", WITH_PASSWORD).routes, ..ServiceSpec::default() };
            old.leftovers = vec![old_revision(&spec, 2)];
        },
    ];

    for change in changes {
        let mut idle = serving([web("v1", OPEN)]);
        migrate(&mut idle, change);
        assert!(idle.service("web").revisions.is_empty());

        let mut world = updating(web("v1", WITH_PASSWORD), web("v2", WITH_PASSWORD));
        world.converge();
        deploy(&mut world, [web("v3", WITH_PASSWORD)]);
        migrate(&mut world, change);

        assert_eq!(world.service("web").revision(2).unwrap().container.image, "v2");
        assert!(!is_open(&world, "a.test"));
        assert_eq!(statuses(&world), [ReleaseStatus::Succeeded, ReleaseStatus::Replaced, ReleaseStatus::Running]);
    }
}

#[test]
fn closed_path_stays_closed_until_a_user_opens_it() {
    let mut world = updating(web("v1", OPEN), web("v2", OPEN));
    world.finish();
    migrate(&mut world, |old| old.closed_routes = vec!["a.test/admin".into()]);
    assert_at_rest(&mut world);
    assert!(is_open(&world, "a.test/shop"));
    assert!(!is_open(&world, "a.test/admin/users"));

    let stack_rollback =
        Command::RollbackStack { stack: STACK.into(), release: 1, secrets: RollbackSecrets::Auto, ids: world.ids };
    let mut undone = [world.clone(), world.clone()];
    undone[0].apply([stack_rollback]);
    undone[1].roll_back("web").unwrap();
    assert!(undone.iter().all(|world| !is_open(world, "a.test/admin")));

    let error = world.up(stack([web("v2", OPEN)])).unwrap_err().to_string();
    assert!(error.contains("--allow-public"), "{error}");
    deploy(&mut world, [web("v2", OPEN)]);
    assert!(is_open(&world, "a.test/admin"));
}

#[test]
fn password_that_a_candidate_adds_or_drops_stays_in_force() {
    for (stable, candidate) in [(OPEN, WITH_PASSWORD), (WITH_PASSWORD, OPEN)] {
        let mut world = updating(web("v1", stable), web("v2", candidate));
        migrate(&mut world, |_| ());
        assert!(!is_open(&world, "a.test"), "from {stable}");
    }
}

#[test]
fn password_of_a_failed_candidate_does_not_return() {
    let mut world = updating(web("v1", OPEN), web("v2", WITH_PASSWORD));
    pause(&mut world);
    migrate(&mut world, |old| old.has_old_rules = true);

    assert!(!world.service("web").stable_spec().routes[0].is_protected());
}

#[test]
fn route_of_a_pending_handover_has_one_holder_throughout() {
    let holders = |world: &TestCluster| ["web", "api"].map(|key| world.service(key).served_routes().count());
    let routes = web("v1", OPEN).routes;
    let giver = ServiceSpec { routes: Vec::new(), ..web("v1", OPEN) };
    let taker = ServiceSpec { routes: routes.clone(), force_update: 1, ..rolling("api", |_| ()) };

    let mut world = serving([giver.clone(), rolling("api", |_| ())]);
    deploy(&mut world, [giver, taker]);
    world.reconcile();
    migrate(&mut world, |old| old.outgoing = Some(Traffic { routes: routes.clone(), ports: Vec::new() }.into()));
    assert_eq!(holders(&world), [1, 0]);

    world.finish();
    assert_eq!(holders(&world), [0, 1]);
    world.update("api", |spec| spec.mode = replicas(2));
}

#[test]
fn candidate_still_waits_for_its_migration() {
    let release = |image: &str| {
        let mut job = rolling("migrate", |_| ());
        job.container.restart.condition = RestartCondition::No;
        job.container.image = image.into();
        let depends_on = [("migrate".into(), dependency(DependencyCondition::ServiceCompletedSuccessfully))].into();
        [job, ServiceSpec { depends_on, ..web(image, OPEN) }]
    };
    let complete = |world: &mut TestCluster| {
        world.exit(&world.live("migrate")[0], TaskState::Complete, 0);
        world.finish();
    };

    let mut world = TestCluster::new(1);
    deploy(&mut world, release("v1"));
    world.converge();
    complete(&mut world);
    deploy(&mut world, release("v2"));
    world.converge();

    migrate(&mut world, |_| ());
    world.converge();
    assert_eq!(images(&world), ["v1", "v1"]);

    complete(&mut world);
    assert_eq!(images(&world), ["v2", "v2"]);
    assert_eq!(statuses(&world), [ReleaseStatus::Succeeded; 2]);
}

#[test]
fn first_release_succeeds_only_once_it_works() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, [web("v1", OPEN)]);
    world.reconcile();
    migrate(&mut world, |_| ());
    assert!(world.service("web").is_new);
    assert_ne!(statuses(&world), [ReleaseStatus::Succeeded]);

    world.finish();
    assert_eq!(statuses(&world), [ReleaseStatus::Succeeded]);
}
