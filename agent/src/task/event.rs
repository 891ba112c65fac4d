//! The inputs (events) and outputs (actions) of the container state machine.

use std::time::Duration;

use model::{ErrorText, MemberStatuses, RunRequest, Timestamp, signal};

use super::hooks::{HookPhase, HookResult};
use super::state::{DesiredState, Exit};
use crate::health::{Check, Probe};

/// An input to the state machine: a request, or the result of an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The desired state has changed.
    SetDesiredState(DesiredState),
    /// A user stopped the container.
    Stop(StopOptions),
    /// A client stopped the container for as long as it renews the hold.
    Hold(StopOptions),
    /// The client that holds the container is still working.
    RenewHold,
    /// A shutdown of the node is about to stop the container.
    Interrupt,
    /// The interruption is on disk, so the container may be stopped.
    InterruptSaved,
    /// A user sent a termination signal. The container may take any time to exit and is not restarted.
    UserSignaled,
    /// A mount of the current run has died. The container restarts, unless it is being stopped.
    MountLost,
    /// A user started the container.
    Run,
    /// A user restarted the container.
    Restart {
        /// The value of the task's `restarts` counter once this restart is done, or `None` for a local restart that the
        /// managers did not request.
        count: Option<u64>,
        /// How to stop the current run.
        options: StopOptions,
    },
    /// A new daemon has reported what became of the container's last run.
    Recovered,
    /// Another task has adopted the container.
    Adopted {
        /// The new task's restart counter. These restarts count as already done.
        restarts: u64,
    },
    /// An event for the main container of a group.
    Main(MainEvent),
    /// An event for an init step or a sidecar.
    Member(MemberEvent),
    /// The container is ready to start.
    Prepared,
    /// Preparing the container failed with this error.
    PrepareFailed(ErrorText),
    /// A run of the container has started.
    Started {
        /// The number of the run.
        generation: u64,
        /// The host PID of the container's init process.
        pid: u32,
        started_at: Timestamp,
    },
    /// A run of the container failed to start.
    StartFailed {
        /// The number of the run.
        generation: u64,
        /// The exit code that the container records: 126, 127 or 128.
        code: i32,
        error: ErrorText,
    },
    /// A run of the container has exited.
    Exited {
        /// The number of the run.
        generation: u64,
        exit: Exit,
    },
    /// The container was paused (`true`) or unpaused (`false`).
    Paused(bool),
    /// A run listens on its required ports, or else on a port that its service publishes.
    Listening {
        /// The number of the run.
        generation: u64,
    },
    /// A run listens on other ports, or has failed a TLS handshake like that of the proxies.
    Unreachable {
        /// The number of the run.
        generation: u64,
        message: String,
    },
    /// A health probe has finished.
    Probed(Probe),
    /// A lifecycle hook has finished.
    HookFinished {
        /// The number of the run that the hook belongs to.
        generation: u64,
        phase: HookPhase,
        /// The hook's zero-based index within its phase.
        index: u32,
        result: HookResult,
    },
    /// The container's files have been removed.
    Removed,
    /// Removing the container's files failed with this error.
    RemoveFailed(ErrorText),
    /// A timer event that lets the machine act on expired deadlines.
    Tick,
}

impl Event {
    /// Converts a change of a task's run request (stop, start or restart) into an event. `restarts_done` is the number
    /// of requested restarts already performed. A stopped container with a pending restart starts only once.
    pub fn from_run_request(before: RunRequest, intent: RunRequest, restarts_done: u64) -> Option<Self> {
        let options = StopOptions::default();
        match (before.stopped, intent.stopped) {
            (false, true) => Some(Self::Stop(options)),
            (true, true) => None,
            (_, false) if intent.restarts > restarts_done => {
                Some(Self::Restart { count: Some(intent.restarts), options })
            }
            (true, false) => Some(Self::Run),
            (false, false) => None,
        }
    }
}

/// An event for the main container of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MainEvent {
    /// The members have changed.
    Observed(Box<MemberSummary>),
    /// The group's network exists. The start in progress now waits for the members.
    Opened,
    /// The init step at this index has succeeded.
    StepPassed(usize),
    /// An init step has failed, which counts as an exit of the main container.
    StepFailed { exit: Exit, error: ErrorText },
    /// A member cannot be prepared or started on this node, or a completing sidecar will not succeed.
    MemberFailed(ErrorText),
    /// The waiting start continues.
    Admit,
    /// The waiting start is no longer wanted.
    Cancel,
    /// The container runs outside a round, and must restart to open one.
    Rerun,
    /// All containers have stopped, which ends the round.
    Closed,
}

/// What a main container knows about its members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberSummary {
    pub statuses: MemberStatuses,
    /// Whether all members exist and have been prepared.
    pub are_prepared: bool,
    /// Whether all sidecars may receive traffic.
    pub are_ready: bool,
    /// Whether a sidecar that starts after the main container has yet to stop, and must do so first.
    pub has_later_sidecar: bool,
    /// The member that keeps the task from serving, as in `init step migrate`.
    pub awaited: Option<String>,
    /// The first completing sidecar that has not succeeded.
    pub unfinished: Option<String>,
    /// The first completing sidecar that has begun and has not ended.
    pub working: Option<String>,
}

/// An event for an init step or a sidecar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberEvent {
    /// It is the member's turn to start.
    Begin,
    /// The sidecar has ended, and starts again after a backoff.
    Restart,
    /// The sidecar runs its next `pre_stop` hook, although it is not yet its turn to stop.
    RunStopHook,
    /// The member stops until its next turn. The duration replaces its grace period.
    Halt(Option<Duration>),
}

/// Options for stopping a run. A field that is `None` uses the value from the container's spec.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StopOptions {
    /// The stop signal.
    pub signal: Option<i32>,
    /// The grace period between the stop signal and `SIGKILL`.
    pub grace: Option<Duration>,
}

impl StopOptions {
    /// The options that represent `kill` with `SIGKILL`, as opposed to a graceful stop.
    pub const KILL: Self = Self { signal: Some(signal::KILL), grace: Some(Duration::MAX) };

    /// Returns whether these options are [`Self::KILL`].
    pub fn is_kill(&self) -> bool {
        *self == Self::KILL
    }
}

/// An operation that the state machine asks the I/O layer to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Prepare the container's image, volumes and directories.
    Prepare,
    /// Start a run of the container.
    Start {
        /// The number of the run.
        generation: u64,
    },
    /// Send a signal to the container's init process.
    Signal(i32),
    /// Send `SIGKILL` to every process in the container.
    Kill,
    /// Unpause the container, because frozen processes cannot exit.
    Resume,
    /// Run this health probe.
    Probe(Check),
    /// Run a lifecycle hook.
    Hook {
        phase: HookPhase,
        /// The hook's zero-based index within its phase.
        index: u32,
        /// Whether to unpause the container first.
        thaw: bool,
    },
    /// Remove all of the container's resources from the node.
    Remove {
        /// Whether to remove its anonymous volumes too.
        volumes: bool,
    },
}

impl Action {
    /// Returns the signal that this action sends, if any.
    pub fn signal(&self) -> Option<i32> {
        match self {
            Self::Signal(signal) => Some(*signal),
            Self::Kill => Some(signal::KILL),
            _ => None,
        }
    }
}
