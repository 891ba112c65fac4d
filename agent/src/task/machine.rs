//! The transitions of the container state machine.

use std::time::Duration;

use model::{Health, TaskState, Timestamp};

use super::policy::LASTING;
use super::{Action, Event, Exit, Goal, Now, Policy, Saved, Stage, StopOptions, Turn};
use crate::health::{Monitor, Probe};

/// Delay before `SIGKILL` is resent, in case the first one was lost.
const KILL_AGAIN: Duration = Duration::from_secs(10);

/// Delay before a failed removal is retried, unless a user retries it sooner.
const REMOVE_AGAIN: Duration = Duration::from_secs(5);

/// Smallest shift of the wall clock relative to the monotonic clock, in nanoseconds, that counts as a clock change.
const LEAST_JUMP: u64 = 1_000_000_000;

/// The state of a run that has been sent its stop signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) kill_at: Duration,
}

/// The lifecycle state machine of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub(super) policy: Policy,
    pub(super) goal: Goal,
    pub(super) stage: Stage,
    /// The furthest state that the task has reached. Terminal states are final.
    pub(super) reached: TaskState,
    /// Whether a user has stopped the container.
    pub(super) stopped: bool,
    /// Whether to start a new run as soon as the current one, if any, has exited.
    pub(super) rerun: bool,
    /// The options for the current or next stop.
    pub(super) options: StopOptions,
    pub(super) ending: Option<Ending>,
    /// Whether the current run is paused.
    pub(super) paused: bool,
    pub(super) generation: u64,
    /// The number of consecutive restarts by the restart policy, which determines the backoff.
    pub(super) attempts: u64,
    /// The number of restarts by the restart policy since a user or a starting daemon last started the container.
    pub(super) restart_count: u32,
    /// The times of recent restarts, for a restart policy with a window.
    pub(super) restarted_at: Vec<Timestamp>,
    /// The wall clock minus the monotonic clock, in nanoseconds, on which `restarted_at` is based.
    pub(super) ahead: Option<i64>,
    pub(super) restarts_wanted: u64,
    pub(super) restarts_done: u64,
    pub(super) last_exit: Option<Exit>,
    pub(super) error: Option<String>,
    pub(super) monitor: Option<Monitor>,
    /// The monotonic time at which the current run started.
    pub(super) began: Option<Duration>,
    /// The health that the previous daemon last recorded for an adopted run.
    pub(super) verdict: Health,
    /// The monotonic time at which to retry a failed removal.
    pub(super) retry: Option<Duration>,
    /// The phase and index of the running hook.
    pub(super) hook: Option<(Turn, u32)>,
    /// The number of `post_start` hooks of the current run that have passed.
    pub(super) post_started: u32,
    /// The number of `pre_stop` hooks of the current run that have finished.
    pub(super) pre_stopped: u32,
    /// Whether a `post_start` hook was killed, in which case the current run must be stopped.
    pub(super) cut: bool,
    /// Whether a `post_start` hook has failed. The current run is stopped and not restarted. The task is marked failed
    /// only once the run has exited, because another task may then replace it.
    pub(super) spoiled: bool,
    /// Whether a user has sent a termination signal to the current run, which prevents a restart.
    pub(super) dismissed: bool,
    /// The time until which an unhealthy run may execute `pre_stop` hooks before it gets its stop signal.
    pub(super) patience: Option<Duration>,
    /// Whether the last run was stopped for being unhealthy.
    pub(super) ailed: bool,
}

impl Machine {
    /// Creates the state machine of a new container.
    pub fn new(policy: Policy, goal: Goal) -> Self {
        Self::resume(policy, Saved { goal, reached: TaskState::Accepted, ..Saved::default() })
    }

