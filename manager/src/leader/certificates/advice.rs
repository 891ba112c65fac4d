//! Decides when to ask for a certificate's renewal information (RFC 9773), and what follows from the answer. Pure.
//!
//! Only the leader's memory holds the result. A new leader asks again, and picks the same time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use model::Timestamp;
use model::backoff::exponential;

use crate::state::certificates::Issued;

/// The delay of the first request, after which all replicas of the server know the certificate.
const FIRST_DELAY: Duration = Duration::from_secs(10);
/// The interval between requests if the server names none, and the bounds of one that it names (section 4.3).
const INTERVAL: Duration = Duration::from_secs(6 * 3600);
const INTERVAL_MIN: Duration = Duration::from_secs(60);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);

/// The result of a request for renewal information.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Window { window: Range<Timestamp>, retry_after: Option<Duration> },
    NotOffered,
    Failed { retry_after: Duration },
}

/// What the server has advised for the certificate of each host.
#[derive(Debug, Default)]
pub struct Advice(BTreeMap<String, HostAdvice>);

#[derive(Debug, Clone, Copy)]
struct HostAdvice {
    /// Identifies the certificate.
    issued_at: Timestamp,
    /// Keeps a server that calls every certificate due from causing one order after another.
    not_before: Timestamp,
    renew_at: Option<Timestamp>,
    ask_at: Timestamp,
    failures: u32,
}

impl Advice {
    /// Returns when to renew: at the advised time, and at the latest when it would happen without advice.
    pub fn renew_at(&self, host: &str, issued: &Issued) -> Timestamp {
        let advised = self.about(host, issued).renew_at;
        advised.map_or(issued.renew_at(), |at| at.min(issued.renew_at()))
    }

    /// Returns when to ask the server.
    pub fn ask_at(&self, host: &str, issued: &Issued) -> Timestamp {
        self.about(host, issued).ask_at
    }

    /// Records an answer about `issued`. A failed request leaves the earlier advice in force.
    pub fn record(&mut self, host: &str, issued: &Issued, answer: Answer, now: Timestamp) {
        let mut advice = self.about(host, issued);
        let failures = std::mem::take(&mut advice.failures);
        let interval = match answer {
            Answer::Window { window, retry_after } => {
                advice.renew_at = Some(pick(&window, issued).max(advice.not_before));
                retry_after.unwrap_or(INTERVAL)
            }
            Answer::NotOffered => INTERVAL,
            Answer::Failed { retry_after } => {
                advice.failures = failures.saturating_add(1);
                exponential(INTERVAL_MIN, INTERVAL, failures).max(retry_after)
            }
        };

        advice.ask_at = now.plus(interval.clamp(INTERVAL_MIN, INTERVAL_MAX));
        self.0.insert(host.to_owned(), advice);
    }

    /// Forgets the hosts that `is_kept` rejects.
    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.0.retain(|host, _| is_kept(host));
    }

    fn about(&self, host: &str, issued: &Issued) -> HostAdvice {
        let issued_at = issued.issued_at;
        let last = self.0.get(host);
        if let Some(advice) = last.filter(|it| it.issued_at == issued_at) {
            return *advice;
        }

        let follows_advice = last.and_then(|it| it.renew_at).is_some_and(|at| at <= issued_at);
        let not_before = if follows_advice { issued_at.plus(INTERVAL) } else { issued_at };
        HostAdvice { issued_at, not_before, renew_at: None, ask_at: issued_at.plus(FIRST_DELAY), failures: 0 }
    }
}

/// Picks a time in `window`. The certificate's serial number and key are the source of randomness.
fn pick(window: &Range<Timestamp>, issued: &Issued) -> Timestamp {
    let share = f64::from(crc32fast::hash(issued.pair.chain.as_bytes())) / f64::from(u32::MAX);
    window.start.plus(window.end.since(window.start).mul_f64(share))
}
