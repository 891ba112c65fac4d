//! Tests for the stable revision, which keeps a service running after a release has failed.

use std::time::Duration;

use model::{
    Availability, ContainerPhase, DependencyCondition, FailureAction, Health, Mount, MountSource, NodeState,
    ReleaseStatus, RestartCondition, RouteSpec, ServiceEndpoint, ServiceMode, ServiceSpec, Stack, Task, TaskState,
    UpdateOrder, UpdateState,
};

use super::placement::{running, set_availability, web};
use crate::nodes::assignment::assignments;
use crate::state::Command;
use crate::test_fixture::{TestCluster, dependency, hourly, node, port, rolling, stack};

pub(super) const ORDERS: [UpdateOrder; 2] = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];

/// Returns a stack in which `spec` waits for a migration. Both have `version` as their image, and one failure action.
pub(crate) fn release(version: &str, mut spec: ServiceSpec) -> Stack {
    let mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    let action = spec.update_config().unwrap().failure_action;
    let mut migrate = ServiceSpec { mode, ..rolling("migrate", |update| update.failure_action = action) };
    migrate.container.restart.condition = RestartCondition::No;
    migrate.container.image = version.into();

    spec.container.image = version.into();
    spec.depends_on.insert("migrate".into(), dependency(DependencyCondition::ServiceCompletedSuccessfully));
    stack([migrate, spec])
}

pub(crate) fn deploy(world: &mut TestCluster, release: Stack) {
    world.up_with(release, |apply| apply.start_stopped = true).unwrap();
    world.converge();
}

pub(crate) fn end_migration(world: &mut TestCluster, code: i32) {
    world.exit(&world.live("migrate")[0], if code == 0 { TaskState::Complete } else { TaskState::Failed }, code);
    world.converge();
}

/// Returns a cluster that runs `old` as `v1`, and the migration of `new` as `v2`.
pub(crate) fn migrating(old: ServiceSpec, new: ServiceSpec) -> TestCluster {
    let mut world = TestCluster::new(3);
    deploy(&mut world, release("v1", old));
    end_migration(&mut world, 0);
    wait_briefly(&mut world);

    deploy(&mut world, release("v2", new));
    world
}

pub(crate) fn serving(world: &TestCluster) -> Vec<Task> {
    world.live("web").into_iter().filter(|task| task.status.is_serving()).collect()
}

pub(crate) fn images(world: &TestCluster) -> Vec<String> {
    serving(world).iter().map(|task| task.spec.container.image.clone()).collect()
}

pub(crate) fn status(world: &TestCluster, key: &str) -> model::UpdateStatus {
    world.service(key).update.clone().unwrap()
}

/// Lets the delay before a replacement pass, but no progress deadline.
pub(crate) fn wait_briefly(world: &mut TestCluster) {
    world.converge();
    world.now = world.now.plus(Duration::from_secs(10));
    world.converge();
}

const FAULTS: [fn(&mut TestCluster, &Task); 4] = [
    |world, task| set_availability(world, task.node.unwrap(), Availability::Drain),
    |world, task| drop(world.apply([Command::SetNodeState { node: task.node.unwrap(), state: NodeState::Down }])),
    |world, task| world.exit(task, TaskState::Shutdown, 0),
    |world, task| {
        world.run(task, Health::Unhealthy);
        world.report(task, TaskState::Failed, |_| ());
    },
];

/// Checks that after each fault, a new task of `image` takes over.
fn assert_heals(world: &TestCluster, image: &str) {
    for (index, fault) in FAULTS.iter().enumerate() {
        let mut world = world.clone();
        let task = serving(&world).remove(0);
        fault(&mut world, &task);
        wait_briefly(&mut world);

        assert_eq!(images(&world), [image], "fault {index}");
        assert_ne!(serving(&world)[0].id, task.id, "fault {index}");
    }
}

