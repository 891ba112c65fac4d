//! Tests of restart limits and restart delays.

use super::*;

/// Repeatedly exits with code 1 after runs of `seconds` each, until the policy stops restarting or has restarted 20
/// times. Returns the number of restarts.
fn crash(harness: &mut Harness, seconds: u32) -> u32 {
    for restarts in 0..20 {
        harness.after(SECOND * seconds);
        harness.exited(1);
        if harness.machine.phase() != ContainerPhase::Restarting {
            return restarts;
        }
        harness.after(Duration::ZERO);
        harness.started();
    }
    20
}

fn on_failure(max_attempts: u64, window: Option<u32>) -> Policy {
    let mut policy = policy(RestartCondition::OnFailure);
    policy.restart.max_attempts = Some(max_attempts);
    policy.restart.delay = Some(Duration::ZERO);
    policy.restart.window = window.map(|seconds| SECOND * seconds);
    policy
}

#[test]
fn max_attempts_counts_restarts_within_window_or_all_if_no_window() {
    for (max_attempts, window, seconds, expected) in [
        (3, None, 0, 3),
        // Without a window, restarts count however long the runs last.
        (3, None, 30, 3),
        (3, None, 100_000, 3),
        (3, Some(0), 30, 3),
        // When a run exits, the restarts of 30, 60 and 90 s ago count.
        (3, Some(100), 30, 3),
        (3, Some(90), 30, 20),
        (1, Some(31), 30, 1),
        (1, Some(30), 30, 20),
    ] {
        let mut harness = Harness::running(on_failure(max_attempts, window));
        assert_eq!(crash(&mut harness, seconds), expected, "{max_attempts} within {window:?} s, runs of {seconds} s");
    }
}

#[test]
fn user_start_and_reboot_reset_restart_count() {
    let mut harness = Harness::running(Policy { standalone: true, ..on_failure(3, None) });
    assert_eq!(crash(&mut harness, 30), 3);
    assert_eq!((harness.machine.phase(), harness.machine.restart_count()), (ContainerPhase::Exited, 3));
    harness.step(Event::Run);
    assert_eq!(harness.machine.restart_count(), 0);

    harness.started();
    for _ in 0..5 {
        // The node goes down, and the next daemon finds that the container has exited.
        harness.machine = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
        harness.after(SECOND);
        harness.exited(255);
        assert_eq!(harness.machine.phase(), ContainerPhase::Restarting);
        harness.after(Duration::ZERO);
        harness.started();
    }
    assert_eq!(crash(&mut harness, 30), 3);
}

#[test]
fn wall_clock_change_affects_neither_restart_window_nor_backoff() {
    const DAY: i64 = 86_400_000_000_000;
    for jump in [DAY, -DAY] {
        let mut harness = Harness::running(on_failure(3, Some(3600)));
        for _ in 0..2 {
            harness.after(SECOND);
            harness.exited(1);
            harness.after(Duration::ZERO);
            harness.started();
        }

        harness.clock_shift = jump;
        assert_eq!(crash(&mut harness, 1), 1, "only the third restart remains");
        // Two short runs, then a long one during which the clock is changed.
        let mut harness = Harness::running(policy(RestartCondition::Always));
        for (seconds, shift, wait) in [(1, 0, 100), (1, jump, 200), (10, 0, 100)] {
            harness.clock_shift = shift;
            harness.after(SECOND * seconds);
            harness.exited(1);
            assert_eq!(harness.after(Duration::from_millis(wait - 1)), [], "{jump}, {seconds} s");
            assert_eq!(harness.after(Duration::from_millis(1)).len(), 1, "{jump}, {seconds} s");
            harness.started();
        }
    }
}

#[test]
fn restart_window_survives_daemon_restart() {
    let mut harness = Harness::running(on_failure(2, Some(3600)));
    harness.after(SECOND);
    harness.exited(1);
    harness.after(Duration::ZERO);
    harness.started();
    let generation = harness.machine.generation();
    harness.machine = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    harness.step(Event::Started { generation, pid: 7, started_at: now(harness.at).wall });
    assert_eq!(crash(&mut harness, 1), 1);
}

