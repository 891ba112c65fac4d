//! Tests that later commands and events do not lose the last revision that worked.

use std::time::Duration;

use model::{
    DependencyCondition, FailureAction, Health, RestartCondition, ServiceMode, ServiceSpec, TaskState, UpdateOrder,
};

use super::placement::{running, web};
use super::revisions::{deploy_crashing, images, wait_briefly, with_volume};
use crate::state::ApplyError;
use crate::test_fixture::{STACK, TestCluster, dependency, node, replicas, rolling, stack};

fn rolls_back() -> ServiceSpec {
    rolling("web", |update| update.failure_action = FailureAction::Rollback)
}

fn roll_back(world: &mut TestCluster) -> Result<(), ApplyError> {
    world.roll_back("web")?;
    world.finish();
    Ok(())
}

#[test]
fn rollback_returns_only_to_a_revision_that_has_worked() {
    let mut world = running(1, web(1, UpdateOrder::StopFirst));
    deploy_crashing(&mut world);
    roll_back(&mut world).unwrap();
    assert!(roll_back(&mut world).unwrap_err().to_string().contains("already rolled back"));

    world.update("web", |spec| spec.container.image = "good".into());
    world.finish();
    for image in ["orca/demo", "good"] {
        roll_back(&mut world).unwrap();
        assert_eq!(images(&world), [image]);
    }
}

#[test]
fn failed_release_leaves_the_working_task_of_an_unfinished_one() {
    let mut spec = web(2, UpdateOrder::StartFirst);
    spec.update_config_mut().unwrap().delay = Duration::from_secs(600);
    let mut world = running(1, spec);
    world.update("web", |spec| spec.container.image = "unfinished".into());
    world.converge();
    let working = world.live("web");
    assert_eq!(images(&world), ["unfinished", "orca/demo"]);

    world.update("web", |spec| spec.container.image = "bad".into());
    world.reconcile();
    let bad = world.live("web").into_iter().find(|task| task.spec.container.image == "bad").unwrap();
    assert_eq!(bad.slot, working[0].slot);
    world.exit(&bad, TaskState::Failed, 1);
    world.finish();

    assert!(world.service("web").is_paused());
    assert_eq!(world.live("web"), working);
}

#[test]
fn volume_returns_after_a_release_that_changed_no_writer() {
    for (shares_volume, sidecars) in [(false, 0), (true, 1)] {
        let mut world = running(1, with_volume(web(1, UpdateOrder::StopFirst)));
        world.update("web", |spec| {
            let mut sidecar = model::GroupMember { name: "metrics".into(), ..Default::default() };
            sidecar.container.image = "exporter".into();
            sidecar.container.mounts.extend(spec.container.mounts.iter().filter(|_| shares_volume).cloned());
            spec.group.after.push(sidecar);
        });
        world.converge();
        world.exit(&world.live("web")[0], TaskState::Failed, 1);
        wait_briefly(&mut world);

        assert!(world.service("web").is_paused());
        assert_eq!(world.live("web")[0].spec.group.after.len(), sidecars);
    }
}

#[test]
fn revision_without_replicas_succeeds_untested() {
    let mut world = running(1, rolls_back());
    world.update("web", |spec| spec.mode = replicas(0));
    world.update("web", |spec| spec.container.image = "untested".into());
    world.finish();

    assert_eq!(world.service("web").stable_spec().container.image, "untested");
}

#[test]
fn scaling_does_not_forget_that_the_target_has_written_a_volume() {
    let mut world = running(1, with_volume(web(1, UpdateOrder::StopFirst)));
    deploy_crashing(&mut world);
    for count in [0, 1] {
        world.update("web", |spec| spec.mode = replicas(count));
        wait_briefly(&mut world);
    }
    assert_eq!(images(&world), ["bad"]);
}

#[test]
fn node_that_has_forgotten_a_run_does_not_change_which_revision_wrote_last() {
    let mut world = running(1, with_volume(web(1, UpdateOrder::StopFirst)));
    world.update("web", |spec| spec.container.image = "good".into());
    world.finish();
    world.update("web", |spec| spec.placement.constraints.push("node.labels.typo==1".parse().unwrap()));
    world.finish();

    world.report(&world.live("web")[0], TaskState::Shutdown, |status| status.container = None);
    world.finish();
    assert_eq!(images(&world), ["good"]);
}

#[test]
fn release_cannot_take_every_slot_from_the_stable_revision() {
    let global_on = |number| {
        let mut spec = ServiceSpec { mode: ServiceMode::Global, ..with_volume(rolls_back()) };
        spec.placement.constraints.push(format!("node.id=={}", node(number)).parse().unwrap());
        spec
    };
    let mut world = running(2, global_on(1));

    assert!(world.up(stack([rolls_back()])).unwrap_err().to_string().contains("mode cannot change"));
    assert!(world.up(stack([global_on(2)])).unwrap_err().to_string().contains("--min-available 0"));
    world.up(stack([ServiceSpec { min_available: Some(0), ..global_on(2) }])).unwrap();
}

#[test]
fn history_keeps_the_last_good_release() {
    let mut world = running(1, rolls_back());
    for force_update in 1..=12 {
        world.up(stack([ServiceSpec { force_update, ..rolls_back() }])).unwrap();
    }
    assert_eq!(world.state.releases[STACK][0].number, 1);
}

#[test]
fn task_that_gave_up_while_its_dependency_was_down_is_replaced_once() {
    let mut client = rolls_back();
    client.container.restart.condition = RestartCondition::OnFailure;
    client.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
    let mut world = TestCluster::new(1);
    world.up(stack([rolling("db", |_| ()), client])).unwrap();
    world.finish();

    world.run(&world.task("db"), Health::Starting);
    world.exit(&world.task("web"), TaskState::Failed, 1);
    world.now = world.now.plus(Duration::from_secs(60));
    world.reconcile();
    assert_eq!(world.tasks("web").len(), 1);

    world.run(&world.task("db"), Health::Healthy);
    world.finish();
    assert_eq!(images(&world), ["orca/demo"]);

    world.exit(&world.live("web")[0], TaskState::Failed, 1);
    world.finish();
    assert_eq!(world.tasks("web").len(), 2);
}
