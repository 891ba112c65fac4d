//! Tests for updates that wait for tasks that restart.

use std::time::Duration;

use model::{ContainerPhase, Health, NodeState, ServiceMode, ServiceSpec, Task, TaskState, UpdateOrder, UpdateState};

use super::placement::{running, web};
use super::revisions::{ORDERS, images, status, wait_briefly, with_volume};
use crate::state::Command;
use crate::test_fixture::{TestCluster, container, replicas, sidecar};

fn updating(order: UpdateOrder) -> TestCluster {
    update(running(3, web(3, order)))
}

fn update(mut world: TestCluster) -> TestCluster {
    world.update("web", |spec| {
        spec.container.image = "new".into();
        let config = spec.update_config_mut().unwrap();
        config.tolerate_restarts = true;
        config.monitor = Duration::from_secs(5);
    });
    world.converge();
    world
}

fn new_tasks(world: &TestCluster) -> Vec<Task> {
    world.live("web").into_iter().filter(|task| task.spec.container.image == "new").collect()
}

pub(super) fn restart_after(world: &mut TestCluster, seconds: u64) {
    world.now = world.now.plus(Duration::from_secs(seconds));
    world.converge();

    for task in new_tasks(world).into_iter().filter(|task| task.status.has_run()) {
        world.report(&task, TaskState::Running, |status| status.container.as_mut().unwrap().restart_count += 1);
    }
    world.converge();
}

#[test]
fn update_continues_once_a_restarted_task_stays_up() {
    for order in ORDERS {
        let mut world = updating(order);
        restart_after(&mut world, 1);
        assert_eq!(new_tasks(&world).len(), 1);

        world.finish();
        assert_eq!(status(&world, "web").state, UpdateState::Completed);
        assert_eq!(images(&world), ["new"; 3]);
    }
}

#[test]
fn crash_loop_without_probes_holds_one_slot_until_the_deadline() {
    for order in ORDERS {
        let mut world = updating(order);
        for seconds in [4, 8, 16].into_iter().chain([30; 18]) {
            restart_after(&mut world, seconds);
            assert_eq!(status(&world, "web").state, UpdateState::Updating);

            let old = images(&world).iter().filter(|image| *image == "orca/demo").count();
            assert_eq!(old, if order == UpdateOrder::StartFirst { 3 } else { 2 });
        }

        world.now = world.now.plus(Duration::from_secs(50));
        world.converge();
        assert_eq!(status(&world, "web").state, UpdateState::Paused);
        assert!(status(&world, "web").message.contains("keeps restarting"));
    }
}

#[test]
fn task_that_has_ended_fails_the_update_immediately() {
    let mut world = updating(UpdateOrder::StartFirst);
    world.exit(&new_tasks(&world)[0], TaskState::Failed, 1);
    world.converge();
    assert_eq!(status(&world, "web").state, UpdateState::Paused);
}

#[test]
fn healthy_task_is_monitored_unless_its_sidecars_have_passed_checks_too() {
    for (of_sidecar, expected) in [(Health::None, 1), (Health::Healthy, 2)] {
        let mut world = updating(UpdateOrder::StopFirst);
        world.finish();
        world.update("web", |spec| spec.group.after.push(sidecar("proxy")));
        world.converge();

        let updated = |world: &TestCluster| {
            Vec::from_iter(world.live("web").into_iter().filter(|task| !task.spec.group.is_empty()))
        };
        world.report(&updated(&world)[0], TaskState::Running, |status| {
            status.container = Some(container(ContainerPhase::Running, Health::Healthy));
            status.members.insert("proxy".into(), container(ContainerPhase::Running, of_sidecar));
        });
        world.converge();
        assert_eq!(updated(&world).len(), expected, "{of_sidecar:?}");
    }
}

#[test]
fn scaling_down_removes_an_interchangeable_replica_that_has_crashed() {
    let mut world = update(running(1, web(3, UpdateOrder::StopFirst)));
    restart_after(&mut world, 2);

    world.update("web", |spec| spec.mode = replicas(1));
    world.reconcile();
    assert_eq!(images(&world), ["orca/demo"]);
}

#[test]
fn scaling_down_continues_an_update_that_has_worked() {
    let mut world = update(running(1, with_volume(web(3, UpdateOrder::StopFirst))));
    world.now = world.now.plus(Duration::from_secs(11));
    world.converge();

    world.update("web", |spec| spec.mode = replicas(1));
    world.finish();
    assert_eq!(status(&world, "web").state, UpdateState::Completed);
    assert_eq!(images(&world), ["new"]);
}

#[test]
fn lost_node_does_not_fail_a_global_update() {
    let global = ServiceSpec { mode: ServiceMode::Global, ..web(1, UpdateOrder::StopFirst) };
    let mut world = update(running(3, global));

    let node = new_tasks(&world)[0].node.unwrap();
    world.apply([Command::SetNodeState { node, state: NodeState::Down }]);
    world.finish();
    assert_eq!(status(&world, "web").state, UpdateState::Completed);
}

