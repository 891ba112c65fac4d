//! Decides when a stopping container has responded to all requests on its open connections.
//!
//! No new connections arrive by then. A process that exits immediately on its stop signal would cut off responses in
//! progress, whereas an idle keep-alive connection can be closed safely. The kernel has no notion of requests and
//! responses, so this uses the times at which data was last received and sent.

use std::collections::BTreeMap;
use std::time::Duration;

use net::netlink::Connection;

/// A response is considered complete once both sides have been silent for this long.
const QUIET: Duration = Duration::from_millis(250);
/// A new connection is expected to send its first request within this time.
const ASKS_WITHIN: Duration = Duration::from_secs(1);

/// The connections that a drain is waiting for, as they were when it started.
#[derive(Debug, Clone, Default)]
pub struct Drain {
    waits: BTreeMap<u64, Connection>,
}

impl Drain {
    /// Starts a drain that waits for those of `connections` that have a request in progress.
    pub fn new(connections: &[Connection]) -> Self {
        let busy = connections.iter().filter(|connection| is_busy(connection));
        Self { waits: busy.map(|connection| (connection.cookie, *connection)).collect() }
    }

    /// Updates the drain with the current connections and returns whether it is complete.
    pub fn is_over(&mut self, connections: &[Connection]) -> bool {
        let connections: BTreeMap<u64, &Connection> = connections.iter().map(|now| (now.cookie, now)).collect();
        self.waits.retain(|cookie, before| {
            let Some(now) = connections.get(cookie).copied() else { return false };
            if before.received == 0 {
                *before = *now;
            }
            // A second request on the same connection implies that the first one has had its response.
            let next_question = now.received > before.received && now.sent > before.sent;
            is_busy(now) && !next_question
        });
        self.waits.is_empty()
    }
}

/// Returns whether the process owes a response on this connection or is sending one.
fn is_busy(connection: &Connection) -> bool {
    let Connection { open, pending, received, received_since, sent_since, .. } = *connection;
    let asks = received == 0 && received_since < ASKS_WITHIN;
    let owes = received > 0 && received_since < sent_since;
    pending || open && (asks || owes || received_since.min(sent_since) < QUIET)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an open connection that last received and sent data the given number of milliseconds ago.
    fn connection(cookie: u64, received: u64, came: u64, went: u64) -> Connection {
        let [received_since, sent_since] = [came, went].map(Duration::from_millis);
        Connection { cookie, open: true, received, received_since, sent_since, ..Connection::default() }
    }

    #[test]
    fn only_answers_that_are_owed_are_waited_for() {
        for (what, connection, waits) in [
            ("a client that has just connected", connection(1, 0, 10, 10), true),
            ("a client that never sends a request", connection(1, 0, 2_000, 2_000), false),
            ("a request without a response", connection(1, 9, 3_000, 4_000), true),
            ("a response in progress", connection(1, 9, 3_000, 20), true),
            ("an idle connection", connection(1, 9, 3_000, 2_900), false),
            (
                "data that the client has not yet received",
                Connection { pending: true, ..connection(1, 9, 3_000, 2_900) },
                true,
            ),
            ("a connection that was closed locally", Connection { open: false, ..connection(1, 9, 3_000, 20) }, false),
        ] {
            assert_eq!(Drain::new(&[connection]).waits.len() == 1, waits, "{what}");
        }
    }

    #[test]
    fn who_asks_again_and_again_holds_nothing_up() {
        let asked = connection(1, 9, 10, 20);
        let mut drain = Drain::new(&[asked, connection(2, 9, 10, 20)]);
        assert!(!drain.is_over(&[asked, connection(2, 9, 10, 20)]));
        // The first connection is still responding, and the second has closed.
        let answers = Connection { sent: 3, ..asked };
        assert!(!drain.is_over(&[answers]));
        assert!(drain.is_over(&[Connection { received: 18, ..answers }]));
    }

    #[test]
    fn the_first_question_is_no_second_one() {
        let mut drain = Drain::new(&[connection(1, 0, 10, 10)]);
        let asked = Connection { sent: 1, ..connection(1, 9, 10, 5) };
        assert!(!drain.is_over(&[asked]));
        assert!(!drain.is_over(&[Connection { sent: 2, ..asked }]));
        assert!(drain.is_over(&[Connection { sent: 2, ..connection(1, 9, 400, 300) }]));
    }
}
