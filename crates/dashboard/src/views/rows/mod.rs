//! The rows that several views share.

mod node;
mod service;
mod task;

use api::types::AuditEvent;
use model::Timestamp;
use serde::Serialize;

pub use node::{NodeSummary, Reserved};
pub use service::{ServiceSummary, awaits_promotion, has_failed_run};
pub use task::{TaskRow, is_outdated, task_health};

/// How an object is doing, from the least to the most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Not running, on purpose.
    Stopped,
    Complete,
    Healthy,
    /// Changing, with no sign of trouble.
    Starting,
    Degraded,
    Failing,
}

impl Health {
    /// Returns whether an operator should look at the object.
    pub fn needs_attention(self) -> bool {
        self >= Self::Degraded
    }
}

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
