//! `orca system audit|prune|reset`: commands that are not specific to one object.

mod audit;
mod prune;
mod reset;

pub use audit::{AuditArgs, audit, audit_events};
pub use prune::{PruneArgs, prune};
pub use reset::{ResetArgs, reset};
