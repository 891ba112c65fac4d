//! Tests for canary releases.

use std::time::Duration;

use model::proxy::{CanaryStats, RequestCounts};
use model::{
    Availability, CanaryConfig, CanaryPhase, DependencyCondition, Health, NodeSpec, Promotion, RouteSpec, RouteTls,
    ServiceKind, ServiceSpec, Task, TaskId, TaskState, UpdateState,
};

use crate::nodes::assignment::assignments;
use crate::nodes::worker_input::CanaryLedger;
use crate::stacks::tests::rollback::rollback_to;
use crate::state::{ApplyError, Command};
use crate::test_fixture::{TestCluster, dependency, node, port, replicas, rolling, secret, secret_file, stack};

fn web(image: &str) -> ServiceSpec {
    let route = RouteSpec { host: "shop.test".into(), target: 80, tls: RouteTls::Off, ..RouteSpec::default() };
    let mut spec = rolling("web", |config| config.canary = Some(CanaryConfig::default()));
    spec.container.image = image.into();
    ServiceSpec { mode: replicas(2), rollback: None, routes: vec![route], ports: vec![port(Some(8080))], ..spec }
}

fn blue_green(image: &str) -> ServiceSpec {
    let canary = Some(CanaryConfig { weight: 0, promote: Promotion::Manual, ..CanaryConfig::default() });
    ServiceSpec { kind: ServiceKind::Swarm(model::UpdateConfig { canary, ..Default::default() }), ..web(image) }
}

fn deploy(world: &mut TestCluster, spec: ServiceSpec) {
    world.up(stack([spec])).unwrap();
    world.converge();
}

/// Returns a cluster in which `v1` is stable and `spec` is the canary, and the IDs of the stable tasks.
fn start(spec: ServiceSpec) -> (TestCluster, Vec<TaskId>) {
    let mut world = TestCluster::new(3);
    deploy(&mut world, web("v1"));
    world.finish();

    let stable = ids(&world);
    deploy(&mut world, spec);
    (world, stable)
}

fn ids(world: &TestCluster) -> Vec<TaskId> {
    world.live("web").iter().map(|task| task.id).collect()
}

/// Returns the images of the live tasks, in slot order.
fn images(world: &TestCluster) -> Vec<String> {
    world.live("web").iter().map(|task| task.spec.container.image.clone()).collect()
}

/// Returns the images of the tasks behind the VIP.
fn balanced(world: &TestCluster) -> Vec<String> {
    let endpoint = assignments(&world.state, node(1)).endpoints.remove(&world.service("web").id).unwrap();
    let serving = endpoint.backends.iter().filter(|backend| backend.is_serving);
    serving.map(|backend| world.state.tasks[&backend.task].spec.container.image.clone()).collect()
}

fn status(world: &TestCluster) -> (UpdateState, CanaryPhase) {
    let service = world.service("web");
    (service.update.as_ref().unwrap().state, service.canary().unwrap().phase)
}

fn stats(world: &TestCluster, requests: u64, errors: u64) -> CanaryStats {
    let counts = |errors| RequestCounts { responses: [0, requests - errors, 0, 0, errors], ..RequestCounts::default() };
    let service = world.service("web");
    CanaryStats {
        service: service.id,
        release: service.canary().unwrap().release,
        stable: counts(0),
        canary: counts(errors),
    }
}

fn serve(world: &mut TestCluster, requests: u64, errors: u64) {
    world.apply([Command::RecordCanary(Box::new(stats(world, requests, errors)))]);
    world.converge();
}

fn promote(world: &mut TestCluster) -> Result<(), ApplyError> {
    let service = world.service("web").id;
    let expected_version = world.service("web").meta.version;
    world.try_apply([Command::PromoteService { service, expected_version }]).map(drop)
}

