//! The addresses and feature levels of other managers. A manager is identified by its key, not its address. If it
//! moves, the address that it reports is used even before the Raft membership is updated.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

/// The address and feature level of each manager, by Raft ID.
pub struct Directory {
    /// The feature level that this manager supports.
    pub level: u32,
    entries: Mutex<BTreeMap<u64, Entry>>,
    /// Incremented whenever a peer's feature level changes.
    learnt: watch::Sender<u64>,
}

#[derive(Default)]
struct Entry {
    /// The address in the Raft membership.
    listed: String,
    /// The address that the manager has reported since `listed` last changed.
    heard: Option<SocketAddr>,
    /// The manager's feature level, known once it has responded.
    level: Option<u32>,
}

impl Directory {
    /// Creates an empty address book for a manager that supports feature level `level`.
    pub fn new(level: u32) -> Self {
        Self { level, entries: Mutex::default(), learnt: watch::channel(0).0 }
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<u64, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the feature level from a manager's response.
    pub fn learn(&self, id: u64, level: u32) {
        let before = self.entries().entry(id).or_default().level.replace(level);
        if before != Some(level) {
            self.learnt.send_modify(|count| *count += 1);
        }
    }

    /// Returns a manager's feature level, or `None` if it has not responded yet.
    pub fn level_of(&self, id: u64) -> Option<u32> {
        self.entries().get(&id)?.level
    }

    /// Returns a receiver that is notified when a peer's feature level changes.
    pub fn learnt(&self) -> watch::Receiver<u64> {
        self.learnt.subscribe()
    }

    /// Records a manager's address from the Raft membership. A changed address replaces any address that the manager
    /// reported itself.
    pub fn list(&self, id: u64, address: &str) {
        let mut entries = self.entries();
        let entry = entries.entry(id).or_default();
        if entry.listed != address {
            (entry.listed, entry.heard) = (address.to_owned(), None);
        }
    }

    /// Records the address that a manager reports for itself. Ignores managers that are not Raft members.
    pub fn hear(&self, id: u64, address: &str) {
        if let (Some(entry), Ok(address)) = (self.entries().get_mut(&id), address.parse()) {
            entry.heard = Some(address);
        }
    }

    /// Returns a manager's address, if known.
    pub fn address(&self, id: u64) -> Option<SocketAddr> {
        let entries = self.entries();
        let entry = entries.get(&id)?;
        entry.heard.or_else(|| entry.listed.parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_is_where_it_has_last_spoken_from_or_been_moved_to() {
        let directory = Directory::new(1);
        let address = |id| directory.address(id).map(|address| address.to_string());
        directory.hear(1, "10.0.0.9:1");
        assert_eq!(address(1), None, "non-members are ignored");
        directory.list(1, "10.0.0.1:1");
        assert_eq!(address(1).unwrap(), "10.0.0.1:1");
        directory.hear(1, "10.0.0.2:1");
        directory.hear(1, "nonsense");
        directory.list(1, "10.0.0.1:1");
        assert_eq!(address(1).unwrap(), "10.0.0.2:1");
        directory.list(1, "10.0.0.3:1");
        assert_eq!(address(1).unwrap(), "10.0.0.3:1");
    }
}
