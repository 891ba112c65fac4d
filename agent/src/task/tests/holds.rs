//! Tests for containers that wait for their next run: held ones, and those that a new task has adopted.

use super::*;
use crate::task::intent::HOLD_TIME;

const NEXT_RUN: Action = Action::Start { generation: 2 };

/// Returns a container without a restart policy that a client has stopped and holds.
fn held() -> Harness {
    let mut harness = Harness::running(policy(RestartCondition::No));
    assert!(matches!(harness.step(Event::Hold(StopOptions::default()))[..], [Action::Signal(_)]));
    assert_eq!(harness.exited(0), []);
    harness
}

fn restart_daemon(harness: &mut Harness) {
    harness.machine = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
}

#[test]
fn held_container_starts_when_the_renewals_end() {
    let mut harness = held();
    assert_eq!(harness.after(HOLD_TIME - SECOND), []);
    assert_eq!(harness.step(Event::RenewHold), []);
    assert_eq!(harness.machine.deadline(), Some(harness.at + HOLD_TIME));

    assert_eq!(harness.after(HOLD_TIME - SECOND), []);
    assert_eq!(harness.after(SECOND), [NEXT_RUN]);
    harness.started();
    assert_eq!(harness.step(Event::RenewHold), []);
}

#[test]
fn held_container_starts_with_the_next_daemon() {
    let mut harness = held();
    restart_daemon(&mut harness);
    assert_eq!(harness.step(Event::Tick), [NEXT_RUN]);
}

#[test]
fn hold_never_starts_a_container_that_a_user_has_stopped() {
    let mut harness = held();
    harness.step(Event::Stop(StopOptions::default()));
    harness.step(Event::Hold(StopOptions::default()));
    assert_eq!(harness.after(HOLD_TIME), []);
}

#[test]
fn adopted_container_waits_for_its_task_across_a_daemon_restart() {
    let mut harness = held();
    harness.step(Event::Adopted { restarts: 0 });
    restart_daemon(&mut harness);

    assert_eq!(harness.after(HOLD_TIME), []);
    assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Run)), [NEXT_RUN]);
}

#[test]
fn exit_of_the_predecessors_run_does_not_count_as_a_start() {
    let mut harness = Harness::running(policy(RestartCondition::No));
    harness.step(Event::Stop(StopOptions::default()));
    harness.step(Event::Adopted { restarts: 0 });

    harness.exited(0);
    assert_eq!(harness.machine.task_state(), TaskState::Ready);
}

/// Returns a container that a shutdown of its node has sent the stop signal.
fn interrupted(condition: RestartCondition) -> Harness {
    let mut harness = Harness::running(policy(condition));
    harness.machine.suspend_starts();
    assert_eq!(harness.step(Event::Interrupt), []);
    assert_eq!(harness.step(Event::InterruptSaved), [Action::Signal(15)]);
    harness
}

#[test]
fn interrupted_container_starts_with_the_next_daemon() {
    for condition in [RestartCondition::OnFailure, RestartCondition::UnlessStopped, RestartCondition::Always] {
        let mut harness = interrupted(condition);
        assert_eq!(harness.exited(0), []);
        assert_eq!(harness.machine.deadline(), None);
        assert_eq!(harness.machine.restart_count(), 0);
        assert_eq!(harness.machine.task_state(), TaskState::Running);

        restart_daemon(&mut harness);
        assert_eq!(harness.step(Event::Tick), [NEXT_RUN]);
        assert_eq!(harness.started(), []);
    }
}

#[test]
fn interrupted_job_keeps_its_code_but_is_not_complete() {
    let mut harness = interrupted(RestartCondition::No);
    harness.exited(0);
    restart_daemon(&mut harness);

    assert_eq!(harness.step(Event::Tick), []);
    assert_eq!(harness.machine.task_state(), TaskState::Failed);
    assert_eq!(harness.machine.last_exit().unwrap().code, 0);
}

#[test]
fn only_an_interrupted_jobs_failure_is_left_for_the_next_daemon_to_report() {
    let mut harness = interrupted(RestartCondition::No);
    harness.exited(143);
    assert!(harness.machine.defers_exit_report());

    restart_daemon(&mut harness);
    assert!(!harness.machine.defers_exit_report());

    let mut harness = Harness::running(policy(RestartCondition::No));
    harness.machine.suspend_starts();
    harness.exited(1);
    assert!(!harness.machine.defers_exit_report());
}

#[test]
fn next_daemon_finishes_an_interruption() {
    for still_runs in [false, true] {
        let mut harness = interrupted(RestartCondition::OnFailure);
        restart_daemon(&mut harness);
        if still_runs {
            assert_eq!(harness.started(), [Action::Signal(15)]);
        }

        assert_eq!(harness.exited(0), [NEXT_RUN]);
        assert_eq!(harness.machine.restart_count(), 0);
    }
}

#[test]
fn job_that_ends_before_its_interruption_is_saved_is_complete() {
    let mut harness = Harness::running(policy(RestartCondition::OnFailure));
    harness.machine.suspend_starts();
    harness.step(Event::Interrupt);
    harness.exited(0);
    harness.step(Event::InterruptSaved);
    restart_daemon(&mut harness);

    assert_eq!(harness.step(Event::Tick), []);
    assert_eq!(harness.machine.task_state(), TaskState::Complete);
}
