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

mod boot;
mod drain;
mod event;
mod group;
mod hooks;
mod interrupt;
mod machine;
mod passive;
mod policy;
mod probes;
mod readiness;
mod restart_window;
mod state;
mod status;
mod stop;
#[cfg(test)]
pub(crate) mod tests;

pub use drain::Drain;
pub use event::{Action, Event, StopOptions};
pub use group::{MainEvent, MemberEvent, MemberSummary, Round};
pub use hooks::{HookCounts, HookPhase, HookResult};
pub use machine::StateMachine;
pub use policy::Policy;
pub use readiness::{LISTEN_TIMEOUT, awaited_ports, listen_message, must_open_port};
pub use state::{ContainerState, DesiredState, Exit, PersistedState};
