mod boot;
mod holds;
mod probes;
mod readiness;
mod restarts;
mod unhealthy;

use std::time::Duration;

use model::{ContainerPhase, HealthTest, Healthcheck, RestartCondition, RestartPolicy, TaskState, Timestamp};
use proptest::prelude::*;

use super::*;
use crate::clock::Now;
use crate::health::Probe;

const SECOND: Duration = Duration::from_secs(1);

fn now(at: Duration) -> Now {
    Now { monotonic: at, wall: Timestamp(1_000_000_000).plus(at) }
}

pub(crate) fn policy(condition: RestartCondition) -> Policy {
    Policy {
        restart: RestartPolicy { condition, ..RestartPolicy::default() },
        stop_signal: 15,
        grace: 10 * SECOND,
        health: None,
        probes: Vec::new(),
        hooks: HookCounts::default(),
        stops_together: false,
        auto_remove: false,
        standalone: false,
    }
}

/// A state machine with a simulated clock. Events take no time.
struct Harness {
    machine: StateMachine,
    at: Duration,
    /// The number of nanoseconds by which the wall clock has been shifted.
    clock_shift: i64,
}

impl Harness {
    fn new(policy: Policy, goal: DesiredState) -> Self {
        Self { machine: StateMachine::new(policy, goal), at: SECOND, clock_shift: 0 }
    }

    fn now(&self) -> Now {
        let Now { monotonic, wall } = now(self.at);
        Now { monotonic, wall: Timestamp(wall.0 + self.clock_shift) }
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        self.machine.step(event, self.now())
    }

    fn after(&mut self, time: Duration) -> Vec<Action> {
        self.at += time;
        self.step(Event::Tick)
    }

    fn started(&mut self) -> Vec<Action> {
        let generation = self.machine.generation();
        let started_at = self.now().wall;
        self.step(Event::Started { generation, pid: 7, started_at })
    }

    fn exited(&mut self, code: i32) -> Vec<Action> {
        let generation = self.machine.generation();
        let started_at = match self.machine.state() {
            ContainerState::Running { started_at, .. } => started_at,
            _ => self.now().wall,
        };
        let exit = Exit { code, oom_killed: false, started_at, finished_at: self.now().wall };
        self.step(Event::Exited { generation, exit })
    }

    fn running(policy: Policy) -> Self {
        let mut harness = Self::new(policy, DesiredState::Run);
        assert_eq!(harness.step(Event::Tick), [Action::Prepare]);
        assert_eq!(harness.step(Event::Prepared), [Action::Start { generation: 1 }]);
        assert_eq!(harness.started(), []);
        assert_eq!(harness.machine.task_state(), TaskState::Running);
        harness
    }
}

#[test]
fn task_waits_in_ready_until_desired_running() {
    let mut harness = Harness::new(policy(RestartCondition::No), DesiredState::Ready);
    assert_eq!(harness.step(Event::Tick), [Action::Prepare]);
    assert_eq!(harness.machine.task_state(), TaskState::Preparing);
    assert_eq!(harness.step(Event::Prepared), []);
    assert_eq!(harness.machine.task_state(), TaskState::Ready);
    assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Run)), [Action::Start { generation: 1 }]);
    assert_eq!(harness.machine.task_state(), TaskState::Starting);
    harness.started();
    assert_eq!(harness.exited(0), []);
    assert_eq!(harness.machine.task_state(), TaskState::Complete);
    assert_eq!(harness.machine.phase(), ContainerPhase::Exited);
}

#[test]
fn prepare_failure_rejects_task_and_start_failure_fails_task() {
    let mut harness = Harness::new(policy(RestartCondition::Always), DesiredState::Run);
    harness.step(Event::Tick);
    assert_eq!(harness.step(Event::PrepareFailed("no such image: x".into())), []);
    assert_eq!(harness.machine.task_state(), TaskState::Rejected);
    assert_eq!(harness.machine.error(), Some(&"no such image: x".into()));

    let mut harness = Harness::new(policy(RestartCondition::Always), DesiredState::Run);
    harness.step(Event::Tick);
    harness.step(Event::Prepared);
    harness.step(Event::StartFailed { generation: 1, code: 127, error: "not found".into() });
    assert_eq!(harness.machine.task_state(), TaskState::Failed);
    assert_eq!(harness.machine.phase(), ContainerPhase::Created);
    assert_eq!(harness.machine.last_exit().map(|exit| exit.code), Some(127));
}

