//! Backoff and timeouts for reconnecting to managers. Pure.

use std::time::Duration;

/// Initial delay before reconnecting. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Maximum timeout for connecting to a remote manager, unless the reconnect window is longer.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The connect timeout as a multiple of the current backoff delay. Early timeouts are short, so that this node can try
/// another manager before it is marked down if one manager hangs.
const CONNECT_FACTOR: u32 = 10;
/// The timeout that a link needs, as a multiple of the time that connecting takes. That is three round trips, and the
/// keepalive must outlast two lost packets in a row.
const LINK_FACTOR: u32 = 3;
/// The longest timeout that a link can ask for.
const LINK_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// The backoff state of the attempts to connect to a manager.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backoff {
    /// The number of attempts that failed or whose sessions ended.
    pub failures: usize,
    /// The number of times that the delay has doubled since the last accepted session.
    doublings: u32,
    /// The reconnect window, which is zero in a small cluster.
    pub window: Duration,
    /// Whether the latest attempt opened a session.
    had_session: bool,
    /// The timeout that the link of the latest connection needs.
    link_timeout: Duration,
}

impl Backoff {
    fn delay(self) -> Duration {
        model::backoff::exponential(BACKOFF_MIN, BACKOFF_MAX, self.doublings)
    }

    /// Returns the timeout for the next connection attempt. It is also that connection's keepalive timeout.
    pub fn connect_timeout(self) -> Duration {
        (self.delay() * CONNECT_FACTOR).min(CONNECT_TIMEOUT).max(self.window).max(self.link_timeout)
    }

    /// Records how long connecting `took`. Returns the timeout with which to connect again, if the one that was used is
    /// far from what the link needs. With too long a timeout, a session would notice a lost manager late, only because
    /// it began after an outage. With too short a one, packet loss would end it.
    pub fn connected(&mut self, took: Duration) -> Option<Duration> {
        let used = self.connect_timeout();
        self.link_timeout = (took * LINK_FACTOR).min(LINK_TIMEOUT_MAX);

        let needed = Self { doublings: 0, ..*self }.connect_timeout();
        (used.max(needed) > used.min(needed) * 3 / 2).then_some(needed)
    }

    /// Adopts the reconnect window in a refusal, if there is one. The node then continues with a random manager, so
    /// that the managers of a large cluster share its connections.
    pub fn refused(&mut self, window: Option<Duration>, random: u16) {
        if let Some(window) = window {
            *self = Self { window, failures: random.into(), link_timeout: self.link_timeout, ..Self::default() };
        }
    }

    /// Resets the delay after a manager has accepted the session.
    pub fn succeeded(&mut self) {
        (self.doublings, self.had_session) = (0, true);
    }

    /// Records a failed attempt or an ended session, and returns the delay before the next attempt. The delay doubles
    /// only after each of the `managers` has been tried. Sessions tend to end together, so the first delay after one
    /// includes a `random` share of the reconnect window.
    pub fn failed(&mut self, managers: usize, random: u16) -> Duration {
        self.failures += 1;
        if self.failures.is_multiple_of(managers.max(1)) {
            self.doublings = self.doublings.saturating_add(1);
        }
        let window = if std::mem::take(&mut self.had_session) { self.window } else { Duration::ZERO };
        self.delay() + window * u32::from(random) / u32::from(u16::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_adopts_the_window_and_spreads_only_its_first_retry() {
        let mut attempts = Backoff::default();
        let window = Duration::from_secs(5);
        attempts.refused(Some(window), 30);
        attempts.refused(None, 7);
        assert_eq!((attempts.failures, attempts.connect_timeout()), (30, window));
        attempts.succeeded();
        assert_eq!(attempts.failed(3, u16::MAX / 5), BACKOFF_MIN + window / 5);
        assert_eq!(attempts.failed(3, u16::MAX), BACKOFF_MIN);
    }

    #[test]
    fn keepalive_depends_on_the_link_and_not_on_earlier_failures() {
        let millis = Duration::from_millis;
        let reconnect = |mut attempts: Backoff, took| attempts.connected(millis(took));
        assert_eq!(reconnect(Backoff::default(), 5), None);

        let after_outage = Backoff { doublings: 9, ..Backoff::default() };
        assert_eq!(reconnect(after_outage, 5), Some(millis(500)));
        assert_eq!(reconnect(after_outage, 2000), None);
        assert_eq!(reconnect(Backoff { window: millis(5000), ..after_outage }, 5), None);
    }

    #[test]
    fn slow_link_keeps_its_timeout_for_the_next_session() {
        let millis = Duration::from_millis;
        let mut attempts = Backoff { doublings: 1, ..Backoff::default() };
        assert_eq!(attempts.connected(millis(600)), Some(millis(1800)));

        attempts.succeeded();
        attempts.failed(3, 0);
        assert_eq!(attempts.connect_timeout(), millis(1800));
        assert_eq!(attempts.connected(millis(620)), None);
    }

    /// `docs/guides/cluster.md` promises that a partitioned node retries at least every five seconds.
    #[test]
    fn retries_within_five_seconds_after_long_partition() {
        let mut attempts = Backoff::default();
        let mut elapsed = Duration::ZERO;
        while elapsed < Duration::from_secs(3600) {
            let took = attempts.connect_timeout() + attempts.failed(3, u16::MAX);
            assert!(took <= Duration::from_secs(5), "{attempts:?}");
            elapsed += took;
        }
        attempts.succeeded();
        assert_eq!(attempts.connect_timeout(), Duration::from_millis(500));
    }
}
