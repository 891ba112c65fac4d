//! Tests for rolling updates.

use std::time::Duration;

use model::{
    Availability, FailureAction, Health, NodeSpec, ServiceSpec, Task, TaskState, UpdateConfig, UpdateOrder, UpdateState,
};
use proptest::prelude::*;

use crate::state::Command;
use crate::test_fixture::{TestCluster, node, replicas, rolling, stack};

/// One day in nanoseconds.
const DAY: i64 = 86_400_000_000_000;

fn web(count: u32, change: impl FnOnce(&mut UpdateConfig)) -> TestCluster {
    start(count, rolling("web", change))
}

fn start(count: u32, spec: ServiceSpec) -> TestCluster {
    let mut world = TestCluster::new(3);
    world.shift_clock(2 * DAY);
    world.up(stack([ServiceSpec { mode: replicas(count), ..spec }])).unwrap();
    world.finish();
    assert_eq!(serving(&world), count as usize);
    world
}

fn serving(world: &TestCluster) -> usize {
    world.tasks("web").iter().filter(|task| task.is_live() && task.status.is_serving()).count()
}

fn state(world: &TestCluster) -> UpdateState {
    world.service("web").update.as_ref().unwrap().state
}

fn image(spec: &mut ServiceSpec, image: &str) {
    spec.container.image = image.into();
}

fn serving_with_image(world: &TestCluster, image: &str) -> usize {
    world.live("web").iter().filter(|task| task.spec.container.image == image && task.status.is_serving()).count()
}

/// Rolls `web` back as a user would.
/// Alternates between the reconcilers and the agents until the state converges, calling `check` after each step.
fn run_stepwise(world: &mut TestCluster, mut check: impl FnMut(&TestCluster)) {
    for _ in 0..200 {
        let before = world.state.version;
        world.reconcile();
        check(world);
        world.run_agents();
        check(world);
        if world.state.version == before && !world.advance_to_deadline() {
            return;
        }
    }
    panic!("the update did not converge");
}

fn fail(world: &mut TestCluster, state: TaskState) -> Task {
    let new = |task: &Task| task.spec_version == world.service("web").spec_version && task.node.is_some();
    let task = world.live("web").into_iter().find(new).unwrap();
    // A failed task has used up its restarts. It would be retried if its container had never run.
    let exited = crate::test_fixture::container(model::ContainerPhase::Exited, Health::None);
    world.report(&task, state, |status| {
        status.error = Some("no such image".to_owned().into());
        status.container = (state == TaskState::Failed).then_some(exited);
    });
    task
}

#[test]
fn stop_first_update_stops_at_most_parallelism_tasks_at_once() {
    for parallelism in [1, 2, 0] {
        let mut world = web(5, |update| update.parallelism = parallelism);
        world.update("web", |spec| image(spec, "other"));
        let most = if parallelism == 0 { 5 } else { parallelism as usize };
        let mut least = 5;
        run_stepwise(&mut world, |world| least = least.min(serving(world)));
        assert_eq!(least, 5 - most);
        assert_eq!((serving_with_image(&world, "other"), state(&world)), (5, UpdateState::Completed));
    }
}

#[test]
fn start_first_never_reduces_serving_replicas() {
    let mut world = web(3, |update| update.order = UpdateOrder::StartFirst);
    world.update("web", |spec| image(spec, "other"));
    run_stepwise(&mut world, |world| assert!(serving(world) >= 3));
    assert_eq!((serving_with_image(&world, "other"), state(&world)), (3, UpdateState::Completed));
}

#[test]
fn update_waits_between_tasks_and_after_last_task() {
    let mut world = web(2, |update| {
        update.delay = Duration::from_secs(30);
        update.monitor = Duration::from_secs(7);
    });
    world.update("web", |spec| image(spec, "other"));

    let start_time = world.now;
    world.converge();
    assert_eq!(serving_with_image(&world, "other"), 1, "the second task waits for the delay");
    assert!(world.advance_to_deadline());

    world.converge();
    assert_eq!((serving_with_image(&world, "other"), state(&world)), (2, UpdateState::Updating));
    world.finish();
    assert_eq!(state(&world), UpdateState::Completed);
    assert_eq!(
        world.now.since(start_time).as_secs(),
        60,
        "after the last task, the longer of delay and monitor applies"
    );
}

