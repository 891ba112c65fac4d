//! Tests of containers whose health check fails.

use super::*;

const INTERVAL: Duration = Duration::from_secs(30);

/// Returns a running container that is probed every 30 s and is unhealthy after two consecutive failures.
fn checked(ends_unhealthy: bool, restart: RestartPolicy, pre_stop: u32) -> Harness {
    let spec =
        Healthcheck { test: Some(HealthTest::Exec(vec!["check".into()])), retries: Some(2), ..Healthcheck::default() };
    let health = crate::health::Check::resolve(Some(&spec), None);
    let restart = RestartPolicy { ends_unhealthy, ..restart };
    Harness::running(Policy {
        restart,
        health,
        hooks: HookCounts { post_start: 0, pre_stop },
        ..policy(RestartCondition::No)
    })
}

fn on(condition: RestartCondition) -> RestartPolicy {
    RestartPolicy { condition, ..RestartPolicy::default() }
}

/// Runs one probe for each exit code and returns the actions that follow the last one.
fn probe(harness: &mut Harness, codes: &[i32]) -> Vec<Action> {
    let mut actions = Vec::new();
    for code in codes {
        assert!(matches!(harness.after(INTERVAL)[..], [Action::Probe(_)]));
        let output = "refused\n".to_owned();
        let probe = Probe { kind: None, start: Timestamp(1), end: Timestamp(2), exit_code: *code, output };
        actions = harness.step(Event::Probed(probe));
    }
    actions
}

#[test]
fn unhealthy_service_task_is_stopped_and_fails() {
    for condition in [RestartCondition::No, RestartCondition::OnFailure, RestartCondition::Always] {
        let mut harness = checked(true, on(condition), 0);
        assert_eq!(probe(&mut harness, &[1]), []);
        assert_eq!(probe(&mut harness, &[1]), [Action::Signal(15)]);
        assert_eq!(harness.machine.error(), Some(&model::ErrorText::with_detail("its health check fails", "refused")));
        assert_eq!(harness.machine.task_state(), TaskState::Running, "the task is running until the container exits");
        assert_eq!(harness.after(10 * SECOND), [Action::Kill], "the container is killed after its grace period");

        // The task fails even if the container exits with code 0.
        assert_eq!(harness.exited(0), []);
        let next = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
        for machine in [&harness.machine, &next] {
            assert_eq!(
                (machine.state(), machine.task_state()),
                (ContainerState::Exited, TaskState::Failed),
                "{condition:?}"
            );
            assert_eq!(
                machine.health(),
                model::Health::Unhealthy,
                "the health status shows managers why the task failed"
            );
            assert_eq!(machine.error(), Some(&model::ErrorText::with_detail("its health check fails", "refused")));
        }

        // A user can start the same container again.
        harness.step(Event::Adopted { restarts: 0 });
        assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Run)), [Action::Start { generation: 2 }]);
        harness.started();
        assert_eq!((harness.machine.health(), harness.machine.error()), (model::Health::Starting, None));
    }
}

#[test]
fn unhealthy_non_service_container_keeps_running() {
    let mut harness = checked(false, on(RestartCondition::Always), 0);
    assert_eq!(probe(&mut harness, &[1, 1, 1]), []);
    assert_eq!(harness.machine.health(), model::Health::Unhealthy);
    assert_eq!(probe(&mut harness, &[0]), []);
    assert_eq!(harness.machine.health(), model::Health::Healthy);
}

#[test]
fn pre_stop_hooks_of_unhealthy_container_are_limited_to_grace_period() {
    let hook = Action::Hook { phase: HookPhase::PreStop, index: 0, thaw: false };
    let mut harness = checked(true, on(RestartCondition::Always), 1);
    assert_eq!(probe(&mut harness, &[1, 1]), std::slice::from_ref(&hook));
    let ended = Event::HookFinished { generation: 1, phase: HookPhase::PreStop, index: 0, result: HookResult::Passed };
    assert_eq!(harness.step(ended), [Action::Signal(15)]);

    let mut harness = checked(true, on(RestartCondition::Always), 1);
    assert_eq!(probe(&mut harness, &[1, 1]), [hook]);
    assert_eq!(harness.machine.deadline(), Some(harness.at + 10 * SECOND));
    assert_eq!(harness.after(9 * SECOND), []);
    assert_eq!(harness.after(SECOND), [Action::Signal(15)]);

    // The next daemon reruns the hook.
    let mut next = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    let started = Event::Started { generation: 1, pid: 7, started_at: Timestamp(1) };
    assert!(matches!(next.step(started, now(harness.at))[..], [Action::Hook { phase: HookPhase::PreStop, .. }]));
}

#[test]
fn unhealthy_container_without_a_grace_period_runs_its_pre_stop_hook() {
    let mut harness = checked(true, on(RestartCondition::Always), 1);
    harness.machine.set_policy(Policy { grace: Duration::ZERO, ..harness.machine.policy().clone() });

    assert_eq!(probe(&mut harness, &[1, 1]), [Action::Hook { phase: HookPhase::PreStop, index: 0, thaw: false }]);
    assert_eq!(harness.after(9 * SECOND), []);
    assert_eq!(harness.after(SECOND).last(), Some(&Action::Kill));
}

#[test]
fn user_pause_and_stop_take_precedence_over_health() {
    let mut harness = checked(true, on(RestartCondition::Always), 0);
    probe(&mut harness, &[1]);
    // A paused container cannot respond, so this probe does not count as a failure.
    harness.after(INTERVAL);
    harness.step(Event::Paused(true));

    let late = Probe { kind: None, start: Timestamp(1), end: Timestamp(2), exit_code: -1, output: String::new() };
    assert_eq!(harness.step(Event::Probed(late)), []);
    assert_eq!(harness.step(Event::Paused(false)), []);
    assert_eq!(probe(&mut harness, &[1]), [Action::Signal(15)]);
    assert_eq!(harness.step(Event::Stop(StopOptions::default())), [Action::Signal(15)]);

    harness.exited(143);
    assert_eq!(harness.machine.phase(), ContainerPhase::Exited, "the container stays stopped");
}

#[test]
fn quarantined_container_is_neither_probed_nor_restarted_but_can_be_removed() {
    let mut harness = checked(true, on(RestartCondition::Always), 0);
    harness.machine.set_quarantined(true);
    assert_eq!(harness.after(INTERVAL), []);
    assert_eq!(harness.machine.deadline(), None);
    assert_eq!(harness.step(Event::Restart { count: Some(1), options: StopOptions::default() }), []);

    let removal = DesiredState::Remove { volumes: false, force: false };
    assert_eq!(harness.step(Event::SetDesiredState(removal)), [Action::Signal(15)]);
    assert_eq!(harness.exited(0), [Action::Remove { volumes: false }]);
}
