//! Tests of the autoscaler in a closed loop with the state machine and the orchestrator.

use model::grants::Resource;
use model::load::{REPORT_INTERVAL, RequestLoad, TaskLoad};
use model::{CanaryConfig, FailureAction, Health, RouteSpec, RouteTls, ServiceSpec, TaskState};

use super::*;
use crate::state::{Command, IdSource, IntentAction};
use crate::test_fixture::{STACK, TestCluster, description, node, replicas, rolling, service, stack};

const CPU: u64 = 1_000_000_000;
const BY_CPU: &str = "max=8,cpu=1,idle=20s";
const TO_ZERO: &str = "min=0,max=8,concurrency=10,idle=5s";

fn web(settings: &str, image: &str) -> ServiceSpec {
    let mut spec = rolling("web", |update| update.failure_action = FailureAction::Rollback);
    spec.autoscale = Some(settings.parse().unwrap());
    spec.routes = vec![RouteSpec { target: 80, tls: RouteTls::Off, ..RouteSpec::named("a.test") }];
    spec.container.image = image.into();
    spec
}

struct Fixture {
    world: TestCluster,
    scaler: Autoscaler,
    now: Duration,
    /// The CPU use that the replicas share, or `None` if the node does not report.
    cpu: Option<u64>,
    /// The memory that the replicas share, in addition to 100 MiB each.
    memory: u64,
    requests: RequestLoad,
}

impl Fixture {
    fn new(spec: ServiceSpec) -> Self {
        let mut world = TestCluster::new(1);
        world.up(stack([spec])).unwrap();
        world.finish();

        let requests = RequestLoad { idle: Duration::MAX, ..RequestLoad::default() };
        Self { world, scaler: Autoscaler::default(), now: Duration::ZERO, cpu: Some(0), memory: 0, requests }
    }

    fn reports(&self) -> Reports {
        let Some(cpu) = self.cpu else { return Reports::new() };
        let live = self.world.live("web");
        let count = live.len().max(1) as u64;
        let load = TaskLoad { nano_cpus: cpu / count, memory_bytes: (100 << 20) + self.memory / count };

        let tasks = live.iter().map(|task| (task.id, load)).collect();
        let services = [(self.world.service("web").id, self.requests)].into();
        [(node(1), Arc::new(LoadReport { tasks, services }))].into()
    }

    /// Runs the autoscaler, and returns the resulting count. The wall clock is stopped, so updates do not complete.
    fn run(&mut self, seconds: u32) -> u32 {
        for _ in 0..seconds {
            self.now += REPORT_INTERVAL;
            let reports = self.reports();
            for change in self.scaler.step(&self.world.state, &reports, self.now) {
                self.world.apply([Command::ScaleService(change)]);
                self.world.converge();
            }
        }
        self.replicas()
    }

    fn replicas(&self) -> u32 {
        self.world.service("web").spec.mode.slots().unwrap()
    }
}

#[test]
fn count_survives_deployments_rollbacks_and_outdated_clients() {
    let mut fixture = Fixture::new(web(BY_CPU, "v1"));
    let read = fixture.world.service("web").clone();
    fixture.cpu = Some(3 * CPU);
    assert_eq!(fixture.run(9), 1, "the start of a task is not load");
    assert_eq!(fixture.run(60), 3);
    assert_eq!(fixture.world.service("web").previous, None);

    fixture.world.up(stack([web(BY_CPU, "v1")])).unwrap();
    assert_eq!(fixture.world.state.releases[STACK].len(), 1);

    let spec = Box::new(web(BY_CPU, "v2"));
    fixture.world.apply([Command::UpdateService { service: read.id, spec, expected_version: read.meta.version }]);
    fixture.world.finish();
    assert_eq!(fixture.replicas(), 3);

    fixture.world.apply([Command::RollbackStack {
        stack: STACK.into(),
        release: 1,
        secrets: model::RollbackSecrets::Auto,
        ids: IdSource::new(9),
    }]);
    assert_eq!(fixture.replicas(), 3);

    fixture.world.up(stack([web("max=2,cpu=1", "v3")])).unwrap();
    assert_eq!(fixture.replicas(), 2);
}

#[test]
fn scaling_down_needs_reports_and_a_finished_update_and_keeps_the_budget() {
    let spec = |image: &str| ServiceSpec { min_available: Some(2), ..web(BY_CPU, image) };
    let mut fixture = Fixture::new(spec("v1"));
    fixture.cpu = Some(u64::MAX);
    assert_eq!(fixture.run(30), 8);

    fixture.cpu = None;
    assert_eq!(fixture.run(60), 8);

    fixture.cpu = Some(0);
    fixture.world.up(stack([spec("v2")])).unwrap();
    assert_eq!(fixture.run(60), 8);

    fixture.world.finish();
    assert_eq!(fixture.run(15), 8);
    assert_eq!(fixture.run(90), 2);
}

