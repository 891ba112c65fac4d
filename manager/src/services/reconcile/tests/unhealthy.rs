//! Tests for tasks that were stopped because their health check failed.

use std::time::Duration;

use model::{
    ContainerPhase, ContainerStatus, DependencyCondition, FailureAction, Health, RestartCondition, RestartPolicy,
    ServiceSpec, Task, TaskState, Timestamp, UpdateState,
};

use crate::services::reconcile::dependencies::{DependencyStatus, evaluate};
use crate::test_fixture::{TestCluster, container, dependency, rolling, stack};

const SECOND: Duration = Duration::from_secs(1);

fn start(restart: RestartPolicy) -> TestCluster {
    let mut web = rolling("web", |update| update.failure_action = FailureAction::Continue);
    web.container.restart = restart;
    let after = |condition| [("web".to_owned(), dependency(condition))].into();
    let [near, far] = [DependencyCondition::ServiceStarted, DependencyCondition::ServiceHealthy].map(after);
    let near = ServiceSpec { depends_on: near, ..rolling("near", |_| ()) };
    let mut world = TestCluster::new(2);
    world.up(stack([web, near, ServiceSpec { depends_on: far, ..rolling("far", |_| ()) }])).unwrap();
    world.finish();
    world
}

fn always() -> RestartPolicy {
    RestartPolicy { condition: RestartCondition::Always, ..RestartPolicy::default() }
}

/// Reports the running task as stopped for being unhealthy after it ran for `seconds`.
fn fail_health_check(world: &mut TestCluster, seconds: u32) -> Task {
    let task = world.live("web").remove(0);
    let ended = container(ContainerPhase::Exited, Health::Unhealthy);
    let finished_at = ended.started_at.plus(SECOND * seconds);
    world.report(&task, TaskState::Failed, |status| {
        status.container = Some(ContainerStatus { finished_at, exit_code: Some(143), ..ended });
    });
    task
}

#[test]
fn unhealthy_task_is_replaced_and_dependents_wait() {
    let mut world = start(always());
    let before = fail_health_check(&mut world, 60);
    world.reconcile();
    assert_eq!(world.live("web")[0].id, before.id, "the task is not replaced before the delay");
    assert_eq!(evaluate(&world.state, world.service("near")), DependencyStatus::Met);
    assert!(
        matches!(evaluate(&world.state, world.service("far")), DependencyStatus::Waiting(why) if why.contains("replaced"))
    );
    assert!(world.advance_to_deadline());

    world.converge();
    let [next] = <[Task; 1]>::try_from(world.live("web")).unwrap();
    assert!(next.id != before.id);
    assert!(next.predecessor.is_none());
    assert!(next.status.is_serving());

    let left = world.tasks("web").into_iter().find(|task| task.id == before.id).unwrap();
    assert_eq!(
        (left.desired, left.status.state),
        (TaskState::Shutdown, TaskState::Failed),
        "the failed task stays in the task history"
    );
}

#[test]
fn restart_policy_controls_replacement_count_and_delay() {
    let policy = |max_attempts, window: Option<u32>, delay: Option<u32>| RestartPolicy {
        max_attempts,
        window: window.map(|seconds| SECOND * seconds),
        delay: delay.map(|seconds| SECOND * seconds),
        ..always()
    };

    let never = RestartPolicy::default();
    for (restart, seconds, tries, wait) in [
        (never, 9, 0, 0),
        (policy(None, None, None), 9, 6, 5),
        (policy(None, None, Some(0)), 9, 6, 1),
        (policy(Some(2), None, Some(20)), 9, 2, 20),
        (policy(Some(2), Some(60), None), 59, 2, 5),
        (policy(Some(2), Some(60), None), 60, 6, 5),
    ] {
        let mut world = start(restart.clone());
        let waits = (0..6).map_while(|_| {
            let unhealthy = fail_health_check(&mut world, seconds);
            let at = world.now;
            world.reconcile();
            let is_replaced = world.advance_to_deadline();
            let waited = world.now.since(at);
            world.converge();
            is_replaced.then(|| assert_ne!(world.live("web")[0].id, unhealthy.id)).map(|()| waited.as_secs())
        });
        assert_eq!(waits.collect::<Vec<_>>(), vec![wait; tries], "{restart:?} after {seconds} s");
    }
}

#[test]
fn permanently_unhealthy_tasks_do_not_block_update() {
    let mut world = start(always());
    world.update("web", |spec| {
        spec.container.image = "sick".into();
        spec.update_config_mut().unwrap().monitor = 60 * SECOND;
    });
    world.converge();

    for _ in 0..6 {
        fail_health_check(&mut world, 9);
        world.converge();
        world.advance_to_deadline();
        world.converge();
    }

    let update = world.service("web").update.clone().unwrap();
    assert!(update.state == UpdateState::Completed, "{update:?}");
    assert!(update.completed_at > Timestamp::NEVER, "{update:?}");
}

#[test]
fn jobs_and_migrations_have_a_health_check_only_if_they_declare_one() {
    let [mut job, mut checked, migrate, mut web] = ["job", "checked", "migrate", "web"].map(|key| rolling(key, |_| ()));
    job.mode = model::ServiceMode::GlobalJob;
    job.normalize_job_restart();
    checked.mode = job.mode;
    checked.normalize_job_restart();
    checked.container.healthcheck.get_or_insert_default().retries = Some(3);
    let completed = dependency(DependencyCondition::ServiceCompletedSuccessfully);
    web.depends_on.insert("migrate".into(), completed);

    let mut world = TestCluster::new(1);
    world.up(stack([job, checked, migrate, web])).unwrap();
    world.reconcile();

    for (key, is_disabled) in [("job", true), ("checked", false), ("migrate", true), ("web", false)] {
        let test = world.tasks(key)[0].spec.container.healthcheck.clone().and_then(|check| check.test);
        assert_eq!(test, is_disabled.then_some(model::HealthTest::Disabled), "{key}");
    }
}
