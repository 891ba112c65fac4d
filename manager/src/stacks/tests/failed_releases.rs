//! Tests that a release succeeds or fails as one change.

use std::time::Duration;

use model::{ContainerPhase, FailureAction, Release, ReleaseStatus, ServiceSpec, TaskState, UpdateOrder};

use crate::services::reconcile::tests::revisions::{end_migration, images, migrating, wait_briefly};
use crate::test_fixture::{STACK, TestCluster, hourly, rolling, stack};

/// Returns a service whose file declares no failure action.
pub(crate) fn app(key: &str, image: &str) -> ServiceSpec {
    let mut spec = rolling(key, |update| {
        update.failure_action = FailureAction::Auto;
        update.order = UpdateOrder::StopFirst;
    });
    spec.container.image = image.into();
    spec
}

pub(super) fn with_action(mut spec: ServiceSpec, action: FailureAction) -> ServiceSpec {
    spec.update_config_mut().unwrap().failure_action = action;
    spec
}

/// Deploys and prunes. No time passes, so the release is still being monitored.
pub(crate) fn start(world: &mut TestCluster, services: impl IntoIterator<Item = ServiceSpec>) {
    world.up_with(stack(services), |apply| apply.remove_orphans = true).unwrap();
    world.converge();
}

/// Returns a cluster in which a release of `services` has succeeded.
pub(crate) fn released(services: impl IntoIterator<Item = ServiceSpec>) -> TestCluster {
    let mut world = TestCluster::new(2);
    start(&mut world, services);
    assert_eq!(newest(&world).status, ReleaseStatus::Running);

    wait_briefly(&mut world);
    assert_eq!(newest(&world).status, ReleaseStatus::Succeeded);
    world
}

pub(crate) fn newest(world: &TestCluster) -> &Release {
    world.state.newest_release(STACK).unwrap()
}

/// Lets the first task of a service fail, and the managers react.
pub(crate) fn crash(world: &mut TestCluster, key: &str) {
    world.exit(&world.live(key)[0], TaskState::Failed, 1);
    world.converge();
}

/// Returns the image of a service's only serving task.
pub(crate) fn image(world: &TestCluster, key: &str) -> String {
    let serving = Vec::from_iter(world.live(key).into_iter().filter(|task| task.status.is_serving()));
    assert_eq!(serving.len(), 1, "{key}");
    serving[0].spec.container.image.clone()
}

#[test]
fn failure_of_one_service_returns_the_whole_stack() {
    let services = |image| [app("web", image), app("worker", image), hourly(app("cron", image))];
    let mut world = released(services("v1"));
    start(&mut world, services("v2"));
    assert_eq!(image(&world, "worker"), "v2");

    crash(&mut world, "web");
    wait_briefly(&mut world);

    let release = newest(&world);
    assert_eq!((release.number, release.status), (2, ReleaseStatus::RolledBack));
    assert!(release.failure.as_ref().unwrap().contains("shop-web"));
    assert_eq!(["web", "worker"].map(|key| image(&world, key)), ["v1"; 2]);
    assert_eq!(world.service("cron").spec.container.image, "v1");
}

#[test]
fn first_release_does_not_succeed_when_an_update_interrupts_it_and_fails() {
    let mut world = TestCluster::new(2);
    start(&mut world, [app("web", "v1")]);
    world.update("web", |spec| spec.container.image = "v2".into());
    world.converge();

    crash(&mut world, "web");
    assert_eq!(newest(&world).status, ReleaseStatus::Replaced);
}

#[test]
fn service_that_declares_pause_stops_alone() {
    let services = |image| [with_action(app("web", image), FailureAction::Pause), app("worker", image)];
    let mut world = released(services("v1"));
    start(&mut world, services("v2"));

    crash(&mut world, "web");
    world.finish();
    assert_eq!(newest(&world).status, ReleaseStatus::Paused);
    assert_eq!(["web", "worker"].map(|key| image(&world, key)), ["v1", "v2"]);
}

#[test]
fn update_outside_a_release_pauses() {
    let mut world = released([app("web", "v1")]);
    world.update("web", |spec| spec.container.image = "v2".into());
    world.converge();

    crash(&mut world, "web");
    world.finish();
    assert!(world.service("web").is_paused());
    assert_eq!(newest(&world).status, ReleaseStatus::Succeeded);
}

#[test]
fn failed_release_skips_the_one_that_it_has_replaced() {
    let mut world = released([app("web", "v1")]);
    start(&mut world, [app("web", "v2")]);
    start(&mut world, [app("web", "v3")]);

    crash(&mut world, "web");
    world.finish();

    let statuses = Vec::from_iter(world.state.releases_of(STACK).map(|release| release.status));
    assert_eq!(statuses, [ReleaseStatus::Succeeded, ReleaseStatus::Replaced, ReleaseStatus::RolledBack]);
    assert_eq!(image(&world, "web"), "v1");
}

#[test]
fn first_release_that_fails_stays_for_inspection() {
    let mut world = TestCluster::new(1);
    start(&mut world, [app("web", "v1"), app("worker", "v1")]);
    crash(&mut world, "web");
    assert_eq!(newest(&world).status, ReleaseStatus::Running);

    world.finish();
    assert_eq!(newest(&world).status, ReleaseStatus::Paused);
    assert_eq!(image(&world, "worker"), "v1");
}

#[test]
fn first_release_fails_at_the_third_crash_once_its_neighbours_are_up() {
    let restart = |world: &mut TestCluster, count| {
        world.report(&world.live("web")[0], TaskState::Running, |status| {
            let container = status.container.as_mut().unwrap();
            container.phase = ContainerPhase::Restarting;
            container.restart_count = count;
        });
        world.converge();
        newest(world).status
    };

    let mut alone = TestCluster::new(1);
    start(&mut alone, [app("web", "v1")]);
    assert_eq!(restart(&mut alone, 2), ReleaseStatus::Running);
    assert_eq!(restart(&mut alone, 3), ReleaseStatus::Paused);

    let mut world = TestCluster::new(1);
    start(&mut world, [app("web", "v1"), app("db", "v1")]);
    assert_eq!(restart(&mut world, 3), ReleaseStatus::Running);
    world.now = world.now.plus(Duration::from_secs(31));
    assert_eq!(restart(&mut world, 4), ReleaseStatus::Paused);
}

#[test]
fn added_service_that_fails_keeps_its_logs_until_a_release_succeeds() {
    let mut world = released([app("web", "v1")]);
    start(&mut world, [app("web", "v2"), app("added", "v2")]);

    crash(&mut world, "added");
    world.finish();
    assert_eq!(image(&world, "web"), "v1");
    assert_eq!((world.live("added").len(), world.tasks("added").len()), (0, 1));

    start(&mut world, [app("web", "v3")]);
    world.finish();
    assert_eq!(world.state.service_of_stack(STACK, "added"), None);
}

#[test]
fn failed_migration_undoes_the_release_and_no_older_one_runs() {
    let mut world = migrating(app("web", ""), app("web", ""));
    end_migration(&mut world, 1);
    world.finish();

    assert_eq!(newest(&world).status, ReleaseStatus::RolledBack);
    assert_eq!(images(&world), ["v1"]);
    assert!(world.live("migrate").iter().all(|task| task.status.state == TaskState::Failed));
}