#[test]
fn backoff_doubles_and_resets_after_long_run() {
    let mut harness = Harness::running(policy(RestartCondition::Always));
    for (attempt, wait) in
        [100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 51_200, 60_000, 60_000].into_iter().enumerate()
    {
        assert_eq!(harness.exited(1), []);
        assert_eq!(harness.machine.phase(), ContainerPhase::Restarting);
        assert_eq!(harness.machine.task_state(), TaskState::Running);
        assert_eq!(harness.machine.restart_count() as usize, attempt + 1);
        assert_eq!(harness.after(Duration::from_millis(wait - 1)), [], "attempt {attempt}");
        assert_eq!(harness.after(Duration::from_millis(1)), [Action::Start { generation: attempt as u64 + 2 }]);
        harness.started();
    }

    harness.after(10 * SECOND);
    harness.exited(1);
    assert_eq!(harness.after(Duration::from_millis(100)).len(), 1);
}

#[test]
fn restart_conditions_and_max_attempts_are_honored() {
    let final_state = |condition, code| {
        let mut harness = Harness::running(policy(condition));
        harness.exited(code);
        harness.machine.task_state()
    };
    assert_eq!(final_state(RestartCondition::No, 3), TaskState::Failed);
    assert_eq!(final_state(RestartCondition::OnFailure, 0), TaskState::Complete);
    assert_eq!(final_state(RestartCondition::OnFailure, 3), TaskState::Running);
    assert_eq!(final_state(RestartCondition::UnlessStopped, 0), TaskState::Running);

    let mut twice = policy(RestartCondition::OnFailure);
    twice.restart.max_attempts = Some(2);
    let mut harness = Harness::running(twice);
    for _ in 0..2 {
        harness.exited(1);
        assert_eq!(harness.after(SECOND).len(), 1);
        harness.started();
    }
    harness.exited(1);
    assert_eq!(harness.machine.task_state(), TaskState::Failed);
}

#[test]
fn user_stop_start_and_restart_reuse_container() {
    let mut harness = Harness::running(policy(RestartCondition::Always));
    assert_eq!(harness.step(Event::Stop(StopOptions::default())), [Action::Signal(15)]);
    assert_eq!(harness.after(9 * SECOND), []);
    assert_eq!(harness.after(SECOND), [Action::Kill]);
    assert_eq!(harness.exited(137), []);
    assert_eq!((harness.machine.task_state(), harness.machine.phase()), (TaskState::Running, ContainerPhase::Exited));
    assert_eq!(harness.after(100 * SECOND), []);
    assert_eq!(harness.step(Event::Run), [Action::Start { generation: 2 }]);

    harness.started();
    let restart =
        Event::Restart { count: Some(4), options: StopOptions { signal: Some(2), grace: Some(Duration::ZERO) } };
    assert_eq!(harness.step(restart), [Action::Signal(2), Action::Kill]);
    assert_eq!(harness.machine.restarts_done(), 0);
    assert_eq!(harness.exited(0), [Action::Start { generation: 3 }]);
    assert_eq!(harness.machine.restarts_done(), 4);

    harness.started();
    // The stop options applied only to that restart.
    assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Shutdown)), [Action::Signal(15)]);
    harness.exited(0);
    assert_eq!(harness.machine.task_state(), TaskState::Shutdown);
}

#[test]
fn stopped_container_with_pending_restart_starts_once() {
    let intent = |stopped, restarts| model::RunRequest { stopped, restarts };
    let mut harness = Harness::running(policy(RestartCondition::No));
    let mut before = intent(false, 0);
    for (wanted, actions) in [
        (intent(true, 0), vec![Action::Signal(15)]),
        (intent(false, 1), vec![Action::Start { generation: 2 }]),
        (intent(true, 2), vec![Action::Signal(15)]),
        (intent(false, 2), vec![Action::Start { generation: 3 }]),
        (intent(false, 3), vec![Action::Signal(15)]),
    ] {
        let event = Event::from_run_request(before, wanted, harness.machine.restarts_done()).unwrap();
        assert_eq!(harness.step(event), actions, "{wanted:?}");
        before = wanted;
        match harness.machine.state() {
            ContainerState::Starting => drop(harness.started()),
            _ => assert_eq!(harness.exited(0).is_empty(), wanted.stopped),
        }
    }
    assert_eq!(Event::from_run_request(before, before, 3), None);
}

