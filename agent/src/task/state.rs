//! A container's current, desired and persisted state.

use std::time::Duration;

use model::{ContainerId, ErrorText, Health, TaskState, Timestamp};

/// The state that a container should reach.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DesiredState {
    /// The container only exists and is not prepared or started.
    #[default]
    Created,
    /// The container is prepared but not started (a task whose desired state is `READY`).
    Ready,
    /// The container runs, subject to its restart policy and to user requests.
    Run,
    /// The container is prepared, but does not run until the node has a lease. Its task stays active meanwhile.
    AwaitLease,
    /// The container is prepared, but does not start while an earlier container may write to one of its volumes.
    AwaitVolumes {
        /// The container to wait for, or `None` until the node has looked for one.
        writer: Option<ContainerId>,
    },
    /// The container is stopped, and its files are kept.
    Shutdown,
    /// The container is stopped and removed.
    Remove {
        /// Whether to remove its anonymous volumes too.
        volumes: bool,
        /// Whether to send `SIGKILL` immediately.
        force: bool,
    },
}

impl DesiredState {
    pub(super) fn is_forced_removal(self) -> bool {
        matches!(self, Self::Remove { force: true, .. })
    }
}

/// The current lifecycle state of a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ContainerState {
    /// Only the container's record exists.
    #[default]
    New,
    /// The container's image, volumes and directories are being prepared.
    Preparing,
    /// The container is ready to start.
    Prepared,
    /// The container's process is being started.
    Starting,
    /// The container's process is running.
    Running {
        /// The host PID of the init process.
        pid: u32,
        started_at: Timestamp,
    },
    /// The container is waiting to be restarted.
    Waiting {
        /// The monotonic time of the restart.
        until: Duration,
    },
    /// The container has exited, and no restart is scheduled.
    Exited,
    /// Preparing the container failed.
    Rejected,
    /// The container's files are being removed.
    Removing,
    /// The container has been removed.
    Removed,
}

impl ContainerState {
    pub(super) fn is_running(self) -> bool {
        matches!(self, Self::Running { .. })
    }
}

/// The exit status of a container run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Exit {
    /// The process's exit code, or 128 plus the signal number.
    pub code: i32,
    /// Whether the process was killed for running out of memory.
    pub oom_killed: bool,
    pub started_at: Timestamp,
    pub finished_at: Timestamp,
}

/// The time from the creation of a group's network namespace until all its containers have stopped. Each init step
/// succeeds once per round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Round {
    /// The run of the main container that opened the round, or 0 between rounds.
    pub number: u64,
    /// The number of members up to and including the last init step that has succeeded.
    pub passed: usize,
}

/// The part of the state machine that is persisted across daemon restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PersistedState {
    pub desired_state: DesiredState,
    /// Set for the main container of a group.
    pub round: Option<Round>,
    /// Whether the container has been prepared.
    pub prepared: bool,
    /// Whether preparing the container failed.
    pub rejected: bool,
    /// Whether the container was starting or waiting to be restarted when the state was saved.
    pub pending: bool,
    /// The furthest state that the task has reached.
    pub task_state: TaskState,
    /// Whether a user has stopped the container.
    pub stopped: bool,
    /// Whether a new run is due once the current one, if any, has exited.
    pub rerun: bool,
    /// The number of the last run, or 0 before the first.
    pub generation: u64,
    /// The number of consecutive restarts by the restart policy.
    pub attempts: u64,
    /// The number of restarts by the restart policy since the container was last started by a user or at daemon
    /// startup.
    pub restart_count: u32,
    /// The times of recent restarts, for a restart policy with a window.
    pub restarted_at: Vec<Timestamp>,
    /// The number of user-requested restarts that have been performed.
    pub restarts_done: u64,
    /// The exit status of the last run.
    pub last_exit: Option<Exit>,
    /// The most recent error.
    pub error: Option<ErrorText>,
    /// The health status after the last probe.
    pub health: Health,
    /// Whether the current run has passed a startup probe.
    pub has_started_up: bool,
    /// The number of `post_start` hooks of the current run that have passed.
    pub post_start_passed: u32,
    /// The number of `pre_stop` hooks of the current run that have finished.
    pub pre_stop_finished: u32,
    /// Whether the last run was stopped for being unhealthy.
    pub stopped_unhealthy: bool,
    /// Whether a `post_start` hook of the current run has failed.
    pub post_start_failed: bool,
    /// Whether a shutdown of the node ends the current run.
    pub interrupted: bool,
    /// Whether a user has sent a termination signal to the current run.
    pub user_signaled: bool,
}

impl PersistedState {
    /// Ends the round of a group's container, because the host has rebooted.
    pub fn end_round(&mut self) {
        match &mut self.round {
            Some(round) => *round = Round::default(),
            None if self.desired_state == DesiredState::Run => self.desired_state = DesiredState::Shutdown,
            None => {}
        }
    }
}