#[test]
fn good_canary_is_promoted_after_its_duration() {
    let (mut world, _) = start(web("v2"));
    serve(&mut world, 100, 0);
    assert_eq!(images(&world), ["v1", "v1", "v2"]);
    assert_eq!(balanced(&world), ["v1", "v1"]);
    // A leader whose clock is an hour ahead must not cut the observation short.
    world.elect(3_600_000_000_000);
    world.converge();
    assert_eq!(status(&world), (UpdateState::Updating, CanaryPhase::Observing));
    world.finish();
    assert_eq!(status(&world), (UpdateState::Completed, CanaryPhase::Promoted));
    assert_eq!(images(&world), ["v2", "v2"]);
}

#[test]
fn errors_roll_back_early_and_restart_no_stable_task() {
    let (mut world, stable) = start(web("v2"));
    serve(&mut world, 100, 50);
    assert_eq!((status(&world), ids(&world)), ((UpdateState::RollbackCompleted, CanaryPhase::Failed), stable));
    assert_eq!(world.service("web").canary().unwrap().evidence.canary.errors(), 50);
    assert!(world.roll_back("web").unwrap_err().to_string().contains("already rolled back"));
    assert!(promote(&mut world).is_err());
}

#[test]
fn too_little_traffic_pauses_until_the_next_deployment() {
    let (mut world, _) = start(web("v2"));
    let tasks = ids(&world);
    world.finish();
    assert_eq!(status(&world), (UpdateState::Paused, CanaryPhase::Inconclusive));
    deploy(&mut world, web("v2"));
    assert_eq!((status(&world), ids(&world)), ((UpdateState::Updating, CanaryPhase::Observing), tasks));
}

#[test]
fn inconclusive_canary_is_judged_once_it_has_enough_requests() {
    for (errors, verdict) in [(0, CanaryPhase::Promoted), (8, CanaryPhase::Failed)] {
        let (mut world, _) = start(web("v2"));
        world.finish();
        serve(&mut world, 49, 0);
        assert_eq!(status(&world).1, CanaryPhase::Inconclusive);

        serve(&mut world, 50, errors);
        assert_eq!(status(&world).1, verdict);
    }
}

/// Returns a cluster whose canary has passed the first of three steps. The second step's task is not running yet.
fn after_first_step() -> TestCluster {
    let mut spec = web("v2");
    spec.update_config_mut().unwrap().canary = Some(CanaryConfig::default().edited("steps=5/60/80").unwrap());
    let (mut world, _) = start(spec);
    world.finish();
    assert_eq!(images(&world), ["v1", "v1", "v2"]);

    world.apply([Command::RecordCanary(Box::new(stats(&world, 100_000, 0)))]);
    world.reconcile();
    world
}

fn share(world: &TestCluster) -> u8 {
    world.service("web").traffic_split().unwrap().weight
}

#[test]
fn share_rises_when_its_tasks_are_ready_also_under_a_new_leader() {
    let mut world = after_first_step();
    assert_eq!(images(&world), ["v1", "v1", "v2", "v2"]);
    assert_eq!(share(&world), 5);

    for expected in [60, 80] {
        world.elect(0);
        world.finish();
        assert_eq!(share(&world), expected);
        serve(&mut world, 100, 0);
    }

    world.finish();
    assert_eq!(images(&world), ["v2", "v2"]);
}

#[test]
fn earlier_step_does_not_hide_the_errors_of_a_later_one() {
    let mut world = after_first_step();
    let late = stats(&world, 200_000, 0);
    world.converge();
    world.apply([Command::RecordCanary(Box::new(late))]);

    serve(&mut world, 100, 50);
    assert_eq!(status(&world).1, CanaryPhase::Failed);
    assert_eq!(images(&world), ["v1", "v1"]);
}

#[test]
fn promotion_skips_the_remaining_steps() {
    let mut world = after_first_step();
    promote(&mut world).unwrap();
    world.finish();
    assert_eq!(images(&world), ["v2", "v2"]);
}

#[test]
fn canary_that_exits_or_is_unhealthy_fails() {
    let faults: [fn(&mut TestCluster, &Task); 3] = [
        |world, task| world.exit(task, TaskState::Failed, 1),
        |world, task| world.exit(task, TaskState::Complete, 0),
        |world, task| world.run(task, Health::Unhealthy),
    ];

    for fault in faults {
        let (mut world, stable) = start(web("v2"));
        let canary = world.live("web").pop().unwrap();
        fault(&mut world, &canary);
        world.converge();
        assert_eq!((status(&world).1, ids(&world)), (CanaryPhase::Failed, stable));
    }
}