#[test]
fn container_killed_by_user_stays_stopped() {
    let kill = Event::Stop(StopOptions { signal: Some(9), grace: Some(Duration::MAX) });
    for event in [kill.clone(), Event::UserSignaled] {
        let ended = |policy| {
            let mut harness = Harness::running(policy);
            harness.step(event.clone());
            assert_eq!(harness.exited(137), []);
            (harness.machine.phase(), harness.machine.task_state(), harness.machine.is_stopped())
        };

        let always = policy(RestartCondition::Always);
        // The managers may replace the task, because they do not know that it was meant to stop.
        assert_eq!(ended(always.clone()), (ContainerPhase::Exited, TaskState::Failed, false));
        let standalone = Policy { standalone: true, ..always.clone() };
        assert_eq!(ended(standalone), (ContainerPhase::Exited, TaskState::Running, true));

        let mut swarm_task = always.clone();
        swarm_task.restart.ends_unhealthy = true;
        assert_eq!(ended(swarm_task), (ContainerPhase::Restarting, TaskState::Running, false));
    }

    let mut harness = Harness::running(policy(RestartCondition::Always));
    harness.exited(1);
    harness.step(Event::UserSignaled);
    assert_eq!(
        (harness.after(100 * SECOND), harness.machine.task_state()),
        (vec![], TaskState::Failed),
        "the pending restart is cancelled"
    );

    let mut harness = Harness::running(policy(RestartCondition::Always));
    assert_eq!(harness.step(kill.clone()), [Action::Signal(9)]);
    assert_eq!(harness.after(10 * SECOND), [Action::Kill], "SIGKILL is resent in case it was lost");
    let mut harness = Harness::running(policy(RestartCondition::Always));
    harness.step(Event::Restart { count: None, options: StopOptions::default() });
    assert_eq!(harness.step(kill.clone()), [Action::Signal(9)]);
    assert_eq!(harness.exited(137), [Action::Start { generation: 2 }], "a kill only makes the restart happen sooner");

    let mut harness = Harness::running(policy(RestartCondition::Always));
    harness.exited(1);
    harness.step(kill.clone());
    assert_eq!(harness.machine.task_state(), TaskState::Failed, "the container exited before the kill arrived");

    let mut harness = Harness::running(policy(RestartCondition::Always));
    harness.step(Event::Stop(StopOptions::default()));
    harness.step(kill);
    harness.exited(137);
    assert_eq!(harness.machine.task_state(), TaskState::Running, "the managers know that the task was stopped");
}

#[test]
fn stopping_the_container_of_a_swarm_task_ends_the_task() {
    let mut swarm_task = policy(RestartCondition::Always);
    swarm_task.restart.ends_unhealthy = true;
    let mut harness = Harness::running(swarm_task);

    harness.step(Event::Stop(StopOptions::default()));
    assert_eq!(harness.machine.task_state(), TaskState::Running, "its replacement must not start yet");
    assert_eq!(harness.exited(143), []);
    assert_eq!(harness.machine.task_state(), TaskState::Shutdown);
}

#[test]
fn task_that_hangs_in_its_start_can_be_shut_down_and_is_not_restarted() {
    let mut harness = Harness::new(policy(RestartCondition::Always), DesiredState::Run);
    harness.step(Event::Tick);
    assert_eq!(harness.step(Event::Prepared), [Action::Start { generation: 1 }]);
    harness.machine.confirm_shutdown();
    assert_eq!(harness.machine.task_state(), TaskState::Starting);

    harness.step(Event::SetDesiredState(DesiredState::Shutdown));
    harness.machine.confirm_shutdown();
    assert!(harness.machine.is_shut_down());
    assert_eq!(harness.step(Event::StartFailed { generation: 1, code: 128, error: "".into() }), []);
}

pub(super) fn fail_start(harness: &mut Harness) {
    let generation = harness.machine.generation();
    assert_eq!(harness.step(Event::StartFailed { generation, code: 128, error: "no such device".into() }), []);
}

/// Returns a container that has crashed, and whose restart has failed.
fn failed_restart(policy: Policy) -> Harness {
    let mut harness = Harness::running(policy);
    harness.exited(1);
    assert!(harness.machine.holds_resources());
    assert_eq!(harness.after(SECOND), [Action::Start { generation: 2 }]);
    fail_start(&mut harness);
    harness
}

#[test]
fn failed_restart_is_retried_within_the_policy() {
    let mut policy = policy(RestartCondition::OnFailure);
    policy.restart.max_attempts = Some(2);
    let mut harness = failed_restart(policy);
    assert_eq!(harness.machine.phase(), ContainerPhase::Restarting);
    assert_eq!(harness.machine.error(), Some(&"no such device".into()));
    assert!(!harness.machine.holds_resources());

    assert_eq!(harness.after(SECOND), [Action::Start { generation: 3 }]);
    fail_start(&mut harness);
    assert_eq!(harness.machine.task_state(), TaskState::Failed);
}

#[test]
fn failed_restart_is_not_retried_after_a_stop() {
    let mut harness = failed_restart(policy(RestartCondition::Always));
    harness.step(Event::Stop(StopOptions::default()));
    assert_eq!(harness.after(100 * SECOND), []);
}

#[test]
fn failed_restart_ends_a_swarm_task() {
    let mut policy = policy(RestartCondition::Always);
    policy.restart.ends_unhealthy = true;
    assert_eq!(failed_restart(policy).machine.task_state(), TaskState::Failed);
}

#[test]
fn lost_mount_restarts_the_container_and_a_failed_start_is_retried() {
    let mut harness = Harness::running(policy(RestartCondition::OnFailure));
    harness.step(Event::MountLost);
    assert!(harness.machine.is_stopping());
    assert_eq!(harness.exited(0), [Action::Start { generation: 2 }]);

    fail_start(&mut harness);
    assert_eq!(harness.after(100 * SECOND), [Action::Start { generation: 3 }]);
}

#[test]
fn lost_mount_does_not_undo_a_stop() {
    let mut harness = Harness::running(policy(RestartCondition::Always));
    harness.step(Event::Stop(StopOptions::default()));
    harness.step(Event::MountLost);
    assert_eq!(harness.exited(0), []);
}
