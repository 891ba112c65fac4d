//! Tests of containers whose health check fails.

use super::*;

const INTERVAL: Duration = Duration::from_secs(30);

/// Returns a running container that is probed every 30 s and is unhealthy after two consecutive failures.
fn checked(ends_unhealthy: bool, restart: RestartPolicy, pre_stop: u32) -> Life {
    let spec =
        Healthcheck { test: Some(HealthTest::Exec(vec!["check".into()])), retries: Some(2), ..Healthcheck::default() };
    let health = crate::health::Check::of(Some(&spec), None, &[]);
    let restart = RestartPolicy { ends_unhealthy, ..restart };
    Life::running(Policy { restart, health, hooks: Hooks { post_start: 0, pre_stop }, ..policy(RestartCondition::No) })
}

fn on(condition: RestartCondition) -> RestartPolicy {
    RestartPolicy { condition, ..RestartPolicy::default() }
}

/// Runs one probe for each exit code and returns the actions that follow the last one.
fn probe(life: &mut Life, codes: &[i32]) -> Vec<Action> {
    let mut actions = Vec::new();
    for code in codes {
        assert!(matches!(life.after(INTERVAL)[..], [Action::Probe(_)]));
        let output = "refused\n".to_owned();
        let probe = Probe { start: Timestamp(1), end: Timestamp(2), exit_code: *code, output };
        actions = life.step(Event::Probed(probe));
    }
    actions
}

#[test]
fn one_of_a_service_is_ended_and_leaves_its_place_to_another_task() {
    for condition in [RestartCondition::No, RestartCondition::OnFailure, RestartCondition::Always] {
        let mut life = checked(true, on(condition), 0);
        assert_eq!(probe(&mut life, &[1]), []);
        assert_eq!(probe(&mut life, &[1]), [Action::Signal(15)]);
        assert_eq!(life.machine.error(), Some("its health check fails: refused"));
        assert_eq!(life.machine.task_state(), TaskState::Running, "the task is running until the container exits");
        assert_eq!(life.after(10 * SECOND), [Action::Kill], "the container is killed after its grace period");
        // The task fails even if the container exits with code 0.
        assert_eq!(life.exited(0), []);
        let next = Machine::resume(life.machine.policy().clone(), life.machine.save());
        for machine in [&life.machine, &next] {
            assert_eq!((machine.stage(), machine.task_state()), (Stage::Exited, TaskState::Failed), "{condition:?}");
            assert_eq!(
                machine.health(),
                model::Health::Unhealthy,
                "the health status shows managers why the task failed"
            );
            assert_eq!(machine.error(), Some("its health check fails: refused"));
        }
        // A user can start the same container again.
        life.step(Event::Adopted { restarts: 0 });
        assert_eq!(life.step(Event::Goal(Goal::Run)), [Action::Start { generation: 2 }]);
        life.started();
        assert_eq!((life.machine.health(), life.machine.error()), (model::Health::Starting, None));
    }
}

#[test]
fn others_run_on_as_docker_s_and_compose_s() {
    let mut life = checked(false, on(RestartCondition::Always), 0);
    assert_eq!(probe(&mut life, &[1, 1, 1]), []);
    assert_eq!(life.machine.health(), model::Health::Unhealthy);
    assert_eq!(probe(&mut life, &[0]), []);
    assert_eq!(life.machine.health(), model::Health::Healthy);
}

#[test]
fn hooks_come_before_the_stop_signal_and_are_not_waited_for_without_end() {
    let hook = Action::Hook { turn: Turn::PreStop, index: 0, thaw: false };
    let mut life = checked(true, on(RestartCondition::Always), 1);
    assert_eq!(probe(&mut life, &[1, 1]), std::slice::from_ref(&hook));
    let ended = Event::Hooked { generation: 1, turn: Turn::PreStop, index: 0, end: HookEnd::Passed };
    assert_eq!(life.step(ended), [Action::Signal(15)]);
    let mut life = checked(true, on(RestartCondition::Always), 1);
    assert_eq!(probe(&mut life, &[1, 1]), [hook]);
    assert_eq!(life.machine.deadline(), Some(life.at + 10 * SECOND));
    assert_eq!(life.after(9 * SECOND), []);
    assert_eq!(life.after(SECOND), [Action::Signal(15)]);
    // The next daemon reruns the hook.
    let mut next = Machine::resume(life.machine.policy().clone(), life.machine.save());
    let started = Event::Started { generation: 1, pid: 7, started_at: Timestamp(1) };
    assert!(matches!(next.step(started, now(life.at))[..], [Action::Hook { turn: Turn::PreStop, .. }]));
}

#[test]
fn what_its_user_wants_comes_first() {
    let mut life = checked(true, on(RestartCondition::Always), 0);
    probe(&mut life, &[1]);
    // A paused container cannot respond, so this probe does not count as a failure.
    life.after(INTERVAL);
    life.step(Event::Paused(true));
    let late = Probe { start: Timestamp(1), end: Timestamp(2), exit_code: -1, output: String::new() };
    assert_eq!(life.step(Event::Probed(late)), []);
    assert_eq!(life.step(Event::Paused(false)), []);
    assert_eq!(probe(&mut life, &[1]), [Action::Signal(15)]);
    assert_eq!(life.step(Event::Stop(StopOptions::default())), [Action::Signal(15)]);
    life.exited(143);
    assert_eq!(life.machine.phase(), ContainerPhase::Exited, "the container stays stopped");
}
