//! Combines the parts of the container state machine, saves and restores them, and routes events to them.
//!
//! - `requests`: what users, managers and the node ask for
//! - `run`: a run has started, failed to start, or exited
//! - `reconcile`: the next actions
//! - `hooks`, `health`, `group`: the rules for hooks, for checks and for task groups
//! - `status`: what the machine reports

mod group;
mod health;
mod hooks;
mod reconcile;
mod requests;
mod run;
mod status;

use std::time::Duration;

use model::{ErrorText, Health, TaskState};

use super::event::{Action, Event, MainEvent, MemberEvent};
use super::health::HealthState;
use super::hooks::Hooks;
use super::intent::Intent;
use super::interruption::Interruption;
use super::policy::Policy;
use super::readiness::ListenWait;
use super::recovery::Recovery;
use super::restarts::Restarts;
use super::state::{ContainerState, DesiredState, Exit, PersistedState};
use super::stop::Stop;
use super::supervision::Supervision;
use crate::clock::Now;
use crate::health::Monitor;
use group::MainState;

/// Delay before a failed removal is retried, unless a user retries it sooner.
const REMOVE_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The lifecycle state machine of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateMachine {
    policy: Policy,
    /// How long the failed starts of a swarm task are retried while it is being restored.
    boot_grace: Duration,

    desired_state: DesiredState,
    state: ContainerState,
    /// The furthest state that the task has reached. Terminal states are final.
    task_state: TaskState,
    generation: u64,
    /// The monotonic time at which the current run started.
    run_started_at: Option<Duration>,
    /// Whether the current run is paused.
    paused: bool,
    last_exit: Option<Exit>,
    error: Option<ErrorText>,
    /// The monotonic time at which to retry a failed removal.
    remove_retry_at: Option<Duration>,

    intent: Intent,
    stop: Stop,
    hooks: Hooks,
    health: HealthState,
    /// Set while the current run gets no traffic because it does not listen yet.
    listen_wait: Option<ListenWait>,
    restarts: Restarts,
    recovery: Recovery,
    interruption: Interruption,
    supervision: Supervision,
    /// Set for the main container of a group.
    main: Option<Box<MainState>>,
}

impl StateMachine {
    /// Creates the state machine of a new container.
    pub fn new(policy: Policy, desired_state: DesiredState) -> Self {
        Self::resume(
            policy,
            PersistedState { desired_state, task_state: TaskState::Accepted, ..PersistedState::default() },
        )
    }

    /// Restores the state machine that the previous daemon saved. If the container was running, the next event must be
    /// [`Event::Started`] or [`Event::Exited`].
    pub fn resume(policy: Policy, saved: PersistedState) -> Self {
        let PersistedState {
            desired_state,
            round,
            prepared,
            rejected,
            pending,
            task_state,
            stopped,
            rerun,
            generation,
            attempts,
            restart_count,
            restarted_at,
            restarts_done,
            last_exit,
            error,
            health,
            has_started_up,
            post_start_passed,
            pre_stop_finished,
            stopped_unhealthy,
            post_start_failed,
            interrupted,
            user_signaled,
        } = saved;

        let state = match (rejected, generation, prepared) {
            (true, ..) => ContainerState::Rejected,
            (_, 1.., _) if pending => ContainerState::Waiting { until: Duration::ZERO },
            (_, 1.., _) => ContainerState::Exited,
            (_, _, true) => ContainerState::Prepared,
            _ => ContainerState::New,
        };

        // As in Docker, a start at daemon startup is not a restart, so reboots do not count against the container.
        let restart_count = if pending { 0 } else { restart_count };

        Self {
            policy,
            boot_grace: Duration::ZERO,
            desired_state,
            state,
            task_state,
            generation,
            run_started_at: None,
            paused: false,
            last_exit,
            error,
            remove_retry_at: None,
            intent: Intent::resume(stopped, user_signaled, rerun, restarts_done),
            stop: Stop::default(),
            hooks: Hooks::resume(post_start_passed, pre_stop_finished, post_start_failed),
            health: HealthState::resume(health, has_started_up, stopped_unhealthy),
            listen_wait: None,
            restarts: Restarts::resume(attempts, restart_count, restarted_at),
            recovery: Recovery::resume(generation),
            interruption: Interruption::resume(interrupted),
            supervision: Supervision::default(),
            main: round.map(MainState::resume),
        }
    }

    /// Returns the state to persist for the next daemon.
    pub fn save(&self) -> PersistedState {
        PersistedState {
            desired_state: self.desired_state,
            round: self.main.as_ref().map(|main| main.round),
            prepared: !matches!(self.state, ContainerState::New | ContainerState::Preparing | ContainerState::Rejected),
            rejected: self.state == ContainerState::Rejected,
            pending: matches!(self.state, ContainerState::Waiting { .. } | ContainerState::Starting),
            task_state: self.task_state,
            stopped: self.intent.is_stopped(),
            rerun: self.intent.wants_rerun(),
            generation: self.generation,
            attempts: self.restarts.attempts(),
            restart_count: self.restarts.count(),
            restarted_at: self.restarts.times().to_vec(),
            restarts_done: self.intent.restarts_done(),
            last_exit: self.last_exit,
            error: self.error.clone(),
            health: self.health.monitor().map_or(Health::None, Monitor::health),
            has_started_up: self.has_passed_startup_probe(),
            post_start_passed: self.hooks.post_start_passed(),
            pre_stop_finished: self.hooks.pre_stop_finished(),
            stopped_unhealthy: self.health.was_stopped_unhealthy(),
            post_start_failed: self.hooks.fails_task(),
            interrupted: self.interruption.is_pending(),
            user_signaled: self.intent.is_signaled(),
        }
    }