#[test]
fn failure_after_monitor_period_pauses_unfinished_update() {
    let mut world = web(2, |update| update.delay = Duration::from_secs(60));
    world.update("web", |spec| image(spec, "other"));
    world.converge();
    world.now = world.now.plus(Duration::from_secs(50));
    fail(&mut world, TaskState::Failed);
    world.finish();
    assert_eq!(
        (serving_with_image(&world, "orca/demo"), state(&world)),
        (2, UpdateState::Paused),
        "the monitor period only limits the wait after the last task"
    );
}

#[test]
fn failure_pauses_update_and_keeps_old_tasks() {
    for failure in [TaskState::Rejected, TaskState::Failed] {
        let mut world = web(3, |_| ());
        world.update("web", |spec| image(spec, "bad"));
        world.reconcile();
        let failed = fail(&mut world, failure);
        world.reconcile();

        let update = world.service("web").update.clone().unwrap();
        assert_eq!(update.state, UpdateState::Paused);
        assert!(update.message.contains(&failed.id.to_string()), "{update:?}");
        assert!(update.message.ends_with("no such image"), "{update:?}");
        assert!(update.message.summary().unwrap().ends_with(model::REDACTED), "{update:?}");

        world.converge();
        assert_eq!(serving_with_image(&world, "orca/demo"), 3, "the old tasks keep running");
        // A new spec resumes the update.
        world.update("web", |spec| image(spec, "good"));
        world.finish();
        assert_eq!((serving_with_image(&world, "good"), state(&world)), (3, UpdateState::Completed));
    }
}

/// Resumes the update in two ways: by submitting the same spec (`service update` without flags) and by redeploying the
/// same Compose file.
#[test]
fn resumed_update_respects_parallelism() {
    for (by_file, failure) in [
        (false, TaskState::Rejected),
        (true, TaskState::Rejected),
        (false, TaskState::Failed),
        (true, TaskState::Failed),
    ] {
        let mut world = web(3, |_| ());
        world.update("web", |spec| image(spec, "other"));
        world.reconcile();
        fail(&mut world, failure);
        world.reconcile();
        assert_eq!(state(&world), UpdateState::Paused);

        // The image is available now.
        let same = stack([world.service("web").spec.clone()]);
        match by_file {
            true => drop(world.up_with(same, |apply| apply.start_stopped = true).unwrap()),
            false => world.update("web", |_| ()),
        }

        let mut least = 3;
        let mut most = 3;
        run_stepwise(&mut world, |world| (least, most) = (least.min(serving(world)), most.max(serving(world))));
        assert_eq!(
            (serving_with_image(&world, "other"), state(&world), least, most),
            (3, UpdateState::Completed, 2, 3),
            "{by_file} {failure}"
        );
    }
}

#[test]
fn image_removed_mid_update_leaves_remaining_tasks_unchanged() {
    for (action, state_after, left) in
        [(FailureAction::Pause, UpdateState::Paused, 2), (FailureAction::Rollback, UpdateState::RollbackCompleted, 3)]
    {
        let mut world = web(3, |update| update.failure_action = action);
        world.update("web", |spec| image(spec, "other"));
        // The first task still gets the image. For the next task, neither the node nor the registry has it.
        let next = loop {
            world.reconcile();
            let is_next = |task: &Task| task.spec.container.image == "other" && task.status.state < TaskState::Ready;
            match world.live("web").into_iter().find(is_next).filter(|_| serving_with_image(&world, "other") == 1) {
                Some(next) => break next,
                None => world.run_agents(),
            }
        };

        world.report(&next, TaskState::Rejected, |status| status.error = Some("no such image: other".into()));
        match action {
            FailureAction::Rollback => world.finish(),
            _ => world.converge(),
        }

        assert_eq!((state(&world), serving_with_image(&world, "orca/demo")), (state_after, left));
        assert_eq!(serving_with_image(&world, "other"), 3 - left);
    }
}

#[test]
fn failures_within_max_failure_ratio_are_tolerated() {
    let mut world = web(4, |update| update.max_failure_ratio = 250_000);
    world.update("web", |spec| image(spec, "other"));
    world.reconcile();
    fail(&mut world, TaskState::Failed);
    world.finish();
    assert_eq!((serving_with_image(&world, "other"), state(&world)), (3, UpdateState::Completed));
}

