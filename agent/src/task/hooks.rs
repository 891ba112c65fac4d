//! Lifecycle hooks: commands that run in a container after it starts and before its stop signal.
//!
//! Hooks run sequentially. After a daemon restart, the latest hook is run again unless its result was saved. Earlier
//! hooks are not.

use std::time::Duration;

use model::ErrorText;

use super::policy::Policy;

/// The point in a container's lifecycle at which a hook runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HookPhase {
    /// After the container's process has started.
    PostStart,
    /// Before the container is sent its stop signal.
    PreStop,
}

impl std::fmt::Display for HookPhase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::PostStart => "post_start",
            Self::PreStop => "pre_stop",
        })
    }
}

/// The result of running a hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookResult {
    /// The hook exited with code 0.
    Passed,
    /// The hook failed with this error.
    Failed(ErrorText),
    /// The hook was killed, for example because the container exited.
    Killed(ErrorText),
}

impl HookResult {
    pub(super) fn into_error(self) -> Option<ErrorText> {
        match self {
            Self::Passed => None,
            Self::Failed(error) | Self::Killed(error) => Some(error),
        }
    }
}

/// The hook that is running, if any.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Running {
    #[default]
    None,
    /// The first `post_start` hook that has not passed.
    PostStart,
    /// A `pre_stop` hook or the drain.
    PreStop { index: u32 },
}

/// Why the current run must be stopped, without its `pre_stop` hooks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// A `post_start` hook was killed, or had failed for an earlier task. The restart policy applies after the exit.
    Retryable,
    /// A `post_start` hook or a sidecar has failed, so the container is not restarted. The task is marked failed only
    /// after the container has exited, because a failed task may be replaced immediately.
    Final,
}

/// The progress of the hooks of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Hooks {
    running: Running,
    failure: Option<Failure>,
    post_start_passed: u32,
    pre_stop_finished: u32,
    /// The monotonic time until which an unhealthy run may execute `pre_stop` hooks before it gets its stop signal.
    pre_stop_deadline: Option<Duration>,
}

impl Hooks {
    /// Restores the progress that the previous daemon saved.
    pub fn resume(post_start_passed: u32, pre_stop_finished: u32, post_start_failed: bool) -> Self {
        let failure = post_start_failed.then_some(Failure::Final);
        Self { failure, post_start_passed, pre_stop_finished, ..Self::default() }
    }

    /// Returns the phase and zero-based index of the running hook.
    pub fn running(&self) -> Option<(HookPhase, u32)> {
        match self.running {
            Running::None => None,
            Running::PostStart => Some((HookPhase::PostStart, self.post_start_passed)),
            Running::PreStop { index } => Some((HookPhase::PreStop, index)),
        }
    }

    pub fn post_start_passed(&self) -> u32 {
        self.post_start_passed
    }

    pub fn pre_stop_finished(&self) -> u32 {
        self.pre_stop_finished
    }

    pub fn pre_stop_deadline(&self) -> Option<Duration> {
        self.pre_stop_deadline
    }

    /// Returns whether all `post_start` hooks have passed.
    pub fn is_post_start_done(&self, policy: &Policy) -> bool {
        self.post_start_passed >= policy.hooks.post_start
    }

    /// Returns whether a `pre_stop` hook or the drain is in progress.
    pub fn is_in_pre_stop(&self) -> bool {
        matches!(self.running, Running::PreStop { .. })
    }

    /// Returns whether a `pre_stop` hook or the drain is in progress or has finished.
    pub fn has_begun_pre_stop(&self) -> bool {
        self.pre_stop_finished > 0 || self.is_in_pre_stop()
    }

    /// Returns whether the run must be stopped, without its `pre_stop` hooks.
    pub fn ends_run(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns whether the task fails once the run has exited.
    pub fn fails_task(&self) -> bool {
        self.failure == Some(Failure::Final)
    }

    /// Ends the run and its task.
    pub fn fail_task(&mut self) {
        self.failure = Some(Failure::Final);
    }

    /// Keeps a failure from affecting the task that has adopted the container. The run still ends.
    pub fn on_adopted(&mut self) {
        self.failure = self.failure.and(Some(Failure::Retryable));
    }

    /// Begins the next `post_start` hook and returns its index, unless all have passed or a hook is running.
    pub fn begin_post_start(&mut self, policy: &Policy) -> Option<u32> {
        if self.is_post_start_done(policy) || self.running != Running::None {
            return None;
        }

        self.running = Running::PostStart;
        Some(self.post_start_passed)
    }

    /// Records the result of the running `post_start` hook. A failure fails the container, except that a container of
    /// `up` keeps running, as in Docker Compose.
    pub fn finish_post_start(&mut self, result: &HookResult, policy: &Policy) {
        self.running = Running::None;
        match result {
            HookResult::Passed => self.post_start_passed += 1,
            HookResult::Failed(_) if policy.standalone || policy.restart.ends_unhealthy => self.fail_task(),
            HookResult::Failed(_) => self.post_start_passed = policy.hooks.post_start,
            HookResult::Killed(_) => self.failure = self.failure.or(Some(Failure::Retryable)),
        }
    }

    /// Ignores the result of a running `post_start` hook.
    pub fn abandon_post_start(&mut self) {
        if self.running == Running::PostStart {
            self.running = Running::None;
        }
    }

    /// Begins a `pre_stop` hook or the drain. The result of a running `post_start` hook is ignored.
    pub fn begin_pre_stop(&mut self, index: u32) {
        self.running = Running::PreStop { index };
    }

    /// Records the end of the running `pre_stop` step. Returns `false` if it was the drain, and ran ahead of the hooks.
    pub fn finish_pre_stop(&mut self, index: u32) -> bool {
        self.running = Running::None;

        let is_in_turn = index <= self.pre_stop_finished;
        if is_in_turn {
            self.pre_stop_finished += 1;
        }
        is_in_turn
    }

    /// Limits the `pre_stop` hooks to `deadline`, unless they have a limit already. Returns the one that applies.
    pub fn limit_pre_stop(&mut self, deadline: Duration) -> Duration {
        *self.pre_stop_deadline.get_or_insert(deadline)
    }
}
