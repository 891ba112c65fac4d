//! Decides which certificates to order, issue and delete, and when to retry. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use model::backoff::exponential;
use model::{CertificateSource, Timestamp};

use super::advice::Advice;
use crate::nodes::worker_input::sanitize_line;
use crate::state::State;
use crate::state::certificates::{DnsRecord, HostCertificate, Issued, OrderFailure};

/// The number of ACME orders that may be in progress.
pub const ORDERS_MAX: usize = 8;
/// The number of requests for renewal information that may be in progress.
const QUESTIONS_MAX: usize = 16;
/// The number of local certificates in one log entry.
pub const BATCH_MAX: usize = 100;
/// The number of records that are kept for hosts without a route.
pub const UNUSED_MAX: usize = 1000;
const HOUR: Duration = Duration::from_secs(3600);
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// The number of consecutive failures after which an order is replaced, in case the order itself causes them.
const RESUMES_MAX: u32 = 10;
/// The number of attempts to remove a DNS record, which take about two days.
const REMOVALS_MAX: u32 = 20;
const REASON_MAX: usize = 500;
/// Separates the reasons why the two challenge types failed.
const EARLIER: &str = "; before that, ";

/// The work that is due, as lists of hosts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The ACME orders to start or resume.
    pub order: Vec<String>,
    /// The certificates to issue with the local CA.
    pub issue: Vec<String>,
    /// The certificates whose renewal information is to be fetched.
    pub ask: Vec<String>,
    /// The hosts whose DNS records are to be removed.
    pub clean: Vec<String>,
    /// The records to delete.
    pub delete: Vec<String>,
    /// When the next renewal, retry or request for renewal information is due.
    pub wake_at: Option<Timestamp>,
}

impl Plan {
    fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |other| other.min(at)));
    }
}

/// Returns the work that is due. `active` holds the hosts whose orders this leader is working on.
pub fn plan(state: &State, active: &BTreeSet<String>, advice: &Advice, now: Timestamp) -> Plan {
    let mut plan = cleanups(state, active, now);
    let mut orders = Vec::new();
    let mut questions = Vec::new();
    let mut managed = BTreeSet::new();
    let empty = HostCertificate::default();
    for host in state.route_hosts() {
        let directory = match state.certificate_source(host) {
            Some(CertificateSource::Acme) => Some(state.certificates.acme.directory_url()),
            Some(CertificateSource::Local) => None,
            Some(CertificateSource::Secrets) | None => continue,
        };

        managed.insert(host);
        let record = state.certificates.hosts.get(host).map_or(&empty, AsRef::as_ref);
        let due_at = due_at(record, directory, |issued| advice.renew_at(host, issued), now);
        if due_at > now {
            plan.wake(due_at);
            let in_service = record.issued.as_ref().filter(|_| directory.is_some() && record.failure.is_none());
            match in_service.map(|issued| advice.ask_at(host, issued)) {
                Some(ask_at) if ask_at <= now => questions.push((ask_at, host)),
                Some(ask_at) => plan.wake(ask_at),
                None => {}
            }
        } else if directory.is_none() {
            plan.issue.push(host.to_owned());
        } else if !active.contains(host) && !plan.clean.iter().any(|other| other == host) {
            // Hosts that keep failing go last, so that they cannot starve the others.
            orders.push((record.failure.as_ref().map_or(0, |failure| failure.count), due_at, host));
        }
    }

    plan.issue.truncate(BATCH_MAX);
    questions.sort_unstable();
    plan.ask = questions.into_iter().take(QUESTIONS_MAX).map(|(_, host)| host.to_owned()).collect();

    orders.sort_unstable();
    let free = ORDERS_MAX.saturating_sub(active.len() + plan.clean.len());
    plan.order = orders.into_iter().take(free).map(|(_, _, host)| host.to_owned()).collect();
    plan.delete = obsolete(state, |host| managed.contains(host) || active.contains(host), now);
    plan
}

/// Plans the removal of the DNS records that no running attempt needs, whatever has become of their routes.
fn cleanups(state: &State, active: &BTreeSet<String>, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    for (host, record) in state.certificates.hosts.iter().filter(|(host, _)| !active.contains(*host)) {
        if record.dns_records.iter().any(|it| is_removal_due(it, now)) {
            plan.clean.push(host.clone());
        } else {
            record.dns_records.iter().for_each(|it| plan.wake(it.retry_at));
        }
    }

    plan.clean.truncate(ORDERS_MAX.saturating_sub(active.len()));
    plan
}

/// Returns whether the record's backoff is over, or was set by a leader with a wrong clock.
pub fn is_removal_due(record: &DnsRecord, now: Timestamp) -> bool {
    record.retry_at <= now || record.retry_at.since(now) > HOUR * 24
}