    /// Restores the state machine that the previous daemon saved. If the container was running, the next event must be
    /// [`Event::Started`] or [`Event::Exited`].
    pub fn resume(policy: Policy, saved: Saved) -> Self {
        let Saved {
            goal,
            prepared,
            rejected,
            pending,
            reached,
            stopped,
            generation,
            attempts,
            restart_count,
            restarted_at,
            restarts_done,
            last_exit,
            error,
            health,
            post_started,
            pre_stopped,
            ailed,
            spoiled,
            dismissed,
        } = saved;
        let stage = match (rejected, generation, prepared) {
            (true, ..) => Stage::Rejected,
            (_, 1.., _) if pending => Stage::Waiting { until: Duration::ZERO },
            (_, 1.., _) => Stage::Exited,
            (_, _, true) => Stage::Prepared,
            _ => Stage::New,
        };
        Self {
            policy,
            goal,
            stage,
            reached,
            stopped,
            rerun: false,
            options: StopOptions::default(),
            ending: None,
            paused: false,
            generation,
            attempts,
            // As in Docker, a start at daemon startup is not a restart, so reboots do not count against the container.
            restart_count: if pending { 0 } else { restart_count },
            restarted_at,
            ahead: None,
            restarts_wanted: restarts_done,
            restarts_done,
            last_exit,
            error,
            monitor: None,
            began: None,
            verdict: health,
            retry: None,
            hook: None,
            post_started,
            pre_stopped,
            cut: false,
            // Earlier daemons marked the task as failed while the container was still running.
            spoiled: spoiled || reached == TaskState::Failed,
            dismissed,
            patience: None,
            ailed,
        }
    }

    /// Returns the state to persist for the next daemon.
    pub fn save(&self) -> Saved {
        Saved {
            goal: self.goal,
            prepared: !matches!(self.stage, Stage::New | Stage::Preparing | Stage::Rejected),
            rejected: self.stage == Stage::Rejected,
            pending: matches!(self.stage, Stage::Waiting { .. } | Stage::Starting),
            reached: self.reached,
            stopped: self.stopped,
            generation: self.generation,
            attempts: self.attempts,
            restart_count: self.restart_count,
            restarted_at: self.restarted_at.clone(),
            restarts_done: self.restarts_done,
            last_exit: self.last_exit,
            error: self.error.clone(),
            health: self.monitor.as_ref().map_or(Health::None, Monitor::health),
            post_started: self.post_started,
            pre_stopped: self.pre_stopped,
            ailed: self.ailed,
            spoiled: self.spoiled,
            dismissed: self.dismissed,
        }
    }

    /// Applies one event and returns the actions to perform.
    pub fn step(&mut self, event: Event, now: Now) -> Vec<Action> {
        if self.stage == Stage::Removed {
            return Vec::new();
        }
        self.follow_clock(now);
        self.take(event, now);
        self.settle(now)
    }

    /// Shifts the recorded restart times when the wall clock is changed, so that their ages stay the same.
    fn follow_clock(&mut self, now: Now) {
        let ahead = now.wall.0.saturating_sub(i64::try_from(now.monotonic.as_nanos()).unwrap_or(i64::MAX));
        let by = ahead.saturating_sub(*self.ahead.get_or_insert(ahead));
        // Ignore small differences, because the two clocks cannot be read simultaneously.
        if by.unsigned_abs() >= LEAST_JUMP {
            self.ahead = Some(ahead);
            self.restarted_at.iter_mut().for_each(|at| at.0 = at.0.saturating_add(by));
        }
    }

    fn take(&mut self, event: Event, now: Now) {
        match event {
            Event::Goal(goal) => self.set_goal(goal),
            Event::Stop(options) => self.stop(options),
            Event::Dismissed => self.dismiss(),
            // A finished task is not restarted. A new task adopts the container instead.
            Event::Run | Event::Restart { .. } if self.is_over() => {}
            Event::Run => self.run_again(),
            Event::Restart { count, options } => {
                self.restarts_wanted = count.unwrap_or(self.restarts_wanted).max(self.restarts_wanted);
                // If a stop is in progress, default options do not override its grace period.
                if !self.is_ending() || options != StopOptions::default() {
                    self.options = options;
                }
                self.run_again();
                self.rerun = true;
            }
            Event::Adopted { restarts } => self.adopted(restarts),
            Event::Prepared if self.stage == Stage::Preparing => {
                self.stage = Stage::Prepared;
                self.error = None;
                self.advance(TaskState::Ready);
            }
            Event::PrepareFailed(error) if self.stage == Stage::Preparing => {
                self.stage = Stage::Rejected;
                self.error = Some(error);
                self.advance(TaskState::Rejected);
            }
            Event::Started { generation, pid, started_at } => self.started(generation, pid, started_at, now),
            Event::StartFailed { generation, code, error } if generation == self.generation => {
                self.start_failed(code, error, now);
            }
            Event::Exited { generation, exit } if generation == self.generation => self.exited(exit, now),
            Event::Paused(paused) => self.paused = paused && matches!(self.stage, Stage::Running { .. }),
            Event::Probed(probe) => self.probed(probe, now),
            Event::Hooked { generation, turn, index, end } if generation == self.generation => {
                self.hooked(turn, index, end);
            }
            Event::Removed if self.stage == Stage::Removing => self.stage = Stage::Removed,
            Event::RemoveFailed(error) if self.stage == Stage::Removing => {
                self.stage = Stage::Exited;
                self.retry = Some(now.monotonic + REMOVE_AGAIN);
                self.error = Some(error);
            }
            // Stale results and ticks change no state here.
            Event::Prepared
            | Event::PrepareFailed(_)
            | Event::StartFailed { .. }
            | Event::Exited { .. }
            | Event::Hooked { .. }
            | Event::Removed
            | Event::RemoveFailed(_)
            | Event::Tick => {}
        }
    }