#[test]
fn unschedulable_canary_fails_and_its_constraints_do_not_affect_stable_tasks() {
    let mut spec = ServiceSpec { mode: replicas(3), ..web("v2") };
    spec.placement.constraints = vec!["node.labels.disk==tape".parse().unwrap()];
    let (mut world, _) = start(spec);
    assert_eq!(balanced(&world), ["v1"; 3]);
    assert!(promote(&mut world).unwrap_err().to_string().contains("not ready"));
    world.finish();
    assert!(world.service("web").canary().unwrap().reason.contains("node.labels.disk"));
}

#[test]
fn drained_failed_and_added_replicas_keep_the_stable_version() {
    let (mut world, stable) = start(web("v2"));
    let tasks = world.live("web");
    let drained = world.state.nodes[&tasks[0].node.unwrap()].clone();
    let spec = NodeSpec { availability: Availability::Drain, ..drained.spec };
    world.apply([Command::UpdateNode { node: drained.id, spec, expected_version: drained.meta.version }]);
    world.run(&tasks[1], Health::Unhealthy);
    world.report(&tasks[1], TaskState::Failed, |_| ());
    world.update("web", |spec| spec.mode = replicas(3));
    world.finish();
    assert_eq!(balanced(&world), ["v1"; 3]);
    assert!(ids(&world).iter().all(|id| !stable.contains(id)));
}

#[test]
fn later_deployments_keep_the_stable_baseline() {
    let (mut world, stable) = start(web("v2"));
    serve(&mut world, 20, 0);
    let before = world.service("web").clone();
    let late = stats(&world, 100, 100);
    deploy(&mut world, web("v2"));
    assert_eq!(*world.service("web"), before);

    deploy(&mut world, web("v3"));
    world.apply([Command::RecordCanary(Box::new(late))]);
    world.converge();
    assert_eq!(images(&world), ["v1", "v1", "v3"]);

    world.roll_back("web").unwrap();
    world.finish();
    assert_eq!((status(&world).1, ids(&world)), (CanaryPhase::Aborted, stable));
}

#[test]
fn restoring_the_stable_version_restarts_nothing() {
    let (mut world, stable) = start(web("v2"));
    let mut redeployed = world.clone();
    deploy(&mut redeployed, web("v1"));
    world.apply([rollback_to(1)]);
    world.converge();
    assert_eq!((ids(&world), ids(&redeployed)), (stable.clone(), stable));
}

#[test]
fn rollback_after_promotion_has_no_canary() {
    let (mut world, _) = start(web("v2"));
    promote(&mut world).unwrap();
    world.finish();
    let mut by_stack = world.clone();
    world.roll_back("web").unwrap();
    by_stack.apply([rollback_to(1)]);
    for mut world in [world, by_stack] {
        world.converge();
        assert_eq!(images(&world), ["v1", "v1"]);
    }
}

#[test]
fn blue_green_switches_backends_in_one_step() {
    let mut spec = blue_green("v2");
    spec.routes[0].target = 9000;
    let (mut world, _) = start(spec);
    world.finish();
    assert_eq!(
        (status(&world).1, world.service("web").served_routes().next().unwrap().target),
        (CanaryPhase::Waiting, 80)
    );
    assert_eq!(balanced(&world), ["v1", "v1"]);

    promote(&mut world).unwrap();
    for _ in 0..20 {
        let images = balanced(&world);
        assert!(images.len() >= 2, "{images:?}");
        assert!(images.iter().all(|image| image == "v2"), "{images:?}");
        world.reconcile();
        world.run_agents();
        world.advance_to_deadline();
    }
    assert_eq!(images(&world), ["v2", "v2"]);
    assert_eq!(world.service("web").served_routes().next().unwrap().target, 9000);
}