/// Returns a service with volumes on three nodes, whose first new task serves. Restarts are not tolerated.
fn updating_writers(mode: ServiceMode, health: Health) -> TestCluster {
    let mut world = running(3, ServiceSpec { mode, ..with_volume(web(3, UpdateOrder::StopFirst)) });
    world.update("web", |spec| {
        spec.container.image = "new".into();
        spec.update_config_mut().unwrap().monitor = Duration::from_secs(5);
    });
    world.converge();

    world.report(&new_tasks(&world)[0], TaskState::Running, |status| {
        status.container = Some(container(ContainerPhase::Running, health));
    });
    world.converge();
    world
}

#[test]
fn first_writer_must_outlast_the_monitor_period_and_a_heartbeat_timeout() {
    for mode in [replicas(3), ServiceMode::Global] {
        for health in [Health::None, Health::Healthy] {
            let mut world = updating_writers(mode, health);
            for (seconds, expected) in [(9, 1), (2, 3)] {
                world.now = world.now.plus(Duration::from_secs(seconds));
                world.converge();
                assert_eq!(new_tasks(&world).len(), expected, "{mode:?} {health:?}");
            }
        }
    }
}

#[test]
fn writer_that_crashes_while_it_is_monitored_spares_the_other_volumes() {
    for mode in [replicas(3), ServiceMode::Global] {
        let mut world = updating_writers(mode, Health::Healthy);
        restart_after(&mut world, 4);
        assert_eq!(status(&world, "web").state, UpdateState::Paused);

        // The task serves between its crashes, which must not count when the update continues.
        world.update("web", |_| ());
        restart_after(&mut world, 4);
        assert_eq!(new_tasks(&world).len(), 1, "{mode:?}");
    }
}

/// Updates three replicas with a volume each while the nodes of some are down, and then brings those back.
fn update_during_outage(down: usize, is_orphaned_before: bool) -> TestCluster {
    let mut world = running(3, with_volume(web(3, UpdateOrder::StopFirst)));
    let nodes = Vec::from_iter(world.live("web").iter().take(down).filter_map(|task| task.node));
    let set_nodes = |world: &mut TestCluster, state| {
        world.apply(nodes.iter().map(|&node| Command::SetNodeState { node, state }));
        world.converge();
    };
    let orphan = |world: &mut TestCluster| {
        let lost = world.live("web").into_iter().filter(|task| task.node.is_some_and(|node| nodes.contains(&node)));
        world.apply(lost.map(|task| Command::OrphanTask { task: task.id, expected_version: task.meta.version }));
        world.converge();
    };

    set_nodes(&mut world, NodeState::Down);
    if is_orphaned_before {
        orphan(&mut world);
    }
    world.update("web", |spec| {
        spec.container.image = "new".into();
        spec.update_config_mut().unwrap().monitor = Duration::from_secs(5);
    });
    world.converge();
    if !is_orphaned_before {
        world.now = world.now.plus(Duration::from_secs(1));
        orphan(&mut world);
    }

    world.now = world.now.plus(Duration::from_secs(40));
    world.converge();
    set_nodes(&mut world, NodeState::Ready);
    world
}

#[test]
fn returning_nodes_give_an_unproven_release_only_one_volume() {
    for down in 1..=3 {
        for is_orphaned_before in [true, false] {
            let mut world = update_during_outage(down, is_orphaned_before);
            let started = new_tasks(&world).into_iter().filter(|task| task.status.has_run());
            assert_eq!(started.count(), 1, "{down} {is_orphaned_before}");

            world.finish();
            assert_eq!(images(&world), ["new"; 3], "{down} {is_orphaned_before}");
        }
    }
}

#[test]
fn replica_that_was_healed_during_the_update_keeps_the_release_that_wrote_its_volume() {
    for is_orphaned_before in [true, false] {
        let mut world = update_during_outage(1, is_orphaned_before);
        let writer = new_tasks(&world).into_iter().find(|task| task.status.has_run()).unwrap();
        world.exit(&writer, TaskState::Failed, 1);
        world.finish();

        assert_eq!(status(&world, "web").state, UpdateState::Paused);
        assert_eq!(Vec::from_iter(new_tasks(&world).iter().map(|task| task.slot)), [writer.slot]);
    }
}

#[test]
fn node_that_missed_a_release_returns_with_the_stable_revision() {
    let mut world =
        running(3, ServiceSpec { mode: ServiceMode::Global, ..with_volume(web(1, UpdateOrder::StopFirst)) });
    let absent = world.live("web").remove(0);
    let node = absent.node.unwrap();
    world.apply([Command::SetNodeState { node, state: NodeState::Down }]);
    world.update("web", |spec| spec.container.image = "good".into());
    world.finish();

    world.update("web", |spec| spec.container.image = "new".into());
    world.converge();
    restart_after(&mut world, 1);
    assert_eq!(status(&world, "web").state, UpdateState::Paused);

    world.apply([Command::SetNodeState { node, state: NodeState::Ready }]);
    world.exit(&absent, TaskState::Failed, 255);
    world.finish();
    let returned = world.live("web").into_iter().find(|task| task.node == Some(node)).unwrap();
    assert_eq!(returned.spec.container.image, "good");
}

