//! Tests for canary releases.

use std::time::Duration;

use model::proxy::{CanaryStats, RequestCounts};
use model::{
    Availability, CanaryConfig, CanaryPhase, DependencyCondition, Health, NodeSpec, Promotion, RouteSpec, RouteTls,
    ServiceKind, ServiceSpec, Task, TaskId, TaskState, UpdateState,
};

use crate::assignment::assignments;
use crate::state::{ApplyError, Command, IdSource};
use crate::test_fixture::{STACK, TestCluster, dependency, node, port, replicas, rolling, secret, secret_file, stack};
use crate::worker_input::CanaryLedger;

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
    world.apply([Command::RollbackStack { stack: STACK.into(), release: 0, ids: IdSource::new(1) }]);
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
    by_stack.apply([Command::RollbackStack { stack: STACK.into(), release: 0, ids: IdSource::new(1) }]);
    for mut world in [world, by_stack] {
        world.converge();
        assert_eq!(images(&world), ["v1", "v1"]);
    }
}

#[test]
fn blue_green_switches_backends_and_routes_in_one_step() {
    let mut spec = blue_green("v2");
    spec.routes[0].target = 9000;
    let (mut world, _) = start(spec);
    world.finish();
    assert_eq!(
        (status(&world).1, world.service("web").active_routes().next().unwrap().target),
        (CanaryPhase::Waiting, 80)
    );
    assert_eq!(balanced(&world), ["v1", "v1"]);

    promote(&mut world).unwrap();
    assert_eq!(world.service("web").active_routes().next().unwrap().target, 9000);
    for _ in 0..20 {
        let images = balanced(&world);
        assert!(images.len() >= 2, "{images:?}");
        assert!(images.iter().all(|image| image == "v2"), "{images:?}");
        world.reconcile();
        world.run_agents();
        world.advance_to_deadline();
    }
    assert_eq!(images(&world), ["v2", "v2"]);
}

fn without_canary(image: &str) -> ServiceSpec {
    ServiceSpec { kind: ServiceKind::Swarm(Default::default()), ..web(image) }
}

/// Returns a cluster in which one of `count` replicas has been updated to `v2`, which listens on another port.
fn moving_to_port_81(count: u32) -> TestCluster {
    let mut world = TestCluster::new(3);
    deploy(&mut world, ServiceSpec { mode: replicas(count), ..without_canary("v1") });
    let mut moved = ServiceSpec { mode: replicas(count), ..without_canary("v2") };
    moved.routes[0].target = 81;
    moved.update_config_mut().unwrap().delay = Duration::from_secs(600);
    deploy(&mut world, moved);
    world
}

#[test]
fn canary_takes_no_requests_from_an_unfinished_release() {
    let (mut paused, _) = start(blue_green("v2"));
    promote(&mut paused).unwrap();
    let is_new_replica = |task: &Task| task.spec.container.image == "v2" && !task.is_canary() && task.node.is_some();
    let first = (0..10).find_map(|_| {
        paused.reconcile();
        paused.live("web").into_iter().find(is_new_replica)
    });
    paused.exit(&first.unwrap(), TaskState::Failed, 1);
    paused.converge();
    assert_eq!(status(&paused), (UpdateState::Paused, CanaryPhase::Promoted));

    for mut world in [paused, moving_to_port_81(2)] {
        let error = world.up(stack([blue_green("v3")])).unwrap_err().to_string();
        assert!(error.contains("has many of the requests"), "{error}");

        let mut undone = world.clone();
        undone.roll_back("web").unwrap();
        undone.up(stack([blue_green("v3")])).unwrap();

        deploy(&mut world, without_canary("v3"));
        world.finish();
        assert_eq!(images(&world), ["v3", "v3"]);
    }
}

#[test]
fn reserve_with_another_port_serves_only_alone_during_a_canary() {
    let mut world = moving_to_port_81(3);
    deploy(&mut world, ServiceSpec { mode: replicas(3), ..blue_green("v3") });
    let web = world.service("web");
    assert!(web.withholds_requests(web.reserve.as_ref().unwrap().spec_version));

    for task in world.live("web").iter().filter(|task| task.spec.container.image == "v1") {
        world.run(task, Health::Unhealthy);
    }
    assert_eq!(world.service("web").served_routes()[0].target, 81);
    assert_eq!(balanced(&world), ["v2"]);
}

#[test]
fn old_tasks_stay_protected_after_a_promotion() {
    let mut protected = web("v1");
    protected.routes[0].allow.push("10.0.0.0/8".parse().unwrap());
    let is_old = |task: &Task| task.spec.container.image == "v1";
    let check = |world: &TestCluster| {
        let endpoint = assignments(&world.state, node(1)).endpoints.remove(&world.service("web").id).unwrap();
        let mut reached = endpoint.backends.iter().filter(|it| it.accepts_requests());
        assert!(endpoint.routes[0].is_protected() || !reached.any(|it| is_old(&world.state.tasks[&it.task])));
    };

    for (release, event) in
        [web, blue_green].into_iter().flat_map(|it| ["none", "revert", "abort", "crash"].map(|e| (it, e)))
    {
        let mut world = TestCluster::new(3);
        deploy(&mut world, protected.clone());
        deploy(&mut world, release("v2"));
        promote(&mut world).unwrap();

        for further in [release("v3"), without_canary("v3")] {
            let error = world.up(stack([further])).unwrap_err().to_string();
            assert!(error.contains("still replacing the replicas"), "{error}");
        }
        if event == "revert" {
            world.up(stack([protected.clone()])).unwrap();
        }
        if event == "abort" {
            world.roll_back("web").unwrap();
        }
        for task in world.live("web").iter().filter(|task| event == "crash" && !is_old(task)) {
            world.exit(task, TaskState::Failed, 1);
        }

        for _ in 0..20 {
            check(&world);
            world.reconcile();
            check(&world);
            world.run_agents();
            world.advance_to_deadline();
        }
        assert!(event != "none" || !world.service("web").served_routes()[0].is_protected());
    }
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
    rejects("on port 80", |spec| spec.routes[0].target = 9000);
    rejects("published port", |spec| spec.ports.clear());
    rejects("add a route", |spec| spec.routes.clear());
    rejects("alongside a singleton", |spec| spec.singleton = true);
}

