//! Records that a run has started, failed to start or exited, and applies the restart policy.

use std::time::Duration;

use model::{ErrorText, TaskState, Timestamp};

use super::StateMachine;
use crate::clock::Now;
use crate::task::hooks::Hooks;
use crate::task::interruption::Interruption;
use crate::task::policy::{BACKOFF_RESET_AFTER, PROBE_BACKOFF_RESET_AFTER};
use crate::task::recovery::Recovery;
use crate::task::state::{ContainerState, DesiredState, Exit};

/// Shortest delay before a failed start is retried.
const MIN_START_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What the restart policy must know about a run that has exited.
struct EndedRun {
    exit: Exit,
    lasted: Duration,
    /// Whether the run exited while no daemon was running. Restarting it counts as a fresh start.
    was_missed: bool,
    was_interrupted: bool,
    was_signaled: bool,
    hooks: Hooks,
}

impl StateMachine {
    pub(super) fn on_started(&mut self, generation: u64, pid: u32, started_at: Timestamp, now: Now) {
        if generation < self.generation || self.state == ContainerState::Removing {
            return;
        }
        if generation != self.generation {
            self.hooks = Hooks::default();
            self.intent.cancel_rerun();
        }

        // The starts that failed while the host was not ready do not count against the container.
        let is_adopted = self.state != ContainerState::Starting;
        if self.recovery.is_restoring() && !is_adopted && self.error.is_some() {
            self.restarts.reset();
        }
        self.recovery = Recovery::Done;

        self.generation = generation;
        self.state = ContainerState::Running { pid, started_at };
        self.run_started_at = Some(now.monotonic.saturating_sub(now.wall.since(started_at)));
        self.error = None;
        self.paused = false;
        self.stop.clear_signal();
        self.health.start_monitor(&self.policy, is_adopted, started_at, now);

        if self.is_post_start_done() {
            self.advance_to_running();
        }
    }

    /// Records that the task runs, unless the current run is still that of the task's predecessor.
    fn advance_to_running(&mut self) {
        if !self.is_restarting() || self.task_state >= TaskState::Starting {
            self.advance(TaskState::Running);
        }
    }

    pub(super) fn on_start_failed(&mut self, code: i32, error: ErrorText, now: Now) {
        if self.state != ContainerState::Starting {
            return;
        }

        self.last_exit = Some(self.failed_start_exit(code, now.wall));
        self.error = Some(error);
        self.state = ContainerState::Exited;
        self.intent.cancel_rerun();
        if self.desired_state == DesiredState::AwaitLease {
            return;
        }

        self.recovery.on_failed_start(now);
        if self.should_retry_start(now) {
            self.restarts.record(now.wall, &self.policy);
            self.state = ContainerState::Waiting { until: now.monotonic + self.backoff().max(MIN_START_RETRY_DELAY) };
        } else if self.desired_state == DesiredState::Shutdown {
            self.advance(TaskState::Shutdown);
        } else {
            self.advance(TaskState::Failed);
        }
    }

    /// Returns the exit status to record for a start that has just failed with `code`.
    fn failed_start_exit(&self, code: i32, now: Timestamp) -> Exit {
        // As in Docker, the time of the last exit stays. A task needs a new time to distinguish its failures.
        let last = self.last_exit.map_or(Timestamp::NEVER, |exit| exit.finished_at);
        let finished_at = if self.policy.standalone { last } else { now };
        Exit { code, oom_killed: false, started_at: Timestamp::NEVER, finished_at }
    }

    /// Returns whether to retry a start that has just failed. A user's own start is not retried, because the user gets
    /// its error. A swarm task is left to the managers, except during its grace period at boot.
    fn should_retry_start(&mut self, now: Now) -> bool {
        let has_grace = self.task_state == TaskState::Running && self.recovery.is_within(self.boot_grace, now);
        let is_left_to_managers = !self.policy.stops_on_user_signal() && !has_grace;
        if !self.should_run() || self.is_user_signaled() || is_left_to_managers {
            return false;
        }

        // At boot, a late disk would use up the policy's attempts within seconds.
        if self.recovery.is_restoring() {
            return self.policy.should_restart(true, 0);
        }

        let restarts = self.restarts.counted(now.wall, &self.policy);
        self.is_policy_restart() && self.policy.should_restart(true, restarts)
    }

    /// Returns whether a start that fails now is repeated by the next daemon. It may have needed another container.
    pub(super) fn defers_failed_start(&self) -> bool {
        self.are_starts_suspended() && self.state == ContainerState::Starting && self.policy.survives_shutdown()
    }

    /// Schedules a start by the restart policy that has no delay and is not counted.
    pub(super) fn await_next_daemon(&mut self) {
        self.restarts.record_uncounted();
        self.state = ContainerState::Waiting { until: Duration::ZERO };
    }

    /// Returns the delay before the restart that was recorded last.
    pub(super) fn backoff(&self) -> Duration {
        self.policy.delay(self.restarts.attempts())
    }