    fn set_goal(&mut self, goal: Goal) {
        self.retry = None;
        // A removal cannot be cancelled, but it can become forced.
        let keep = matches!((self.goal, goal), (Goal::Remove { .. }, other) if !matches!(other, Goal::Remove { .. }));
        if keep || self.goal == goal {
            return;
        }
        // A container that was only waiting for a lease starts again regardless of its restart policy.
        if (self.goal, goal) == (Goal::Hold, Goal::Run) && !self.is_over() {
            self.rerun = self.rerun || self.stage == Stage::Exited || self.is_ending();
        }
        self.goal = goal;
        if matches!(goal, Goal::Remove { force: true, .. }) {
            self.ending = None;
        }
    }

    fn is_over(&self) -> bool {
        !self.policy.standalone && (self.reached.is_terminal() || self.spoiled)
    }

    /// Resets the restart policy's counters.
    fn forgive(&mut self) {
        (self.attempts, self.restart_count) = (0, 0);
        self.restarted_at.clear();
    }

    /// Handles a user's request to start the container.
    fn run_again(&mut self) {
        if matches!(self.goal, Goal::Exist) {
            self.goal = Goal::Run;
        }
        (self.stopped, self.dismissed) = (false, false);
        self.forgive();
        let at_rest = matches!(self.stage, Stage::Exited | Stage::Waiting { .. });
        self.rerun = self.rerun || at_rest || self.is_ending();
        if self.stage == Stage::Rejected {
            self.stage = Stage::New;
        }
        if self.policy.standalone && self.reached.is_terminal() {
            self.reached = TaskState::Ready;
        }
    }

    fn adopted(&mut self, restarts: u64) {
        self.reached = TaskState::Accepted;
        self.goal = Goal::Ready;
        (self.stopped, self.dismissed) = (false, false);
        (self.restarts_wanted, self.restarts_done) = (restarts, restarts);
        self.forgive();
        self.error = None;
        (self.cut, self.spoiled) = (self.cut || self.spoiled, false);
        self.rerun = self.stage == Stage::Exited || self.is_ending();
        if self.stage == Stage::Rejected {
            self.stage = Stage::New;
        }
    }

    fn started(&mut self, generation: u64, pid: u32, started_at: Timestamp, now: Now) {
        let verdict = self.verdict;
        let adopted = self.stage != Stage::Starting;
        if generation < self.generation || matches!(self.stage, Stage::Removing) {
            return;
        }
        if generation != self.generation {
            self.forget_hooks();
        }
        self.generation = generation;
        self.stage = Stage::Running { pid, started_at };
        self.began = Some(now.monotonic.saturating_sub(now.wall.since(started_at)));
        self.error = None;
        self.ending = None;
        self.paused = false;
        if self.is_begun() {
            self.advance(TaskState::Running);
        }
        self.monitor = self.policy.health.clone().map(|check| match adopted {
            true => Monitor::adopt(check, verdict, now),
            false => Monitor::new(check, now),
        });
    }

    fn probed(&mut self, probe: Probe, now: Now) {
        let Some(monitor) = &mut self.monitor else { return };
        // Ignore the result, because a paused container cannot respond.
        if self.paused {
            return monitor.postpone(now);
        }
        monitor.finish(probe, now);
    }

    fn start_failed(&mut self, code: i32, error: String, now: Now) {
        if self.stage != Stage::Starting {
            return;
        }
        self.last_exit = Some(Exit { code, oom_killed: false, started_at: Timestamp::NEVER, finished_at: now.wall });
        self.error = Some(error);
        self.stage = Stage::Exited;
        self.rerun = false;
        if self.goal == Goal::Hold {
            return;
        }
        self.advance(if self.goal == Goal::End { TaskState::Shutdown } else { TaskState::Failed });
    }