    /// Replaces the container's policy. The new policy applies from the next [`step`](Self::step).
    pub fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
    }

    /// Sets how long a swarm task that cannot start at boot is retried, from its first failure. The task then fails.
    pub fn set_boot_grace(&mut self, grace: Duration) {
        self.boot_grace = grace;
    }

    /// Sets whether the container is quarantined. The caller must then fail its preparations and starts.
    pub fn set_quarantined(&mut self, is_quarantined: bool) {
        self.supervision.set_quarantined(is_quarantined);
    }

    /// Leaves all further starts and restarts to the next daemon.
    pub fn suspend_starts(&mut self) {
        self.supervision.suspend_starts();
    }

    /// Leaves preparations and starts to the next daemon.
    pub fn enter_safe_mode(&mut self) {
        self.supervision.enter_safe_mode();
    }

    /// Records that a previous daemon delivered the stop signal of a run. Call this before [`Event::Started`].
    pub fn adopt_stop_signal(&mut self, generation: u64) {
        self.stop.adopt_signal(generation);
    }

    /// Applies one event and returns the actions to perform.
    pub fn step(&mut self, event: Event, now: Now) -> Vec<Action> {
        if self.state == ContainerState::Removed {
            return Vec::new();
        }
        match event {
            Event::Main(MainEvent::Admit) => return Vec::from_iter(self.admit()),
            Event::Member(MemberEvent::RunStopHook) => return self.pre_stop().unwrap_or_default(),
            _ => {}
        }

        self.restarts.adjust_for_clock_change(now);
        self.listen_wait.take_if(|wait| wait.deadline.is_some_and(|at| at <= now.monotonic));
        self.apply_event(event, now);
        self.intent.expire_hold(now);
        self.reconcile(now)
    }

    fn apply_event(&mut self, event: Event, now: Now) {
        if matches!(event, Event::Stop(_) | Event::Hold(_) | Event::Restart { .. }) {
            self.stop.on_request();
        }

        match event {
            Event::SetDesiredState(desired_state) => self.set_desired_state(desired_state),
            Event::Stop(options) => self.on_stop_request(options),
            Event::Hold(options) => self.on_hold_request(options, now),
            Event::RenewHold => self.intent.renew_hold(now),
            Event::Interrupt => self.on_interrupt(),
            Event::InterruptSaved => self.on_interrupt_saved(),
            Event::UserSignaled => self.on_user_signal(),
            Event::MountLost => self.on_mount_lost(),
            // A finished task is not restarted. A new task adopts the container instead.
            Event::Run | Event::Restart { .. } if self.is_task_finished() => {}
            Event::Run => self.on_start_request(),
            Event::Restart { count, options } => self.on_restart_request(count, options),
            Event::Recovered => self.on_recovered(),
            Event::Adopted { restarts } => self.on_adopted(restarts),
            Event::Main(event) => self.on_main_event(event, now),
            Event::Member(event) => self.on_member_event(event, now),
            Event::Prepared if self.state == ContainerState::Preparing => {
                self.state = ContainerState::Prepared;
                self.error = None;
                self.advance(TaskState::Ready);
            }
            Event::PrepareFailed(error) if self.state == ContainerState::Preparing => self.reject(error),
            Event::Started { generation, pid, started_at } => self.on_started(generation, pid, started_at, now),
            Event::StartFailed { generation, .. } if generation == self.generation && self.defers_failed_start() => {
                self.await_next_daemon();
            }
            Event::StartFailed { generation, code, error } if generation == self.generation => {
                self.on_start_failed(code, error, now);
            }
            Event::Exited { generation, exit } if generation == self.generation => self.on_exited(exit, now),
            Event::Paused(paused) => self.set_paused(paused && self.state.is_running()),
            Event::Listening { generation } if generation == self.generation => self.listen_wait = None,
            Event::Unreachable { generation, message } if self.is_running(generation) => {
                if let Some(wait) = &mut self.listen_wait {
                    wait.diagnosis = Some(message);
                }
            }
            Event::Probed(probe) => self.health.finish_check(probe, now),
            Event::HookFinished { generation, phase, index, result } if generation == self.generation => {
                self.on_hook_finished(phase, index, result);
            }
            Event::Removed if self.state == ContainerState::Removing => self.state = ContainerState::Removed,
            Event::RemoveFailed(error) if self.state == ContainerState::Removing => {
                self.state = ContainerState::Exited;
                self.remove_retry_at = Some(now.monotonic + REMOVE_RETRY_INTERVAL);
                self.error = Some(error);
            }
            // Stale results and ticks change no state here.
            Event::Prepared
            | Event::PrepareFailed(_)
            | Event::StartFailed { .. }
            | Event::Exited { .. }
            | Event::Listening { .. }
            | Event::Unreachable { .. }
            | Event::HookFinished { .. }
            | Event::Removed
            | Event::RemoveFailed(_)
            | Event::Tick => {}
        }
    }

    fn reject(&mut self, error: ErrorText) {
        self.state = ContainerState::Rejected;
        self.error = Some(error);
        self.advance(TaskState::Rejected);
    }

    fn set_paused(&mut self, paused: bool) {
        self.paused = paused;
        if paused {
            self.health.on_paused();
        }
    }

    /// Moves the task state forward to `to`. Does nothing if the state is terminal or already at or past `to`.
    fn advance(&mut self, to: TaskState) {
        if !self.task_state.is_terminal() && to > self.task_state {
            self.task_state = to;
        }
    }
}
