//! Logs and counts the repairs Orca makes after other programs change the node's network.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::event::EventType;
use model::{Metric, NodeId};
use net::plan::{Drift, DriftKind};
use parking_lot::Mutex;

use crate::events::Events;

/// Reports network repairs as events and counts them since the daemon started.
pub struct DriftReporter {
    node: NodeId,
    events: Arc<Events>,
    counts: Mutex<BTreeMap<DriftKind, u64>>,
}

impl DriftReporter {
    pub fn new(node: NodeId, events: Arc<Events>) -> Self {
        Self { node, events, counts: Mutex::default() }
    }

    /// Logs a repair, emits an event for it and increments its counter.
    pub(super) fn record_repair(&self, difference: &Drift) {
        tracing::warn!("repaired an external change to the node's network: {difference}");
        let attributes = [("part", difference.kind.as_str().to_owned()), ("what", difference.to_string())];
        self.events.record(EventType::Daemon, "repair", self.node.to_string(), &attributes);
        *self.counts.lock().entry(difference.kind).or_default() += 1;
    }

    /// Logs and emits an event for a problem that needs an administrator to fix it.
    pub(super) fn report_problem(&self, action: &str, what: String) {
        tracing::error!("{what}");
        self.events.record(EventType::Daemon, action, self.node.to_string(), &[("what", what)]);
    }

    /// Returns the repair counters, one per kind of object.
    pub fn metric(&self) -> Metric {
        let counts = self.counts.lock();
        let each =
            DriftKind::ALL.map(|part| (part.as_str().to_owned(), counts.get(&part).copied().unwrap_or_default()));
        let help = "Number of external changes to the node's network that were repaired, by kind.";
        Metric::counter("orca_network_repairs_total", help).with_labeled_values("part", each)
    }
}