    pub(super) fn on_exited(&mut self, exit: Exit, now: Now) {
        // After a daemon restart, an exit that the previous daemon already handled is reported again.
        let is_known = self.last_exit.is_some_and(|last| last.finished_at == exit.finished_at);
        if self.state == ContainerState::Removing || is_known && !self.state.is_running() {
            return;
        }

        let run = self.end_run(exit, now);
        let is_post_start_done = run.hooks.is_post_start_done(&self.policy);
        if is_post_start_done {
            self.advance_to_running();
        }

        if run.hooks.fails_task() && !self.is_restarting() {
            // After the hooks, only a sidecar fails a run like this. The managers replace the task only if it has an
            // error, which a daemon restart during the stop has cleared.
            if is_post_start_done && self.leads_group() && self.error.is_none() {
                self.error = Some("a sidecar failed".into());
            }
            self.advance(TaskState::Failed);
        }

        if run.was_signaled {
            // Only a standalone container is marked as stopped. The managers do not know that a killed task was meant
            // to stop, so the task counts as finished and they may replace it.
            self.intent.set_stopped(self.policy.standalone);
        }

        if self.should_run() && !self.is_restarting() {
            self.apply_restart_policy(&run, now);
        }
    }

    /// Records an exit, and resets everything that belongs to one run.
    fn end_run(&mut self, exit: Exit, now: Now) -> EndedRun {
        // Use the monotonic clock, unless the run exited while no daemon was running.
        let lasted = match self.run_started_at.take() {
            Some(at) => now.monotonic.saturating_sub(at),
            None => exit.finished_at.since(exit.started_at),
        };
        let run = EndedRun {
            exit,
            lasted,
            was_missed: !self.has_process(),
            was_interrupted: self.is_interrupted(),
            was_signaled: self.is_user_signaled(),
            hooks: std::mem::take(&mut self.hooks),
        };

        // This comes first, because an interrupted run does not count as unhealthy.
        let stopped_unhealthy = self.must_stop_unhealthy();
        self.health.on_exit(stopped_unhealthy, &self.policy);

        self.state = ContainerState::Exited;
        self.last_exit = Some(exit);
        self.paused = false;
        self.listen_wait = None;
        self.interruption = Interruption::None;
        self.intent.clear_signal();
        self.stop.clear_signal();
        self.stop.clear_options();
        run
    }

    /// Schedules the next run, or ends the task.
    fn apply_restart_policy(&mut self, run: &EndedRun, now: Now) {
        let exit = run.exit;
        let was_unhealthy = self.health.was_stopped_unhealthy();
        let has_failed_probe = was_unhealthy && !self.policy.probes.is_empty();

        let stable_run = if has_failed_probe { PROBE_BACKOFF_RESET_AFTER } else { BACKOFF_RESET_AFTER };
        if run.lasted >= stable_run {
            self.restarts.reset_backoff();
        }

        // A run that a power cut has ended gets code 255. It is restored even if it was the last attempt.
        let is_power_cut = run.was_missed && exit.code == 255;
        let restarts = if is_power_cut { 0 } else { self.restarts.counted(exit.finished_at, &self.policy) };
        let failed = exit.code != 0 || was_unhealthy || run.was_interrupted;

        // The managers replace a task that fails its health check, so it is not restarted here.
        let stays_stopped =
            was_unhealthy || run.hooks.fails_task() || run.was_signaled && self.policy.stops_on_user_signal();
        let is_revived = has_failed_probe
            && !run.hooks.fails_task()
            && !run.was_signaled
            && self.policy.restarts_after_probe(restarts);
        if is_revived {
            // An error between two runs would mean a failed start.
            self.error = None;
        }

        if !stays_stopped && run.was_interrupted && self.policy.survives_shutdown() {
            self.await_next_daemon();
        } else if is_revived || !stays_stopped && self.policy.should_restart(failed, restarts) {
            self.restarts.record(exit.finished_at, &self.policy);
            if run.was_missed {
                self.restarts.reset_count();
            }
            self.state = ContainerState::Waiting { until: now.monotonic + self.backoff() };
        } else {
            if run.was_interrupted && self.are_starts_suspended() && !stays_stopped {
                self.interruption = Interruption::FailedTask;
            }
            self.end_task(run, failed);
        }
    }

    /// Ends the task after its last run, and says why if the exit code does not.
    fn end_task(&mut self, run: &EndedRun, failed: bool) {
        let is_post_start_done = run.hooks.is_post_start_done(&self.policy);
        if self.health.was_stopped_unhealthy() {
            self.error.get_or_insert_with(|| "the container failed its health check".into());
        } else if !is_post_start_done {
            let code = run.exit.code;
            let message = format!("the container exited with code {code} before its post_start hooks had passed");
            self.error.get_or_insert(ErrorText::public(message));
        }

        self.advance(if !failed && is_post_start_done { TaskState::Complete } else { TaskState::Failed });
    }
}
