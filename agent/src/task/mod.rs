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

mod drain;
mod event;
mod health;
mod hooks;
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
pub use event::{Action, Event, StopOptions};
pub use hooks::{HookCounts, HookPhase, HookResult};
pub use machine::StateMachine;
pub use machine::group::{MainEvent, MemberEvent, MemberSummary, Round};
pub use policy::Policy;
pub use readiness::{LISTEN_TIMEOUT, awaited_ports, listen_message, must_open_port};
pub use state::{ContainerState, DesiredState, Exit, PersistedState};
