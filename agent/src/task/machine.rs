//! The transitions of the container state machine.

pub(super) mod group;
mod status;

use std::time::Duration;

use model::{ErrorText, Health, TaskState, Timestamp};

use self::group::{MainEvent, MainState, MemberEvent};
use super::interruption::Interruption;
use super::policy::{BACKOFF_RESET_AFTER, PROBE_BACKOFF_RESET_AFTER};
use super::{Action, ContainerState, DesiredState, Event, Exit, HookPhase, PersistedState, Policy, StopOptions};
use crate::clock::Now;
use crate::health::{Monitor, Probe};

/// Delay before `SIGKILL` is resent, in case the first one was lost.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Delay before a failed removal is retried, unless a user retries it sooner.
const REMOVE_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Shortest delay before a failed start is retried.
const MIN_START_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state of a run that has been sent its stop signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stopping {
    pub(super) kill_at: Duration,
}

/// The lifecycle state machine of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateMachine {
    pub(super) policy: Policy,
    pub(super) desired_state: DesiredState,
    pub(super) state: ContainerState,
    /// Set for the main container of a group.
    pub(super) main: Option<Box<MainState>>,
    /// The furthest state that the task has reached. Terminal states are final.
    pub(super) task_state: TaskState,
    /// Whether a user has stopped the container.
    pub(super) stopped: bool,
    /// Whether to start a new run as soon as the current one, if any, has exited.
    pub(super) rerun: bool,
    /// The monotonic time until which a client delays that run. It is not saved, because the client loses its daemon.
    pub(super) held_until: Option<Duration>,
    /// Whether the container is a previous daemon's, and has since neither run nor been started by a user.
    pub(super) is_restoring: bool,
    /// How long the failed starts of a swarm task are retried while it is being restored.
    pub(super) boot_grace: Duration,
    /// The monotonic time at which this daemon first failed to start the container.
    pub(super) first_failed_start: Option<Duration>,
    /// The options for the current or next stop.
    pub(super) options: StopOptions,
    pub(super) stopping: Option<Stopping>,
    /// The run that got its stop signal from a previous daemon.
    pub(super) signaled_run: Option<u64>,
    /// Whether this daemon has had a request to stop or restart the container, as opposed to only resuming one.
    pub(super) has_new_stop: bool,
    /// Whether the current run is paused.
    pub(super) paused: bool,
    pub(super) generation: u64,
    /// The number of consecutive restarts by the restart policy, which determines the backoff.
    pub(super) attempts: u64,
    /// The number of restarts by the restart policy since the container was last started by a user or at daemon
    /// startup.
    pub(super) restart_count: u32,
    /// The times of recent restarts, for a restart policy with a window.
    pub(super) restarted_at: Vec<Timestamp>,
    /// The wall clock minus the monotonic clock, in nanoseconds. A change in this offset means that the wall clock was
    /// set, and `restarted_at` is then shifted to match.
    pub(super) clock_offset: Option<i64>,
    pub(super) restarts_requested: u64,
    pub(super) restarts_done: u64,
    pub(super) last_exit: Option<Exit>,
    pub(super) error: Option<ErrorText>,
    pub(super) monitor: Option<Monitor>,
    /// Set while the current run gets no traffic because it does not listen yet.
    pub(super) listen_wait: Option<super::readiness::ListenWait>,
    /// The monotonic time at which the current run started.
    pub(super) run_started_at: Option<Duration>,
    /// The health status that was saved before the daemon restarted, for a container that kept running.
    pub(super) restored_health: Health,
    /// Whether that container had passed a startup probe.
    pub(super) restored_startup: bool,
    /// Says which probe has ended the last run, if one has. It is not saved.
    pub(super) failed_probe: Option<String>,
    /// The monotonic time at which to retry a failed removal.
    pub(super) remove_retry_at: Option<Duration>,
    /// The phase and index of the running hook.
    pub(super) hook: Option<(HookPhase, u32)>,
    /// The number of `post_start` hooks of the current run that have passed.
    pub(super) post_start_passed: u32,
    /// The number of `pre_stop` hooks of the current run that have finished.
    pub(super) pre_stop_finished: u32,
    /// Whether a `post_start` hook was killed, in which case the current run must be stopped.
    pub(super) post_start_killed: bool,
    /// Whether a `post_start` hook has failed, in which case the container is stopped and not restarted. The task is
    /// marked failed only after the container has exited, because a failed task may be replaced immediately.
    pub(super) post_start_failed: bool,
    /// Whether a user has sent a termination signal to the current run, which prevents a restart.
    pub(super) user_signaled: bool,
    /// The time until which an unhealthy run may execute `pre_stop` hooks before it gets its stop signal.
    pub(super) pre_stop_deadline: Option<Duration>,
    /// Whether the last run was stopped for being unhealthy.
    pub(super) stopped_unhealthy: bool,
    /// Whether new runs are left to the next daemon, because the node is shutting down.
    pub(super) starts_suspended: bool,
    /// Whether the daemon has crashed repeatedly on this container. It is not saved.
    pub(super) is_quarantined: bool,
    pub(super) is_in_safe_mode: bool,
    /// Set if a shutdown of the node ends the current run.
    pub(super) interruption: Option<Interruption>,
    /// Whether this daemon's shutdown has made the task fail. It is not saved.
    pub(super) failed_by_shutdown: bool,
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

        Self {
            policy,
            desired_state,
            state,
            main: round.map(MainState::resume),
            task_state,
            stopped,
            rerun,
            held_until: None,
            is_restoring: generation > 0,
            boot_grace: Duration::ZERO,
            first_failed_start: None,
            options: StopOptions::default(),
            stopping: None,
            signaled_run: None,
            has_new_stop: false,
            paused: false,
            generation,
            attempts,
            // As in Docker, a start at daemon startup is not a restart, so reboots do not count against the container.
            restart_count: if pending { 0 } else { restart_count },
            restarted_at,
            clock_offset: None,
            restarts_requested: restarts_done,
            restarts_done,
            last_exit,
            error,
            monitor: None,
            listen_wait: None,
            run_started_at: None,
            restored_health: health,
            restored_startup: has_started_up,
            failed_probe: None,
            remove_retry_at: None,
            hook: None,
            post_start_passed,
            pre_stop_finished,
            post_start_killed: false,
            post_start_failed,
            user_signaled,
            pre_stop_deadline: None,
            starts_suspended: false,
            is_quarantined: false,
            is_in_safe_mode: false,
            failed_by_shutdown: false,
            interruption: interrupted.then_some(Interruption::Saved),
            stopped_unhealthy,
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
            stopped: self.stopped,
            rerun: self.rerun,
            generation: self.generation,
            attempts: self.attempts,
            restart_count: self.restart_count,
            restarted_at: self.restarted_at.clone(),
            restarts_done: self.restarts_done,
            last_exit: self.last_exit,
            error: self.error.clone(),
            health: self.monitor.as_ref().map_or(Health::None, Monitor::health),
            has_started_up: self.has_passed_startup_probe(),
            post_start_passed: self.post_start_passed,
            pre_stop_finished: self.pre_stop_finished,
            stopped_unhealthy: self.stopped_unhealthy,
            post_start_failed: self.post_start_failed,
            interrupted: self.interruption.is_some(),
            user_signaled: self.user_signaled,
        }
    }

    /// Records that a previous daemon delivered the stop signal of a run. Call this before [`Event::Started`].
    pub fn adopt_stop_signal(&mut self, generation: u64) {
        self.signaled_run = Some(generation);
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

        self.adjust_for_clock_change(now);
        self.listen_wait.take_if(|wait| wait.deadline.is_some_and(|at| at <= now.monotonic));
        self.apply_event(event, now);
        self.held_until.take_if(|until| *until <= now.monotonic || !self.rerun);
        self.reconcile(now)
    }

    fn apply_event(&mut self, event: Event, now: Now) {
        self.has_new_stop |= matches!(event, Event::Stop(_) | Event::Hold(_) | Event::Restart { .. });

        match event {
            Event::SetDesiredState(desired_state) => self.set_desired_state(desired_state),
            Event::Stop(options) => self.stop(options),
            Event::Hold(options) => self.hold(options, now),
            Event::RenewHold => self.renew_hold(now),
            Event::Interrupt => self.interrupt(),
            Event::InterruptSaved => self.on_interrupt_saved(),
            Event::UserSignaled => self.on_user_signal(),
            Event::MountLost => self.on_mount_lost(),
            // A finished task is not restarted. A new task adopts the container instead.
            Event::Run | Event::Restart { .. } if self.is_task_finished() => {}
            Event::Run => self.handle_start_request(),
            Event::Restart { count, options } => {
                self.restarts_requested = count.unwrap_or(self.restarts_requested).max(self.restarts_requested);
                // If a stop is in progress, default options do not override its grace period.
                if !self.is_stopping() || options != StopOptions::default() {
                    self.options = options;
                }
                self.handle_start_request();
                self.rerun = true;
            }
            Event::Recovered => self.restore_intent(),
            Event::Adopted { restarts } => self.adopted(restarts),
            Event::Main(event) => self.on_main_event(event, now),
            Event::Member(event) => self.on_member_event(event, now),
            Event::Prepared if self.state == ContainerState::Preparing => {
                self.state = ContainerState::Prepared;
                self.error = None;
                self.advance(TaskState::Ready);
            }
            Event::PrepareFailed(error) if self.state == ContainerState::Preparing => {
                self.state = ContainerState::Rejected;
                self.error = Some(error);
                self.advance(TaskState::Rejected);
            }
            Event::Started { generation, pid, started_at } => self.started(generation, pid, started_at, now),
            Event::StartFailed { generation, .. } if generation == self.generation && self.defers_failed_start() => {
                self.await_next_daemon();
            }
            Event::StartFailed { generation, code, error } if generation == self.generation => {
                self.start_failed(code, error, now);
            }
            Event::Exited { generation, exit } if generation == self.generation => self.exited(exit, now),
            Event::Paused(paused) => self.set_paused(paused && matches!(self.state, ContainerState::Running { .. })),
            Event::Listening { generation } if generation == self.generation => self.listen_wait = None,
            Event::Unreachable { generation, message } if self.is_running(generation) => {
                if let Some(wait) = &mut self.listen_wait {
                    wait.diagnosis = Some(message);
                }
            }
            Event::Probed(probe) => self.probed(probe, now),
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

    fn set_desired_state(&mut self, desired_state: DesiredState) {
        self.remove_retry_at = None;
        // A removal cannot be cancelled, but it can become forced.
        let keep = matches!((self.desired_state, desired_state), (DesiredState::Remove { .. }, other) if !matches!(other, DesiredState::Remove { .. }));
        if keep || self.desired_state == desired_state {
            return;
        }

        // A container that was only waiting for a lease or a volume starts again regardless of its restart policy.
        let was_waiting = matches!(self.desired_state, DesiredState::AwaitLease | DesiredState::AwaitVolumes { .. });
        if was_waiting && desired_state == DesiredState::Run && !self.stopped && !self.is_task_finished() {
            self.rerun = self.rerun || self.state == ContainerState::Exited || self.is_stopping();
        }

        self.desired_state = desired_state;
        if matches!(desired_state, DesiredState::Remove { force: true, .. }) {
            self.stopping = None;
        }
    }

    fn is_task_finished(&self) -> bool {
        !self.policy.standalone && (self.task_state.is_terminal() || self.post_start_failed)
    }

    /// Returns whether the last run has ended, or is about to.
    fn is_between_runs(&self) -> bool {
        matches!(self.state, ContainerState::Exited | ContainerState::Waiting { .. }) || self.is_stopping()
    }

    /// Records that the task runs, unless the current run is still that of the task's predecessor.
    fn advance_to_running(&mut self) {
        if !self.rerun || self.task_state >= TaskState::Starting {
            self.advance(TaskState::Running);
        }
    }

    /// Resets the restart policy's counters, and ends the unlimited retries after a boot.
    fn reset_restart_counters(&mut self) {
        self.is_restoring = false;
        (self.attempts, self.restart_count) = (0, 0);
        self.restarted_at.clear();
    }

    /// Handles a user's request to start the container.
    pub(super) fn handle_start_request(&mut self) {
        if matches!(self.desired_state, DesiredState::Created) {
            self.desired_state = DesiredState::Run;
        }

        (self.stopped, self.user_signaled) = (false, false);
        self.held_until = None;
        self.reset_restart_counters();
        self.rerun = self.rerun || self.is_between_runs();
        if self.state == ContainerState::Rejected {
            self.state = ContainerState::New;
        }
        if self.policy.standalone && self.task_state.is_terminal() {
            self.task_state = TaskState::Ready;
        }
    }

    fn on_mount_lost(&mut self) {
        let is_ending = self.is_stopping() || self.user_signaled || self.interruption.is_some();
        if matches!(self.state, ContainerState::Running { .. }) && self.should_run() && !is_ending {
            self.rerun = true;
            // No user waits for this start, so the restart policy retries it if it fails.
            self.attempts = 1;
        }
    }

    pub(super) fn adopted(&mut self, restarts: u64) {
        self.task_state = TaskState::Accepted;
        self.desired_state = DesiredState::Ready;
        (self.stopped, self.user_signaled) = (false, false);
        self.held_until = None;
        (self.restarts_requested, self.restarts_done) = (restarts, restarts);
        self.reset_restart_counters();
        self.error = None;
        (self.post_start_killed, self.post_start_failed) = (self.post_start_killed || self.post_start_failed, false);
        self.rerun = self.rerun || self.is_between_runs();
        if self.state == ContainerState::Rejected {
            self.state = ContainerState::New;
        }
    }

    fn started(&mut self, generation: u64, pid: u32, started_at: Timestamp, now: Now) {
        let adopted = self.state != ContainerState::Starting;
        if generation < self.generation || matches!(self.state, ContainerState::Removing) {
            return;
        }
        if generation != self.generation {
            self.reset_hooks();
            self.rerun = false;
        }

        // The starts that failed while the host was not ready do not count against the container.
        if std::mem::take(&mut self.is_restoring) && !adopted && self.error.is_some() {
            self.reset_restart_counters();
        }

        self.generation = generation;
        self.state = ContainerState::Running { pid, started_at };
        self.run_started_at = Some(now.monotonic.saturating_sub(now.wall.since(started_at)));
        self.error = None;
        self.stopping = None;
        self.paused = false;
        if self.is_post_start_done() {
            self.advance_to_running();
        }

        self.start_monitor(adopted, started_at, now);
    }

    fn probed(&mut self, probe: Probe, now: Now) {
        if let Some(monitor) = &mut self.monitor {
            monitor.finish(probe, now);
        }
    }

    pub(super) fn start_failed(&mut self, code: i32, error: ErrorText, now: Now) {
        if self.state != ContainerState::Starting {
            return;
        }
        self.last_exit = Some(self.failed_start_exit(code, now.wall));
        self.error = Some(error);
        self.state = ContainerState::Exited;
        self.rerun = false;
        if self.desired_state == DesiredState::AwaitLease {
            return;
        }

        if self.should_retry_start(now) {
            self.count_restart(now.wall);
            let delay = self.policy.delay(self.attempts).max(MIN_START_RETRY_DELAY);
            self.state = ContainerState::Waiting { until: now.monotonic + delay };
            return;
        }

        self.advance(if self.desired_state == DesiredState::Shutdown {
            TaskState::Shutdown
        } else {
            TaskState::Failed
        });
    }

    pub(super) fn exited(&mut self, exit: Exit, now: Now) {
        // After a daemon restart, an exit that the previous daemon already handled is reported again.
        let known = self.last_exit.is_some_and(|last| last.finished_at == exit.finished_at);
        if self.state == ContainerState::Removing || known && !matches!(self.state, ContainerState::Running { .. }) {
            return;
        }

        // The container exited while no daemon was running. Restarting it counts as a fresh start.
        let was_missed = !matches!(self.state, ContainerState::Running { .. } | ContainerState::Starting);
        self.last_exit = Some(exit);
        self.stopping = None;
        self.paused = false;
        self.options = StopOptions::default();
        self.stopped_unhealthy = self.must_stop_unhealthy();
        let has_failed_probe = self.stopped_unhealthy && !self.policy.probes.is_empty();
        self.failed_probe = self.monitor.as_ref().filter(|_| has_failed_probe).map(Monitor::failure_summary);
        self.restored_startup = false;
        (self.monitor, self.restored_health, self.listen_wait) = (None, Health::None, None);
        self.state = ContainerState::Exited;

        let interrupted = self.interruption.take() == Some(Interruption::Saved);
        let run_start = self.run_started_at.take();
        let post_start_done = self.is_post_start_done();
        let post_start_failed = self.post_start_failed;
        self.reset_hooks();
        if post_start_done {
            self.advance_to_running();
        }
        if post_start_failed && !self.rerun {
            // After the hooks, only a sidecar fails a run like this. The managers replace the task only if it has an
            // error, which a daemon restart during the stop has cleared.
            if post_start_done && self.leads_group() && self.error.is_none() {
                self.error = Some("a sidecar failed".into());
            }
            self.advance(TaskState::Failed);
        }

        let user_signaled = std::mem::take(&mut self.user_signaled);
        if user_signaled {
            // Only a standalone container is marked as stopped. The managers do not know that a killed task was meant
            // to stop, so the task counts as finished and they may replace it.
            self.stopped = self.policy.standalone;
        }

        if self.rerun || self.stopped || !matches!(self.desired_state, DesiredState::Run) {
            return;
        }

        // Use the monotonic clock, unless the run exited while no daemon was running.
        let lasted =
            run_start.map_or_else(|| exit.finished_at.since(exit.started_at), |at| now.monotonic.saturating_sub(at));
        let stable_run = if has_failed_probe { PROBE_BACKOFF_RESET_AFTER } else { BACKOFF_RESET_AFTER };
        if lasted >= stable_run {
            self.attempts = 0;
        }

        // A run that a power cut has ended gets code 255. It is restored even if it was the last attempt.
        let restarts = if was_missed && exit.code == 255 { 0 } else { self.counted_restarts(exit.finished_at) };
        let failed = exit.code != 0 || self.stopped_unhealthy || interrupted;
        // The managers replace a task that fails its health check, so it is not restarted here.
        let stays_stopped =
            self.stopped_unhealthy || post_start_failed || user_signaled && self.policy.stops_on_user_signal();

        let is_revived =
            has_failed_probe && !post_start_failed && !user_signaled && self.policy.restarts_after_probe(restarts);
        // An error between two runs would mean a failed start.
        self.error.take_if(|_| is_revived);

        if !stays_stopped && interrupted && self.survives_shutdown() {
            self.await_next_daemon();
        } else if is_revived || !stays_stopped && self.policy.should_restart(failed, restarts) {
            self.count_restart(exit.finished_at);
            if was_missed {
                self.restart_count = 0;
            }
            self.state = ContainerState::Waiting { until: now.monotonic + self.policy.delay(self.attempts) };
        } else {
            self.failed_by_shutdown = interrupted && self.starts_suspended && !stays_stopped;
            let code = exit.code;
            self.error = self.error.take().or_else(|| match (self.stopped_unhealthy, post_start_done) {
                (true, _) => Some("the container failed its health check".into()),
                (false, true) => None,
                (false, false) => Some(ErrorText::public(format!(
                    "the container exited with code {code} before its post_start hooks had passed"
                ))),
            });
            self.advance(if !failed && post_start_done { TaskState::Complete } else { TaskState::Failed });
        }
    }

    /// Returns the next actions, based only on the desired and current state.
    fn reconcile(&mut self, now: Now) -> Vec<Action> {
        match self.state {
            ContainerState::New | ContainerState::Prepared | ContainerState::Rejected | ContainerState::Exited => {
                self.reconcile_idle(now)
            }
            ContainerState::Waiting { until } => {
                if self.desired_state != DesiredState::Run || self.stopped || self.rerun {
                    self.state = ContainerState::Exited;
                    return self.reconcile_idle(now);
                }
                if until <= now.monotonic { self.start_run() } else { Vec::new() }
            }
            ContainerState::Running { .. } => self.reconcile_running(now),
            ContainerState::Preparing
            | ContainerState::Starting
            | ContainerState::Removing
            | ContainerState::Removed => Vec::new(),
        }
    }

    fn reconcile_idle(&mut self, now: Now) -> Vec<Action> {
        match self.desired_state {
            DesiredState::Remove { .. } if self.remove_retry_at.is_some_and(|at| at > now.monotonic) => Vec::new(),
            DesiredState::Remove { .. } if self.has_group_remains() => {
                self.advance(TaskState::Shutdown);
                Vec::new()
            }
            DesiredState::Remove { volumes, .. } => {
                self.state = ContainerState::Removing;
                self.remove_retry_at = None;
                self.advance(TaskState::Shutdown);
                vec![Action::Remove { volumes }]
            }
            DesiredState::Shutdown => {
                self.advance(TaskState::Shutdown);
                Vec::new()
            }
            DesiredState::Created => Vec::new(),
            _ if self.state == ContainerState::New && self.is_in_safe_mode => Vec::new(),
            // A container that should stay stopped is prepared too, as with `docker create`.
            _ if self.state == ContainerState::New => {
                self.state = ContainerState::Preparing;
                self.advance(TaskState::Preparing);
                vec![Action::Prepare]
            }
            DesiredState::Ready | DesiredState::AwaitVolumes { .. } => {
                if self.state != ContainerState::Rejected {
                    self.advance(TaskState::Ready);
                }
                Vec::new()
            }
            DesiredState::Run | DesiredState::AwaitLease if self.stopped => {
                self.advance_stopped();
                self.auto_remove_if_set(now)
            }
            DesiredState::AwaitLease => Vec::new(),
            DesiredState::Run if self.held_until.is_some() || self.awaits_member_preparation() => Vec::new(),
            DesiredState::Run
                if self.state == ContainerState::Prepared || self.state == ContainerState::Exited && self.rerun =>
            {
                self.start_run()
            }
            DesiredState::Run => self.auto_remove_if_set(now),
        }
    }

    /// Updates the task state of a container that a user has stopped. If the container has exited, the task still
    /// counts as running. If the container is only prepared, the task state is unchanged. A swarm task ends instead, so
    /// that the managers apply its restart policy.
    fn advance_stopped(&mut self) {
        self.restarts_done = self.restarts_requested;
        if !self.policy.stops_on_user_signal() {
            self.advance(TaskState::Shutdown);
        } else if matches!(self.state, ContainerState::Exited) {
            self.advance(TaskState::Running);
        }
    }

    fn start_run(&mut self) -> Vec<Action> {
        if self.starts_suspended {
            return Vec::new();
        }

        self.interruption = None;
        self.state = ContainerState::Starting;
        self.rerun = false;
        self.restarts_done = self.restarts_requested;
        self.generation += 1;
        self.stopped_unhealthy = false;
        self.reset_hooks();
        self.advance(TaskState::Starting);
        vec![Action::Start { generation: self.generation }]
    }

    fn reconcile_running(&mut self, now: Now) -> Vec<Action> {
        let must_stop = match self.desired_state {
            DesiredState::Run => self.stopped || self.stops_for_rerun(),
            DesiredState::AwaitLease | DesiredState::Shutdown | DesiredState::Remove { .. } => true,
            // The container was adopted by a task that may not run yet.
            DesiredState::Ready | DesiredState::Created | DesiredState::AwaitVolumes { .. } => {
                self.stopped || self.rerun
            }
        };

        // A run whose `post_start` hooks failed is stopped too.
        let has_failed_hook = self.post_start_killed || self.post_start_failed;
        if must_stop || has_failed_hook || self.is_interrupted() || self.must_stop_unhealthy() {
            return self.stop_run(now);
        }

        // Advance the task of a container that was adopted while running.
        if self.is_post_start_done() {
            self.advance(if self.desired_state == DesiredState::Run { TaskState::Running } else { TaskState::Ready });
        }
        if self.paused || self.is_passive() {
            return Vec::new();
        }

        let may_probe = self.may_probe();
        let due = self.monitor.as_mut().filter(|_| may_probe).map(|monitor| monitor.begin(now));
        due.into_iter().flatten().map(Action::Probe).chain(self.post_start()).collect()
    }

    fn stop_run(&mut self, now: Now) -> Vec<Action> {
        let forced = matches!(self.desired_state, DesiredState::Remove { force: true, .. });
        if self.stopping.is_none()
            && !forced
            && !self.post_start_killed
            && !self.post_start_failed
            && !self.is_killed()
            && !self.is_pre_stop_overdue(now)
            && let Some(hooks) = self.pre_stop()
        {
            return hooks;
        }

        self.mark_drained();
        if self.stopping.is_none() && self.awaits_later_sidecars() {
            return Vec::new();
        }

        let mut actions = Vec::new();
        let stopping = match self.stopping {
            Some(stopping) => stopping,
            None if forced => Stopping { kill_at: now.monotonic },
            None => {
                // Many programs quit immediately on a second signal, so a resumed stop does not repeat it.
                if self.has_new_stop || self.signaled_run != Some(self.generation) {
                    actions.push(Action::Signal(self.options.signal.unwrap_or(self.policy.stop_signal)));
                }

                let grace = self.options.grace.unwrap_or(self.policy.grace);
                Stopping {
                    kill_at: now.monotonic.saturating_add(if self.is_killed() { KILL_RETRY_INTERVAL } else { grace }),
                }
            }
        };

        self.stopping = Some(stopping);
        if std::mem::take(&mut self.paused) {
            actions.push(Action::Resume);
        }

        if stopping.kill_at <= now.monotonic {
            actions.push(Action::Kill);
            self.stopping = Some(Stopping { kill_at: now.monotonic + KILL_RETRY_INTERVAL });
        }
        actions
    }

    /// Removes a stopped container if it has auto-remove enabled.
    fn auto_remove_if_set(&mut self, now: Now) -> Vec<Action> {
        // `Prepared` means that the container was stopped before it could run.
        if !self.policy.auto_remove
            || !matches!(self.state, ContainerState::Exited | ContainerState::Rejected | ContainerState::Prepared)
        {
            return Vec::new();
        }
        self.desired_state = DesiredState::Remove { volumes: true, force: false };
        self.reconcile_idle(now)
    }

    /// Moves the task state forward to `to`. Does nothing if the state is terminal or already at or past `to`.
    pub(super) fn advance(&mut self, to: TaskState) {
        if !self.task_state.is_terminal() && to > self.task_state {
            self.task_state = to;
        }
    }
}