#[test]
fn stop_during_start_is_not_lost() {
    let mut harness = Harness::new(policy(RestartCondition::Always), DesiredState::Run);
    harness.step(Event::Tick);
    harness.step(Event::Prepared);
    assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Shutdown)), []);
    assert_eq!(harness.started(), [Action::Signal(15)]);
    harness.exited(143);
    assert_eq!(harness.machine.task_state(), TaskState::Shutdown);
}

#[test]
fn forced_removal_kills_immediately_and_failed_removal_retries() {
    let mut harness = Harness::running(policy(RestartCondition::Always));
    let remove = DesiredState::Remove { volumes: true, force: true };
    assert_eq!(harness.step(Event::SetDesiredState(remove)), [Action::Kill]);
    assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Run)), []);
    assert_eq!(harness.exited(137), [Action::Remove { volumes: true }]);
    assert_eq!(harness.step(Event::RemoveFailed("busy".into())), []);
    assert_eq!(harness.machine.phase(), ContainerPhase::Dead);
    assert_eq!(harness.after(5 * SECOND), [Action::Remove { volumes: true }]);
    assert_eq!(harness.step(Event::RemoveFailed("busy".into())), []);
    assert_eq!(harness.step(Event::SetDesiredState(remove)), [Action::Remove { volumes: true }]);
    assert_eq!(harness.step(Event::Removed), []);
    assert_eq!(harness.machine.state(), ContainerState::Removed);
    assert_eq!(harness.step(Event::Run), []);
}

#[test]
fn auto_remove_removes_stopped_standalone_container() {
    let standalone = Policy { auto_remove: true, standalone: true, ..policy(RestartCondition::No) };
    let mut harness = Harness::running(standalone.clone());
    harness.step(Event::Stop(StopOptions::default()));
    assert_eq!(harness.exited(143), [Action::Remove { volumes: true }]);
    let mut harness = Harness::new(standalone.clone(), DesiredState::Created);
    assert_eq!(harness.step(Event::Tick), []);
    assert_eq!(harness.step(Event::Run), [Action::Prepare]);
    harness.step(Event::Prepared);
    harness.started();
    assert_eq!(harness.exited(3), [Action::Remove { volumes: true }]);
    let mut harness = Harness::new(standalone, DesiredState::Created);
    harness.step(Event::Run);
    assert_eq!(harness.step(Event::Stop(StopOptions::default())), []);
    assert_eq!(
        harness.step(Event::Prepared),
        [Action::Remove { volumes: true }],
        "a container stopped before it ran is removed too"
    );

    let mut harness = Harness::running(Policy { standalone: true, ..policy(RestartCondition::No) });
    harness.exited(3);
    assert_eq!(harness.step(Event::Run), [Action::Start { generation: 2 }]);
}

#[test]
fn new_task_that_adopts_exited_container_starts_it_again() {
    let mut harness = Harness::running(policy(RestartCondition::No));
    harness.exited(1);
    assert_eq!(harness.machine.task_state(), TaskState::Failed);
    assert_eq!(harness.step(Event::Adopted { restarts: 3 }), []);
    assert_eq!(harness.machine.task_state(), TaskState::Ready);
    assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Run)), [Action::Start { generation: 2 }]);
    harness.started();
    assert_eq!((harness.machine.task_state(), harness.machine.restarts_done()), (TaskState::Running, 3));
}

#[test]
fn running_container_is_health_checked() {
    let spec = Healthcheck { test: Some(HealthTest::Exec(vec!["check".into()])), ..Healthcheck::default() };
    let health = crate::health::Check::resolve(Some(&spec), None);
    let mut harness = Harness::running(Policy { health, ..policy(RestartCondition::No) });
    assert_eq!(harness.machine.health(), model::Health::Starting);
    assert_eq!(harness.machine.deadline(), Some(31 * SECOND));
    assert!(matches!(harness.after(30 * SECOND)[..], [Action::Probe(_)]));

    let probe = Probe { kind: None, start: Timestamp(1), end: Timestamp(2), exit_code: 0, output: String::new() };
    harness.step(Event::Probed(probe));
    assert_eq!(harness.machine.health(), model::Health::Healthy);

    // The next daemon keeps the saved health status until its first probe.
    let mut next = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    let event = Event::Started { generation: 1, pid: 7, started_at: Timestamp(1) };
    assert!(matches!(next.step(event, now(harness.at))[..], [Action::Probe(_)]));
    assert_eq!(next.health(), model::Health::Healthy);
}

