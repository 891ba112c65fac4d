//! Tests that only a task that works advances a release, and that no migration runs twice.

use model::{
    DependencyCondition, FailureAction, Health, NodeState, RestartCondition, ServiceSpec, Task, TaskState,
    UpdateConfig, UpdateOrder, UpdateState,
};

use super::placement::{running, web};
use super::revisions::{
    ORDERS, deploy, deploy_crashing, end_migration, images, migrating, release, serving, status, wait_briefly,
    with_volume,
};
use crate::stacks::tests::rollback::rollback_to;
use crate::state::Command;
use crate::test_fixture::{TestCluster, dependency, hourly, node, replicas, rolling, stack};

fn is_bad(task: &Task) -> bool {
    task.spec.container.image == "bad"
}

/// Deploys an image whose containers `end` as soon as they start. Returns the lowest number of serving replicas.
fn deploy_ending(world: &mut TestCluster, end: TaskState) -> usize {
    world.update("web", |spec| spec.container.image = "bad".into());
    let step = |_| {
        world.reconcile();
        world.run_agents();
        for task in serving(world).into_iter().filter(is_bad) {
            world.exit(&task, end, i32::from(end == TaskState::Failed));
        }
        serving(world).len()
    };
    let fewest = (0..30).map(step).min().unwrap();

    world.finish();
    fewest
}

fn on_failure(mut spec: ServiceSpec) -> ServiceSpec {
    spec.container.restart.condition = RestartCondition::OnFailure;
    spec
}

#[test]
fn release_that_exits_with_code_0_has_failed() {
    for order in ORDERS {
        let mut world = running(3, on_failure(web(3, order)));
        assert!(deploy_ending(&mut world, TaskState::Complete) >= 2);
        assert_eq!(status(&world, "web").state, UpdateState::Paused);
        assert_eq!(images(&world), ["orca/demo"; 3]);
    }
}

#[test]
fn service_that_has_ended_before_may_end_again() {
    for (end, code) in [(TaskState::Complete, 0), (TaskState::Failed, 1)] {
        let mut world = running(1, on_failure(web(1, UpdateOrder::StopFirst)));
        world.exit(&world.task("web"), end, code);

        deploy_ending(&mut world, TaskState::Complete);
        assert_eq!(status(&world, "web").state, UpdateState::Completed);
    }
}

#[test]
fn tolerated_failures_spend_the_budget_and_do_not_prove_a_release() {
    let tolerances: [fn(&mut UpdateConfig); 2] =
        [|update| update.failure_action = FailureAction::Continue, |update| update.max_failure_ratio = 1_000_000];
    for tolerate in tolerances {
        for (count, order) in ORDERS.into_iter().flat_map(|order| [(1, order), (3, order)]) {
            let mut spec = web(count, order);
            tolerate(spec.update_config_mut().unwrap());
            let mut world = running(3, spec);

            let fewest = count as usize - usize::from(order == UpdateOrder::StopFirst);
            assert_eq!(deploy_ending(&mut world, TaskState::Failed), fewest);
            assert_eq!(status(&world, "web").state, UpdateState::Paused);
            assert_eq!(images(&world), vec!["orca/demo"; count as usize]);
        }
    }
}

#[test]
fn scaling_and_labelling_leave_a_failed_release_paused() {
    let mut world = running(2, web(1, UpdateOrder::StopFirst));
    deploy_crashing(&mut world);
    world.update("web", |spec| spec.mode = replicas(3));
    world.update("web", |spec| drop(spec.labels.insert("team".into(), "shop".into())));
    world.finish();

    assert_eq!(status(&world, "web").state, UpdateState::Paused);
    assert_eq!(images(&world), ["orca/demo"; 3]);
}

#[test]
fn stable_revision_heals_next_to_a_target_that_is_still_starting() {
    let mut world = running(2, web(1, UpdateOrder::StartFirst));
    let old = world.task("web");
    world.update("web", |spec| spec.container.image = "bad".into());
    world.reconcile();
    world.run(&world.live("web").into_iter().find(is_bad).unwrap(), Health::Starting);

    world.exit(&old, TaskState::Shutdown, 137);
    wait_briefly(&mut world);
    assert_eq!(status(&world, "web").state, UpdateState::Updating);
    assert_eq!(images(&world), ["orca/demo"]);
}

