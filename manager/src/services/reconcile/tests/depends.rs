//! Tests for `depends_on`.

use std::time::Duration;

use model::{
    Dependency, DependencyCondition, FailureAction, Health, NodeState, RestartCondition, ServiceMode, ServiceSpec,
    Stack, TaskState, UpdateConfig, UpdateOrder, UpdateState,
};

use crate::services::reconcile::dependencies::{DependencyStatus, evaluate};
use crate::state::Command;
use crate::test_fixture::{STACK, TestCluster, dependency, node, replicas, rolling, service, stack};

/// Builds a cluster in which service `web` has the given dependency on service `db`.
fn app(dependency: Dependency) -> TestCluster {
    let mut web = service("web");
    web.depends_on.insert("db".into(), dependency);
    let mut world = TestCluster::new(1);
    world.up(stack([service("db"), web])).unwrap();
    world.reconcile();
    world
}

fn web_dependency_status(world: &TestCluster) -> DependencyStatus {
    evaluate(&world.state, world.service("web"))
}

fn waiting(what: &str) -> DependencyStatus {
    DependencyStatus::Waiting(what.into())
}

fn failed_with(what: &str) -> DependencyStatus {
    DependencyStatus::Failed(model::ErrorText::public(what))
}

#[test]
fn service_started_waits_until_dependency_runs() {
    let mut world = app(dependency(DependencyCondition::ServiceStarted));
    assert_eq!(world.task("web").desired, TaskState::Ready, "the task may be prepared while it waits");
    assert_eq!(web_dependency_status(&world), waiting("waiting for db to start"));
    world.run(&world.task("db"), Health::Starting);
    assert!(web_dependency_status(&world).is_met());
    world.reconcile();
    assert_eq!(world.task("web").desired, TaskState::Running);
    world.exit(&world.task("db"), TaskState::Complete, 0);
    assert!(web_dependency_status(&world).is_met(), "a dependency that has exited still counts as started");
}

#[test]
fn service_healthy_waits_for_health_check() {
    let mut world = app(dependency(DependencyCondition::ServiceHealthy));
    assert_eq!(web_dependency_status(&world), waiting("waiting for db to start"));
    world.exit(&world.task("db"), TaskState::Running, 1);
    assert_eq!(web_dependency_status(&world), waiting("waiting for db to start"), "the container is about to restart");

    for (health, expected) in [
        (Health::Starting, waiting("waiting for db to be healthy")),
        (Health::Unhealthy, failed_with("db is unhealthy")),
        (Health::None, failed_with("db has no health check")),
        (Health::Healthy, DependencyStatus::Met),
    ] {
        world.run(&world.task("db"), health);
        assert_eq!(web_dependency_status(&world), expected);
        world.reconcile();
        assert_eq!(world.task("web").desired == TaskState::Running, expected.is_met());
    }

    world.exit(&world.task("db"), TaskState::Failed, 3);
    assert_eq!(web_dependency_status(&world), failed_with("db exited with code 3"));
    world.reconcile();
    assert_eq!(world.task("web").desired, TaskState::Running, "a started task keeps running");
}

#[test]
fn service_completed_waits_for_exit_code_zero() {
    let condition = DependencyCondition::ServiceCompletedSuccessfully;
    let mut world = app(dependency(condition));
    world.run(&world.task("db"), Health::None);
    assert_eq!(web_dependency_status(&world), waiting("waiting for db to complete"));

    let mut failed = world.clone();
    failed.exit(&failed.task("db"), TaskState::Failed, 4);
    assert_eq!(web_dependency_status(&failed), failed_with("db exited with code 4"));
    let mut lost = world.clone();
    lost.report(&lost.task("db"), TaskState::Failed, |status| {
        (status.error, status.container) = (Some("its disk is full".into()), None);
    });
    assert_eq!(web_dependency_status(&lost), failed_with("db terminated: its disk is full"));

    world.exit(&world.task("db"), TaskState::Complete, 0);
    assert!(web_dependency_status(&world).is_met());
}

