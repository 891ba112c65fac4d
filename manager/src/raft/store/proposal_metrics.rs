//! Metrics of the changes that this manager proposes.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use model::{Metric, Timestamp};

use crate::error::Error;

/// Counters for proposal outcomes since the manager started.
#[derive(Debug, Default)]
pub struct ProposalMetrics {
    applied: AtomicU64,
    refused: AtomicU64,
    failed: AtomicU64,
    overloaded: AtomicU64,
    /// Total duration of applied and rejected proposals, in microseconds.
    total_micros: AtomicU64,
    /// The time when this manager last ran the planner as the leader, or 0 if it never has.
    planned_at: AtomicI64,
}

impl ProposalMetrics {
    /// Records the outcome and duration of one proposal.
    pub fn record<T>(&self, result: &Result<T, Error>, took: Duration) {
        let counter = match result {
            Ok(_) => &self.applied,
            Err(Error::Rejected(_)) => &self.refused,
            Err(_) => &self.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        if !matches!(result, Err(error) if !matches!(error, Error::Rejected(_))) {
            self.total_micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    /// Records that a user's change was not proposed because of overload.
    pub fn record_overload(&self) {
        self.overloaded.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that the leader computed a plan at `now`.
    pub fn record_plan(&self, now: Timestamp) {
        self.planned_at.store(now.0, Ordering::Relaxed);
    }

    pub(crate) fn metrics(&self) -> [Metric; 4] {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let planned = Metric::gauge(
            "orca_last_plan_time_seconds",
            "Unix time of this manager's last reconciliation as the leader.",
        );
        let planned_at = Timestamp(self.planned_at.load(Ordering::Relaxed));
        let results = [("applied", &self.applied), ("refused", &self.refused), ("failed", &self.failed)];

        [
            Metric::counter("orca_proposals_total", "Changes proposed by this manager, by result.")
                .with_labeled_values("result", results.map(|(result, counter)| (result.to_owned(), read(counter)))),
            Metric::counter("orca_proposal_seconds_total", "Total duration of applied and refused proposals.")
                .with_value(Duration::from_micros(read(&self.total_micros)).as_secs_f64()),
            Metric::counter(
                "orca_overload_refusals_total",
                "Changes that this manager did not propose because it was overloaded.",
            )
            .with_value(read(&self.overloaded) as f64),
            planned.with_value(planned_at.since(Timestamp::NEVER).as_secs_f64()),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposals_are_counted_by_result() {
        let proposals = ProposalMetrics::default();
        proposals.record(&Ok(()), Duration::from_millis(1_500));
        proposals.record::<()>(&Err(Error::NotLeader), Duration::from_secs(9));
        let text = model::exposition(&proposals.metrics());
        assert!(text.contains("{result=\"applied\"} 1\n"), "{text}");
        assert!(text.contains("{result=\"failed\"} 1\n"), "{text}");
        assert!(text.contains("orca_proposal_seconds_total 1.5\n"), "{text}");
        assert!(text.contains("orca_last_plan_time_seconds 0\n"), "{text}");
        proposals.record_plan(Timestamp(2_500_000_000));
        assert!(model::exposition(&proposals.metrics()).contains("orca_last_plan_time_seconds 2.5\n"));
    }
}
