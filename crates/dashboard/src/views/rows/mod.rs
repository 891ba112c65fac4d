//! The rows that several views share.

mod node;
mod service;
mod task;

use api::types::AuditEvent;
use model::Timestamp;
use serde::Serialize;

pub use explain::health::{Health, task_health};
pub use node::{NodeSummary, Reserved};
pub use service::ServiceSummary;
pub use task::{TaskRow, is_outdated};

/// Converts a time to Unix milliseconds. Returns `None` for an event that has not happened.
pub fn millis(at: Timestamp) -> Option<i64> {
    at.is_set().then_some(at.0 / 1_000_000)
}

/// An event of the audit log.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct EventRow {
    pub version: u64,
    pub at: Option<i64>,
    /// Empty for a change that the managers made.
    pub actor: String,
    pub kind: String,
    pub action: String,
    pub id: String,
    pub name: String,
    /// What changed, such as `replicas 2 → 3`.
    pub detail: String,
}

impl From<&AuditEvent> for EventRow {
    fn from(event: &AuditEvent) -> Self {
        let detail = explain::audit_changes(event).replace(" -> ", " → ").replace("updatestate ", "rollout ");
        let AuditEvent { version, at, actor, kind, action, id, name, attributes: _, stack: _ } = event.clone();
        Self { version, at: millis(Timestamp(at)), actor, kind, action, id, name, detail }
    }
}
