//! Tests of what starts with the daemon.

use model::RestartCondition::{Always, No, OnFailure, UnlessStopped};

use super::restarts::fail_start;
use super::*;

fn standalone(condition: RestartCondition) -> Policy {
    let mut policy = Policy { standalone: true, ..policy(condition) };
    policy.restart.max_attempts = (condition == OnFailure).then_some(1);
    policy
}

fn stopped(condition: RestartCondition) -> Harness {
    let mut harness = Harness::running(standalone(condition));
    harness.step(Event::Stop(StopOptions::default()));
    harness.exited(143);
    harness
}

/// Lets the longest backoff pass, and returns whether the container is starting.
fn starts(harness: &mut Harness) -> bool {
    harness.after(60 * SECOND);
    harness.machine.state() == ContainerState::Starting
}

/// Reboots the host, and returns whether the container is starting.
fn starts_at_boot(harness: &mut Harness) -> bool {
    let was_running = harness.machine.phase() == ContainerPhase::Running;
    harness.machine = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    if was_running {
        harness.exited(255);
    }

    harness.step(Event::Recovered);
    starts(harness)
}

/// Restarts the daemon during the stop of run 1, with a delivery recorded for `signaled_run`.
fn resumed_stop(signaled_run: Option<u64>) -> Harness {
    let mut harness = Harness::running(standalone(No));
    harness.step(Event::Stop(StopOptions::default()));
    harness.machine = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    if let Some(generation) = signaled_run {
        harness.machine.adopt_stop_signal(generation);
    }
    harness
}

#[test]
fn resumed_stop_sends_only_an_undelivered_signal_and_still_kills() {
    for (run, actions) in [(Some(1), vec![]), (Some(0), vec![Action::Signal(15)]), (None, vec![Action::Signal(15)])] {
        let mut harness = resumed_stop(run);
        assert_eq!(harness.started(), actions, "{run:?}");
        assert_eq!(harness.step(Event::Recovered), []);
        assert_eq!(harness.after(9 * SECOND), []);
        assert_eq!(harness.after(SECOND), [Action::Kill]);
    }
}

#[test]
fn new_request_during_a_resumed_stop_sends_its_signal() {
    for (options, signal) in [(StopOptions::default(), 15), (StopOptions::KILL, 9)] {
        let mut harness = resumed_stop(Some(1));
        assert_eq!(harness.started(), []);
        assert_eq!(harness.step(Event::Stop(options)), [Action::Signal(signal)]);
    }
}

#[test]
fn failed_start_at_boot_is_retried_until_it_works() {
    let compose = Policy { standalone: false, ..standalone(OnFailure) };
    let running = [standalone(Always), standalone(UnlessStopped), standalone(OnFailure), compose].map(Harness::running);

    for mut harness in running.into_iter().chain([stopped(Always)]) {
        assert!(starts_at_boot(&mut harness));
        fail_start(&mut harness);
        assert!(starts_at_boot(&mut harness));
        for _ in 0..20 {
            fail_start(&mut harness);
            assert!(starts(&mut harness), "{:?}", harness.machine);
        }

        harness.started();
        assert_eq!(harness.machine.restart_count(), 0);
        assert_eq!(harness.machine.task_state(), TaskState::Running);
    }
}

#[test]
fn only_always_overrides_a_stop() {
    for condition in [No, OnFailure, UnlessStopped, Always] {
        assert_eq!(starts_at_boot(&mut stopped(condition)), condition == Always, "{condition:?}");
    }
}

#[test]
fn failed_start_by_a_user_is_final_until_the_next_boot() {
    for condition in [No, OnFailure, UnlessStopped, Always] {
        let mut harness = stopped(condition);
        starts_at_boot(&mut harness);
        harness.step(Event::Run);
        fail_start(&mut harness);

        assert!(!starts(&mut harness), "{condition:?}");
        assert_eq!(starts_at_boot(&mut harness), condition != No, "{condition:?}");
    }
}

#[test]
fn container_that_never_ran_does_not_start_at_boot() {
    let mut harness = Harness::new(standalone(Always), DesiredState::Run);
    harness.step(Event::Tick);
    harness.step(Event::Prepared);
    fail_start(&mut harness);
    assert!(!starts_at_boot(&mut harness));
}

#[test]
fn container_that_succeeded_or_used_up_its_attempts_does_not_start_at_boot() {
    let mut harness = Harness::running(standalone(OnFailure));
    harness.exited(0);
    assert!(!starts_at_boot(&mut harness));

    let mut harness = Harness::running(standalone(OnFailure));
    harness.exited(1);
    assert!(starts(&mut harness));
    harness.started();
    harness.exited(1);
    assert!(!starts_at_boot(&mut harness));
}

#[test]
fn swarm_task_is_retried_at_boot_until_its_grace_period_ends() {
    for (grace, expected) in [(Duration::ZERO, 0), (300 * SECOND, 5), (Duration::MAX, 20)] {
        let mut policy = Policy { standalone: false, ..standalone(OnFailure) };
        policy.restart.ends_unhealthy = true;
        let mut harness = Harness::running(policy);
        assert!(starts_at_boot(&mut harness));

        harness.machine.set_boot_grace(grace);
        let retries = (0..20).take_while(|_| {
            fail_start(&mut harness);
            starts(&mut harness)
        });
        assert_eq!(retries.count(), expected);
        assert_eq!(harness.machine.task_state() == TaskState::Failed, grace != Duration::MAX);
    }
}

#[test]
fn only_a_boot_with_limited_attempts_needs_dependencies() {
    for condition in [OnFailure, Always] {
        let mut harness = Harness::running(standalone(condition));
        assert!(starts_at_boot(&mut harness));
        assert!(harness.machine.is_starting_at_boot());
        assert_eq!(harness.machine.needs_dependencies_at_boot(), condition == OnFailure);

        harness.step(Event::Run);
        assert!(!harness.machine.needs_dependencies_at_boot());
    }
}

#[test]
fn dependency_is_pending_until_its_condition_is_met() {
    let spec = Healthcheck { test: Some(HealthTest::Shell("true".into())), ..Healthcheck::default() };
    let health = crate::health::Check::resolve(Some(&spec), None);
    let mut harness = Harness::starting(Policy { health, ..standalone(Always) });
    assert!(harness.machine.is_pending_dependency(false));

    harness.started();
    assert!(!harness.machine.is_pending_dependency(false));
    assert!(harness.machine.is_pending_dependency(true));

    harness.after(30 * SECOND);
    harness.step(Event::Probed(Probe {
        kind: None,
        start: Timestamp(1),
        end: Timestamp(2),
        exit_code: 0,
        output: String::new(),
    }));
    assert!(!harness.machine.is_pending_dependency(true));
    assert!(!stopped(Always).machine.is_pending_dependency(true));
}

#[test]
fn last_attempt_is_restored_after_a_power_cut() {
    let mut harness = Harness::running(standalone(OnFailure));
    harness.exited(1);
    assert!(starts(&mut harness));
    harness.started();
    assert!(starts_at_boot(&mut harness));
}

#[test]
fn created_container_is_removed_by_the_next_daemon_only_with_auto_remove() {
    for (auto_remove, actions) in [(true, vec![Action::Remove { volumes: true }]), (false, vec![])] {
        let mut harness = Harness::new(Policy { auto_remove, ..standalone(No) }, DesiredState::Created);
        assert_eq!(harness.step(Event::Tick), []);

        harness.machine = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
        assert_eq!(harness.step(Event::Recovered), actions);
    }
}
