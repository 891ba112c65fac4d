//! Tests of startup, readiness and liveness probes.

use model::ProbeKind::{Liveness, Readiness, Startup};
use model::{Health, ProbeKind, ProbeSpec};

use super::*;
use crate::health::{Check, INCONCLUSIVE};

/// Returns a container without a restart policy, whose probes are due every 10 s and fail at the second failure.
fn probed(kinds: &[ProbeKind], restart: RestartPolicy) -> Harness {
    let check = |kind: &ProbeKind| {
        let successes = if *kind == Readiness { 2 } else { 1 };
        let spec = ProbeSpec::parse(*kind, "tcp=80,initial-delay=10s,retries=2").unwrap();
        Check::of_probe(*kind, &ProbeSpec { successes, ..spec })
    };
    Harness::running(Policy { probes: kinds.iter().map(check).collect(), restart, ..policy(RestartCondition::No) })
}

fn result(kind: ProbeKind, exit_code: i32) -> Event {
    let output = "refused".into();
    Event::Probed(Probe { kind: Some(kind), start: Timestamp(1), end: Timestamp(1), exit_code, output })
}

fn kinds(actions: &[Action]) -> Vec<ProbeKind> {
    actions.iter().filter_map(|it| if let Action::Probe(check) = it { check.kind } else { None }).collect()
}

/// Runs the only probe that is due once for each exit code, and returns the actions that follow the last one.
fn run(harness: &mut Harness, kind: ProbeKind, codes: &[i32]) -> Vec<Action> {
    let mut actions = Vec::new();
    for code in codes {
        assert_eq!(kinds(&harness.after(10 * SECOND)), [kind]);
        actions = harness.step(result(kind, *code));
    }
    actions
}

fn restart_daemon(harness: &mut Harness) -> Vec<Action> {
    let health = harness.machine.health();
    harness.machine = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    let actions = harness.step(Event::Started { generation: 1, pid: 7, started_at: now(SECOND).wall });
    assert_eq!(harness.machine.health(), health);
    actions
}

#[test]
fn readiness_comes_and_goes_without_a_restart() {
    let mut harness = probed(&[Readiness], RestartPolicy { ends_unhealthy: true, ..RestartPolicy::default() });
    for (code, health) in [
        (0, Health::Starting),
        (0, Health::Healthy),
        (1, Health::Healthy),
        (1, Health::Unready),
        (0, Health::Unready),
        (1, Health::Unready),
    ] {
        assert_eq!(run(&mut harness, Readiness, &[code]), []);
        assert_eq!(harness.machine.health(), health);
    }
    assert_eq!(harness.machine.probe_message().unwrap(), "waiting for its readiness probe to pass (refused)");

    restart_daemon(&mut harness);
    harness.step(result(Readiness, 0));
    run(&mut harness, Readiness, &[0]);
    assert_eq!(harness.machine.health(), Health::Healthy);
    restart_daemon(&mut harness);
}

#[test]
fn startup_holds_back_the_other_probes_and_passes_only_once() {
    let mut harness = probed(&ProbeKind::ALL, RestartPolicy::default());
    assert_eq!(restart_daemon(&mut harness), [], "the initial delay still applies");
    assert!(!harness.machine.has_started_up());

    assert_eq!(kinds(&run(&mut harness, Startup, &[1, 0])), [Readiness, Liveness]);
    assert_eq!(kinds(&restart_daemon(&mut harness)), [Readiness, Liveness]);
    assert!(harness.machine.has_started_up());

    harness.exited(0);
    assert!(!harness.machine.has_started_up());
}

#[test]
fn failed_startup_or_liveness_restarts_a_container_of_a_project() {
    // The first failure of a startup probe is in its start period.
    for (kind, codes) in [(Startup, &[1, 1, 1][..]), (Liveness, &[1, 1][..])] {
        let mut harness = probed(&[kind], RestartPolicy::default());
        assert_eq!(run(&mut harness, kind, codes), [Action::Signal(15)]);

        harness.exited(0);
        assert!(harness.machine.holds_resources());
        let expected = format!("restarted because its {kind} probe failed (refused)");
        assert_eq!(harness.machine.probe_message(), Some(expected));
        assert_eq!(harness.after(SECOND), [Action::Start { generation: 2 }]);
    }
}

#[test]
fn failed_liveness_restarts_a_swarm_task_in_place_with_backoff() {
    let condition = RestartCondition::OnFailure;
    let restart = RestartPolicy { condition, max_attempts: Some(2), ends_unhealthy: true, ..RestartPolicy::default() };
    let mut harness = probed(&[Liveness], restart);
    for generation in [2, 3] {
        run(&mut harness, Liveness, &[1, 1]);
        harness.exited(0);
        assert_eq!(harness.machine.attempts(), generation - 1);
        assert_eq!(harness.after(SECOND), [Action::Start { generation }]);
        harness.step(Event::Started { generation, pid: 7, started_at: now(SECOND).wall });
    }

    run(&mut harness, Liveness, &[1, 1]);
    harness.exited(0);
    assert_eq!(harness.machine.task_state(), TaskState::Failed);
}

#[test]
fn failed_liveness_ends_a_task_that_may_not_restart() {
    for restart in [
        RestartPolicy { ends_unhealthy: true, ..RestartPolicy::default() },
        RestartPolicy { max_attempts: Some(0), ..RestartPolicy::default() },
    ] {
        let mut harness = probed(&[Liveness], restart);
        run(&mut harness, Liveness, &[1, 1]);
        assert_eq!(restart_daemon(&mut harness), [Action::Signal(15)]);

        harness.exited(0);
        assert_eq!(harness.machine.task_state(), TaskState::Failed);
        assert!(harness.machine.error().unwrap().starts_with("its liveness probe failed"));
    }
}

#[test]
fn pauses_and_faults_of_the_node_do_not_count() {
    let mut harness = probed(&[Liveness], RestartPolicy::default());
    assert_eq!(run(&mut harness, Liveness, &[1, INCONCLUSIVE]), []);

    harness.after(10 * SECOND);
    harness.step(Event::Paused(true));
    harness.step(Event::Paused(false));
    assert_eq!(harness.step(result(Liveness, 1)), []);
    assert_eq!(run(&mut harness, Liveness, &[1]), [Action::Signal(15)]);
}
