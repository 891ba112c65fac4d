//! Stores the request counts that agents report during canary releases.

use std::sync::Arc;

use api::dispatcher::CanaryReport;
use model::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::nodes::worker_input::CanaryLedger;
use crate::raft::store::Store;

/// The ledger that all sessions share.
pub struct CanaryReports {
    start: Instant,
    ledger: Mutex<CanaryLedger>,
}

impl Default for CanaryReports {
    fn default() -> Self {
        Self { start: Instant::now(), ledger: Mutex::default() }
    }
}

impl CanaryReports {
    /// Adds a node's report. Totals are proposed in the background, so that the node's heartbeats are not delayed.
    ///
    /// # Errors
    /// Fails if the report is malformed.
    pub fn record(&self, store: &Arc<Store>, node: NodeId, report: CanaryReport) -> Result<(), api::Error> {
        let state = store.snapshot();
        let mut commands = Vec::new();
        for stats in report.stats.into_iter().take(state.services.len()) {
            commands.extend(self.ledger.lock().record(&state, node, &stats.try_into()?, self.start.elapsed()));
        }

        if !commands.is_empty() {
            let store = store.clone();
            tokio::spawn(async move {
                if let Err(error) = store.propose(commands).await {
                    tracing::debug!(%error, "failed to store canary request counts, will retry with the next report");
                }
            });
        }
        Ok(())
    }
}