#[test]
fn stable_revision_heals_during_and_after_a_failed_migration() {
    let singleton = ServiceSpec { singleton: true, ..web(1, UpdateOrder::StopFirst) };
    for mut spec in ORDERS.map(|order| web(1, order)).into_iter().chain([singleton]) {
        for action in [FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback, FailureAction::Auto] {
            spec.update_config_mut().unwrap().failure_action = action;
            let mut world = migrating(spec.clone(), spec.clone());
            assert_heals(&world, "v1");
            end_migration(&mut world, 1);
            assert_heals(&world, "v1");
        }
    }
}

#[test]
fn unchanged_service_does_not_wait_for_a_later_migration() {
    let mut world = TestCluster::new(3);
    let mut stack = release("v1", web(1, UpdateOrder::StopFirst));
    deploy(&mut world, stack.clone());
    end_migration(&mut world, 0);

    stack.services[0].container.image = "v2".into();
    deploy(&mut world, stack);
    end_migration(&mut world, 1);
    assert_heals(&world, "v1");
}

#[test]
fn revision_that_never_started_does_not_serve() {
    let mut world = TestCluster::new(1);
    for version in ["v1", "v2"] {
        deploy(&mut world, release(version, web(2, UpdateOrder::StopFirst)));
        end_migration(&mut world, 1);
        assert_eq!(serving(&world), []);
    }

    deploy(&mut world, release("v3", web(2, UpdateOrder::StopFirst)));
    end_migration(&mut world, 0);
    assert_eq!(images(&world), ["v3"; 2]);
}

pub(super) fn deploy_crashing(world: &mut TestCluster) {
    world.update("web", |spec| spec.container.image = "bad".into());
    world.converge();
    world.exit(&serving(world)[0], TaskState::Failed, 1);
    world.finish();
    assert_eq!(status(world, "web").state, UpdateState::Paused);
}

#[test]
fn slot_of_a_failed_target_returns_to_the_stable_revision() {
    for order in ORDERS {
        let mut world = running(3, web(1, order));
        deploy_crashing(&mut world);
        assert_heals(&world, "orca/demo");
    }
}

pub(crate) fn with_volume(mut spec: ServiceSpec) -> ServiceSpec {
    let source =
        MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
    spec.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
    spec.placement.max_replicas = crate::test_fixture::AMPLE_PER_NODE;
    spec
}

#[test]
fn slot_whose_volume_the_target_has_written_goes_back_only_by_a_rollback() {
    let mut world = running(2, with_volume(web(1, UpdateOrder::StopFirst)));
    world.state.cluster_mut().spec.task_history = 0;
    deploy_crashing(&mut world);
    assert_eq!(serving(&world), []);

    // A later target that never runs does not make the volume safe again.
    deploy_unstartable(&mut world, |spec| spec.container.image = "missing".into());
    assert_eq!(images(&world), ["bad"]);

    world.roll_back("web").unwrap();
    world.finish();
    assert_eq!(images(&world), ["orca/demo"]);
}

/// Deploys a release whose task is prepared, and then cannot start.
fn deploy_unstartable(world: &mut TestCluster, change: impl FnOnce(&mut ServiceSpec)) {
    world.update("web", change);
    let version = world.service("web").spec_version;

    for _ in 0..10 {
        world.reconcile();
        let starts = |task: &Task| task.spec_version == version && task.desired == TaskState::Running;
        if let Some(task) = world.live("web").into_iter().find(starts) {
            world.report(&task, TaskState::Failed, |_| ());
            return world.converge();
        }
        world.run_agents();
    }
    panic!("the release was never started");
}

#[test]
fn scaling_after_a_rollback_keeps_the_restored_secret_and_config() {
    use crate::test_fixture::{config, config_file, secret, secret_file};

    let mut world = TestCluster::new(1);
    for data in ["good", "bad"] {
        let mut spec = web(1, UpdateOrder::StopFirst);
        (spec.container.secrets, spec.container.configs) = (vec![secret_file("key")], vec![config_file("conf")]);
        let (secrets, configs) = (vec![secret("key", data)], vec![config("conf", data)]);
        world.up(Stack { secrets, configs, ..stack([spec]) }).unwrap();
        world.finish();
    }
    world.roll_back("web").unwrap();
    world.finish();

    let restored = world.service("web").spec.container.clone();
    world.update("web", |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 };
        // Docker's clients name the files only.
        spec.container.configs[0].id = None;
    });
    assert_eq!(world.service("web").spec.container, restored);
}