#[test]
fn failed_update_rolls_back_automatically() {
    let mut world = web(3, |update| update.failure_action = FailureAction::Rollback);
    let before = world.live("web");
    world.update("web", |spec| image(spec, "other"));
    while serving_with_image(&world, "other") == 0 {
        world.reconcile();
        world.run_agents();
    }

    let task = world.live("web").into_iter().find(|task| task.spec.container.image == "other").unwrap();
    world.report(&task, TaskState::Running, |status| {
        status.container.as_mut().unwrap().health = Health::Unhealthy;
    });
    world.finish();
    assert_eq!((serving_with_image(&world, "orca/demo"), state(&world)), (3, UpdateState::RollbackCompleted));

    let kept = world.live("web").iter().filter(|task| before.iter().any(|old| old.id == task.id)).count();
    assert_eq!(kept, 2, "tasks that were not replaced yet are kept");
}

#[test]
fn rollback_keeps_replica_count_set_during_update() {
    let mut world = web(2, |update| update.failure_action = FailureAction::Rollback);
    world.update("web", |spec| (spec.container.image, spec.mode) = ("bad".into(), replicas(3)));
    world.reconcile();
    world.update("web", |spec| spec.mode = replicas(5));
    world.reconcile();
    fail(&mut world, TaskState::Rejected);
    world.finish();
    assert_eq!((serving_with_image(&world, "orca/demo"), state(&world)), (5, UpdateState::RollbackCompleted));
}

#[test]
fn failed_rollback_follows_its_failure_action() {
    for (action, expected) in
        [(FailureAction::Pause, UpdateState::RollbackPaused), (FailureAction::Continue, UpdateState::RollbackCompleted)]
    {
        let mut spec = rolling("web", |update| update.failure_action = FailureAction::Rollback);
        spec.rollback = Some(UpdateConfig { failure_action: action, ..UpdateConfig::default() });
        let mut world = start(3, spec);
        world.update("web", |spec| image(spec, "bad"));
        while serving_with_image(&world, "bad") == 0 {
            world.reconcile();
            world.run_agents();
        }

        fail(&mut world, TaskState::Failed);
        world.reconcile();
        assert_eq!(state(&world), UpdateState::RollbackStarted);
        let failed = fail(&mut world, TaskState::Failed);
        world.finish();
        assert_eq!(
            (serving_with_image(&world, "orca/demo"), state(&world)),
            (2, expected),
            "tasks that were not replaced keep running"
        );

        let message = &world.service("web").update.as_ref().unwrap().message;
        let reason = format!("rollback paused due to failure or early termination of task {}", failed.id);
        assert_eq!(message.starts_with(&reason), action == FailureAction::Pause, "{message}");
        world.update("web", |spec| image(spec, "good"));
        world.finish();
        assert_eq!((serving_with_image(&world, "good"), state(&world)), (3, UpdateState::Completed));
    }
}

#[test]
fn update_is_not_complete_while_slot_is_empty() {
    let mut world = web(1, |_| ());
    fail(&mut world, TaskState::Failed);
    world.update("web", |spec| image(spec, "other"));
    world.reconcile();
    assert_eq!(state(&world), UpdateState::Updating, "the new task has not started");
    world.finish();
    assert_eq!((serving_with_image(&world, "other"), state(&world)), (1, UpdateState::Completed));
}