#[test]
fn private_error_of_a_dependency_stays_private() {
    let mut world = app(dependency(DependencyCondition::ServiceStarted));
    world.report(&world.task("db"), TaskState::Rejected, |status| status.error = Some("hunter2".to_owned().into()));

    let reason = model::ErrorText::with_detail("db was rejected by its node", "hunter2");
    assert_eq!(web_dependency_status(&world), DependencyStatus::Failed(reason));
}

#[test]
fn rejected_dependency_blocks_start() {
    let mut world = app(dependency(DependencyCondition::ServiceStarted));
    world.report(&world.task("db"), TaskState::Rejected, |status| status.error = Some("no such image: x".into()));
    assert_eq!(web_dependency_status(&world), failed_with("db was rejected by its node: no such image: x"));
    world.reconcile();
    assert_eq!(world.task("web").desired, TaskState::Ready);
}

#[test]
fn optional_dependency_failure_is_ignored() {
    let optional = Dependency { required: false, ..dependency(DependencyCondition::ServiceHealthy) };
    let mut world = app(optional);
    assert_eq!(
        web_dependency_status(&world),
        waiting("waiting for db to start"),
        "the dependency may still become healthy"
    );
    world.exit(&world.task("db"), TaskState::Failed, 1);
    assert!(web_dependency_status(&world).is_met());
}

#[test]
fn skipped_dependency_orders_only_the_removal() {
    let mut world = app(Dependency { skipped: true, ..dependency(DependencyCondition::ServiceCompletedSuccessfully) });
    assert_eq!(world.task("web").desired, TaskState::Running);
    world.run_agents();

    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    world.reconcile();
    assert!(world.live("web").is_empty());
    assert_eq!(world.task("db").desired, TaskState::Running);
}

#[test]
fn waits_for_all_replicas_and_ignores_undeployed_dependencies() {
    let mut web = service("web");
    web.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
    web.depends_on.insert("elsewhere".into(), dependency(DependencyCondition::ServiceStarted));
    let mut world = TestCluster::new(1);
    world.up(stack([ServiceSpec { mode: replicas(2), ..service("db") }, web])).unwrap();
    assert_eq!(web_dependency_status(&world), waiting("waiting for db"), "it has no tasks yet");

    world.reconcile();
    let tasks = world.tasks("db");
    world.run(&tasks[0], Health::None);
    assert_eq!(web_dependency_status(&world), waiting("waiting for db to start"));

    world.run(&tasks[1], Health::None);
    assert!(web_dependency_status(&world).is_met());
}

#[test]
fn dependency_task_with_outdated_spec_does_not_count_as_started() {
    let mut world = app(dependency(DependencyCondition::ServiceStarted));
    world.run(&world.task("db"), Health::None);
    let mut db = service("db");
    db.container.image = "other".into();
    world.up(stack([db])).unwrap();
    assert_eq!(web_dependency_status(&world), waiting("waiting for db"));
}

#[test]
fn stack_starts_in_order_and_stops_in_reverse() {
    let mut world = TestCluster::new(1);
    let chain = ["db", "api", "web", "edge"];
    let mut services: Vec<ServiceSpec> = chain.map(service).to_vec();
    for (index, before) in chain.iter().enumerate().take(3) {
        let started = dependency(DependencyCondition::ServiceStarted);
        services[index + 1].depends_on.insert((*before).into(), started);
    }

    world.up(stack(services)).unwrap();
    let running = |world: &TestCluster| {
        let is_wanted = |key: &&&str| world.tasks(key).iter().any(|task| task.desired == TaskState::Running);
        chain.iter().filter(|key| world.state.service_of_stack(STACK, key).is_some()).filter(is_wanted).count()
    };

    for expected in 1..=4 {
        world.reconcile();
        assert_eq!(running(&world), expected);
        world.run_agents();
    }

    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    for expected in (0..4).rev() {
        world.reconcile();
        assert_eq!(running(&world), expected);
        world.run_agents();
    }

    world.reconcile();
    assert!(world.state.services.is_empty());
}

/// Builds a stack with a `migrate` service and three `web` replicas that depend on `migrate` completing. Both services
/// use `version` as their image.
fn release(version: &str, update: UpdateConfig) -> Stack {
    let done = dependency(DependencyCondition::ServiceCompletedSuccessfully);
    let mut specs = ["migrate", "web"].map(|key| rolling(key, |config| *config = update));
    specs.iter_mut().for_each(|spec| spec.container.image = version.into());
    let [migrate, web] = &mut specs;
    migrate.container.restart.condition = RestartCondition::No;
    web.mode = replicas(3);
    web.depends_on.insert("migrate".into(), done);
    stack(specs)
}

