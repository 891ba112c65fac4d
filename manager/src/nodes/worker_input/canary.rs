//! Adds up the request counts that nodes report during canary releases.
//!
//! Reports are cumulative, so a lost or repeated report changes nothing. Only the totals are written to the log.

use std::collections::BTreeMap;
use std::time::Duration;

use model::proxy::{CanaryStats, RequestCounts};
use model::{CanaryEvidence, CanaryStatus, NodeId, ServiceId};

use crate::state::{Command, State};

/// The minimum time between two log entries for one release, however many nodes report and however often.
const WRITE_INTERVAL: Duration = Duration::from_millis(900);
/// The largest plausible number of requests in one report.
const MAX_REQUESTS: u64 = 1 << 40;

/// The leader's request counts. It holds at most one report per node and running release.
#[derive(Debug, Clone, Default)]
pub struct CanaryLedger {
    releases: BTreeMap<(ServiceId, u64), Tally>,
}

#[derive(Debug, Clone, Default)]
struct Tally {
    total: CanaryEvidence,
    /// Whether `total` began with another leader's counts. They may include any part of a node's first report.
    is_inherited: bool,
    last_reports: BTreeMap<NodeId, CanaryEvidence>,
    next_write: Duration,
}

impl CanaryLedger {
    /// Adds a node's report, and returns the command that stores the new total if one is due. `now` is monotonic time.
    /// Implausible reports, and reports about a release that is not receiving requests, are dropped.
    pub fn record(&mut self, state: &State, node: NodeId, stats: &CanaryStats, now: Duration) -> Option<Command> {
        let key = (stats.service, stats.release);
        let stored =
            observed(state, key).filter(|_| is_plausible(&stats.stable) && is_plausible(&stats.canary))?.evidence;
        if !self.releases.contains_key(&key) {
            self.releases.retain(|key, _| observed(state, *key).is_some());
        }

        let tally = self.releases.entry(key).or_default();
        if stored.requests() > tally.total.requests() {
            *tally = Tally { total: stored, is_inherited: true, ..Tally::default() };
        }

        tally.add(node, CanaryEvidence { stable: stats.stable, canary: stats.canary });
        if now < tally.next_write || tally.total.requests() == stored.requests() {
            return None;
        }

        tally.next_write = now + WRITE_INTERVAL;
        let CanaryEvidence { stable, canary } = tally.total;
        Some(Command::RecordCanary(Box::new(CanaryStats { stable, canary, ..*stats })))
    }
}

impl Tally {
    fn add(&mut self, node: NodeId, report: CanaryEvidence) {
        let last = match self.last_reports.insert(node, report) {
            None if self.is_inherited => return,
            Some(last) if counters(&last).zip(counters(&report)).all(|(last, now)| last <= now) => last,
            // The node's proxy has started or restarted.
            _ => CanaryEvidence::default(),
        };

        let totals = [&mut self.total.stable, &mut self.total.canary].into_iter();
        let totals =
            totals.flat_map(|it| it.responses.iter_mut().chain(&mut it.latencies).chain([&mut it.latency_sum_micros]));
        for (total, (last, now)) in totals.zip(counters(&last).zip(counters(&report))) {
            *total = total.saturating_add(now - last);
        }
    }
}

fn counters(evidence: &CanaryEvidence) -> impl Iterator<Item = u64> {
    let versions = [evidence.stable, evidence.canary].into_iter();
    versions.flat_map(|it| it.responses.into_iter().chain(it.latencies).chain([it.latency_sum_micros]))
}

fn observed(state: &State, (service, release): (ServiceId, u64)) -> Option<&CanaryStatus> {
    let service = state.services.get(&service)?;
    service.canary().filter(|_| service.traffic_split().is_some_and(|it| it.release == release && it.weight > 0))
}

fn is_plausible(counts: &RequestCounts) -> bool {
    counts.requests().max(counts.latencies.into_iter().fold(0, u64::saturating_add)) <= MAX_REQUESTS
}
