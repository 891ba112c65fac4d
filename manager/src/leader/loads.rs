//! The latest load report of each node. Reports repeat, so a new leader needs none of the earlier ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::NodeId;
use model::load::{LoadReport, REPORT_LIFETIME};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The dispatcher records reports here, and the autoscaler reads them.
#[derive(Default)]
pub struct LoadTable {
    reports: Mutex<BTreeMap<NodeId, (Instant, Arc<LoadReport>)>>,
    demand: Notify,
}

impl LoadTable {
    /// Replaces the report of `node` with a validated one.
    pub fn record(&self, node: NodeId, report: LoadReport) {
        let report = Arc::new(report);
        let replaced = self.reports.lock().insert(node, (Instant::now(), Arc::clone(&report)));
        let previous = replaced.map(|(_, previous)| previous).unwrap_or_default();

        let mut waiting = report.services.iter().filter(|(_, load)| load.waiting > 0);
        if waiting.any(|(id, _)| previous.services.get(id).is_none_or(|load| load.waiting == 0)) {
            self.demand.notify_one();
        }
    }

    /// Returns the reports that are younger than [`REPORT_LIFETIME`], and forgets the others.
    pub fn latest(&self) -> BTreeMap<NodeId, Arc<LoadReport>> {
        let mut reports = self.reports.lock();
        reports.retain(|_, (received, _)| received.elapsed() < REPORT_LIFETIME);
        reports.iter().map(|(node, (_, report))| (*node, Arc::clone(report))).collect()
    }

    /// Waits until a service has begun to have waiting requests on a node, since the last such wait ended.
    pub async fn demand(&self) {
        self.demand.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use model::ServiceId;
    use model::load::RequestLoad;

    use super::*;

    #[test]
    fn first_waiting_request_is_signalled_and_reports_expire() {
        let table = LoadTable::default();
        for (waiting, is_signalled) in [(0, false), (1, true), (2, false), (0, false), (1, true)] {
            let services = [(ServiceId::from_random(1), RequestLoad { waiting, ..RequestLoad::default() })].into();
            table.record(NodeId::from_random(1), LoadReport { services, ..LoadReport::default() });
            assert_eq!(table.demand().now_or_never().is_some(), is_signalled);
        }

        table.reports.lock().values_mut().for_each(|(received, _)| *received -= REPORT_LIFETIME);
        assert!(table.latest().is_empty());
    }
}