fn images(world: &TestCluster) -> Vec<String> {
    let serving = world.live("web").into_iter().filter(|task| task.status.is_serving());
    serving.map(|task| task.spec.container.image.clone()).collect()
}

/// Builds a cluster in which version one is running, version two is deployed, and the migration for version two is
/// still in progress.
fn migrating(update: UpdateConfig) -> TestCluster {
    let mut world = TestCluster::new(2);
    for version in ["one", "two"] {
        world.up(release(version, update)).unwrap();
        world.converge();
        if version == "one" {
            world.exit(&world.live("migrate")[0], TaskState::Complete, 0);
            world.finish();
        }
    }
    assert_eq!(images(&world), ["one"; 3], "old tasks keep running until their replacements can start");
    world
}

#[test]
fn update_waits_for_migration() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = migrating(UpdateConfig { order, ..UpdateConfig::default() });
        world.exit(&world.live("migrate")[0], TaskState::Complete, 0);
        let mut least = 3;
        for _ in 0..50 {
            world.reconcile();
            least = least.min(images(&world).len());
            world.run_agents();
        }

        assert_eq!(
            (images(&world), least),
            (vec!["two".to_owned(); 3], if order == UpdateOrder::StartFirst { 3 } else { 2 })
        );
    }
}

#[test]
fn failed_migration_keeps_dependent_service_on_old_version() {
    for (action, expected) in [
        (FailureAction::Pause, UpdateState::Paused),
        (FailureAction::Continue, UpdateState::Paused),
        (FailureAction::Rollback, UpdateState::RollbackCompleted),
    ] {
        let mut world = migrating(UpdateConfig { failure_action: action, ..UpdateConfig::default() });
        world.exit(&world.live("migrate")[0], TaskState::Failed, 3);
        world.finish();
        let update = world.service("web").update.clone().unwrap();
        assert_eq!((update.state, images(&world)), (expected, vec!["one".to_owned(); 3]), "{}", update.message);
        assert_eq!(world.live("migrate")[0].spec.container.image, "two");

        // Deploying the same stack again retries the migration and resumes the update.
        world
            .up_with(release("two", UpdateConfig { failure_action: action, ..UpdateConfig::default() }), |apply| {
                apply.start_stopped = true
            })
            .unwrap();
        world.converge();
        let task = world.live("migrate").pop().unwrap();
        assert_eq!(task.status.state, TaskState::Running);
        world.exit(&task, TaskState::Complete, 0);
        world.finish();
        assert_eq!(images(&world), ["two"; 3]);
    }
}

#[test]
fn migration_restart_pauses_update_if_retries_are_exhausted_or_unlimited() {
    for (most, restarts, state, image) in [
        (Some(3), 1, UpdateState::Updating, "three"),
        (Some(3), 4, UpdateState::Paused, "two"),
        (None, 1, UpdateState::Paused, "two"),
    ] {
        let mut world = migrating(UpdateConfig::default());
        world.exit(&world.live("migrate")[0], TaskState::Complete, 0);
        world.finish();
        let mut next = release("three", UpdateConfig::default());
        let restart = &mut next.services[0].container.restart;
        (restart.condition, restart.max_attempts) = (RestartCondition::OnFailure, most);
        restart.window = Some(Duration::from_secs(120));
        world.up(next).unwrap();
        world.converge();

        let task = world.live("migrate").remove(0);
        world.report(&task, TaskState::Running, |status| status.container.as_mut().unwrap().restart_count = restarts);
        world.reconcile();
        let states = ["migrate", "web"].map(|key| world.service(key).update.as_ref().unwrap().state);
        assert_eq!(states, [state; 2], "{restarts} of at most {most:?}");

        world.report(&task, TaskState::Complete, |status| status.container.as_mut().unwrap().exit_code = Some(0));
        world.finish();
        assert_eq!(images(&world), [image; 3], "no tasks are updated after the update was reported as failed");
    }
}

