//! The manager's gRPC API, for clients, agents and joining nodes, and its metrics.
//!
//! [`middleware`] authenticates, authorizes and forwards each request. A handler converts the request, and proposes
//! commands or reads the state. It has no rules of its own.

pub(crate) mod backups;
pub mod control;
pub mod dispatcher;
pub mod membership;
pub mod metrics;
pub mod middleware;
pub mod pacing;
mod refusals;
mod throttle;
