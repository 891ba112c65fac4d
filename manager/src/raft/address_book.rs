//! The addresses and feature levels of other managers. A manager is identified by its key, not its address. When a
//! manager's address changes, peers use the new address that it reports, even before the Raft membership is updated.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::round_trip::RoundTrip;

/// The number of consecutive failed requests that count as an outage. Single requests time out on a busy machine.
const OUTAGE_FAILURES: u32 = 5;

/// The address and feature level of each manager, by Raft ID.
pub struct AddressBook {
    /// The feature level that this manager supports.
    pub level: u32,
    entries: Mutex<BTreeMap<u64, Entry>>,
    /// Incremented whenever a peer's feature level changes.
    level_changes: watch::Sender<u64>,
}

#[derive(Default)]
struct Entry {
    /// The address in the Raft membership.
    configured: String,
    /// The address that the manager has reported for itself since `configured` last changed.
    reported: Option<SocketAddr>,
    /// The manager's feature level, known once it has responded.
    level: Option<u32>,
    /// The number of requests that have failed since the last response.
    failures: u32,
    round_trip: RoundTrip,
}

impl AddressBook {
    /// Creates an empty address book for a manager that supports feature level `level`.
    pub fn new(level: u32) -> Self {
        Self { level, entries: Mutex::default(), level_changes: watch::channel(0).0 }
    }

    /// Records the feature level from a manager's response.
    pub fn set_level(&self, id: u64, level: u32) {
        let before = self.entries.lock().entry(id).or_default().level.replace(level);
        if before != Some(level) {
            self.level_changes.send_modify(|count| *count += 1);
        }
    }

    /// Records a failed request to a manager. Returns `true` once per outage.
    pub fn record_failure(&self, id: u64) -> bool {
        let mut entries = self.entries.lock();
        let entry = entries.entry(id).or_default();
        entry.failures = entry.failures.saturating_add(1);
        entry.failures == OUTAGE_FAILURES
    }

    /// Records a response from a manager, and returns whether it ends an outage.
    pub fn record_response(&self, id: u64) -> bool {
        std::mem::take(&mut self.entries.lock().entry(id).or_default().failures) >= OUTAGE_FAILURES
    }

    /// Records how long a manager took to respond to a heartbeat.
    pub fn record_round_trip(&self, id: u64, sample: Duration) {
        self.entries.lock().entry(id).or_default().round_trip.record(sample);
    }

    /// Returns the round trip to a manager. Only a leader measures it.
    pub fn round_trip(&self, id: u64) -> RoundTrip {
        self.entries.lock().get(&id).map(|entry| entry.round_trip).unwrap_or_default()
    }

    /// Returns a manager's feature level, or `None` if it has not responded yet.
    pub fn level_of(&self, id: u64) -> Option<u32> {
        self.entries.lock().get(&id)?.level
    }

    /// Returns a receiver that is notified when a peer's feature level changes.
    pub fn watch_levels(&self) -> watch::Receiver<u64> {
        self.level_changes.subscribe()
    }

    /// Records a manager's address from the Raft membership. A changed address replaces any address that the manager
    /// reported itself.
    pub fn set_configured_address(&self, id: u64, address: &str) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(id).or_default();
        if entry.configured != address {
            (entry.configured, entry.reported) = (address.to_owned(), None);
        }
    }

    /// Records the address that a manager reports for itself. Ignores managers that are not Raft members.
    pub fn update_address(&self, id: u64, address: &str) {
        if let (Some(entry), Ok(address)) = (self.entries.lock().get_mut(&id), address.parse()) {
            entry.reported = Some(address);
        }
    }

    /// Returns a manager's address, if known.
    pub fn address(&self, id: u64) -> Option<SocketAddr> {
        let entries = self.entries.lock();
        let entry = entries.get(&id)?;
        entry.reported.or_else(|| entry.configured.parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outage_is_reported_once() {
        let book = AddressBook::new(1);
        for _ in 0..2 {
            assert!(!book.record_failure(1));
            assert!(!book.record_response(1));
            assert_eq!((0..100).filter(|_| book.record_failure(1)).count(), 1);
            assert!(book.record_response(1));
        }
    }

    #[test]
    fn latest_reported_or_configured_address_wins() {
        let book = AddressBook::new(1);
        let address = |id| book.address(id).map(|address| address.to_string());
        book.update_address(1, "10.0.0.9:1");
        assert_eq!(address(1), None, "non-members are ignored");

        book.set_configured_address(1, "10.0.0.1:1");
        assert_eq!(address(1).unwrap(), "10.0.0.1:1");
        book.update_address(1, "10.0.0.2:1");
        book.update_address(1, "nonsense");
        book.set_configured_address(1, "10.0.0.1:1");
        assert_eq!(address(1).unwrap(), "10.0.0.2:1");

        book.set_configured_address(1, "10.0.0.3:1");
        assert_eq!(address(1).unwrap(), "10.0.0.3:1");
    }
}