#[test]
fn largest_count_wins() {
    let mut fixture = Fixture::new(web("max=8,cpu=1,memory=1G,concurrency=10", "v1"));
    fixture.cpu = Some(2 * CPU);
    fixture.requests.milli_concurrency = 35_000;
    assert_eq!(fixture.run(60), 4);

    let event = fixture.world.state.audit_log.events().last().unwrap();
    assert!(event.attributes["detail"].contains("concurrency was"), "{event:?}");
}

#[test]
fn count_follows_memory_in_both_directions() {
    let mut fixture = Fixture::new(web("max=8,memory=500M,idle=20s", "v1"));
    fixture.memory = 1400 << 20;
    assert_eq!(fixture.run(120), 4);

    fixture.memory = 0;
    assert_eq!(fixture.run(120), 1);
}

#[test]
fn memory_target_below_the_idle_use_settles_at_the_maximum() {
    let mut fixture = Fixture::new(web("max=8,memory=50M,idle=5s", "v1"));
    assert_eq!(fixture.run(120), 8);

    let settled = fixture.world.state.version;
    fixture.run(60);
    assert_eq!(fixture.world.state.version, settled);
}

#[test]
fn unready_replicas_add_more_only_if_they_are_overloaded() {
    for (cpu, has_new_leader, expected) in [(3 * CPU, false, 3), (3 * CPU, true, 3), (0, false, 1)] {
        let mut fixture = Fixture::new(web(BY_CPU, "v1"));
        fixture.run(20);
        fixture.world.run(&fixture.world.task("web"), Health::Unready);
        if has_new_leader {
            fixture.scaler = Autoscaler::default();
        }

        fixture.cpu = Some(cpu);
        assert_eq!(fixture.run(90), expected);
    }
}

#[test]
fn replica_that_has_never_been_ready_is_no_load() {
    let mut fixture = Fixture::new(web(BY_CPU, "v1"));
    fixture.cpu = Some(3 * CPU);
    for health in [Health::Starting, Health::Unready] {
        fixture.world.run(&fixture.world.task("web"), health);
        assert_eq!(fixture.run(30), 1);
    }
}

#[test]
fn canary_release_grows_the_stable_revision_and_its_rollback_keeps_the_count() {
    let mut fixture = Fixture::new(web(BY_CPU, "v1"));
    let mut next = web(BY_CPU, "v2");
    next.update_config_mut().unwrap().canary = Some(CanaryConfig::default());
    fixture.world.up(stack([next])).unwrap();
    fixture.world.converge();

    fixture.cpu = Some(100 * CPU);
    assert_eq!(fixture.run(40), 8);
    fixture.cpu = Some(0);
    assert_eq!(fixture.run(60), 8);

    let (canaries, stable): (Vec<_>, Vec<_>) = fixture.world.live("web").into_iter().partition(Task::is_canary);
    assert_eq!(Vec::from_iter(stable.iter().map(|task| task.spec.container.image.as_str())), ["v1"; 8]);

    fixture.world.exit(&canaries[0], TaskState::Failed, 1);
    fixture.world.finish();
    assert_eq!(fixture.world.live("web"), stable);
}

#[test]
fn replicas_without_room_do_not_hold_up_an_update() {
    let mut spec = web(BY_CPU, "v1");
    spec.placement.max_replicas = 2;
    let mut fixture = Fixture::new(spec);
    fixture.cpu = Some(100 * CPU);
    assert_eq!(fixture.run(40), 5);

    fixture.world.update("web", |spec| spec.container.image = "v2".into());
    assert_eq!(fixture.run(40), 2);
}

#[test]
fn bad_release_of_an_idle_service_is_rolled_back_while_the_old_one_serves() {
    let mut fixture = Fixture::new(web(TO_ZERO, "good"));
    assert_eq!(fixture.run(10), 0);
    assert_eq!(crate::users::deployer::usage(&fixture.world.state, STACK, Resource::Replicas), 8);

    let world = &mut fixture.world;
    world.up(stack([web(TO_ZERO, "good")])).unwrap();
    assert!(world.service("web").is_idle());

    world.up(stack([web(TO_ZERO, "bad")])).unwrap();
    world.reconcile();
    let old = world.task("web");
    assert_eq!(old.spec.container.image, "good");

    world.run_agents();
    world.reconcile();
    let new = world.live("web").into_iter().find(|task| task.id != old.id).unwrap();
    world.exit(&new, TaskState::Failed, 1);
    world.finish();
    assert_eq!(world.service("web").spec.container.image, "good");
    assert_eq!(world.live("web")[0].id, old.id);
    assert_eq!(fixture.run(10), 0);
}