    fn exited(&mut self, exit: Exit, now: Now) {
        // After a daemon restart, an exit that the previous daemon already handled is reported again.
        let known = self.last_exit.is_some_and(|last| last.finished_at == exit.finished_at);
        if self.stage == Stage::Removing || known && !matches!(self.stage, Stage::Running { .. }) {
            return;
        }
        // The container exited while no daemon was running. Restarting it counts as a fresh start.
        let was_missed = !matches!(self.stage, Stage::Running { .. } | Stage::Starting);
        self.last_exit = Some(exit);
        self.ending = None;
        self.paused = false;
        self.options = StopOptions::default();
        self.ailed = self.ails();
        (self.monitor, self.verdict) = (None, Health::None);
        self.stage = Stage::Exited;
        let (began, begun, spoiled) = (self.began.take(), self.is_begun(), self.spoiled);
        self.forget_hooks();
        if begun {
            self.advance(TaskState::Running);
        }
        if spoiled && !self.rerun {
            self.advance(TaskState::Failed);
        }
        let dismissed = std::mem::take(&mut self.dismissed);
        if dismissed {
            // The managers do not know that a killed task was meant to stop, so it counts as finished and they may
            // replace it.
            self.stopped = self.policy.standalone;
        }
        if self.rerun || self.stopped || !matches!(self.goal, Goal::Run) {
            return;
        }
        // Use the monotonic clock, unless the run exited while no daemon was running.
        let lasted =
            began.map_or_else(|| exit.finished_at.since(exit.started_at), |at| now.monotonic.saturating_sub(at));
        if lasted >= LASTING {
            self.attempts = 0;
        }
        let restarts = self.restarts_that_count(exit.finished_at);
        let failed = exit.code != 0 || self.ailed;
        // The managers replace an unhealthy task, so it is not restarted here.
        let rests = self.ailed || spoiled || dismissed && self.policy.heeds_signals();
        if !rests && self.policy.runs_again(failed, restarts) {
            self.attempts += 1;
            self.restart_count = if was_missed { 0 } else { self.restart_count.saturating_add(1) };
            self.restarted_at.extend(self.policy.window().map(|_| exit.finished_at));
            self.stage = Stage::Waiting { until: now.monotonic + self.policy.delay(self.attempts) };
        } else {
            let code = exit.code;
            self.error = self.error.take().or_else(|| match (self.ailed, begun) {
                (true, _) => Some("the container failed its health check".into()),
                (false, true) => None,
                (false, false) => {
                    Some(format!("the container exited with code {code} before its post_start hooks had passed"))
                }
            });
            self.advance(if !failed && begun { TaskState::Complete } else { TaskState::Failed });
        }
    }

    /// Returns the number of restarts that count toward the maximum for a run that exited at `ended_at`.
    fn restarts_that_count(&mut self, ended_at: Timestamp) -> u64 {
        let Some(window) = self.policy.window() else { return self.restart_count.into() };
        // Restarts that appear to be in the future predate a clock change made while no daemon was running.
        self.restarted_at.retain(|at| *at <= ended_at && ended_at.since(*at) < window);
        self.restarted_at.len() as u64
    }

    /// Returns the next actions, based only on the desired and current state.
    fn settle(&mut self, now: Now) -> Vec<Action> {
        match self.stage {
            Stage::New | Stage::Prepared | Stage::Rejected | Stage::Exited => self.settle_idle(now),
            Stage::Waiting { until } => {
                if self.goal != Goal::Run || self.stopped || self.rerun {
                    self.stage = Stage::Exited;
                    return self.settle_idle(now);
                }
                if until <= now.monotonic { self.begin_run() } else { Vec::new() }
            }
            Stage::Running { .. } => self.settle_running(now),
            Stage::Preparing | Stage::Starting | Stage::Removing | Stage::Removed => Vec::new(),
        }
    }

