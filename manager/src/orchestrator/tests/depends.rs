//! Tests for `depends_on`.

use std::time::Duration;

use model::{
    Dependency, DependencyCondition, FailureAction, Health, NodeState, RestartCondition, ServiceMode, ServiceSpec,
    Stack, TaskState, UpdateConfig, UpdateOrder, UpdateState,
};

use crate::orchestrator::dependencies::{Verdict, verdict};
use crate::state::Command;
use crate::world::{STACK, World, dependency, node, replicas, rolling, service, stack};

/// Builds a cluster in which `web` has this dependency on `db`.
fn app(dependency: Dependency) -> World {
    let mut web = service("web");
    web.depends_on.insert("db".into(), dependency);
    let mut world = World::new(1);
    world.up(stack([service("db"), web])).unwrap();
    world.settle();
    world
}

fn judged(world: &World) -> Verdict {
    verdict(&world.state, world.service("web"))
}

fn waiting(what: &str) -> Verdict {
    Verdict::Waiting(what.into())
}

fn hopeless(what: &str) -> Verdict {
    Verdict::Hopeless(what.into())
}

#[test]
fn started() {
    let mut world = app(dependency(DependencyCondition::ServiceStarted));
    assert_eq!(world.task("web").desired, TaskState::Ready, "the task may be prepared while it waits");
    assert_eq!(judged(&world), waiting("waiting for db to start"));
    world.run(&world.task("db"), Health::Starting);
    assert!(judged(&world).is_met());
    world.settle();
    assert_eq!(world.task("web").desired, TaskState::Running);
    world.end(&world.task("db"), TaskState::Complete, 0);
    assert!(judged(&world).is_met(), "a dependency that has exited still counts as started");
}

#[test]
fn healthy() {
    let mut world = app(dependency(DependencyCondition::ServiceHealthy));
    assert_eq!(judged(&world), waiting("waiting for db to start"));
    world.end(&world.task("db"), TaskState::Running, 1);
    assert_eq!(judged(&world), waiting("waiting for db to start"), "the container is about to restart");
    for (health, expected) in [
        (Health::Starting, waiting("waiting for db to be healthy")),
        (Health::Unhealthy, hopeless("db is unhealthy")),
        (Health::None, hopeless("db has no health check")),
        (Health::Healthy, Verdict::Met),
    ] {
        world.run(&world.task("db"), health);
        assert_eq!(judged(&world), expected);
        world.settle();
        assert_eq!(world.task("web").desired == TaskState::Running, expected.is_met());
    }
    world.end(&world.task("db"), TaskState::Failed, 3);
    assert_eq!(judged(&world), hopeless("db exited with code 3"));
    world.settle();
    assert_eq!(world.task("web").desired, TaskState::Running, "a started task keeps running");
}

#[test]
fn completed() {
    let condition = DependencyCondition::ServiceCompletedSuccessfully;
    let mut world = app(dependency(condition));
    world.run(&world.task("db"), Health::None);
    assert_eq!(judged(&world), waiting("waiting for db to complete"));
    let mut failed = world.clone();
    failed.end(&failed.task("db"), TaskState::Failed, 4);
    assert_eq!(judged(&failed), hopeless("db exited with code 4"));
    let mut lost = world.clone();
    lost.report(&lost.task("db"), TaskState::Failed, |status| {
        (status.error, status.container) = (Some("its disk is full".into()), None);
    });
    assert_eq!(judged(&lost), hopeless("db terminated: its disk is full"));
    world.end(&world.task("db"), TaskState::Complete, 0);
    assert!(judged(&world).is_met());
}

#[test]
fn refused() {
    let mut world = app(dependency(DependencyCondition::ServiceStarted));
    world.report(&world.task("db"), TaskState::Rejected, |status| status.error = Some("no such image: x".into()));
    assert_eq!(judged(&world), hopeless("db was rejected by its node: no such image: x"));
    world.settle();
    assert_eq!(world.task("web").desired, TaskState::Ready);
}

#[test]
fn not_required() {
    let optional = Dependency { required: false, ..dependency(DependencyCondition::ServiceHealthy) };
    let mut world = app(optional);
    assert_eq!(judged(&world), waiting("waiting for db to start"), "the dependency may still become healthy");
    world.end(&world.task("db"), TaskState::Failed, 1);
    assert!(judged(&world).is_met());
}