/// Scales three replicas with a volume each down to `kept`. Then a release asks for three again.
fn regrow(kept: u32, ordered: bool) -> TestCluster {
    let mut world = running(3, ServiceSpec { ordered, ..with_volume(web(3, UpdateOrder::StopFirst)) });
    world.update("web", |spec| spec.mode = replicas(kept));
    world.finish();

    world.update("web", |spec| {
        spec.mode = replicas(3);
        spec.container.image = "new".into();
        spec.update_config_mut().unwrap().monitor = Duration::from_secs(5);
    });
    world.converge();
    world
}

#[test]
fn added_replicas_start_together_and_the_running_one_waits_for_their_proof() {
    for (kept, ordered) in [(0, false), (0, true), (1, false), (1, true)] {
        let mut world = regrow(kept, ordered);
        let added = 3 - kept as usize;
        // The running replica's next task may be prepared, but must not start.
        let started = new_tasks(&world).into_iter().filter(|task| task.desired == TaskState::Running);
        assert_eq!((started.count(), images(&world).len()), (added, 3), "{kept} {ordered}");

        let mut crashed = world.clone();
        restart_after(&mut crashed, 3);
        assert_eq!(status(&crashed, "web").state, UpdateState::Paused);
        assert_eq!((new_tasks(&crashed).len(), crashed.live("web").len()), (added, 3), "{kept} {ordered}");

        world.finish();
        assert_eq!(images(&world), ["new"; 3], "{kept} {ordered}");
    }
}

#[test]
fn release_from_zero_that_has_written_a_volume_shares_no_replicas_with_the_previous_one() {
    let mut world = running(3, with_volume(web(3, UpdateOrder::StopFirst)));
    for image in ["new", "next"] {
        world.update("web", |spec| spec.mode = replicas(0));
        world.finish();
        world.update("web", |spec| {
            spec.mode = replicas(3);
            spec.container.image = image.into();
        });
        world.reconcile();

        // One member gives up before the nodes of the others have their image.
        let first = &world.live("web")[0];
        world.run(first, Health::None);
        world.report(first, TaskState::Running, |status| status.container.as_mut().unwrap().restart_count += 1);
        world.reconcile();
        assert_eq!(status(&world, "web").state, UpdateState::Paused);

        wait_briefly(&mut world);
        wait_briefly(&mut world);
        assert_eq!(images(&world), [image; 3]);
    }
}

#[test]
fn release_without_replicas_gets_all_that_are_added_later() {
    let mut world = running(3, with_volume(web(3, UpdateOrder::StopFirst)));
    world.update("web", |spec| {
        spec.mode = replicas(0);
        spec.container.image = "new".into();
    });
    world.finish();

    world.update("web", |spec| spec.mode = replicas(3));
    world.reconcile();
    assert_eq!(new_tasks(&world).len(), 3);
}

#[test]
fn only_the_replica_that_never_ran_returns_to_the_stable_revision() {
    let mut world = running(3, with_volume(web(3, UpdateOrder::StopFirst)));
    world.update("web", |spec| spec.mode = replicas(0));
    world.finish();
    world.update("web", |spec| {
        spec.mode = replicas(3);
        spec.container.image = "new".into();
    });
    world.reconcile();

    world.report(&new_tasks(&world)[0], TaskState::Rejected, |_| ());
    wait_briefly(&mut world);
    assert_eq!(status(&world, "web").state, UpdateState::Paused);
    assert_eq!(images(&world), ["orca/demo", "new", "new"]);
}

#[test]
fn release_from_zero_that_cannot_start_leaves_the_volumes_to_the_previous_one() {
    let mut world = running(3, with_volume(web(3, UpdateOrder::StopFirst)));
    world.update("web", |spec| spec.mode = replicas(0));
    world.finish();
    world.update("web", |spec| {
        spec.mode = replicas(3);
        spec.container.image = "new".into();
    });
    world.reconcile();

    for task in new_tasks(&world) {
        world.report(&task, TaskState::Rejected, |_| ());
        world.reconcile();
    }
    wait_briefly(&mut world);
    assert_eq!(images(&world), ["orca/demo"; 3]);
}

#[test]
fn second_release_begins_with_the_volumes_that_the_first_has_written() {
    let mut world = regrow(1, false);
    restart_after(&mut world, 3);
    assert!(world.live("web").iter().all(|task| task.status.is_serving()));

    world.update("web", |spec| spec.container.image = "next".into());
    world.converge();
    assert!(images(&world).iter().any(|image| image == "orca/demo"));

    world.finish();
    assert_eq!(images(&world), ["next"; 3]);
}