#[test]
fn dependent_update_waits_for_the_promotion() {
    let mut world = TestCluster::new(1);
    for image in ["v1", "v2"] {
        let mut worker = rolling("worker", |_| ());
        worker.container.image = image.into();
        worker.depends_on.insert("web".into(), dependency(DependencyCondition::ServiceStarted));
        world.up(stack([web(image), worker])).unwrap();
        world.finish();
    }

    assert!(world.live("worker").iter().all(|task| task.status.is_serving() == (task.spec_version == 1)));
    promote(&mut world).unwrap();
    world.finish();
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

/// Lets `seconds` pass, in which the tasks of the `broken` images keep crashing.
fn run_without(world: &mut TestCluster, broken: &[&str], seconds: u64) {
    for _ in 0..=seconds / 5 {
        world.run_agents();
        let is_broken = |task: &Task| broken.contains(&task.spec.container.image.as_str()) && task.status.is_serving();
        for task in world.live("web").into_iter().filter(is_broken) {
            world.report(&task, TaskState::Running, |status| {
                let container = status.container.as_mut().unwrap();
                (container.phase, container.restart_count) = (model::ContainerPhase::Restarting, 2);
            });
        }
        world.reconcile();
        world.now = world.now.plus(Duration::from_secs(5));
    }
}

fn serve_alone(world: &mut TestCluster, requests: u64, errors: u64) {
    let stats = CanaryStats { stable: RequestCounts::default(), ..stats(world, requests, errors) };
    world.apply([Command::RecordCanary(Box::new(stats))]);
}

#[test]
fn canary_is_judged_alone_while_the_stable_version_works_nowhere() {
    for (errors, phase) in [(0, CanaryPhase::Promoted), (30, CanaryPhase::Inconclusive)] {
        let (mut world, _) = start(web("v2"));
        run_without(&mut world, &["v1"], 400);
        assert_eq!(status(&world).1, CanaryPhase::Inconclusive);

        serve_alone(&mut world, 100, errors);
        run_without(&mut world, &["v1"], 30);
        assert_eq!(status(&world).1, phase);
    }
}

#[test]
fn canary_that_has_broken_the_stable_version_returns_after_a_crash() {
    let (mut world, _) = start(web("v2"));
    run_without(&mut world, &["v1"], 20);
    run_without(&mut world, &["v1", "v2"], 0);
    assert_eq!(status(&world).1, CanaryPhase::Failed);

    run_without(&mut world, &["v1"], 180);
    assert!(balanced(&world).contains(&"v2".to_owned()));
}

#[test]
fn canary_that_has_broken_the_stable_version_returns_after_a_failed_successor() {
    let (mut world, _) = start(web("v2"));
    run_without(&mut world, &["v1"], 20);
    let error = world.up(stack([blue_green("v3")])).unwrap_err().to_string();
    assert!(error.contains("only its canary works"), "{error}");
    world.up(stack([web("v3")])).unwrap();

    run_without(&mut world, &["v1", "v3"], 180);
    assert!(balanced(&world).contains(&"v2".to_owned()));
}

#[test]
fn canary_that_its_traffic_has_rejected_never_returns() {
    let (mut world, _) = start(web("v2"));
    serve(&mut world, 100, 100);
    assert_eq!((status(&world).1, world.service("web").reserve.is_some()), (CanaryPhase::Failed, false));
}

#[test]
fn canary_that_has_broken_the_stable_version_returns_after_a_successor_with_errors() {
    let (mut world, _) = start(web("v2"));
    run_without(&mut world, &["v1"], 20);
    world.up(stack([web("v3")])).unwrap();
    run_without(&mut world, &["v1"], 20);
    serve_alone(&mut world, 100, 100);

    run_without(&mut world, &["v1"], 180);
    assert!(balanced(&world).contains(&"v2".to_owned()));
}

#[test]
fn first_deployment_that_has_served_and_died_still_gets_a_canary() {
    for (has_served, has_canary) in [(20, true), (0, false)] {
        let mut world = TestCluster::new(3);
        world.up(stack([web("v1")])).unwrap();
        world.reconcile();
        if has_served > 0 {
            run_without(&mut world, &[], has_served);
        }
        run_without(&mut world, &["v1"], 20);

        world.up(stack([web("v2")])).unwrap();
        assert_eq!(world.service("web").stable().is_some(), has_canary);
    }
}