#[test]
fn ended_replica_is_replaced_despite_its_policy_only_if_the_service_scales_to_zero() {
    for (settings, is_replaced) in [(TO_ZERO, true), (BY_CPU, false)] {
        for (end, code) in [(TaskState::Complete, 0), (TaskState::Failed, 1), (TaskState::Shutdown, 137)] {
            let mut spec = web(settings, "v1");
            spec.container.restart.condition = model::RestartCondition::No;
            let mut fixture = Fixture::new(spec);

            fixture.world.exit(&fixture.world.task("web"), end, code);
            fixture.world.finish();
            assert_eq!(fixture.world.live("web")[0].status.is_serving(), is_replaced, "{settings}: {end}");
            assert_eq!(fixture.run(10), u32::from(!is_replaced), "{settings}: {end}");
        }
    }
}

#[test]
fn stopped_project_is_not_scaled() {
    let ServiceSpec { autoscale, routes, .. } = web(TO_ZERO, "v1");
    let mut fixture = Fixture::new(ServiceSpec { autoscale, routes, ..service("web") });
    let service = fixture.world.service("web").id;
    assert_eq!(fixture.run(10), 0);

    fixture.requests.waiting = 1;
    fixture.world.apply([Command::PauseSchedule { service, paused: true }]);
    assert_eq!(fixture.run(10), 0);
    fixture.world.apply([Command::PauseSchedule { service, paused: false }]);
    assert_eq!(fixture.run(1), 1);

    let tasks = vec![fixture.world.task("web").id];
    fixture.world.apply([Command::SetIntent { tasks, action: IntentAction::Stop, ids: IdSource::new(9) }]);
    fixture.requests.milli_concurrency = 99_000;
    assert_eq!(fixture.run(30), 1);
}

fn idle_project() -> Fixture {
    let ServiceSpec { autoscale, routes, .. } = web(TO_ZERO, "v1");
    let mut fixture = Fixture::new(ServiceSpec { autoscale, routes, ..service("web") });
    fixture.world.state.cluster_mut().spec.task_history = 0;
    assert_eq!(fixture.run(10), 0);
    fixture
}

#[test]
fn idle_project_keeps_its_container_until_it_wakes() {
    let mut fixture = idle_project();
    assert_eq!(fixture.world.task("web").desired, TaskState::Shutdown);

    fixture.requests.waiting = 1;
    assert_eq!(fixture.run(1), 1);
    assert!(fixture.world.task("web").status.is_serving());
}

#[test]
fn idle_container_is_removed_only_after_a_stop() {
    let mut world = idle_project().world;
    let task = world.task("web").id;
    let request = |action| [Command::SetIntent { tasks: vec![task], action, ids: IdSource::new(9) }];
    assert!(world.try_apply(request(IntentAction::Remove)).is_err());

    world.apply(request(IntentAction::Stop));
    world.apply(request(IntentAction::Remove));
    world.converge();
    assert_eq!(world.state.service_of_stack(STACK, "web"), None);
}

#[test]
fn growth_avoids_the_slot_of_a_replica_that_is_finishing_its_requests() {
    let mut world = Fixture::new(ServiceSpec { mode: replicas(2), ..web(BY_CPU, "v1") }).world;
    for to in [1, 2] {
        let change = change(world.service("web"), to, String::new());
        world.apply([Command::ScaleService(change)]);
        world.reconcile();
    }

    let assigned = crate::nodes::assignment::assignments(&world.state, node(1));
    let routes = &assigned.endpoints[&world.service("web").id].route_state;
    assert_eq!([1, 2, 3].map(|slot| routes.is_scaled_away(slot)), [false, true, false]);
}

#[test]
fn growth_to_the_maximum_reuses_a_busy_slot_only_if_its_replica_may_be_in_the_way() {
    for (max_per_node, expected) in [(0, [1, 3]), (2, [1, 2])] {
        let mut spec = ServiceSpec { mode: replicas(2), ..web("max=2,cpu=1", "v1") };
        spec.placement.max_replicas = max_per_node;
        let mut world = Fixture::new(spec).world;
        for to in [1, 2] {
            let change = change(world.service("web"), to, String::new());
            world.apply([Command::ScaleService(change)]);
            world.reconcile();
        }

        assert_eq!(Vec::from_iter(world.service("web").slots.numbers(2)), expected);
    }
}

#[test]
fn woken_service_gets_room_from_a_service_that_it_avoids() {
    let mut spec = web(TO_ZERO, "v1");
    spec.placement.anti_affinity.push("worker".parse().unwrap());
    let mut fixture = Fixture::new(spec);
    assert_eq!(fixture.run(10), 0);

    let world = &mut fixture.world;
    world.apply([Command::RegisterNode { node: node(2), description: description() }]);

    // Only a limit per node makes the workers take the idle service's last node.
    let mut worker = ServiceSpec { mode: replicas(2), ..rolling("worker", |_| ()) };
    for limit in [1, 0] {
        worker.placement.max_replicas = limit;
        world.up(stack([worker.clone()])).unwrap();
        world.finish();
    }
    assert_ne!(world.live("worker")[0].node, world.live("worker")[1].node);

    fixture.requests.waiting = 1;
    assert_eq!(fixture.run(1), 1);
    fixture.world.finish();
    assert!(fixture.world.task("web").status.is_serving());
}
