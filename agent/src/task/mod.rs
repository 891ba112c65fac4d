//! The lifecycle state machine of one container and of the task that owns it. Pure. [`StateMachine::step`] takes an
//! event and the time and returns actions. The I/O layer performs them and reports the results as further events.
//!
//! ```text
//! New -> Preparing -> Prepared -> Starting -> Running -> Waiting -> Starting …   (restart policy)
//!            |                       |           |
//!         Rejected                 Exited <------+--> Removing -> Removed
//! ```
//!
//! Every step ends in `reconcile`, which considers only the desired and current state. An action lost in a daemon crash
//! is therefore repeated by the next daemon.
//!
//! The machine consists of parts. Each has private fields and owns its transitions, and `machine` has the rules that
//! involve several of them.
//! - `intent`: whether a user has stopped the container, and whether a new run is due
//! - `stop`: the stop signal and the grace period
//! - `hooks`: the progress of the `post_start` and `pre_stop` hooks
//! - `health`: the health of the current run, and what ended the last one
//! - `restarts`: the counters of the restart policy
//! - `recovery`: the first start after a restart of the daemon
//! - `interruption`: the end of a run in a shutdown of the node
//! - `supervision`: what the daemon may do to the container

mod drain;
mod event;
mod health;
mod hooks;
mod intent;
mod interruption;
mod machine;
mod policy;
mod readiness;
mod recovery;
mod restarts;
mod state;
mod stop;
mod supervision;
#[cfg(test)]
pub(crate) mod tests;

pub use drain::Drain;
pub use event::{Action, Event, MainEvent, MemberEvent, MemberSummary, StopOptions};
pub use hooks::{HookPhase, HookResult};
pub use machine::StateMachine;
pub use policy::{HookCounts, Policy};
pub use readiness::{LISTEN_TIMEOUT, awaited_ports, listen_message, must_open_port};
pub use state::{ContainerState, DesiredState, Exit, PersistedState, Round};
