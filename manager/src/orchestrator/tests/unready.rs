//! Tests for tasks whose readiness probe fails.

use std::time::Duration;

use model::{Health, UpdateOrder, UpdateState};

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