fn goals() -> impl Strategy<Value = DesiredState> {
    prop_oneof![
        Just(DesiredState::Created),
        Just(DesiredState::Ready),
        Just(DesiredState::Run),
        Just(DesiredState::Shutdown),
        any::<(bool, bool)>().prop_map(|(volumes, force)| DesiredState::Remove { volumes, force }),
    ]
}

fn events() -> impl Strategy<Value = Event> {
    let generation = 0u64..6;
    prop_oneof![
        goals().prop_map(Event::SetDesiredState),
        Just(Event::Stop(StopOptions::default())),
        Just(Event::Hold(StopOptions::default())),
        Just(Event::RenewHold),
        Just(Event::Run),
        (0u64..4).prop_map(|count| Event::Restart { count: Some(count), options: StopOptions::default() }),
        Just(Event::Prepared),
        Just(Event::PrepareFailed("x".into())),
        generation.clone().prop_map(|generation| Event::Started { generation, pid: 1, started_at: Timestamp(1) }),
        generation.clone().prop_map(|generation| Event::StartFailed { generation, code: 127, error: "x".into() }),
        (generation, 0i32..3, 1i64..9).prop_map(|(generation, code, at)| Event::Exited {
            generation,
            exit: Exit { code, oom_killed: false, started_at: Timestamp(1), finished_at: Timestamp(at) },
        }),
        (0u64..6, any::<bool>(), 0u32..3, 0u8..3).prop_map(|(generation, post, index, how)| Event::HookFinished {
            generation,
            phase: if post { HookPhase::PostStart } else { HookPhase::PreStop },
            index,
            result: [HookResult::Passed, HookResult::Failed("x".into()), HookResult::Killed("x".into())]
                [usize::from(how)]
            .clone(),
        }),
        Just(Event::MountLost),
        Just(Event::Removed),
        Just(Event::RemoveFailed("x".into())),
        Just(Event::Tick),
    ]
}

proptest! {
    #[test]
    fn task_state_is_monotonic(goal in goals(), events in proptest::collection::vec((events(), 0u64..20), 0..40)) {
        let mut machine = StateMachine::new(policy(RestartCondition::OnFailure), goal);
        let mut at = SECOND;
        let mut reached = machine.task_state();
        for (event, seconds) in events {
            at += SECOND * u32::try_from(seconds).unwrap();
            machine.step(event, now(at));
            prop_assert!(machine.task_state() >= reached);
            prop_assert!(!reached.is_terminal() || machine.task_state() == reached);
            reached = machine.task_state();
        }
    }

    /// A removal request always ends in removal, whatever happened before and wherever the daemon died.
    #[test]
    fn removal_always_completes(goal in goals(), events in proptest::collection::vec((events(), 0u64..20), 0..40), restart: bool) {
        let mut harness = Harness::new(policy(RestartCondition::Always), goal);
        for (event, seconds) in events {
            harness.at += SECOND * u32::try_from(seconds).unwrap();
            harness.step(event);
        }
        if restart && harness.machine.state() != ContainerState::Removed {
            let was = harness.machine.state();
            harness.machine = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
            if let ContainerState::Running { .. } = was {
                harness.started();
            }
        }
        harness.step(Event::SetDesiredState(DesiredState::Remove { volumes: true, force: false }));
        for _ in 0..20 {
            match harness.machine.state() {
                ContainerState::Removed => break,
                ContainerState::Preparing => drop(harness.step(Event::Prepared)),
                ContainerState::Starting => drop(harness.started()),
                ContainerState::Running { .. } => drop(harness.exited(0)),
                ContainerState::Removing => drop(harness.step(Event::Removed)),
                _ => drop(harness.after(SECOND)),
            }
        }
        prop_assert_eq!(harness.machine.state(), ContainerState::Removed);
    }

    #[test]
    fn saved_state_round_trips(goal in goals(), events in proptest::collection::vec((events(), 0u64..20), 0..40)) {
        let mut harness = Harness::new(policy(RestartCondition::Always), goal);
        for (event, seconds) in events {
            harness.at += SECOND * u32::try_from(seconds).unwrap();
            harness.step(event);
        }
        let saved = harness.machine.save();
        let resumed = StateMachine::resume(harness.machine.policy().clone(), saved.clone()).save();
        prop_assert_eq!(resumed.task_state, saved.task_state);
        prop_assert_eq!((resumed.desired_state, resumed.generation, resumed.stopped), (saved.desired_state, saved.generation, saved.stopped));
    }
}

