//! Adds the report on a failed release to its alert.

use api::client::Connection;
use explain::Snapshot;
use explain::alerts::{add_failure, failure_of};
use futures::future::join_all;
use model::{Alert, AlertLog};

/// The most reports for which one round reads logs.
const FETCHES_MAX: usize = 16;

/// Adds the reports to `found`. Only an alert that is not in `log` yet gets log lines, because it is sent once.
pub async fn add_reports(viewer: &Connection, snapshot: &Snapshot, found: &mut [Alert], log: &AlertLog) {
    let mut fetches = Vec::new();
    for alert in found {
        let Some(mut report) = failure_of(snapshot, alert) else { continue };
        if fetches.len() == FETCHES_MAX || log.firing().any(|firing| firing.key == alert.key) {
            add_failure(alert, report);
            continue;
        }

        fetches.push(async move {
            report.fetch_details(viewer, snapshot).await;
            add_failure(alert, report);
        });
    }
    join_all(fetches).await;
}
