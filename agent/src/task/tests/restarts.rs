//! Tests of restart limits and restart delays.

use super::*;

/// Repeatedly exits with code 1 after runs of `seconds` each, until the policy stops restarting or has restarted 20
/// times. Returns the number of restarts.
fn crash(life: &mut Life, seconds: u32) -> u32 {
    for restarts in 0..20 {
        life.after(SECOND * seconds);
        life.exited(1);
        if life.machine.phase() != ContainerPhase::Restarting {
            return restarts;
        }
        life.after(Duration::ZERO);
        life.started();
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
fn all_restarts_count_or_those_within_the_window() {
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
        let mut life = Life::running(on_failure(max_attempts, window));
        assert_eq!(crash(&mut life, seconds), expected, "{max_attempts} within {window:?} s, runs of {seconds} s");
    }
}

#[test]
fn a_user_and_the_next_boot_begin_anew() {
    let mut life = Life::running(Policy { standalone: true, ..on_failure(3, None) });
    assert_eq!(crash(&mut life, 30), 3);
    assert_eq!((life.machine.phase(), life.machine.restart_count()), (ContainerPhase::Exited, 3));
    life.step(Event::Run);
    assert_eq!(life.machine.restart_count(), 0);
    life.started();
    for _ in 0..5 {
        // The node goes down, and the next daemon finds that the container has exited.
        life.machine = Machine::resume(life.machine.policy().clone(), life.machine.save());
        life.after(SECOND);
        life.exited(255);
        assert_eq!(life.machine.phase(), ContainerPhase::Restarting);
        life.after(Duration::ZERO);
        life.started();
    }
    assert_eq!(crash(&mut life, 30), 3);
}

#[test]
fn a_clock_that_is_set_changes_neither_the_window_nor_the_waits() {
    const DAY: i64 = 86_400_000_000_000;
    for jump in [DAY, -DAY] {
        let mut life = Life::running(on_failure(3, Some(3600)));
        for _ in 0..2 {
            life.after(SECOND);
            life.exited(1);
            life.after(Duration::ZERO);
            life.started();
        }
        life.set_by = jump;
        assert_eq!(crash(&mut life, 1), 1, "only the third restart remains");
        // Two short runs, then a long one during which the clock is changed.
        let mut life = Life::running(policy(RestartCondition::Always));
        for (seconds, set_by, wait) in [(1, 0, 100), (1, jump, 200), (10, 0, 100)] {
            life.set_by = set_by;
            life.after(SECOND * seconds);
            life.exited(1);
            assert_eq!(life.after(Duration::from_millis(wait - 1)), [], "{jump}, {seconds} s");
            assert_eq!(life.after(Duration::from_millis(1)).len(), 1, "{jump}, {seconds} s");
            life.started();
        }
    }
}

#[test]
fn the_next_daemon_knows_of_the_restarts_within_the_window() {
    let mut life = Life::running(on_failure(2, Some(3600)));
    life.after(SECOND);
    life.exited(1);
    life.after(Duration::ZERO);
    life.started();
    let generation = life.machine.generation();
    life.machine = Machine::resume(life.machine.policy().clone(), life.machine.save());
    life.step(Event::Started { generation, pid: 7, started_at: now(life.at).wall });
    assert_eq!(crash(&mut life, 1), 1);
}

#[test]
fn what_a_user_has_killed_rests() {
    let kill = Event::Stop(StopOptions { signal: Some(9), grace: Some(Duration::MAX) });
    for event in [kill.clone(), Event::Dismissed] {
        let ended = |policy| {
            let mut life = Life::running(policy);
            life.step(event.clone());
            assert_eq!(life.exited(137), []);
            (life.machine.phase(), life.machine.task_state(), life.machine.is_stopped())
        };
        let always = policy(RestartCondition::Always);
        // The managers may replace the task, because they do not know that it was meant to stop.
        assert_eq!(ended(always.clone()), (ContainerPhase::Exited, TaskState::Failed, false));
        let standalone = Policy { standalone: true, ..always.clone() };
        assert_eq!(ended(standalone), (ContainerPhase::Exited, TaskState::Running, true));
        let mut of_swarm = always.clone();
        of_swarm.restart.ends_unhealthy = true;
        assert_eq!(ended(of_swarm), (ContainerPhase::Restarting, TaskState::Running, false));
    }
    let mut life = Life::running(policy(RestartCondition::Always));
    life.exited(1);
    life.step(Event::Dismissed);
    assert_eq!(
        (life.after(100 * SECOND), life.machine.task_state()),
        (vec![], TaskState::Failed),
        "the pending restart is cancelled"
    );
    let mut life = Life::running(policy(RestartCondition::Always));
    assert_eq!(life.step(kill.clone()), [Action::Signal(9)]);
    assert_eq!(life.after(10 * SECOND), [Action::Kill], "SIGKILL is resent in case it was lost");
    let mut life = Life::running(policy(RestartCondition::Always));
    life.step(Event::Restart { count: None, options: StopOptions::default() });
    assert_eq!(life.step(kill.clone()), [Action::Signal(9)]);
    assert_eq!(life.exited(137), [Action::Start { generation: 2 }], "a kill only makes the restart happen sooner");
    let mut life = Life::running(policy(RestartCondition::Always));
    life.exited(1);
    life.step(kill.clone());
    assert_eq!(life.machine.task_state(), TaskState::Failed, "the container exited before the kill arrived");
    let mut life = Life::running(policy(RestartCondition::Always));
    life.step(Event::Stop(StopOptions::default()));
    life.step(kill);
    life.exited(137);
    assert_eq!(life.machine.task_state(), TaskState::Running, "the managers know that the task was stopped");
}