#[test]
fn all_replicas_count_and_undeclared_services_do_not() {
    let mut web = service("web");
    web.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
    web.depends_on.insert("elsewhere".into(), dependency(DependencyCondition::ServiceStarted));
    let mut world = World::new(1);
    world.up(stack([ServiceSpec { mode: replicas(2), ..service("db") }, web])).unwrap();
    assert_eq!(judged(&world), waiting("waiting for db"), "it has no tasks yet");
    world.settle();
    let tasks = world.tasks("db");
    world.run(&tasks[0], Health::None);
    assert_eq!(judged(&world), waiting("waiting for db to start"));
    world.run(&tasks[1], Health::None);
    assert!(judged(&world).is_met());
}

#[test]
fn a_task_of_an_older_spec_does_not_count() {
    let mut world = app(dependency(DependencyCondition::ServiceStarted));
    world.run(&world.task("db"), Health::None);
    let mut db = service("db");
    db.container.image = "other".into();
    world.up(stack([db])).unwrap();
    assert_eq!(judged(&world), waiting("waiting for db"));
}

#[test]
fn a_stack_starts_in_order_and_goes_in_reverse_order() {
    let mut world = World::new(1);
    let chain = ["db", "api", "web", "edge"];
    let mut services: Vec<ServiceSpec> = chain.map(service).to_vec();
    for (index, before) in chain.iter().enumerate().take(3) {
        let started = dependency(DependencyCondition::ServiceStarted);
        services[index + 1].depends_on.insert((*before).into(), started);
    }
    world.up(stack(services)).unwrap();
    let running = |world: &World| {
        let is_wanted = |key: &&&str| world.tasks(key).iter().any(|task| task.desired == TaskState::Running);
        chain.iter().filter(|key| world.state.service_of_stack(STACK, key).is_some()).filter(is_wanted).count()
    };
    for expected in 1..=4 {
        world.settle();
        assert_eq!(running(&world), expected);
        world.run_agents();
    }
    world.take([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    for expected in (0..4).rev() {
        world.settle();
        assert_eq!(running(&world), expected);
        world.run_agents();
    }
    world.settle();
    assert!(world.state.services.is_empty());
}

/// Builds a stack with three `web` replicas, each version of which requires `migrate` to complete first.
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

fn images(world: &World) -> Vec<String> {
    let serving = world.live("web").into_iter().filter(|task| task.status.serves());
    serving.map(|task| task.spec.container.image.clone()).collect()
}

/// Builds a cluster in which the first version is running, the second is deployed, and its migration is in progress.
fn migrating(update: UpdateConfig) -> World {
    let mut world = World::new(2);
    for version in ["one", "two"] {
        world.up(release(version, update)).unwrap();
        world.converge();
        if version == "one" {
            world.end(&world.live("migrate")[0], TaskState::Complete, 0);
            world.finish();
        }
    }
    assert_eq!(images(&world), ["one"; 3], "old tasks keep running until their replacements can start");
    world
}

#[test]
fn a_release_waits_for_its_migration() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = migrating(UpdateConfig { order, ..UpdateConfig::default() });
        world.end(&world.live("migrate")[0], TaskState::Complete, 0);
        let mut least = 3;
        for _ in 0..50 {
            world.settle();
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
fn a_migration_that_fails_stops_the_release_before_it_begins() {
    for (action, expected) in [
        (FailureAction::Pause, UpdateState::Paused),
        (FailureAction::Continue, UpdateState::Updating),
        (FailureAction::Rollback, UpdateState::RollbackCompleted),
    ] {
        let mut world = migrating(UpdateConfig { failure_action: action, ..UpdateConfig::default() });
        world.end(&world.live("migrate")[0], TaskState::Failed, 3);
        world.finish();
        let update = world.service("web").update.clone().unwrap();
        assert_eq!((update.state, images(&world)), (expected, vec!["one".to_owned(); 3]), "{}", update.message);
        // Deploying the same stack again retries the migration and resumes the update.
        world
            .up_with(release("two", UpdateConfig { failure_action: action, ..UpdateConfig::default() }), |apply| {
                apply.start_stopped = true
            })
            .unwrap();
        world.converge();
        let task = world.live("migrate").pop().unwrap();
        assert_eq!(task.status.state, TaskState::Running);
        world.end(&task, TaskState::Complete, 0);
        world.finish();
        assert_eq!(images(&world), ["two"; 3]);
    }
}

#[test]
fn a_migration_has_failed_when_it_is_not_run_again_any_more() {
    for (most, restarts, state, image) in [
        (Some(3), 1, UpdateState::Updating, "three"),
        (Some(3), 4, UpdateState::Paused, "two"),
        (None, 1, UpdateState::Paused, "two"),
    ] {
        let mut world = migrating(UpdateConfig::default());
        world.end(&world.live("migrate")[0], TaskState::Complete, 0);
        world.finish();
        let mut next = release("three", UpdateConfig::default());
        let restart = &mut next.services[0].container.restart;
        (restart.condition, restart.max_attempts) = (RestartCondition::OnFailure, most);
        restart.window = Some(Duration::from_secs(120));
        world.up(next).unwrap();
        world.converge();
        let task = world.live("migrate").remove(0);
        world.report(&task, TaskState::Running, |status| status.container.as_mut().unwrap().restart_count = restarts);
        world.settle();
        let states = ["migrate", "web"].map(|key| world.service(key).update.as_ref().unwrap().state);
        assert_eq!(states, [state; 2], "{restarts} of at most {most:?}");
        world.report(&task, TaskState::Complete, |status| status.container.as_mut().unwrap().exit_code = Some(0));
        world.finish();
        assert_eq!(images(&world), [image; 3], "no tasks are updated after the update was reported as failed");
    }
}

#[test]
fn a_job_that_is_tried_without_end_stops_the_release_for_good() {
    let mut world = World::new(2);
    for version in ["one", "two"] {
        let mut next = release(version, UpdateConfig::default());
        next.services[0].mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        next.services[0].container.restart.condition = RestartCondition::OnFailure;
        world.up(next).unwrap();
        world.converge();
        if version == "one" {
            world.end(&world.live("migrate")[0], TaskState::Complete, 0);
            world.finish();
        }
    }
    let task = world.live("migrate").remove(0);
    world.report(&task, TaskState::Running, |status| {
        let container = status.container.as_mut().unwrap();
        (container.restart_count, container.exit_code) = (1, Some(3));
    });
    world.settle();
    let update = world.service("web").update.clone().unwrap();
    assert_eq!(update.state, UpdateState::Paused);
    assert!(update.message.ends_with("migrate exited with code 3"), "{}", update.message);
    world.end(&task, TaskState::Complete, 0);
    world.finish();
    assert_eq!(images(&world), ["one"; 3], "prepared tasks do not start while the update is paused");
}

#[test]
fn a_release_whose_migration_was_taken_back_does_not_go_out_without_it() {
    let mut world = migrating(UpdateConfig::default());
    let migrate = world.service("migrate").clone();
    let failed = Some("it ended with code 3".into());
    world.take([Command::RollbackService { service: migrate.id, failed, seen: migrate.meta.version }]);
    world.converge();
    world.end(&world.live("migrate")[0], TaskState::Complete, 0);
    world.finish();
    let update = world.service("web").update.clone().unwrap();
    assert_eq!((update.state, images(&world)), (UpdateState::Paused, vec!["one".to_owned(); 3]));
    assert!(update.message.ends_with("the update of migrate was rolled back"), "{}", update.message);
}

#[test]
fn who_goes_on_whatever_fails_takes_the_dependency_that_there_is() {
    let app = |version: &str| {
        let mut specs = ["db", "web"].map(|key| rolling(key, |update| update.failure_action = FailureAction::Continue));
        specs.iter_mut().for_each(|spec| spec.container.image = version.into());
        specs[1].depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
        stack(specs)
    };
    let mut world = World::new(1);
    world.up(app("one")).unwrap();
    world.finish();
    world.up(app("two")).unwrap();
    let db = world.service("db").clone();
    world.take([Command::RollbackService { service: db.id, failed: Some("bad".into()), seen: db.meta.version }]);
    world.finish();
    assert_eq!(images(&world), ["two"]);
}

#[test]
fn what_has_begun_does_not_wait_again() {
    let mut world = migrating(UpdateConfig::default());
    world.end(&world.live("migrate")[0], TaskState::Complete, 0);
    world.finish();
    // A node goes down during the next migration. Its tasks belong to a version that has already started, so they are
    // replaced without waiting.
    let mut next = release("three", UpdateConfig::default());
    next.services.retain(|spec| spec.key() == "migrate");
    world.up(next).unwrap();
    world.converge();
    world.take([Command::SetNodeState { node: node(2), state: NodeState::Down }]);
    world.converge();
    assert_eq!(images(&world), ["two"; 3]);
}