#[test]
fn paused_container_is_not_probed_and_is_unpaused_when_stopped() {
    let health = Healthcheck { test: Some(HealthTest::Shell("true".into())), ..Healthcheck::default() };
    let check = crate::health::Check::resolve(Some(&health), None);
    let mut harness = Harness::new(Policy { health: check, ..policy(RestartCondition::No) }, DesiredState::Run);
    harness.step(Event::Tick);
    harness.step(Event::Prepared);
    harness.started();
    harness.step(Event::Paused(true));
    assert_eq!(harness.machine.phase(), ContainerPhase::Paused);
    assert!(harness.machine.deadline().is_none());
    assert!(harness.after(1000 * SECOND).is_empty(), "a paused container is not probed");
    assert_eq!(harness.step(Event::Stop(StopOptions::default())), [Action::Signal(15), Action::Resume]);
    assert_eq!(harness.machine.phase(), ContainerPhase::Running);
    assert_eq!(harness.after(10 * SECOND), [Action::Kill], "the usual grace period applies after unpausing");

    harness.exited(137);
    harness.step(Event::Paused(true));
    assert_eq!(harness.machine.phase(), ContainerPhase::Exited, "an exited container cannot be paused");
}

fn with_hooks(post_start: u32, pre_stop: u32) -> Policy {
    Policy { hooks: HookCounts { post_start, pre_stop }, ..policy(RestartCondition::No) }
}

fn hook(phase: HookPhase, index: u32) -> Action {
    Action::Hook { phase, index, thaw: false }
}

impl Harness {
    fn starting(policy: Policy) -> Self {
        let mut harness = Self::new(policy, DesiredState::Run);
        harness.step(Event::Tick);
        harness.step(Event::Prepared);
        harness
    }

    fn hooked(&mut self, phase: HookPhase, index: u32, result: HookResult) -> Vec<Action> {
        let generation = self.machine.generation();
        self.step(Event::HookFinished { generation, phase, index, result })
    }
}

#[test]
fn task_is_running_only_after_post_start_hooks() {
    let mut harness = Harness::starting(with_hooks(2, 0));
    assert_eq!(harness.started(), [hook(HookPhase::PostStart, 0)]);
    assert_eq!(harness.machine.task_state(), TaskState::Starting);
    assert_eq!(harness.step(Event::Tick), []);
    assert_eq!(harness.hooked(HookPhase::PostStart, 0, HookResult::Passed), [hook(HookPhase::PostStart, 1)]);

    // The next daemon reruns the hook that was in progress.
    let mut next = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    let event = Event::Started { generation: 1, pid: 7, started_at: Timestamp(1) };
    assert_eq!(next.step(event, now(harness.at)), [hook(HookPhase::PostStart, 1)]);
    assert_eq!(harness.hooked(HookPhase::PostStart, 1, HookResult::Passed), []);
    assert_eq!(harness.machine.task_state(), TaskState::Running);

    // The hooks run again for each run.
    harness.exited(1);
    harness.step(Event::Adopted { restarts: 0 });
    assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Run)), [Action::Start { generation: 2 }]);
    assert_eq!(harness.started(), [hook(HookPhase::PostStart, 0)]);
}