#[test]
fn rollback_uses_separate_parallelism_and_order() {
    let mut spec = rolling("web", |update| update.delay = Duration::from_secs(30));
    spec.rollback = Some(UpdateConfig { parallelism: 0, order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
    let mut world = start(4, spec);
    let pass = |world: &mut TestCluster| {
        let start_time = world.now;
        let mut least = 4;
        run_stepwise(world, |world| least = least.min(serving(world)));
        (least, world.now.since(start_time).as_secs())
    };

    world.update("web", |spec| image(spec, "other"));
    assert_eq!((pass(&mut world), serving_with_image(&world, "other")), ((3, 120), 4));
    world.roll_back("web").unwrap();
    assert_eq!((pass(&mut world), serving_with_image(&world, "orca/demo")), ((4, 5), 4));
}

#[test]
fn rollback_skips_spec_that_never_converged() {
    let mut world = web(3, |_| ());
    world.update("web", |spec| image(spec, "bad"));
    world.reconcile();
    fail(&mut world, TaskState::Rejected);
    world.reconcile();
    assert_eq!(state(&world), UpdateState::Paused);

    world.update("web", |spec| {
        image(spec, "worse");
        spec.update_config_mut().unwrap().failure_action = FailureAction::Rollback;
    });
    world.reconcile();
    fail(&mut world, TaskState::Rejected);
    world.finish();
    assert_eq!((serving_with_image(&world, "orca/demo"), state(&world)), (3, UpdateState::RollbackCompleted));
}

#[test]
fn repeated_rollback_alternates_between_specs() {
    let mut world = web(2, |_| ());
    let error = world.roll_back("web").unwrap_err().to_string();
    assert!(error.contains("does not have a previous spec"), "{error}");
    world.update("web", |spec| image(spec, "other"));
    world.finish();

    for expected in ["orca/demo", "other", "orca/demo"] {
        world.roll_back("web").unwrap();
        world.finish();
        assert_eq!((serving_with_image(&world, expected), state(&world)), (2, UpdateState::RollbackCompleted));
    }

    world.update("web", |spec| spec.mode = replicas(4));
    world.finish();
    world.roll_back("web").unwrap();
    world.finish();
    assert_eq!(serving(&world), 2);
}

#[test]
fn task_history_is_limited_per_slot() {
    let mut world = web(2, |_| ());
    let mut cluster = world.state.cluster.as_ref().unwrap().spec.clone();
    cluster.task_history = 2;
    world.apply([Command::UpdateCluster { spec: cluster.clone() }]);
    for round in 0..5 {
        world.update("web", |spec| image(spec, &round.to_string()));
        world.finish();
    }

    let tasks = world.tasks("web");
    assert_eq!((tasks.len(), world.live("web").len()), (6, 2));
    assert!(tasks.iter().all(|task| ["2", "3", "4"].contains(&task.spec.container.image.as_str())));
    cluster.task_history = 0;
    world.apply([Command::UpdateCluster { spec: cluster }]);
    world.finish();
    assert_eq!(world.tasks("web").len(), 2);

    world.update("web", |spec| spec.mode = replicas(1));
    world.finish();
    assert_eq!(world.tasks("web").len(), 1);
}

#[test]
fn start_first_drain_starts_replacements_before_stopping_tasks() {
    let mut world = web(3, |update| update.order = UpdateOrder::StartFirst);
    let drained = world.state.nodes[&node(1)].clone();
    let spec = NodeSpec { availability: Availability::Drain, ..drained.spec };
    world.apply([Command::UpdateNode { node: node(1), spec, expected_version: drained.meta.version }]);
    run_stepwise(&mut world, |world| assert!(serving(world) >= 3));
    assert!(world.live("web").iter().all(|task| task.node != Some(node(1))));
}

#[test]
fn fixed_container_name_waits_for_old_task_to_stop() {
    let mut world = TestCluster::new(1);
    world.up(stack([ServiceSpec { container_name: Some("db".into()), ..rolling("web", |_| ()) }])).unwrap();
    world.finish();
    world.update("web", |spec| image(spec, "other"));
    run_stepwise(&mut world, |world| {
        let held = world.tasks("web").iter().filter(|task| !task.status.state.is_terminal()).count();
        assert!(held <= 1);
    });
    assert_eq!(serving_with_image(&world, "other"), 1);
}

#[test]
fn clock_jump_does_not_stall_update() {
    for jump in [DAY, -DAY] {
        let mut world = web(4, |update| {
            update.delay = Duration::from_secs(10);
            update.monitor = Duration::from_secs(20);
        });
        world.update("web", |spec| image(spec, "other"));
        world.converge();
        assert_eq!(serving_with_image(&world, "other"), 1);

        world.shift_clock(jump);
        let jumped = world.now;
        let mut least = 4;
        run_stepwise(&mut world, |world| least = least.min(serving(world)));
        assert_eq!((serving_with_image(&world, "other"), state(&world), least), (4, UpdateState::Completed, 3));
        assert!(world.now.since(jumped) < Duration::from_secs(120));
    }
}

#[test]
fn clock_jump_does_not_shorten_monitor_period() {
    for (jump, elected) in [(DAY, false), (-DAY, false), (DAY, true), (-DAY, true)] {
        let mut world = web(1, |update| update.failure_action = FailureAction::Rollback);
        world.update("web", |spec| image(spec, "other"));
        world.converge();
        if elected {
            world.elect(jump)
        } else {
            world.shift_clock(jump)
        }

        world.converge();
        assert_eq!((serving_with_image(&world, "other"), state(&world)), (1, UpdateState::Updating), "{jump}");
        fail(&mut world, TaskState::Failed);
        world.finish();
        assert_eq!(
            (serving_with_image(&world, "orca/demo"), state(&world)),
            (1, UpdateState::RollbackCompleted),
            "{jump}"
        );

        // Tasks with timestamps in the future must not be mistaken for tasks of the current update.
        let old = world.live("web").remove(0);
        world.report(&old, TaskState::Running, |status| status.container.as_mut().unwrap().restart_count = 3);
        world.update("web", |spec| image(spec, "next"));
        world.roll_back("web").unwrap();
        world.finish();
        assert_eq!(
            (serving_with_image(&world, "orca/demo"), state(&world)),
            (1, UpdateState::RollbackCompleted),
            "{jump}"
        );
    }
}

/// A random event during an update.
#[derive(Debug, Clone)]
enum Operation {
    Image(u8),
    Scale(u32),
    Rollback,
    Drain(u8, bool),
    Fail(u8),
    Plan,
    Agents,
    Wait,
}

fn operations() -> impl Strategy<Value = Operation> {
    prop_oneof![
        (0..4u8).prop_map(Operation::Image),
        (0..5u32).prop_map(Operation::Scale),
        Just(Operation::Rollback),
        (1..3u8, any::<bool>()).prop_map(|(node, on)| Operation::Drain(node, on)),
        any::<u8>().prop_map(Operation::Fail),
        Just(Operation::Plan),
        Just(Operation::Agents),
        Just(Operation::Wait),
    ]
}

fn apply_operation(world: &mut TestCluster, step: Operation) {
    match step {
        Operation::Image(number) => world.update("web", |spec| image(spec, &number.to_string())),
        Operation::Scale(count) => world.update("web", |spec| spec.mode = replicas(count)),
        Operation::Rollback => drop(world.roll_back("web")),
        Operation::Drain(number, on) => {
            let drained = world.state.nodes[&node(number.into())].clone();
            let availability = if on { Availability::Drain } else { Availability::Active };
            let spec = NodeSpec { availability, ..drained.spec };
            world.apply([Command::UpdateNode { node: drained.id, spec, expected_version: drained.meta.version }]);
        }
        Operation::Fail(number) => {
            let tasks = world.live("web");
            let up: Vec<&Task> =
                tasks.iter().filter(|task| task.node.is_some() && !task.status.state.is_terminal()).collect();
            if let Some(task) = up.get(usize::from(number) % up.len().max(1)) {
                world.report(task, TaskState::Failed, |_| ());
            }
        }
        Operation::Plan => world.reconcile(),
        Operation::Agents => world.run_agents(),
        Operation::Wait => drop(world.advance_to_deadline()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Checks that the state's invariants hold after each entry, that the state machine rejects no reconciler command,
    /// and that the service finally matches its spec.
    #[test]
    fn service_converges_after_any_operation_sequence(
        order in prop_oneof![Just(UpdateOrder::StopFirst), Just(UpdateOrder::StartFirst)],
        action in prop_oneof![Just(FailureAction::Pause), Just(FailureAction::Continue), Just(FailureAction::Rollback)],
        parallelism in 0..3u32,
        moves in proptest::collection::vec(operations(), 1..40),
    ) {
        let mut world = web(3, |update| {
            *update = UpdateConfig { order, failure_action: action, parallelism, ..*update };
        });
        for step in moves {
            apply_operation(&mut world, step);
        }
        for number in 1..3 {
            apply_operation(&mut world, Operation::Drain(number, false));
        }
        // Apply a final update without interference.
        world.update("web", |spec| image(spec, "last"));
        world.finish();
        let count = world.service("web").spec.mode.slots().unwrap() as usize;
        prop_assert_eq!((serving_with_image(&world, "last"), world.live("web").len()), (count, count));
        prop_assert!(state(&world) == UpdateState::Completed);
    }
}
