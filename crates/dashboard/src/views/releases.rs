//! The release history of a stack, and the differences between two releases.

use std::time::Duration;

use api::control::{ListReleasesRequest, PlanAction, ReleaseSummary, ServicePlan};
use model::{ReleaseStatus, Timestamp};
use serde::{Deserialize, Serialize};

use super::rows::millis;
use super::stacks::Commit;
use crate::app::App;
use crate::error::Result;
use crate::spec::{self, Action, ObjectDiff};

/// How often the history is fetched.
pub const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// How often a comparison is repeated. A release never changes, but it can be deleted.
pub const DIFF_INTERVAL: Duration = Duration::from_secs(60);

/// A release in the history.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ReleaseRow {
    number: u64,
    at: Option<i64>,
    actor: String,
    commit: Option<Commit>,
    rollback_of: Option<u64>,
    #[cfg_attr(test, ts(type = "'running' | 'succeeded' | 'paused' | 'rolled back' | 'replaced'"))]
    status: &'static str,
    failure: Option<String>,
    kept: Vec<String>,
    /// `None` if the previous release is no longer kept.
    changes: Option<Vec<ServiceChange>>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ServiceChange {
    service: String,
    action: Action,
    keys: Vec<String>,
}

/// The numbers of two releases, in any order, and whether to include sensitive values.
#[derive(Clone, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Comparison {
    stack: String,
    from: u64,
    to: u64,
    #[serde(default)]
    reveal: bool,
}

/// Lists the releases of a stack, newest first.
pub async fn list(app: App, stack: String) -> Result<Vec<ReleaseRow>> {
    Ok(rows(app.client().control.list_releases(ListReleasesRequest { stack }).await?.into_inner().releases))
}

/// Compares two releases. Fails with 404 if one of them is not kept.
pub async fn diff(app: App, Comparison { stack, from, to, reveal }: Comparison) -> Result<Vec<ObjectDiff>> {
    let (before, after) = futures::future::try_join(app.release(&stack, from), app.release(&stack, to)).await?;
    Ok(spec::diff_releases(&before, &after, reveal))
}

fn rows(releases: Vec<ReleaseSummary>) -> Vec<ReleaseRow> {
    let row = |(index, release): (usize, ReleaseSummary)| ReleaseRow {
        number: release.number,
        at: millis(Timestamp(release.at)),
        status: ReleaseStatus::from(release.status()).as_str(),
        failure: Some(explain::failure::plain(&release.failure)).filter(|failure| !failure.is_empty()),
        kept: release.kept,
        commit: release.source.and_then(|source| source.try_into().ok()).as_ref().map(Commit::new),
        actor: release.actor,
        rollback_of: (release.rollback_of > 0).then_some(release.rollback_of),
        // The managers report every service of the oldest release as created.
        changes: (index > 0 || release.number == 1).then(|| release.services.into_iter().map(change).collect()),
    };
    releases.into_iter().enumerate().rev().map(row).collect()
}

fn change(plan: ServicePlan) -> ServiceChange {
    let action = match plan.action() {
        PlanAction::Created => Action::Added,
        PlanAction::Removed => Action::Removed,
        _ => Action::Changed,
    };
    ServiceChange { service: plan.name, action, keys: plan.differences.into_iter().map(|diff| diff.key).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_unknown_once_the_previous_release_is_dropped() {
        let known = |numbers: [u64; 2]| {
            let releases = numbers.map(|number| ReleaseSummary { number, ..ReleaseSummary::default() });
            Vec::from_iter(rows(releases.into()).iter().map(|row| (row.number, row.changes.is_some())))
        };
        assert_eq!(known([1, 2]), [(2, true), (1, true)]);
        assert_eq!(known([4, 5]), [(5, true), (4, false)]);
    }
}