#[test]
fn failed_post_start_hook_fails_task_permanently() {
    let mut harness = Harness::starting(Policy {
        restart: RestartPolicy { condition: RestartCondition::Always, ends_unhealthy: true, ..Default::default() },
        ..with_hooks(1, 1)
    });
    harness.started();

    let end = HookResult::Failed("exited with status 3".into());
    assert_eq!(harness.hooked(HookPhase::PostStart, 0, end), [Action::Signal(15)], "pre_stop hooks are skipped");
    assert_eq!(
        harness.machine.task_state(),
        TaskState::Starting,
        "failing the task now would let a replacement run concurrently"
    );

    let mut next = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    let event = Event::Started { generation: 1, pid: 7, started_at: Timestamp(1) };
    assert_eq!(next.step(event, now(harness.at)), [Action::Signal(15)]);
    assert_eq!(harness.after(10 * SECOND), [Action::Kill]);

    // A restart requested now is handled by the task that adopts the container.
    let restart = Event::Restart { count: Some(1), options: StopOptions::default() };
    assert_eq!(harness.step(restart), []);
    assert_eq!(harness.exited(137), []);
    assert_eq!(
        (harness.machine.state(), harness.machine.error()),
        (ContainerState::Exited, Some(&"exited with status 3".into()))
    );
    assert_eq!((harness.machine.task_state(), harness.machine.restarts_done()), (TaskState::Failed, 0));

    harness.step(Event::Adopted { restarts: 0 });
    assert_eq!(harness.step(Event::SetDesiredState(DesiredState::Run)), [Action::Start { generation: 2 }]);
}

#[test]
fn restart_policy_applies_after_post_start_hook_is_killed() {
    for (condition, stays_exited) in [(RestartCondition::Always, false), (RestartCondition::No, true)] {
        // Either the hook's exit or the container's may be reported first.
        for hook_first in [true, false] {
            let mut harness =
                Harness::starting(Policy { hooks: HookCounts { post_start: 1, pre_stop: 1 }, ..policy(condition) });
            harness.started();
            let cut = HookResult::Killed("killed".into());
            if hook_first {
                assert_eq!(harness.hooked(HookPhase::PostStart, 0, cut.clone()), [Action::Signal(15)]);
            }

            harness.exited(0);
            if !hook_first {
                assert_eq!(harness.hooked(HookPhase::PostStart, 0, cut), []);
            }

            assert_eq!(harness.machine.state() == ContainerState::Exited, stays_exited);
            let state = if stays_exited { TaskState::Failed } else { TaskState::Starting };
            assert_eq!(harness.machine.task_state(), state, "{condition:?}");
            assert!(harness.machine.error().is_some() || !stays_exited);
        }
    }
}

#[test]
fn pre_stop_hooks_precede_signal_and_grace_period() {
    let mut harness = Harness::running(with_hooks(0, 2));
    assert_eq!(harness.step(Event::Stop(StopOptions::default())), [hook(HookPhase::PreStop, 0)]);
    assert_eq!(harness.after(60 * SECOND), []);
    let failed = HookResult::Failed("no".into());
    assert_eq!(
        harness.hooked(HookPhase::PreStop, 0, failed),
        [hook(HookPhase::PreStop, 1)],
        "a failed hook does not prevent the stop"
    );

    let mut next = StateMachine::resume(harness.machine.policy().clone(), harness.machine.save());
    let event = Event::Started { generation: 1, pid: 7, started_at: Timestamp(1) };
    assert_eq!(next.step(event, now(harness.at)), [hook(HookPhase::PreStop, 1)]);
    assert_eq!(harness.hooked(HookPhase::PreStop, 1, HookResult::Passed), [Action::Signal(15)]);
    assert_eq!(harness.after(9 * SECOND), []);
    assert_eq!(harness.after(SECOND), [Action::Kill]);
}

#[test]
fn custom_grace_period_applies_after_hooks() {
    let brief = StopOptions { grace: Some(SECOND), ..StopOptions::default() };
    // `stop -t 1` sends the custom grace period second, and `restart -t 1` sends it first.
    let mut harness = Harness::running(with_hooks(0, 1));
    harness.step(Event::Stop(StopOptions::default()));
    assert_eq!(harness.step(Event::Stop(brief)), [], "the hook keeps running");

    harness.hooked(HookPhase::PreStop, 0, HookResult::Passed);
    assert_eq!(harness.after(SECOND), [Action::Kill]);
    let mut harness = Harness::running(with_hooks(0, 1));
    harness.step(Event::Stop(brief));
    harness.step(Event::Restart { count: Some(1), options: StopOptions::default() });
    assert_eq!(harness.hooked(HookPhase::PreStop, 0, HookResult::Passed), [Action::Signal(15)]);
    assert_eq!(harness.after(SECOND), [Action::Kill]);
}

