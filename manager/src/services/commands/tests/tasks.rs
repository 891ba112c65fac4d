//! Tests of task start and stop requests, status reports, and stale commands.

use model::{TaskId, TaskState};

use crate::state::{ApplyError, Command, Event, IdSource, IntentAction};
use crate::test_fixture::{STACK, TestCluster, node, service, stack};

fn running() -> TestCluster {
    let mut world = TestCluster::new(2);
    world.up(stack([service("web")])).unwrap();
    world.converge();
    world
}

fn request_action(world: &mut TestCluster, action: IntentAction) {
    let task = world.task("web").id;
    let ids = IdSource::new(world.ids.next_id());
    world.apply([Command::SetIntent { tasks: vec![task], action, ids }]);
}

#[test]
fn stop_start_and_restart_update_live_task() {
    let mut world = running();
    let id = world.task("web").id;
    let mut seen = Vec::new();
    for action in
        [IntentAction::Stop, IntentAction::Restart, IntentAction::Restart, IntentAction::Stop, IntentAction::Start]
    {
        request_action(&mut world, action);
        let intent = world.task("web").intent;
        seen.push((intent.stopped, intent.restarts));
    }

    assert_eq!(seen, [(true, 0), (false, 1), (false, 2), (true, 2), (false, 2)]);
    assert_eq!(world.task("web").id, id);
}

#[test]
fn restarting_terminated_task_reuses_its_container() {
    for action in [IntentAction::Start, IntentAction::Restart] {
        let mut world = running();
        let ended = world.task("web");
        world.exit(&ended, TaskState::Failed, 3);
        request_action(&mut world, IntentAction::Stop);
        assert_eq!(world.task("web").id, ended.id, "there is nothing to stop");
        request_action(&mut world, action);
        let next = world.task("web");
        assert_eq!((next.predecessor, next.node, next.slot), (Some(ended.id), ended.node, ended.slot));
        assert_eq!((next.desired, next.status.state), (TaskState::Running, TaskState::Assigned));
        world.converge();
        assert_eq!(world.task("web").status.state, TaskState::Running);
    }
}

#[test]
fn restarting_task_without_container_starts_from_scratch() {
    let mut world = running();
    let task = world.task("web");
    world.report(&task, TaskState::Rejected, |status| status.container = None);
    request_action(&mut world, IntentAction::Start);
    assert_eq!(world.task("web").predecessor, None);
}

#[test]
fn stop_ignores_removed_task_and_rejects_unknown_task() {
    let mut world = running();
    let task = world.task("web");
    world.apply([Command::SetDesired {
        task: task.id,
        desired: TaskState::Remove,
        expected_version: task.meta.version,
    }]);

    request_action(&mut world, IntentAction::Stop);
    assert!(!world.task("web").intent.stopped);
    let unknown =
        Command::SetIntent { tasks: vec![TaskId::from_random(9)], action: IntentAction::Stop, ids: world.ids };
    assert!(matches!(world.try_apply([unknown]), Err(ApplyError::NotFound { kind: "task", .. })));
}

#[test]
fn status_reports_that_are_outdated_or_from_another_node_are_ignored() {
    let mut world = running();
    let task = world.task("web");
    let other = if task.node == Some(node(1)) { node(2) } else { node(1) };
    let mut old = task.status.clone();
    old.message = "old news".into();

    let mut back = task.status.clone();
    (back.state, back.revision) = (TaskState::Preparing, back.revision + 5);
    let mut next = task.status.clone();
    (next.state, next.revision) = (TaskState::Failed, next.revision + 5);
    let report = |node, status| Command::ReportStatuses { node, reports: vec![(task.id, status)] };
    assert_eq!(world.apply([report(task.node.unwrap(), old)]), [], "the same revision");
    assert_eq!(world.apply([report(task.node.unwrap(), back.clone())]), [], "an earlier state");
    assert_eq!(world.apply([report(other, next.clone())]), [], "another node");
    assert_eq!(world.apply([report(task.node.unwrap(), next)]), [Event::Task(task.id)]);

    back.revision += 1;
    assert_eq!(world.apply([report(task.node.unwrap(), back.clone())]), [], "a terminal state is final");
    let gone = Command::ReportStatuses { node: node(1), reports: vec![(TaskId::from_random(9), back)] };
    assert_eq!(world.apply([gone]), [], "a deleted task");
}

#[test]
fn stale_commands_are_rejected() {
    let mut world = running();
    let task = world.task("web");
    world.report(&task, TaskState::Running, |_| ());
    let expected_version = task.meta.version;
    let stale = [
        Command::SetDesired { task: task.id, desired: TaskState::Remove, expected_version },
        Command::DeleteTask { task: task.id, expected_version },
        Command::OrphanTask { task: task.id, expected_version },
        Command::AssignTask { task: task.id, node: node(1), expected_version },
    ];

    for command in stale {
        let refused = world.try_apply([command]).unwrap_err();
        let now = world.task("web").meta.version;
        let message = format!(
            "task {} was modified concurrently (expected version {expected_version}, current version {now})",
            task.id
        );
        assert_eq!(refused.to_string(), message);
    }
}

#[test]
fn entry_is_applied_atomically() {
    let mut world = running();
    let before = world.state.clone();
    let task = world.task("web");
    let first = Command::SetDesired { task: task.id, desired: TaskState::Remove, expected_version: task.meta.version };
    let second = Command::DeleteTask { task: TaskId::from_random(9), expected_version: 1 };
    assert!(world.try_apply([first.clone(), second]).is_err());
    assert_eq!(world.state, before);
    // Two commands on one object: a change made by the same entry does not make the second command stale.
    world.apply([first, Command::DeleteTask { task: task.id, expected_version: task.meta.version }]);
    assert!(world.tasks("web").is_empty());
}

#[test]
fn desired_state_never_goes_back_and_slot_has_one_live_task() {
    let mut world = running();
    let task = world.task("web");
    let expected_version = task.meta.version;
    assert_eq!(world.apply([Command::SetDesired { task: task.id, desired: TaskState::Ready, expected_version }]), []);

    let twin = model::Task { id: TaskId::from_random(9), ..task.clone() };
    let expected_version = world.service("web").meta.version;
    assert!(matches!(
        world.try_apply([Command::CreateTask { task: Box::new(twin), expected_version }]),
        Err(ApplyError::AlreadyExists { .. })
    ));

    let again = Command::CreateTask { task: Box::new(task), expected_version };
    assert!(matches!(world.try_apply([again]), Err(ApplyError::AlreadyExists { kind: "task", .. })));
    let service = world.service("web").id;
    assert!(matches!(
        world.try_apply([Command::RemoveService { service, expected_version }]),
        Err(ApplyError::AlreadyExists { .. })
    ));
}

#[test]
fn orphaned_task_ignores_later_reports() {
    let mut world = running();
    let task = world.task("web");
    world.apply([Command::OrphanTask { task: task.id, expected_version: task.meta.version }]);
    assert_eq!(world.task("web").status.state, TaskState::Orphaned);
    world.report(&task, TaskState::Running, |_| ());
    assert_eq!(world.task("web").status.state, TaskState::Orphaned);
    assert!(world.state.services_of_stack(STACK).all(|service| !service.removing));
}
