use model::one_off::{OneOff, VolumeAccess};
use model::{Mount, MountSource, Stack, Task, TaskState};

use crate::state::{ApplyError, Command, IdSource, IntentAction};
use crate::test_fixture::{STACK, TestCluster, replicas, rolling, secret, secret_file, stack};

fn shop(password: &str) -> Stack {
    let mut web = rolling("web", |_| ());
    let source =
        MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
    web.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
    web.container.secrets = vec![secret_file("key")];
    Stack { secrets: vec![secret("key", password)], ..stack([web]) }
}

fn cluster() -> TestCluster {
    let mut world = TestCluster::new(3);
    world.up(shop("old")).unwrap();
    world.converge();
    world
}

fn run(world: &mut TestCluster, one_off: OneOff) -> Result<Task, ApplyError> {
    let spec = Box::new(one_off.job(world.service("web"), 1));
    world.try_apply([Command::CreateService { spec, ids: IdSource::new(77) }])?;
    world.converge();
    Ok(current(world).unwrap())
}

fn current(world: &TestCluster) -> Option<Task> {
    world.state.tasks.values().find(|task| task.spec.container.origin().is_some()).map(|task| Task::clone(task))
}

#[test]
fn attached_task_starts_on_request_and_only_once() {
    let mut world = cluster();
    let task = run(&mut world, OneOff { is_attached: true, ..OneOff::default() }).unwrap();
    assert_eq!(task.status.state, TaskState::Ready);

    let start = || Command::SetIntent { tasks: vec![task.id], action: IntentAction::Start, ids: IdSource::new(9) };
    world.apply([start()]);
    world.converge();
    let running = current(&world).unwrap();
    assert_eq!(running.status.state, TaskState::Running);

    world.exit(&running, TaskState::Failed, 1);
    for command in [start(), Command::RunJob { service: task.service, request: 0 }] {
        assert!(world.try_apply([command]).unwrap_err().to_string().contains("only once"));
    }

    world.finish();
    assert_eq!(world.state.services.len(), 1);
}

#[test]
fn task_without_a_client_or_a_node_is_removed() {
    let constraints = vec!["node.hostname==nowhere".parse().unwrap()];
    for one_off in [OneOff { is_attached: true, ..OneOff::default() }, OneOff { constraints, ..OneOff::default() }] {
        let mut world = cluster();
        run(&mut world, one_off).unwrap();

        world.finish();
        assert_eq!(world.state.services.len(), 1);
    }
}

#[test]
fn task_outlasts_a_release_and_ends_with_its_stack() {
    let mut world = cluster();
    let task = run(&mut world, OneOff::default()).unwrap();

    world.up_with(shop("new"), |apply| apply.remove_orphans = true).unwrap();
    world.finish();
    assert!(!world.service("web").has_new_target());
    assert_eq!(world.state.services[&task.service].spec_version, 1);
    assert_eq!(current(&world), Some(task));

    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    world.converge();
    assert!(world.state.services.is_empty());
}

#[test]
fn command_is_refused_if_it_would_see_an_empty_anonymous_volume() {
    let mut world = cluster();
    let task = world.task("web");
    world.report(&task, task.status.state, |status| status.has_anonymous_volume = true);

    let refusal = run(&mut world, OneOff::default()).unwrap_err().to_string();
    assert!(refusal.contains("orca exec"), "{refusal}");
}

#[test]
fn volumes_are_writable_only_without_replicas() {
    let mut world = cluster();
    let writer = || OneOff { volumes: VolumeAccess::ReadWrite, ..OneOff::default() };
    assert!(run(&mut world, writer()).unwrap_err().to_string().contains("second writer"));

    world.update("web", |spec| spec.mode = replicas(0));
    run(&mut world, writer()).unwrap();
}

#[test]
fn previous_revision_writes_to_the_volume_of_a_paused_release_only_after_a_rollback() {
    let mut world = cluster();
    world.update("web", |spec| {
        spec.container.image = "new".into();
        spec.update_config_mut().unwrap().monitor = std::time::Duration::from_secs(5);
    });
    world.converge();
    super::tolerated_restarts::restart_after(&mut world, 1);
    world.update("web", |spec| spec.mode = replicas(0));
    world.converge();

    let writer = || OneOff { volumes: VolumeAccess::ReadWrite, ..OneOff::default() };
    assert!(run(&mut world, writer()).unwrap_err().to_string().contains("update is paused"));

    world.roll_back("web").unwrap();
    run(&mut world, writer()).unwrap();
}
