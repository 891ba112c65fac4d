//! Tests for tasks whose probes fail.

use std::time::Duration;

use model::{
    ContainerPhase, Health, NetworkMode, ProbeKind, ProbeSpec, ProbeTest, ServiceSpec, TaskState, UpdateOrder,
    UpdateState,
};

use super::placement::{running, web};
use super::revisions::{ORDERS, images, serving, status};

#[test]
fn unready_tasks_are_left_alone_but_an_update_replaces_them() {
    for order in ORDERS {
        let mut world = running(3, web(3, order));
        for task in world.live("web") {
            world.run(&task, Health::Unready);
        }
        world.finish();
        assert_eq!(world.tasks("web").len(), 3);
        assert!(serving(&world).is_empty());

        world.update("web", |spec| spec.container.image = "fixed".into());
        world.finish();
        assert_eq!(images(&world), ["fixed"; 3]);
    }
}

#[test]
fn flapping_readiness_does_not_extend_the_progress_deadline() {
    let mut world = running(1, web(1, UpdateOrder::StartFirst));
    world.update("web", |spec| {
        spec.container.image = "flaky".into();
        spec.update_config_mut().unwrap().monitor = Duration::from_secs(300);
    });
    world.converge();

    for health in [Health::Unready, Health::Healthy].repeat(8) {
        world.now = world.now.plus(Duration::from_secs(60));
        for task in world.live("web").iter().filter(|task| task.spec.container.image == "flaky") {
            world.run(task, health);
        }
        world.reconcile();
    }
    assert_eq!(status(&world, "web").state, UpdateState::Paused);
}

fn probed(count: u32, test: ProbeTest) -> ServiceSpec {
    let mut spec = web(count, UpdateOrder::StartFirst);
    let probe = ProbeSpec::parse(ProbeKind::Liveness, "tcp=80").unwrap();
    spec.container.probes.insert(ProbeKind::Liveness, ProbeSpec { test, ..probe });
    spec
}

#[test]
fn probed_tasks_do_not_overlap_on_the_network_of_a_host() {
    for test in [ProbeTest::Tcp(80), ProbeTest::Command(vec!["curl".into()])] {
        let mut world = running(1, ServiceSpec { network: NetworkMode::Host, ..probed(1, test) });
        world.update("web", |spec| spec.container.image = "next".into());
        for _ in 0..10 {
            world.reconcile();
            world.run_agents();
            assert!(world.tasks("web").iter().filter(|task| task.status.state == TaskState::Running).count() <= 1);
        }

        world.finish();
        assert_eq!(images(&world), ["next"]);
    }
}

#[test]
fn task_that_keeps_failing_its_probe_is_treated_like_a_crash_loop() {
    for (limit, restarts, seconds, tasks) in
        [(None, 1, 80, 1), (None, 4, 80, 2), (None, 4, 3600, 1), (Some(4), 4, 80, 1)]
    {
        let mut spec = probed(1, ProbeTest::Tcp(80));
        spec.container.restart.max_attempts = limit;
        let mut world = running(2, spec);
        world.finish();

        let state = if limit.is_some() { TaskState::Failed } else { TaskState::Running };
        world.report(&world.task("web"), state, |status| {
            let container = status.container.as_mut().unwrap();
            container.phase = if limit.is_some() { ContainerPhase::Exited } else { ContainerPhase::Restarting };
            container.health = Health::Unhealthy;
            container.exit_code = Some(0);
            container.restart_count = restarts;
            container.finished_at = container.started_at.plus(Duration::from_secs(seconds));
        });
        world.finish();
        assert_eq!(world.tasks("web").len(), tasks, "{limit:?}, {restarts} restarts, {seconds} s");
    }
}
