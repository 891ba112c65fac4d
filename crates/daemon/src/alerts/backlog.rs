//! Remembers which alerts the single recipients of a target have missed. Pure.
//!
//! The log counts an alert as sent once any recipient has it, so that no recipient gets it twice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager::nodes::worker_input::sanitize_line;
use model::backoff::exponential;
use model::{AlertRecord, Timestamp};

const SUMMARY_MAX: usize = 900;

/// The recipients that a message has not reached although others have it, each with the reason.
pub type Refusals = BTreeMap<String, String>;

/// What each failing recipient of one target lacks.
#[derive(Default)]
pub struct Backlog(BTreeMap<String, Missed>);

#[derive(Default)]
struct Missed {
    records: BTreeSet<(String, Timestamp)>,
    error: String,
    failures: u32,
    last_attempt: Duration,
}

fn identify(record: &AlertRecord) -> (String, Timestamp) {
    (record.alert.key.clone(), record.since)
}

/// Names the recipients and their errors in one line.
pub fn summarize<'a>(refusals: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let lines = refusals.into_iter().map(|(recipient, error)| format!("cannot send to {recipient}: {error}"));
    sanitize_line(&Vec::from_iter(lines).join("; "), SUMMARY_MAX)
}

impl Backlog {
    /// Records that `recipient` has not received `records`.
    pub fn add(&mut self, recipient: String, error: String, records: &[AlertRecord], clock: Duration) {
        let missed = self.0.entry(recipient).or_default();
        missed.records.extend(records.iter().map(identify));
        missed.error = error;
        missed.failures = missed.failures.saturating_add(1);
        missed.last_attempt = clock;
    }

    /// Records that the recipients that `is_reached` accepts have received `records`.
    pub fn settle(&mut self, records: &[AlertRecord], is_reached: impl Fn(&str) -> bool) {
        let received = BTreeSet::from_iter(records.iter().map(identify));
        self.0.retain(|recipient, missed| {
            if !is_reached(recipient) {
                return true;
            }

            missed.records.retain(|record| !received.contains(record));
            !missed.records.is_empty()
        });
    }

    /// Forgets the records that the log no longer has.
    pub fn trim(&mut self, log: &[AlertRecord]) {
        for missed in self.0.values_mut() {
            missed.records.retain(|(key, since)| log.iter().any(|it| it.alert.key == *key && it.since == *since));
        }
    }

    /// Returns a recipient whose next attempt is due, with the present state of what it has missed.
    pub fn due(&self, log: &[AlertRecord], usual: Duration, clock: Duration) -> Option<(String, Vec<AlertRecord>)> {
        let is_due = |it: &Missed| clock - it.last_attempt >= exponential(usual / 8, usual * 5, it.failures);
        let waiting = self.0.iter().filter(|(_, missed)| !missed.records.is_empty() && is_due(missed));
        let (recipient, missed) = waiting.min_by_key(|(_, missed)| missed.last_attempt)?;

        let records = log.iter().filter(|record| missed.records.contains(&identify(record)));
        Some((recipient.clone(), records.cloned().collect()))
    }

    /// Describes the failing recipients, if there are any.
    pub fn error(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| summarize(self.0.iter().map(|(recipient, missed)| (recipient, &missed.error))))
    }
}