/// Returns a record that could not be removed with its next backoff, or `None` after the last attempt.
pub fn after_failed_removal(record: &DnsRecord, now: Timestamp) -> Option<DnsRecord> {
    let retry_at = now.plus(exponential(Duration::from_secs(5), HOUR * 6, record.failures));
    let failures = record.failures.saturating_add(1);
    (failures < REMOVALS_MAX).then(|| DnsRecord { failures, retry_at, ..record.clone() })
}

/// Returns when a host needs a certificate from `directory`, which is `None` for the local CA.
fn due_at(
    record: &HostCertificate,
    directory: Option<&str>,
    renew_at: impl Fn(&Issued) -> Timestamp,
    now: Timestamp,
) -> Timestamp {
    let current =
        record.issued.as_ref().filter(|issued| issued.directory.as_deref() == directory && record.retained.is_none());
    match (&record.failure, current) {
        // A time so far ahead was written by a leader with a wrong clock.
        (Some(failure), _) if failure.retry_at.since(now) > RETRY_AFTER_MAX * 2 => now,
        (Some(failure), _) if directory.is_some() => failure.retry_at,
        (None, Some(issued)) if directory.is_none() && issued.issued_at.since(now) > HOUR * 24 => now,
        (None, Some(issued)) if record.order.is_none() && !record.is_renewal_requested => renew_at(issued),
        _ => now,
    }
}

/// Returns the unused records to delete. ACME certificates and backoffs outlive their routes, so that removing and
/// deploying a stack repeatedly does not reach the server's rate limits.
fn obsolete(state: &State, is_used: impl Fn(&str) -> bool, now: Timestamp) -> Vec<String> {
    let keep_until = |record: &HostCertificate| {
        let expiry = record.issued.as_ref().filter(|it| it.directory.is_some()).map(|it| it.expires_at);
        // An interrupted order may already have a certificate at the server. Only the size limit removes it.
        let resumable = record.order.as_ref().map(|_| now.plus(HOUR));
        expiry.max(resumable).max(record.failure.as_ref().map(|failure| failure.retry_at))
    };

    let unused =
        state.certificates.hosts.iter().filter(|(host, record)| !is_used(host) && record.dns_records.is_empty());
    let mut unused = Vec::from_iter(unused.map(|(host, record)| (keep_until(record), host)));
    unused.sort_unstable();
    let expired = unused.partition_point(|(until, _)| *until <= Some(now));
    unused.truncate(expired.max(unused.len().saturating_sub(UNUSED_MAX)));
    unused.into_iter().map(|(_, host)| host.clone()).collect()
}

/// The ways in which an attempt can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The server is unreachable, overloaded or rate-limiting. The order can be resumed.
    Unavailable { retry_after: Duration },
    /// The server could not validate the challenge.
    Validation,
    /// The server rejected the request, or its response is unusable.
    Rejected,
}

/// Returns the record of a host that has received a certificate.
pub fn after_success(record: &HostCertificate, issued: Issued) -> HostCertificate {
    HostCertificate {
        issued: Some(issued),
        prefers_tls_alpn: record.prefers_tls_alpn,
        dns_records: record.dns_records.clone(),
        ..HostCertificate::default()
    }
}

/// Returns the record of a host after a failed attempt. Its certificate stays in service.
pub fn after_failure(record: &HostCertificate, kind: FailureKind, reason: &str, now: Timestamp) -> HostCertificate {
    let mut next = record.clone();
    let earlier = next.failure.take().unwrap_or_default();
    let count = earlier.count.saturating_add(1);
    let mut validations = earlier.validations;
    let mut reason = sanitize_line(reason, REASON_MAX);
    let delay = match kind {
        FailureKind::Unavailable { retry_after } => {
            exponential(Duration::from_secs(5), HOUR, earlier.count).max(retry_after.min(RETRY_AFTER_MAX))
        }
        FailureKind::Rejected => exponential(Duration::from_secs(60), HOUR * 6, earlier.count),
        FailureKind::Validation => {
            (next.prefers_tls_alpn, validations) = (!next.prefers_tls_alpn, validations.saturating_add(1));
            if earlier.validations == 0 {
                Duration::ZERO
            } else {
                reason.extend([EARLIER].into_iter().chain(earlier.reason.split(EARLIER).next()));
                // Let's Encrypt allows five failed validations per host and hour.
                exponential(Duration::from_secs(120), HOUR * 6, (earlier.validations - 1).saturating_mul(2))
            }
        }
    };

    // The failed challenges belonged to earlier orders. This one may already have a certificate at the server.
    let is_stuck = count.saturating_sub(validations).is_multiple_of(RESUMES_MAX);
    if !matches!(kind, FailureKind::Unavailable { .. }) || is_stuck {
        next.order = None;
    }
    HostCertificate { failure: Some(OrderFailure { count, validations, reason, retry_at: now.plus(delay) }), ..next }
}

/// Returns whether a requested renewal has no result yet. The fallback to the other challenge is part of the attempt.
pub fn is_renewing(record: &HostCertificate) -> bool {
    record.is_renewal_requested && record.failure.as_ref().is_none_or(|it| it.count == 1 && it.validations == 1)
}