#[test]
fn replica_without_a_node_does_not_hold_up_the_others() {
    let mut world = running(3, with_volume(web(3, UpdateOrder::StopFirst)));
    world.apply([Command::SetNodeState { node: node(3), state: NodeState::Down }]);
    world.finish();

    world.update("web", |spec| {
        spec.force_update += 1;
        spec.min_available = Some(0);
        spec.mode = replicas(4);
        spec.placement.max_replicas = 1;
        spec.update_config_mut().unwrap().monitor = std::time::Duration::ZERO;
    });
    world.converge();
    assert_eq!(Vec::from_iter(serving(&world).iter().map(|task| task.spec_version)), [2; 2]);
}

#[test]
fn scheduled_job_does_not_take_a_release_that_its_dependency_has_rolled_back() {
    let application = |image: &str| {
        let mut api = rolling("api", |update| update.failure_action = FailureAction::Rollback);
        let mut job = hourly(rolling("web", |_| ()));
        job.depends_on.insert("api".into(), dependency(DependencyCondition::ServiceStarted));
        api.container.image = image.into();
        job.container.image = image.into();
        stack([api, job])
    };
    let mut world = TestCluster::new(1);
    deploy(&mut world, application("v1"));
    wait_briefly(&mut world);

    deploy(&mut world, application("v2"));
    world.exit(&world.live("api")[0], TaskState::Failed, 1);
    wait_briefly(&mut world);
    assert_eq!(world.service("web").stable_spec().container.image, "v1");

    deploy(&mut world, application("v2"));
    wait_briefly(&mut world);
    assert_eq!(world.service("web").stable_spec().container.image, "v2");
}

#[test]
fn rollback_neither_interrupts_a_migration_nor_repeats_an_older_one() {
    for has_failed in [true, false] {
        let spec = web(1, UpdateOrder::StopFirst);
        let mut world = migrating(spec.clone(), spec.clone());
        if has_failed {
            end_migration(&mut world, 1);
        }

        world.apply([rollback_to(1)]);
        world.converge();
        if !has_failed {
            end_migration(&mut world, 0);
        }
        assert!(world.live("migrate").iter().all(|task| task.spec.container.image == "v2"));
        assert_eq!(images(&world), ["v1"]);

        deploy(&mut world, release("v2", spec));
        if has_failed {
            assert_eq!(images(&world), ["v1"]);
            end_migration(&mut world, 0);
        }
        assert_eq!(images(&world), ["v2"]);
    }
}

#[test]
fn migration_on_a_lost_node_runs_again_only_with_the_next_deployment() {
    for mode in [None, Some(replicas(1))] {
        let mut first = release("v1", web(1, UpdateOrder::StopFirst));
        let migrate = &mut first.services[0];
        migrate.container.restart.condition = RestartCondition::OnFailure;
        migrate.mode = mode.unwrap_or(migrate.mode);

        let mut world = TestCluster::new(3);
        deploy(&mut world, first.clone());
        let lost = world.task("migrate");
        world.apply([Command::SetNodeState { node: lost.node.unwrap(), state: NodeState::Down }]);
        world.finish();
        assert_eq!(world.task("migrate").id, lost.id);

        deploy(&mut world, first);
        end_migration(&mut world, 0);
        assert_eq!(images(&world), ["v1"]);
    }
}

#[test]
fn global_service_whose_nodes_are_all_down_does_not_prove_a_release() {
    let mut world = running(1, ServiceSpec { mode: model::ServiceMode::Global, ..web(1, UpdateOrder::StopFirst) });
    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    world.update("web", |spec| spec.container.image = "bad".into());
    world.finish();

    assert_eq!(status(&world, "web").state, UpdateState::Paused);
    assert_eq!(world.service("web").stable_spec().container.image, "orca/demo");
}
