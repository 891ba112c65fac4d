//! Tests for tasks with sidecars and init steps.

use model::one_off::{OneOff, VolumeAccess};
use model::{
    ContainerPhase, ContainerSpec, ContainerStatus, Health, Mount, MountSource, ServiceSpec, Stack, TaskState,
};

use crate::nodes::assignment::assignments;
use crate::services::reconcile::task::is_failing;
use crate::services::reconcile::update::failure_reason;
use crate::test_fixture::{STACK, TestCluster, container, node, rolling, secret, secret_file, sidecar, stack};

/// Returns the service `web` with the sidecar `log`.
fn grouped(change: impl FnOnce(&mut ContainerSpec)) -> ServiceSpec {
    let mut web = rolling("web", |_| ());
    web.group.before.push(sidecar("log"));
    change(&mut web.group.before[0].container);
    web
}

fn mount_volume(container: &mut ContainerSpec) {
    let source =
        MountSource::Volume { name: Some("shop_data".into()), no_copy: false, subpath: None, spec: Default::default() };
    container.mounts.push(Mount { target: "/data".into(), read_only: false, source });
}

fn running(stack: Stack) -> TestCluster {
    let mut world = TestCluster::new(1);
    world.up(stack).unwrap();
    world.finish();
    world
}

#[test]
fn secret_of_a_sidecar_is_assigned_and_rotated() {
    let web = grouped(|log| log.secrets = vec![secret_file("shop_key")]);
    let release = |value: &str| Stack { secrets: vec![secret("shop_key", value)], ..stack([web.clone()]) };
    let mut world = running(release("one"));
    world.up(release("two")).unwrap();
    world.finish();

    let id = world.live("web")[0].spec.group.before[0].container.secrets[0].id.unwrap();
    assert_eq!(assignments(&world.state, node(1)).secrets[&id].reveal(), b"two");
}

#[test]
fn volume_and_reservation_of_a_sidecar_belong_to_the_task() {
    let world = running(stack([grouped(|log| {
        mount_volume(log);
        log.resources.reservations.memory = 1 << 30;
    })]));

    assert!(world.task("web").volumes.contains_key("shop_data"));
    assert!(world.service("web").spec.has_exclusive_storage());
    assert_eq!(world.state.load_of(node(1)).memory, 1 << 30);
}

#[test]
fn crashing_sidecar_fails_its_task_and_is_named() {
    let mut world = running(stack([grouped(|_| ())]));
    let crashed =
        ContainerStatus { restart_count: 2, exit_code: Some(3), ..container(ContainerPhase::Restarting, Health::None) };
    let task = world.task("web");
    world.report(&task, TaskState::Running, |status| status.members = [("log".to_owned(), crashed)].into());

    let task = world.task("web");
    assert!(is_failing(&world.state, world.service("web"), &task));
    assert!(task.status.is_crash_looping(task.status.at));
    assert_eq!(failure_reason(&task).into_parts().0, "its sidecar log exited with code 3");
}

#[test]
fn task_whose_sidecar_cannot_start_again_is_replaced() {
    let mut world = running(stack([grouped(|_| ())]));
    let task = world.task("web");
    world.report(&task, TaskState::Failed, |status| {
        status.container = Some(container(ContainerPhase::Exited, Health::None));
        status.error = Some("sidecar log failed".into());
    });

    world.finish();
    assert!(world.live("web")[0].status.is_serving());
}

#[test]
fn service_that_becomes_a_sidecar_is_removed() {
    let mut world = running(stack([rolling("web", |_| ()), rolling("log", |_| ())]));
    world.up(stack([grouped(|_| ())])).unwrap();
    assert!(world.service("log").retiring);

    world.finish();
    assert!(world.state.service_of_stack(STACK, "log").is_none());
}

#[test]
fn writer_never_runs_as_both_a_service_and_a_sidecar() {
    let writing = |mut spec: ServiceSpec| {
        mount_volume(&mut spec.container);
        spec
    };
    let apart = || stack(["web", "log"].map(|key| writing(rolling(key, |_| ()))));
    let together = || stack([writing(grouped(mount_volume))]);

    let only_log = stack([rolling("web", |_| ()), writing(rolling("log", |_| ()))]);
    for (before, after) in [(apart(), together()), (only_log, stack([grouped(mount_volume)]))] {
        let mut world = running(before);
        let log = world.service("log").id;
        world.up(after).unwrap();

        let has_started = |world: &TestCluster| {
            world.live("web").iter().any(|task| !task.spec.group.is_empty() && task.desired == TaskState::Running)
        };
        for _ in 0..10 {
            world.reconcile();
            assert!(!has_started(&world) || world.state.tasks_of(log).all(|task| task.status.state.is_terminal()));
            world.run_agents();
        }
        assert!(has_started(&world));
    }

    let error = running(together()).up(apart()).unwrap_err().to_string();
    assert!(error.contains("volume shop_data together with shop-log"), "{error}");
}

#[test]
fn one_off_task_gets_only_the_members_that_keep_their_volumes() {
    let mut web = grouped(mount_volume);
    web.group.before.push(sidecar("proxy"));
    let world = running(stack([web]));
    let members = |volumes| {
        let job = OneOff { volumes, ..OneOff::default() }.job(world.service("web"), 1);
        Vec::from_iter(job.group.before.into_iter().map(|member| member.name))
    };

    assert_eq!(members(VolumeAccess::ReadOnly), ["proxy"]);
    assert_eq!(members(VolumeAccess::ReadWrite), ["log", "proxy"]);
}