#[test]
fn hooks_of_a_project_time_out_if_no_user_may_be_there() {
    assert_eq!(Harness::running(with_hooks(0, 1)).machine.hook_timeout(HookPhase::PreStop, true), 10 * SECOND);

    let mut harness = Harness::running(with_hooks(0, 1));
    harness.step(Event::Stop(StopOptions::default()));
    assert_eq!(harness.machine.hook_timeout(HookPhase::PreStop, true), Duration::MAX);
    harness.step(Event::Run);
    assert_eq!(harness.machine.hook_timeout(HookPhase::PreStop, false), 600 * SECOND);

    for event in [Event::MountLost, Event::Restart { count: None, options: StopOptions::default() }] {
        let mut harness = Harness::running(with_hooks(0, 1));
        assert_eq!(harness.step(event), [hook(HookPhase::PreStop, 0)]);

        let resumed = StateMachine::resume(with_hooks(0, 1), harness.machine.save());
        for machine in [&harness.machine, &resumed] {
            assert_eq!(machine.hook_timeout(HookPhase::PreStop, false), 600 * SECOND);
        }
    }
}

#[test]
fn service_hooks_time_out_so_rollouts_continue() {
    let mut harness = Harness::running(with_hooks(0, 1));
    for phase in [HookPhase::PostStart, HookPhase::PreStop] {
        assert_eq!(harness.machine.hook_timeout(phase, false), Duration::MAX, "no timeout, as in Docker Compose");
    }

    let restart = RestartPolicy { ends_unhealthy: true, ..RestartPolicy::default() };
    harness.machine.set_policy(Policy { restart: restart.clone(), ..with_hooks(0, 1) });
    assert_eq!(harness.machine.hook_timeout(HookPhase::PostStart, false), 600 * SECOND);
    for (requested, limit) in [(1, 10), (60, 60)] {
        harness.step(Event::Stop(StopOptions { grace: Some(requested * SECOND), ..StopOptions::default() }));
        assert_eq!(harness.machine.hook_timeout(HookPhase::PreStop, false), limit * SECOND, "stop -t {requested}");
    }

    let mut harness = Harness::running(Policy { restart, grace: Duration::ZERO, ..with_hooks(0, 1) });
    harness.step(Event::SetDesiredState(DesiredState::Shutdown));
    assert_eq!(
        harness.machine.hook_timeout(HookPhase::PreStop, false),
        10 * SECOND,
        "the default timeout applies if the grace period is zero"
    );
}

#[test]
fn kill_skips_pre_stop_hooks() {
    let mut harness = Harness::running(with_hooks(0, 1));
    let kill = StopOptions { signal: Some(9), grace: Some(Duration::MAX) };
    assert_eq!(harness.step(Event::Stop(kill)), [Action::Signal(9)]);
    let mut harness = Harness::running(with_hooks(0, 1));
    harness.step(Event::Stop(StopOptions::default()));
    assert_eq!(harness.step(Event::Stop(kill)), [Action::Signal(9)]);

    let mut harness = Harness::running(with_hooks(0, 1));
    harness.step(Event::Stop(StopOptions::default()));
    let forced = Event::SetDesiredState(DesiredState::Remove { volumes: true, force: true });
    assert_eq!(harness.step(forced), [Action::Kill]);

    let mut harness = Harness::running(with_hooks(0, 1));
    harness.step(Event::Paused(true));
    let thawed = Action::Hook { phase: HookPhase::PreStop, index: 0, thaw: true };
    assert_eq!(harness.step(Event::Stop(StopOptions::default())), [thawed]);

    let mut harness = Harness::running(with_hooks(0, 1));
    harness.step(Event::Stop(StopOptions::default()));
    harness.step(Event::Run);
    assert_eq!(harness.hooked(HookPhase::PreStop, 0, HookResult::Passed), [Action::Signal(15)]);
    assert_eq!(
        harness.exited(0),
        [Action::Start { generation: 2 }],
        "a start during pre_stop hooks restarts the container after it exits"
    );
}