#[test]
fn new_stable_task_gets_the_old_secret() {
    let mut world = TestCluster::new(1);
    for (data, count) in [("old", 1), ("new", 2)] {
        let mut spec = ServiceSpec { mode: replicas(count), ..web("v1") };
        spec.container.secrets = vec![secret_file("key")];
        world.up(model::Stack { secrets: vec![secret("key", data)], ..stack([spec]) }).unwrap();
        world.converge();
    }

    let data = |task: &Task| world.state.secret(task.spec.container.secrets[0].id.unwrap()).unwrap().spec.data.clone();
    assert_eq!(
        Vec::from_iter(world.live("web").iter().map(data)),
        ["old", "old", "new"].map(|it| secret("key", it).data)
    );
}

#[test]
fn changes_that_would_break_a_version_are_rejected() {
    let (mut world, _) = start(web("v1"));
    let mut rejects = |expected: &str, change: fn(&mut ServiceSpec)| {
        let mut spec = web("v2");
        change(&mut spec);
        let error = world.up(stack([spec])).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    rejects("adds an access rule", |spec| {
        spec.ports.clear();
        spec.routes[0].allow.push("10.0.0.0/8".parse().unwrap());
    });
    rejects("add a route", |spec| spec.routes.clear());
    rejects("alongside a singleton", |spec| spec.singleton = true);
}

#[test]
fn update_that_needs_the_service_healthy_waits_for_the_promotion() {
    let pass_checks = |world: &mut TestCluster| {
        world.converge();
        world.live("web").iter().for_each(|task| world.run(task, Health::Healthy));
        world.finish();
    };

    let mut world = TestCluster::new(1);
    for image in ["v1", "v2"] {
        let mut worker = rolling("worker", |_| ());
        worker.container.image = image.into();
        worker.depends_on.insert("web".into(), dependency(DependencyCondition::ServiceHealthy));
        world.up(stack([web(image), worker])).unwrap();
        pass_checks(&mut world);
    }
    assert!(world.live("worker").iter().all(|task| task.status.is_serving() == (task.spec_version == 1)));

    promote(&mut world).unwrap();
    pass_checks(&mut world);
    assert_eq!(world.service("worker").update.as_ref().unwrap().state, UpdateState::Completed);
}

#[test]
fn requests_are_counted_once_across_proxy_restarts_and_leader_changes() {
    let (mut world, _) = start(web("v2"));
    let version = world.service("web").meta.version;
    let mut leaders = [CanaryLedger::default(), CanaryLedger::default()];
    for (leader, from, requests, second, expected, case) in [
        (0, 1, 10, 1, 10, "first report"),
        (0, 1, 10, 2, 10, "repeated report"),
        (0, 2, 5, 3, 15, "other node"),
        (0, 2, 6, 3, 15, "writes are rate-limited"),
        (0, 1, 3, 4, 19, "proxy restart"),
        (0, 1, u64::MAX, 5, 19, "implausible report"),
        (1, 1, 3, 6, 19, "new leader"),
        (1, 1, 7, 7, 23, "new leader counts"),
        (0, 1, 7, 8, 23, "first leader returns"),
    ] {
        let stats = stats(&world, requests, 0);
        world.apply(leaders[leader].record(&world.state, node(from), &stats, Duration::from_secs(second)));
        assert_eq!(world.service("web").canary().unwrap().evidence.canary.requests(), expected, "{case}");
    }
    assert_eq!(world.service("web").meta.version, version);
}

#[test]
fn correction_of_a_failed_first_deployment_needs_no_canary() {
    let mut world = TestCluster::new(3);
    deploy(&mut world, web("v1"));
    world.live("web").iter().for_each(|task| world.run(task, Health::Unhealthy));

    deploy(&mut world, web("v2"));
    world.finish();
    assert_eq!(balanced(&world), ["v2", "v2"]);
}

#[test]
fn there_is_no_canary_without_a_ready_stable_task() {
    for (unready, has_canary) in [(1, true), (2, false)] {
        let (mut world, _) = start(web("v1"));
        world.live("web").iter().take(unready).for_each(|task| world.run(task, Health::Unready));

        world.up(stack([web("v2")])).unwrap();
        assert_eq!(world.service("web").is_in_canary(), has_canary);
    }
}