#[test]
fn release_that_has_served_briefly_before_a_scale_down_regains_its_volume() {
    let mut world = running(1, with_volume(web(1, UpdateOrder::StopFirst)));
    world.update("web", |spec| {
        spec.container.image = "new".into();
        spec.update_config_mut().unwrap().monitor = Duration::from_secs(90);
    });
    world.converge();
    world.update("web", |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    world.reconcile();
    world.run_agents();

    deploy_unstartable(&mut world, |spec| {
        spec.container.image = "v3".into();
        spec.mode = ServiceMode::Replicated { replicas: 1 };
    });
    wait_briefly(&mut world);
    assert_eq!(images(&world), ["new"]);
}

#[test]
fn target_succeeds_when_it_is_scaled_to_zero() {
    let mut world = running(1, web(2, UpdateOrder::StartFirst));
    world.update("web", |spec| {
        spec.container.image = "new".into();
        spec.update_config_mut().unwrap().delay = Duration::from_secs(90);
    });
    wait_briefly(&mut world);
    world.update("web", |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    world.finish();

    world.update("web", |spec| spec.container.image = "v3".into());
    assert_eq!(world.service("web").stable_spec().container.image, "new");
}

#[test]
fn restored_revision_regains_its_volume_from_a_release_that_cannot_start() {
    let mut world = running(1, with_volume(web(1, UpdateOrder::StopFirst)));
    deploy_crashing(&mut world);
    world.roll_back("web").unwrap();
    world.finish();

    deploy_unstartable(&mut world, |spec| spec.container.image = "v3".into());
    assert_eq!(images(&world), ["orca/demo"]);
}

#[test]
fn paused_target_succeeds_once_all_its_replicas_have_stayed_up() {
    let mut world = running(1, with_volume(web(1, UpdateOrder::StopFirst)));
    world.update("web", |spec| spec.container.image = "new".into());
    world.converge();
    super::tolerated_restarts::restart_after(&mut world, 1);
    assert_eq!(status(&world, "web").state, UpdateState::Paused);

    world.finish();
    assert_eq!(status(&world, "web").state, UpdateState::Completed);
    assert_eq!(world.service("web").stable_spec().container.image, "new");
}

#[test]
fn volume_returns_to_the_paused_release_that_wrote_it_last() {
    for (count, singleton) in [(1, false), (1, true), (3, false)] {
        let mut world = running(1, ServiceSpec { singleton, ..with_volume(web(count, UpdateOrder::StopFirst)) });
        world.state.cluster_mut().spec.task_history = 0;
        world.update("web", |spec| {
            spec.container.image = "new".into();
            spec.update_config_mut().unwrap().monitor = Duration::from_secs(5);
        });
        world.converge();
        super::tolerated_restarts::restart_after(&mut world, 1);
        wait_briefly(&mut world);

        let by_slot = |world: &TestCluster| {
            let tasks = serving(world).into_iter().map(|task| (task.slot, task.spec.container.image.clone()));
            std::collections::BTreeMap::from_iter(tasks)
        };
        let before = by_slot(&world);
        assert_eq!(before[&count], "new");

        for image in ["v3", "v4"] {
            deploy_unstartable(&mut world, |spec| spec.container.image = image.into());
            wait_briefly(&mut world);
            assert_eq!(status(&world, "web").state, UpdateState::Paused);
            assert_eq!(by_slot(&world), before, "{count} {singleton} {image}");
        }

        for task in serving(&world) {
            world.exit(&task, TaskState::Shutdown, 0);
        }
        wait_briefly(&mut world);
        assert_eq!(by_slot(&world), before, "{count} {singleton}");

        world.update("web", |spec| spec.container.image = "good".into());
        world.finish();
        assert_eq!(images(&world), vec!["good"; count as usize]);
        assert!(world.service("web").started_on.is_empty());
    }
}

#[test]
fn target_that_fits_nowhere_stops_nothing_and_fails_at_its_deadline() {
    for singleton in [false, true] {
        let mut world = running(3, ServiceSpec { singleton, ..web(1, UpdateOrder::StopFirst) });
        let task = world.task("web");
        world.update("web", |spec| {
            spec.placement.constraints = vec!["node.labels.disk==sdd".parse().unwrap()];
            spec.update_config_mut().unwrap().failure_action = FailureAction::Rollback;
        });
        world.converge();
        assert_heals(&world, "orca/demo");

        world.finish();
        assert_eq!(status(&world, "web").state, UpdateState::RollbackCompleted);
        assert_eq!(world.live("web"), [task]);
    }
}

#[test]
fn deployment_waits_for_a_running_migration_until_its_deadline() {
    let spec = web(1, UpdateOrder::StopFirst);
    let mut world = migrating(spec.clone(), spec.clone());
    let migration = world.live("migrate");
    deploy(&mut world, release("v3", spec.clone()));

    let mut late = world.clone();
    late.finish();
    assert_eq!(late.live("migrate"), migration);
    assert_eq!(status(&late, "web").state, UpdateState::Paused);
    assert!(status(&late, "migrate").message.contains(&format!("orca stop {}", migration[0].name)));

    late.exit(&migration[0], TaskState::Shutdown, 143);
    deploy(&mut late, release("v3", spec));
    end_migration(&mut world, 0);
    for mut world in [world, late] {
        assert_eq!(images(&world), ["v1"]);
        end_migration(&mut world, 0);
        assert_eq!(images(&world), ["v3"]);
    }
}

#[test]
fn scheduled_job_runs_its_target_once_the_migration_has_succeeded() {
    let spec = hourly(rolling("web", |_| ()));
    for (code, image) in [(1, "v1"), (0, "v2")] {
        let mut world = migrating(spec.clone(), spec.clone());
        end_migration(&mut world, code);
        world.advance_to_deadline();
        world.converge();
        assert_eq!(images(&world), [image]);
    }
}

fn listening_on(target: u16, published: u16) -> ServiceSpec {
    let routes = vec![RouteSpec { target, ..RouteSpec::named("shop.test") }];
    let ports = vec![model::PortSpec { target, ..port(Some(published)) }];
    let endpoints = vec![format!("name=front,port=80:{target}").parse().unwrap()];
    ServiceSpec { routes, ports, endpoints, ..web(3, UpdateOrder::StopFirst) }
}

fn endpoint(world: &TestCluster, key: &str) -> ServiceEndpoint {
    assignments(&world.state, node(1)).endpoints.remove(&world.service(key).id).unwrap()
}

#[test]
fn traffic_always_reaches_tasks_on_their_own_port() {
    for (code, last) in [(1, 8000), (0, 3000)] {
        let mut world = migrating(listening_on(8000, 8080), listening_on(3000, 8080));
        world.exit(&world.live("migrate")[0], if code == 0 { TaskState::Complete } else { TaskState::Failed }, code);
        for _ in 0..20 {
            world.reconcile();
            let endpoint = endpoint(&world, "web");
            assert!(endpoint.backends.iter().any(|backend| backend.is_serving));
            for backend in endpoint.backends.iter().filter(|backend| backend.is_serving) {
                let own = if world.state.tasks[&backend.task].spec_version == 1 { 8000 } else { 3000 };
                let revision = endpoint.revisions.iter().find(|it| it.spec_version == backend.spec_version);
                let route = &revision.map_or(&endpoint.routes, |it| &it.routes)[0];
                let named = &endpoint.named[0];

                assert_eq!(route.target, own);
                assert_eq!(endpoint.published_target(backend, &endpoint.ports[0]), Some(own));
                assert_eq!(endpoint.named_target(backend, named.name(), &named.ports[0]), own);
            }
            world.run_agents();
        }

        world.finish();
        assert_eq!(endpoint(&world, "web").routes[0].target, last);
    }
}

#[test]
fn outside_stop_is_an_exit_under_the_restart_policy() {
    use RestartCondition::{Always, No, OnFailure};
    for (condition, code, replicas) in [(Always, 0, 1), (OnFailure, 137, 1), (OnFailure, 0, 0), (No, 137, 0)] {
        let mut spec = web(1, UpdateOrder::StopFirst);
        spec.container.restart.condition = condition;
        let mut world = running(1, spec);
        world.exit(&world.task("web"), TaskState::Shutdown, code);
        world.finish();
        assert_eq!(serving(&world).len(), replicas, "{condition:?} after code {code}");
    }
}

#[test]
fn crashing_task_moves_unless_it_is_tied_to_its_node() {
    let spec = web(1, UpdateOrder::StopFirst);
    for (nodes, spec, expected) in [(2, spec.clone(), 2), (1, spec.clone(), 1), (2, with_volume(spec), 1)] {
        let mut world = running(nodes, spec);
        world.report(&world.task("web"), TaskState::Running, |status| {
            let container = status.container.as_mut().unwrap();
            container.phase = ContainerPhase::Restarting;
            container.exit_code = Some(1);
            container.restart_count = 4;
        });
        world.finish();
        assert_eq!(world.live("web")[0].node, Some(node(expected)));
        assert_eq!(world.tasks("web").len() as u128, expected);
    }
}

#[test]
fn renamed_service_is_removed_only_when_its_successor_serves() {
    let old = ServiceSpec { ports: Vec::new(), mode: ServiceMode::default(), ..listening_on(80, 0) };
    let new = ServiceSpec { routes: old.routes.clone(), ..rolling("site", |_| ()) };
    let mut world = TestCluster::new(3);
    deploy(&mut world, release("v1", old));
    end_migration(&mut world, 0);

    world.up_with(release("v2", new.clone()), |apply| apply.remove_orphans = true).unwrap();
    world.converge();
    end_migration(&mut world, 1);
    assert_heals(&world, "v1");

    deploy(&mut world, release("v3", new));
    end_migration(&mut world, 0);
    assert!(world.service("web").retiring, "the update is still being monitored");

    world.finish();
    assert_eq!(world.state.service_named("shop-web"), None);
}

#[test]
fn dropped_target_is_not_placed_under_the_next_constraints() {
    for is_corrected in [false, true] {
        let mut spec = web(1, UpdateOrder::StartFirst);
        spec.update_config_mut().unwrap().failure_action = FailureAction::Rollback;
        let mut world = running(1, spec);
        world.update("web", |spec| {
            spec.force_update += 1;
            spec.placement.constraints.push("node.labels.typo==1".parse().unwrap());
        });
        world.converge();

        if is_corrected {
            world.update("web", |spec| {
                spec.force_update += 1;
                spec.placement.constraints.clear();
            });
        }
        world.finish();

        assert_eq!(world.tasks("web").iter().find(|task| task.spec_version == 2 && task.node.is_some()), None);
    }
}

#[test]
fn stable_singleton_does_not_fill_the_slots_that_its_target_adds() {
    let singleton = ServiceSpec { singleton: true, ..web(1, UpdateOrder::StopFirst) };
    let mut world = migrating(singleton, web(3, UpdateOrder::StopFirst));
    end_migration(&mut world, 1);

    assert_eq!(images(&world), ["v1"]);
    assert_heals(&world, "v1");
}

#[test]
fn task_whose_container_was_removed_is_withdrawn_from_its_node() {
    let mut world = running(1, web(1, UpdateOrder::StopFirst));
    let task = world.task("web");
    world.report(&task, TaskState::Shutdown, |status| {
        status.container = Some(crate::test_fixture::container(ContainerPhase::Removing, Health::None));
    });

    assert!(!assignments(&world.state, node(1)).tasks.contains_key(&task.id));
}

#[test]
fn stable_revision_keeps_its_host_port_to_one_task_per_node() {
    let ports = vec![model::PortSpec { mode: model::PublishMode::Host, ..port(Some(8080)) }];
    let spec = web(4, UpdateOrder::StopFirst);
    let mut world = migrating(ServiceSpec { ports, ..spec.clone() }, spec);
    end_migration(&mut world, 1);

    assert_eq!(images(&world), ["v1"; 3]);
}

#[test]
fn scaling_to_zero_and_back_does_not_promote_a_failed_target() {
    let mut world = running(2, web(1, UpdateOrder::StopFirst));
    deploy_crashing(&mut world);
    world.update("web", |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
    world.finish();

    world.update("web", |spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
    world.finish();
    assert_eq!(images(&world), ["orca/demo"]);
}

#[test]
fn target_that_has_written_another_volume_keeps_its_slot() {
    let mut world = running(1, with_volume(web(1, UpdateOrder::StopFirst)));
    world.update("web", |spec| {
        let MountSource::Volume { name, .. } = &mut spec.container.mounts[0].source else { unreachable!() };
        *name = Some("copy".into());
    });
    deploy_crashing(&mut world);
    assert_eq!(serving(&world), []);
}

#[test]
fn failed_restart_does_not_hide_that_the_target_has_written_its_volume() {
    for end in [TaskState::Failed, TaskState::Rejected] {
        let mut world = running(1, with_volume(web(1, UpdateOrder::StopFirst)));
        world.update("web", |spec| spec.container.image = "v2".into());
        world.converge();

        world.report(&serving(&world)[0], end, |status| status.container = None);
        world.converge();
        assert_eq!(status(&world, "web").state, UpdateState::Paused);
        assert!(world.live("web").iter().all(|task| task.spec.container.image == "v2"));

        world.finish();
        assert_eq!(images(&world), ["v2"]);
    }
}

#[test]
fn drain_does_not_forget_that_the_target_of_a_global_service_has_written_its_volume() {
    let spec = ServiceSpec { mode: ServiceMode::Global, ..with_volume(web(1, UpdateOrder::StopFirst)) };
    let mut world = running(1, spec);
    deploy_crashing(&mut world);

    for availability in [Availability::Drain, Availability::Active] {
        set_availability(&mut world, node(1), availability);
        wait_briefly(&mut world);
    }
    assert_eq!(images(&world), ["bad"]);
}

#[test]
fn release_whose_migration_failed_has_not_succeeded() {
    for replicas in [0, 2] {
        let mut world = migrating(web(2, UpdateOrder::StopFirst), web(replicas, UpdateOrder::StopFirst));
        end_migration(&mut world, 1);
        deploy(&mut world, release("v3", web(2, UpdateOrder::StopFirst)));

        let releases = world.state.releases.values().flatten();
        let expected = [ReleaseStatus::Succeeded, ReleaseStatus::Paused, ReleaseStatus::Running];
        assert_eq!(Vec::from_iter(releases.map(|release| release.status)), expected);
    }
}

#[test]
fn service_that_was_stopped_for_a_migration_comes_back_with_the_revision_that_works() {
    for (code, image) in [(0, "v2"), (1, "v1")] {
        for replicas in [0, 2] {
            let mut world = TestCluster::new(2);
            deploy(&mut world, release("v1", web(2, UpdateOrder::StopFirst)));
            end_migration(&mut world, 0);
            world.update("web", |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });
            world.finish();

            deploy(&mut world, release("v2", web(replicas, UpdateOrder::StopFirst)));
            wait_briefly(&mut world);
            assert_eq!(images(&world), [""; 0]);

            end_migration(&mut world, code);
            world.finish();
            assert_eq!(images(&world), vec![image; replicas as usize]);

            world.update("web", |spec| spec.mode = ServiceMode::Replicated { replicas: 3 });
            world.finish();
            assert_eq!(images(&world), [image; 3]);
        }
    }
}

fn global_on(number: u128) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: ServiceMode::Global, ..web(1, UpdateOrder::StopFirst) };
    spec.placement.constraints = vec![format!("node.id=={}", node(number)).parse().unwrap()];
    spec
}

#[test]
fn global_service_that_a_failed_release_has_moved_serves_on_its_new_nodes() {
    let mut world = migrating(global_on(1), global_on(2));
    end_migration(&mut world, 1);
    world.finish();

    assert_eq!(images(&world), ["v1"]);
    assert_eq!(serving(&world)[0].node, Some(node(2)));
}

#[test]
fn constraints_that_would_stop_a_global_service_everywhere_need_an_override() {
    let mut world = running(2, global_on(1));
    let error = world.up(stack([global_on(9)])).unwrap_err();
    assert!(error.to_string().contains("--min-available 0"), "{error}");
    world.finish();
    assert_eq!(serving(&world).len(), 1);

    world.up(stack([ServiceSpec { min_available: Some(0), ..global_on(9) }])).unwrap();
    world.finish();
    assert_eq!(serving(&world), []);
}

#[test]
fn confining_a_service_with_a_foreign_volume_must_succeed_first() {
    for (spec, is_tested) in [(with_volume(rolling("web", |_| ())), true), (rolling("web", |_| ()), false)] {
        let mut world = running(1, spec);
        world.update("web", |spec| spec.labels.extend([(model::confinement::CONFINED_LABEL.into(), "shop".into())]));
        assert_eq!(world.service("web").has_new_target(), is_tested);
    }
}

#[test]
fn endpoint_says_whether_the_service_may_have_no_tasks() {
    use model::RestartCondition::{Always, No};

    for (condition, count, expected) in [(Always, 1, false), (No, 1, true), (Always, 0, true)] {
        let mut web = rolling("web", |_| ());
        web.container.restart.condition = condition;
        web.mode = model::ServiceMode::Replicated { replicas: count };

        let mut world = TestCluster::new(1);
        deploy(&mut world, stack([web, rolling("client", |_| ())]));
        assert_eq!(endpoint(&world, "web").may_be_idle, expected, "{condition:?} {count}");
    }
}

#[test]
fn slot_that_is_emptied_while_the_target_fits_nowhere_runs_the_stable_revision() {
    for order in ORDERS {
        let mut world = running(2, with_volume(web(1, order)));
        world.update("web", |spec| {
            spec.container.image = "v2".into();
            spec.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
        });
        world.converge();

        // A volume move stops the task in this way.
        world.apply([crate::services::reconcile::task::shut_down(&serving(&world)[0])]);
        wait_briefly(&mut world);
        assert_eq!(images(&world), ["orca/demo"]);
        assert_eq!(status(&world, "web").state, UpdateState::Updating);

        world.finish();
        assert_eq!(images(&world), ["orca/demo"]);
        assert_eq!(status(&world, "web").state, UpdateState::Paused);
    }
}

#[test]
fn unchanged_update_sets_the_former_spec_and_keeps_the_tasks_and_the_rollback_target() {
    let mut world = running(1, web(2, UpdateOrder::StopFirst));
    let first = world.service("web").spec.clone();
    world.update("web", |spec| spec.container.image = "v2".into());
    world.finish();
    let tasks = world.live("web");

    for spelling in ["", "{}"] {
        let before = world.service("web").spec.clone();
        world.update("web", |spec| spec.verbatim = spelling.into());
        world.finish();
        assert_eq!(world.service("web").former_spec(), Some(&before));
        assert_eq!(world.live("web"), tasks);
    }

    let left = world.service("web").clone();
    world.apply([Command::RollbackService { service: left.id, failed: None, expected_version: left.meta.version }]);
    assert_eq!(world.service("web").spec, first);
    assert_eq!(world.service("web").former_spec(), Some(&left.spec));
}

#[test]
fn new_volume_policy_replaces_no_task() {
    for mut spec in [web(1, UpdateOrder::StopFirst), crate::test_fixture::service("web")] {
        let source =
            MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
        spec.container.mounts.push(Mount { target: "/data".into(), read_only: false, source });
        let mut world = TestCluster::new(1);
        world.up(stack([spec.clone()])).unwrap();
        world.finish();
        let tasks = world.live("web");

        spec.volume_policies.entry("data".into()).or_default().backup = Some(model::BackupPolicy::new("offsite"));
        world.up(stack([spec])).unwrap();
        world.finish();

        assert_eq!(world.service("web").volume_policies().count(), 1);
        assert_eq!(world.live("web"), tasks);
    }
}