    fn settle_idle(&mut self, now: Now) -> Vec<Action> {
        match self.goal {
            Goal::Remove { .. } if self.retry.is_some_and(|at| at > now.monotonic) => Vec::new(),
            Goal::Remove { volumes, .. } => {
                self.stage = Stage::Removing;
                self.retry = None;
                self.advance(TaskState::Shutdown);
                vec![Action::Remove { volumes }]
            }
            Goal::End => {
                self.advance(TaskState::Shutdown);
                Vec::new()
            }
            Goal::Exist => Vec::new(),
            // A container that should stay stopped is prepared too, as with `docker create`.
            Goal::Ready | Goal::Hold | Goal::Run if self.stage == Stage::New => {
                self.stage = Stage::Preparing;
                self.advance(TaskState::Preparing);
                vec![Action::Prepare]
            }
            Goal::Ready => {
                if self.stage == Stage::Exited && self.rerun {
                    self.advance(TaskState::Ready);
                }
                Vec::new()
            }
            Goal::Run | Goal::Hold if self.stopped => {
                self.advance_stopped();
                self.rest(now)
            }
            Goal::Hold => Vec::new(),
            Goal::Run if self.stage == Stage::Prepared || self.stage == Stage::Exited && self.rerun => self.begin_run(),
            Goal::Run => self.rest(now),
        }
    }

    /// Advances the task of a stopped container. Once the container has exited, the task counts as running. A container
    /// that is only prepared leaves the task state unchanged.
    fn advance_stopped(&mut self) {
        self.restarts_done = self.restarts_wanted;
        if matches!(self.stage, Stage::Exited) {
            self.advance(TaskState::Running);
        }
    }

    fn begin_run(&mut self) -> Vec<Action> {
        self.stage = Stage::Starting;
        self.rerun = false;
        self.restarts_done = self.restarts_wanted;
        self.generation += 1;
        self.ailed = false;
        self.forget_hooks();
        self.advance(TaskState::Starting);
        vec![Action::Start { generation: self.generation }]
    }

    fn settle_running(&mut self, now: Now) -> Vec<Action> {
        let must_end = match self.goal {
            Goal::Run => self.stopped || self.rerun,
            Goal::Hold | Goal::End | Goal::Remove { .. } => true,
            // The container was adopted by a task that may not run yet.
            Goal::Ready | Goal::Exist => self.stopped || self.rerun,
        };
        // A run whose `post_start` hooks failed is stopped too.
        if must_end || self.cut || self.spoiled || self.ails() {
            return self.end_run(now);
        }
        // Advance the task of a container that was adopted while running.
        if self.is_begun() {
            self.advance(if self.goal == Goal::Run { TaskState::Running } else { TaskState::Ready });
        }
        if self.paused {
            return Vec::new();
        }
        let due = self.monitor.as_mut().and_then(|monitor| monitor.begin(now));
        due.map(Action::Probe).into_iter().chain(self.post_start()).collect()
    }

    fn end_run(&mut self, now: Now) -> Vec<Action> {
        let forced = matches!(self.goal, Goal::Remove { force: true, .. });
        if self.ending.is_none()
            && !forced
            && !self.cut
            && !self.spoiled
            && !self.is_killed()
            && !self.has_ailed_for_long(now)
            && let Some(hooks) = self.pre_stop()
        {
            return hooks;
        }
        let mut actions = Vec::new();
        let ending = match self.ending {
            Some(ending) => ending,
            None if forced => Ending { kill_at: now.monotonic },
            None => {
                actions.push(Action::Signal(self.options.signal.unwrap_or(self.policy.stop_signal)));
                let grace = self.options.grace.unwrap_or(self.policy.grace);
                Ending { kill_at: now.monotonic.saturating_add(if self.is_killed() { KILL_AGAIN } else { grace }) }
            }
        };
        self.ending = Some(ending);
        if std::mem::take(&mut self.paused) {
            actions.push(Action::Resume);
        }
        if ending.kill_at <= now.monotonic {
            actions.push(Action::Kill);
            self.ending = Some(Ending { kill_at: now.monotonic + KILL_AGAIN });
        }
        actions
    }

    /// Removes a stopped container if it has auto-remove enabled.
    fn rest(&mut self, now: Now) -> Vec<Action> {
        // `Prepared` means that the container was stopped before it could run.
        if !self.policy.auto_remove || !matches!(self.stage, Stage::Exited | Stage::Rejected | Stage::Prepared) {
            return Vec::new();
        }
        self.goal = Goal::Remove { volumes: true, force: false };
        self.settle_idle(now)
    }

    pub(super) fn advance(&mut self, to: TaskState) {
        if !self.reached.is_terminal() && to > self.reached {
            self.reached = to;
        }
    }
}