#[test]
fn endlessly_restarting_job_pauses_update() {
    let mut world = TestCluster::new(2);
    for version in ["one", "two"] {
        let mut next = release(version, UpdateConfig::default());
        next.services[0].mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        next.services[0].container.restart.condition = RestartCondition::OnFailure;
        world.up(next).unwrap();
        world.converge();
        if version == "one" {
            world.exit(&world.live("migrate")[0], TaskState::Complete, 0);
            world.finish();
        }
    }

    let task = world.live("migrate").remove(0);
    world.report(&task, TaskState::Running, |status| {
        let container = status.container.as_mut().unwrap();
        (container.restart_count, container.exit_code) = (1, Some(3));
    });
    world.reconcile();

    let update = world.service("web").update.clone().unwrap();
    assert_eq!(update.state, UpdateState::Paused);
    assert!(update.message.ends_with("migrate exited with code 3"), "{}", update.message);
    world.exit(&task, TaskState::Complete, 0);
    world.finish();
    assert_eq!(images(&world), ["one"; 3], "prepared tasks do not start while the update is paused");
}

#[test]
fn service_rollback_does_not_run_an_older_migration() {
    let mut world = migrating(UpdateConfig::default());
    world.exit(&world.live("migrate")[0], TaskState::Failed, 3);
    world.converge();

    // A refusal keeps the rule too.
    let _ = world.roll_back("migrate");
    world.finish();
    assert!(world.live("migrate").iter().all(|task| !task.status.is_serving()));
    assert_eq!(images(&world), ["one"; 3]);
}

#[test]
fn continue_on_failure_accepts_rolled_back_dependency() {
    let app = |version: &str| {
        let mut specs = ["db", "web"].map(|key| rolling(key, |update| update.failure_action = FailureAction::Continue));
        specs.iter_mut().for_each(|spec| spec.container.image = version.into());
        specs[1].depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
        stack(specs)
    };

    let mut world = TestCluster::new(1);
    world.up(app("one")).unwrap();
    world.finish();
    world.up(app("two")).unwrap();
    let db = world.service("db").clone();

    world.apply([Command::RollbackService {
        service: db.id,
        failed: Some("bad".into()),
        expected_version: db.meta.version,
    }]);

    world.finish();
    assert_eq!(images(&world), ["two"]);
}

#[test]
fn replacement_tasks_of_running_version_do_not_wait_for_dependencies() {
    let mut world = migrating(UpdateConfig::default());
    world.exit(&world.live("migrate")[0], TaskState::Complete, 0);
    world.finish();

    // A node goes down during the next migration. Its tasks belong to a version that has already started, so they are
    // replaced without waiting.
    let mut next = release("three", UpdateConfig::default());
    next.services.retain(|spec| spec.key() == "migrate");
    world.up(next).unwrap();
    world.converge();
    world.apply([Command::SetNodeState { node: node(2), state: NodeState::Down }]);
    world.converge();
    assert_eq!(images(&world), ["two"; 3]);
}

#[test]
fn plain_dependency_in_a_stack_orders_the_start_but_never_blocks_it() {
    let deploy = |mode, constraint: &str| {
        let [mut db, mut web] = ["db", "web"].map(|key| rolling(key, |_| ()));
        (db.mode, db.placement.constraints) = (mode, vec![constraint.parse().unwrap()]);
        web.depends_on
            .insert("db".into(), Dependency { required: false, ..dependency(DependencyCondition::ServiceStarted) });
        let mut world = TestCluster::new(1);
        world.up(stack([db, web])).unwrap();
        world.reconcile();
        world
    };

    for mode in [replicas(0), replicas(1), ServiceMode::Global] {
        assert_eq!(deploy(mode, "node.labels.a==b").task("web").desired, TaskState::Running, "{mode:?}");
    }

    for state in [TaskState::Running, TaskState::Rejected, TaskState::Failed] {
        let mut world = deploy(replicas(1), "node.labels.a!=b");
        assert_eq!(world.task("web").desired, TaskState::Ready);
        world.report(&world.task("db"), state, |_| ());
        world.reconcile();
        assert_eq!(world.task("web").desired, TaskState::Running, "{state}");
    }
}
