//! Tests for the behaviour that only the services of Compose projects have.

use model::{ContainerPhase, DependencyCondition, Health, ServiceSpec, Stack, TaskState, compose_label};

use crate::state::{Command, IdSource, IntentAction, Recreate};
use crate::test_fixture::{TestCluster, container, dependency, node, replicas, rolling, service, stack};

fn web(count: u32, image: &str) -> Stack {
    let mut web = ServiceSpec { mode: replicas(count), ..service("web") };
    web.container.image = image.into();
    web.placement.node = Some(node(1));
    stack([web])
}

fn running(stack: Stack) -> TestCluster {
    let mut world = TestCluster::new(1);
    world.up(stack).unwrap();
    world.converge();
    world
}

fn removal(world: &TestCluster, slot: u32) -> Command {
    let tasks = world.tasks("web").into_iter().filter(|task| task.slot == slot).map(|task| task.id).collect();
    Command::SetIntent { tasks, action: IntentAction::Remove, ids: IdSource::new(7) }
}

fn images_by_slot(world: &TestCluster) -> Vec<String> {
    let tasks = world.tasks("web").into_iter();
    let mut found: Vec<String> = tasks.map(|task| format!("{} {}", task.slot, task.spec.container.image)).collect();
    found.sort();
    found
}

#[test]
fn removed_container_is_not_replaced_and_its_number_is_not_reused() {
    let mut world = running(web(2, "a"));
    let remove = removal(&world, 1);
    world.apply([remove.clone(), remove]);
    world.converge();
    assert_eq!(images_by_slot(&world), ["2 a"], "a repeated request removes nothing more");
    world.up(web(2, "a")).unwrap();
    world.converge();
    assert_eq!(images_by_slot(&world), ["2 a", "3 a"]);
    world.apply([removal(&world, 2), removal(&world, 3)]);
    world.converge();
    assert!(world.state.services.is_empty(), "the service is removed with its last container");
}

#[test]
fn container_of_a_swarm_service_cannot_be_removed() {
    let mut world = running(stack([rolling("web", |_| ())]));
    assert!(world.try_apply([removal(&world, 1)]).is_err());
}

#[test]
fn replica_added_without_recreating_gets_the_new_definition() {
    for removes_old in [false, true] {
        let mut world = running(web(1, "a"));
        world.up_with(web(2, "b"), |apply| apply.recreate = Recreate::Never).unwrap();
        world.converge();
        assert_eq!(images_by_slot(&world), ["1 a", "2 b"]);

        if removes_old {
            world.apply([removal(&world, 1)]);
            world.converge();
        }

        world.up(web(1, "b")).unwrap();
        world.converge();
        let expected = if removes_old { ("2 b", 1) } else { ("1 b", 2) };
        assert_eq!((images_by_slot(&world).concat().as_str(), world.service("web").spec_version), expected);
    }
}

#[test]
fn only_a_replacement_inherits_anonymous_volumes() {
    let mut world = running(web(1, "a"));
    let mut inherits = |stack| {
        world.up(stack).unwrap();
        world.converge();
        let mut tasks = world.tasks("web");
        tasks.sort_by_key(|task| task.slot);
        tasks.iter().map(|task| task.volumes_since == Some(0)).collect::<Vec<_>>()
    };
    assert_eq!(inherits(web(2, "a")), [true, false]);
    assert_eq!(inherits(web(3, "b")), [true, true, false]);
}

#[test]
fn descriptive_labels_change_only_when_the_container_is_recreated() {
    let labelled = |image: &str, value: &str| {
        let mut stack = web(1, image);
        let labels = compose_label::DESCRIPTIVE.map(|key| (key.to_owned(), value.to_owned()));
        stack.services[0].container.labels = labels.into();
        stack
    };

    let mut world = running(labelled("a", "old"));
    let before = world.task("web");
    world.up(labelled("a", "new")).unwrap();
    world.converge();
    assert_eq!(world.task("web"), before);

    world.up(labelled("b", "new")).unwrap();
    world.converge();
    assert_eq!(world.task("web").spec.container.labels[compose_label::DEPENDS_ON], "new");
}

#[test]
fn dependency_whose_post_start_hook_failed_blocks_until_an_explicit_start() {
    let mut dependent = service("web");
    dependent.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
    let mut world = TestCluster::new(1);
    world.up(stack([service("db"), dependent])).unwrap();
    world.reconcile();

    world.report(&world.task("db"), TaskState::Running, |status| {
        status.container = Some(container(ContainerPhase::Running, Health::None));
        status.error = Some("post_start hook 1 failed".into());
    });
    world.reconcile();
    assert_eq!(world.task("web").desired, TaskState::Ready);

    let tasks = vec![world.task("web").id];
    world.apply([Command::SetIntent { tasks, action: IntentAction::Start, ids: IdSource::new(7) }]);
    assert_eq!(world.task("web").desired, TaskState::Running);
}

#[test]
fn only_the_replica_with_another_definition_is_recreated() {
    for (image, kept_slot) in [("a", 1), ("b", 2)] {
        let mut world = running(web(1, "a"));
        world.up_with(web(2, "b"), |apply| apply.recreate = Recreate::Never).unwrap();
        world.converge();
        let before: Vec<_> = world.tasks("web").iter().map(|task| task.id).collect();
        world.up(web(2, image)).unwrap();
        world.converge();
        assert_eq!(images_by_slot(&world), [format!("1 {image}"), format!("2 {image}")]);
        let kept = world.tasks("web").into_iter().filter(|task| before.contains(&task.id));
        assert_eq!(kept.map(|task| task.slot).collect::<Vec<_>>(), [kept_slot]);
    }
}

#[test]
fn failed_start_is_retried_in_the_same_container_until_a_user_stops_it() {
    let mut project = web(1, "a");
    project.services[0].container.restart.condition = model::RestartCondition::Always;
    let mut world = running(project);
    let fail_start = |world: &mut TestCluster| {
        let task = world.task("web");
        let mut exited = container(ContainerPhase::Exited, Health::None);
        exited.started_at = model::Timestamp::NEVER;
        world.report(&task, TaskState::Failed, |status| status.container = Some(exited));
        task.id
    };

    for attempt in 1..3 {
        let failed = fail_start(&mut world);
        world.finish();
        assert_eq!(world.task("web").predecessor, Some(failed));
        assert_eq!(world.task("web").failed_attempts, attempt);
    }

    let failed = fail_start(&mut world);
    world.apply([Command::SetIntent { tasks: vec![failed], action: IntentAction::Stop, ids: IdSource::new(7) }]);
    world.finish();
    assert_eq!(world.task("web").id, failed);
}

#[test]
fn removing_a_failed_migration_does_not_start_its_dependents() {
    let mut project = web(1, "a");
    let migration = dependency(DependencyCondition::ServiceCompletedSuccessfully);
    project.services[0].depends_on.insert("migrate".into(), migration);
    project.services.push(service("migrate"));
    let mut world = running(project);
    world.exit(&world.task("migrate"), TaskState::Failed, 1);

    let tasks = vec![world.task("migrate").id];
    world.apply([Command::SetIntent { tasks, action: IntentAction::Remove, ids: IdSource::new(7) }]);
    world.finish();
    assert_eq!(world.task("web").status.state, TaskState::Ready);
}
